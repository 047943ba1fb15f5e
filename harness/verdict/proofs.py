"""Finds the operations behind the message of a user's checker that names none.

Delta debugging removes operations from the history while the checker still reports the very same message. What is left
is enough for that message. The last operation on each of its keys is added, since a final read usually is the symptom.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from splitbrain.checkers import History, HistoryError, Op
from splitbrain.checkers.history import CheckerCall, paired_places
from splitbrain.checkers.plugins.user_checker import run_own
from splitbrain.harness.verdict.ddmin import ddmin

CHECKS_MAX, SECONDS_MAX = 400, 3.0
OPERATIONS_MAX = 12  # more would not help a reader

#: The positions of an operation's invocation and completion.
_Pair = tuple[int, int | None]


def find_proof(ops: Sequence[Op], call: CheckerCall, message: str) -> tuple[int, ...]:
    """Return the indexes of a few invocations for which the checker reports this message; () if there are none."""
    faults = [op.index for op in ops if not isinstance(op.process, int)]
    checks, deadline_s = iter(range(CHECKS_MAX)), time.monotonic() + SECONDS_MAX

    def reports_message(pairs: Sequence[_Pair]) -> bool:
        if next(checks, None) is None or time.monotonic() > deadline_s:
            return False
        places = sorted([*faults, *(place for pair in pairs for place in pair if place is not None)])
        try:
            return message in run_own(call, History.of(ops[place] for place in places)).evidence
        except HistoryError:
            return False

    everything = sorted(paired_places(History.of(ops)))
    needed = ddmin(everything, reports_message)
    if len(needed) > OPERATIONS_MAX:
        return ()
    keys = [ops[start].key for start, _ in needed]
    last = {
        keys.index(ops[start].key): (start, end)
        for start, end in everything
        if ops[start].key in keys and end is not None and ops[end].type == "ok"
    }
    extended = sorted({*needed, *last.values()})
    return tuple(start for start, _ in (extended if reports_message(extended) else needed))
