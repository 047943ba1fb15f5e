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
from typing import NamedTuple

from splitbrain.checkers import History, HistoryError, Op
from splitbrain.checkers.history import CheckerCall, paired_places
from splitbrain.checkers.plugins.user_checker import run_own
from splitbrain.harness.run.checks.history.ddmin import ddmin

CHECKS_MAX, SECONDS_MAX = 400, 3.0  # the budget of the search
OPERATIONS_MAX = 12  # more would not help a reader


class _Operation(NamedTuple):
    """The positions of an operation's two events in the history. It has no completion if it was still pending."""

    invocation: int
    completion: int | None


def find_proof(ops: Sequence[Op], call: CheckerCall, evidence: Sequence[str]) -> tuple[int, ...]:
    """Return the indexes of a few invocations for which the checker reports its first message; () if there are none.

    `evidence` is the messages that the checker reported for the whole history.
    """
    message = evidence[0]
    messages_of_parts: set[str] = set()
    nemesis_indexes = [op.index for op in ops if not isinstance(op.process, int)]
    checks_left = CHECKS_MAX
    deadline_s = time.monotonic() + SECONDS_MAX

    def reports_message(operations: Sequence[_Operation]) -> bool:
        """Run the checker on these operations and all faults. Once the budget is spent, the answer is always no."""
        nonlocal checks_left
        if checks_left <= 0 or time.monotonic() > deadline_s:
            return False
        checks_left -= 1
        indexes = list(nemesis_indexes)
        for operation in operations:
            indexes.append(operation.invocation)
            if operation.completion is not None:
                indexes.append(operation.completion)
        indexes.sort()
        try:
            with contextlib.redirect_stdout(io.StringIO()):  # the checker's prints would bury the report
                verdict = run_own(call, History.of(ops[index] for index in indexes))
        except HistoryError:
            return False
        if verdict.valid != "invalid":
            return False
        messages_of_parts.update(verdict.evidence)
        return message in verdict.evidence

    all_operations = sorted(_Operation(*positions) for positions in paired_places(History.of(ops)))
    needed = ddmin(all_operations, reports_message)
    if len(needed) > OPERATIONS_MAX:
        return ()

    # New complaints about parts of the history show a checker that misses something. Add its likely symptom back.
    has_new_complaints = not messages_of_parts.issubset(evidence)
    if has_new_complaints:
        keys = [ops[operation.invocation].key for operation in needed]
        # By the position in `keys`, since a key need not be hashable.
        last_ok_by_key: dict[int, _Operation] = {}
        for operation in all_operations:
            key = ops[operation.invocation].key
            is_ok = operation.completion is not None and ops[operation.completion].type == "ok"
            if is_ok and key in keys:
                last_ok_by_key[keys.index(key)] = operation
        extended = sorted({*needed, *last_ok_by_key.values()})
        if reports_message(extended):
            needed = extended
    return tuple(operation.invocation for operation in needed)
