"""How the process of a node is looked at from its machine: its state, and the clock that it reads."""

from __future__ import annotations

import signal

from splitbrain.nemesis.target import ProcessState

# How far a clock is ahead: with the library in front, as the node has it, and without. What nobody shifts, the
# monotonic clock, stands for the time between the two.
CLOCK_SCRIPT = """
script='import time; print(time.time() - time.monotonic())'
python3 -Sc "$script"; env -u LD_PRELOAD python3 -Sc "$script"
"""


def ahead_ms(said: str) -> float:
    """What `CLOCK_SCRIPT` found.

    >>> ahead_ms("1002.5 1000.0")
    2500.0
    """
    shifted_s, true_s = map(float, said.split())
    return (shifted_s - true_s) * 1000


def state_of(stat: str) -> ProcessState:
    """What `/proc/PID/stat` says; nothing of a process that is gone.

    >>> state_of("7 (python3) T 1 7 7 0"), state_of("")
    ('paused', 'down')
    """
    letter = (stat.rpartition(")")[2].split() or ["X"])[0]
    return "down" if letter in "ZX" else "paused" if letter in "Tt" else "running"


def describe_exit(code: int | None) -> str | None:
    """Describe a `subprocess.Popen.returncode`; None while the process runs."""
    if code is None:
        return None
    return f"signal {signal.Signals(-code).name}" if code < 0 else f"exit code {code}"
