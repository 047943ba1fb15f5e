"""Inspects a node's process from its own machine: its state, its exit status, and the clock that it reads."""

from __future__ import annotations

import signal
import time
from collections.abc import Awaitable, Callable

from splitbrain.nemesis.target import ProcessState

SIGNAL_EXIT_BASE = 128  # a shell reports death by signal N as the exit code 128 + N
SIGNAL_MAX = 64  # the highest signal of Linux, on which nodes run even if the harness does not
CRASH_SIGNALS = {4: "SIGILL", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE", 11: "SIGSEGV"}
CLOCK_TRIES = 3

# Prints the wall clock twice: with the `LD_PRELOAD` library that shifts the node's clock, and without it. Each time it
# subtracts the monotonic clock, which no fault shifts, so that the time between the two readings cancels out.
CLOCK_SCRIPT = """
script='import time; print(time.time() - time.monotonic())'
python3 -Sc "$script"; env -u LD_PRELOAD python3 -Sc "$script"
"""


def ahead_ms(output: str) -> float:
    """Return how far the node's clock is ahead, from the output of `CLOCK_SCRIPT`.

    >>> ahead_ms("1002.5 1000.0")
    2500.0
    """
    shifted_s, true_s = map(float, output.split())
    return (shifted_s - true_s) * 1000


async def monotonic_ahead_ns(run_script: Callable[[str], Awaitable[str]]) -> int:
    """Measure how far another machine's monotonic clock is ahead of ours, to within half the best round trip."""
    samples = []
    for _ in range(CLOCK_TRIES):
        sent_ns = time.monotonic_ns()
        ahead_ns = int(await run_script("python3 -SEc 'import time; print(time.monotonic_ns())'")) - sent_ns
        round_trip_ns = time.monotonic_ns() - sent_ns
        samples.append((round_trip_ns, ahead_ns))
    round_trip_ns, ahead_ns = min(samples)
    is_same_clock = 0 <= ahead_ns <= round_trip_ns
    return 0 if is_same_clock else ahead_ns - round_trip_ns // 2


def state_of(stat: str) -> ProcessState:
    """Return the state in the text of `/proc/PID/stat`, which is empty for a process that is gone.

    >>> state_of("7 (python3) T 1 7 7 0"), state_of("")
    ('paused', 'down')
    """
    # The state follows the program's name in parentheses: Z is a zombie, X is dead, T and t are stopped.
    letter = (stat.rpartition(")")[2].split() or ["X"])[0]
    return "down" if letter in "ZX" else "paused" if letter in "Tt" else "running"


def describe_exit(code: int | None) -> str | None:
    """Describe a `subprocess.Popen.returncode`; None while the process runs."""
    if code is None:
        return None
    return _describe_signal(-code) if code < 0 else f"exit code {code}"


def describe_shell_exit(code: int) -> str:
    """Describe an exit status that a shell has reported in `$?`."""
    signal_number = code - SIGNAL_EXIT_BASE
    return _describe_signal(signal_number) if 0 < signal_number <= SIGNAL_MAX else f"exit code {code}"


def crash_signal(status: str) -> str:
    """Return the signal in a described exit, if it shows that the program crashed; else "".

    >>> crash_signal(describe_exit(-11)), crash_signal(describe_exit(139)), crash_signal(describe_exit(-9))
    ('SIGSEGV', 'SIGSEGV', '')
    """
    for number, name in CRASH_SIGNALS.items():
        if status.endswith((_describe_signal(number), str(describe_exit(SIGNAL_EXIT_BASE + number)))):
            return name
    return ""


def _describe_signal(number: int) -> str:
    try:
        return f"signal {CRASH_SIGNALS.get(number) or signal.Signals(number).name}"
    except ValueError:  # most real-time signals have no name
        return f"signal {number}"
