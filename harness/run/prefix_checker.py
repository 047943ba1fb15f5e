"""Checks a history file while it grows, in a process of low priority, so that the load is not slowed down.

The process exits at the first violation, which it prints as one line. Operations in flight count as indeterminate.
Its result only ends a run early; the verdict always comes from the check of the whole history.
"""

from __future__ import annotations

import contextlib
import os
import select
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec

from splitbrain.checkers import Budget, Model, Op, Verdict
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.checkers.models import model_by_name
from splitbrain.harness.run.checks.history.linearizable import judge_run

INTERVAL_S = 0.5
#: A pause is at least this many times the CPU time of the check before it. So a longer history is checked less often,
#: and each check costs a fixed share of the time in which its new operations were made.
PAUSE_FACTOR = 20
CHECK_S_MAX = 10.0
NICENESS = 10
# The message fits into a pipe's buffer, so the process can exit before the parent reads it.
MESSAGE_CHARS = 500


def judges_prefixes(call: CheckerCall) -> bool:
    """Return whether this checker can run on a prefix: a violation there is also one of the whole history."""
    return (
        call.name in CHECKERS
        and CHECKERS[call.name].judges_prefixes
        and call.options.get("linearizable") is not False
    )


def check_prefix(ops: Sequence[Op], model: Model | None, checkers: Sequence[CheckerCall]) -> Verdict | None:
    """Return an invalid verdict on the start of a history, or None."""
    budget = Budget(seconds=CHECK_S_MAX)
    targets: Sequence[Model | CheckerCall] = checkers if model is None else [model, *checkers]
    verdicts = (judge_run(ops, target, budget=budget, detail="verdict")[0] for target in targets)
    return next((verdict for verdict in verdicts if verdict.valid == "invalid"), None)


class PrefixChecker:
    """The parent's handle on the checking process for one history file. That process exits when its parent does."""

    def __init__(self, history: Path, model: str, checkers: Sequence[CheckerCall]) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        calls = [*filter(judges_prefixes, checkers)]
        if model or calls:
            with contextlib.suppress(OSError):  # the history is still checked after the run
                self._process = subprocess.Popen(  # noqa: S603 - this module
                    [sys.executable, "-m", __name__, history, model, msgspec.json.encode(calls)],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=subprocess.DEVNULL,
                    # Its own process group keeps Ctrl-C from it. A new session would do that too, but Linux
                    # gives each session a full share of the CPU, whatever its niceness.
                    process_group=0,
                )

    def poll(self) -> str:
        """Return the violation once, as soon as there is one, and otherwise ""; this never blocks."""
        if self._process is None or self._process.poll() != 0:  # it is still running, or has crashed
            return ""
        process, self._process = self._process, None
        return process.communicate()[0].decode(errors="replace")

    def close(self) -> None:
        """End the process."""
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None


def _follow(history: str, model_name: str, checkers_json: str) -> str:
    """Return the first violation in the file, or "" when standard input is closed."""
    model = model_by_name(model_name) if model_name else None
    checkers = msgspec.json.decode(checkers_json, type=list[CheckerCall])
    decoder = msgspec.json.Decoder(Op)
    ops: list[Op] = []
    partial_line, pause_s = b"", INTERVAL_S
    with Path(history).open("rb") as file:
        file.readline()  # the header
        # Pause between checks. Standard input becomes readable only when the parent closes it or exits.
        while not select.select([sys.stdin], [], [], pause_s)[0]:
            started_s = time.process_time()
            *lines, partial_line = (partial_line + file.read()).split(b"\n")
            ops += map(decoder.decode, lines)
            if lines and (verdict := check_prefix(ops, model, checkers)) is not None:
                return verdict.lines()[0].removeprefix("invalid: ")[:MESSAGE_CHARS]
            pause_s = max(INTERVAL_S, PAUSE_FACTOR * (time.process_time() - started_s))
    return ""


if __name__ == "__main__":
    os.nice(NICENESS)
    with contextlib.redirect_stdout(sys.stderr):  # a user-defined model may print
        violation = _follow(*sys.argv[1:])
    sys.stdout.buffer.write(violation.encode(errors="replace"))
