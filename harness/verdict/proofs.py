"""Finds the operations that explain a violation, when a user-defined checker reports only a message.

Delta debugging removes operations from the history as long as the checker still reports the same message.

A checker may complain of something missing, such as a write that no final read returns. It then reports the message
for the write alone, and has new complaints about other parts of the history. For such a checker, the last successful
operation on each remaining key is added back, since a final read is usually the symptom.
"""

from __future__ import annotations

import contextlib
import io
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


def find_proof(ops: Sequence[Op], call: CheckerCall, evidence: Sequence[str]) -> tuple[int, ...]:
    """Return the indexes of a few invocations for which the checker reports its first message; () if there are none."""
    message = evidence[0]
    messages_of_parts: set[str] = set()
    nemesis_indexes = [op.index for op in ops if not isinstance(op.process, int)]
    remaining_checks, deadline_s = iter(range(CHECKS_MAX)), time.monotonic() + SECONDS_MAX

    def reports_message(pairs: Sequence[_Pair]) -> bool:
        if next(remaining_checks, None) is None or time.monotonic() > deadline_s:
            return False
        indexes = sorted(
            [*nemesis_indexes, *(index for pair in pairs for index in pair if index is not None)]
        )
        try:
            with contextlib.redirect_stdout(io.StringIO()):  # the checker's prints would bury the report
                verdict = run_own(call, History.of(ops[index] for index in indexes))
        except HistoryError:
            return False
        messages = verdict.evidence if verdict.valid == "invalid" else ()
        messages_of_parts.update(messages)
        return message in messages

    all_pairs = sorted(paired_places(History.of(ops)))
    needed = ddmin(all_pairs, reports_message)
    if len(needed) > OPERATIONS_MAX:
        return ()
    if messages_of_parts <= {*evidence}:
        return tuple(start for start, _ in needed)
    keys = [ops[start].key for start, _ in needed]
    last_ok_by_key = {
        keys.index(ops[start].key): (start, end)
        for start, end in all_pairs
        if ops[start].key in keys and end is not None and ops[end].type == "ok"
    }
    extended = sorted({*needed, *last_ok_by_key.values()})
    return tuple(start for start, _ in (extended if reports_message(extended) else needed))
