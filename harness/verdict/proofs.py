"""Finds the operations that explain a violation, when a user-defined checker reports only a message.

Delta debugging removes operations from the history as long as the checker still reports the same message. Then the
last successful operation on each remaining key is added back, since a final read is usually the symptom.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from splitbrain.checkers import History, HistoryError, Op
from splitbrain.checkers.history import CheckerCall, paired_places
from splitbrain.checkers.plugins.user_checker import run_own
from splitbrain.harness.verdict.ddmin import ddmin

CHECKS_MAX, SECONDS_MAX = 400, 3.0  # the budget of the search
OPERATIONS_MAX = 12  # more would not help a reader

#: The positions of an operation's invocation and completion.
_Pair = tuple[int, int | None]


def find_proof(ops: Sequence[Op], call: CheckerCall, message: str) -> tuple[int, ...]:
    """Return the indexes of a few invocations for which the checker reports this message; () if there are none."""
    nemesis_indexes = [op.index for op in ops if not isinstance(op.process, int)]
    remaining_checks, deadline_s = iter(range(CHECKS_MAX)), time.monotonic() + SECONDS_MAX

    def reports_message(pairs: Sequence[_Pair]) -> bool:
        if next(remaining_checks, None) is None or time.monotonic() > deadline_s:
            return False
        indexes = sorted(
            [*nemesis_indexes, *(index for pair in pairs for index in pair if index is not None)]
        )
        try:
            return message in run_own(call, History.of(ops[index] for index in indexes)).evidence
        except HistoryError:
            return False

    all_pairs = sorted(paired_places(History.of(ops)))
    needed = ddmin(all_pairs, reports_message)
    if len(needed) > OPERATIONS_MAX:
        return ()
    keys = [ops[start].key for start, _ in needed]
    last_ok_by_key = {
        keys.index(ops[start].key): (start, end)
        for start, end in all_pairs
        if ops[start].key in keys and end is not None and ops[end].type == "ok"
    }
    extended = sorted({*needed, *last_ok_by_key.values()})
    return tuple(start for start, _ in (extended if reports_message(extended) else needed))
