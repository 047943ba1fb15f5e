"""Decides which of two reads that contradict each other is shown as the stale one.

    write 1 ok;  write 2 ok;  write 1 info;  read -> 1;  read -> 2

"info" means that the outcome is unknown. The first read could have seen that write, so only the second makes this
history impossible: it is the *symptom*. Yet the second has the last acknowledged value, and the first has the one that
was overwritten. So the first is shown. No history proves which read was wrong, so the choice affects the report alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from splitbrain.checkers import Op
from splitbrain.checkers.history.values import show
from splitbrain.checkers.linear.anomalies import STALE_READ
from splitbrain.harness.store.failure import Failure

_UPDATES = ("write", "cas", "delete")


class _Success(NamedTuple):
    """An operation that succeeded, with the value that its key had afterwards."""

    invocation: Op
    completion: Op
    value: Any


def with_stale_read(failure: Failure, ops: Sequence[Op]) -> Failure:
    """If the symptom read the current value, return the failure with an earlier, stale read as its `stale_index`.

    Otherwise return it unchanged. `failure.index` is the symptom's completion in `ops`. `failure.operations` are the
    indexes of the invocations that prove the failure; only a read among those can be chosen.
    """
    if failure.anomaly != STALE_READ:
        return failure
    symptom = ops[failure.index]
    if symptom.f != "read":
        return failure
    successes = _successes_on(symptom.key, ops[: failure.index])
    updates = [success for success in successes if success.completion.f in _UPDATES]
    if not updates or updates[-1].value != symptom.value:
        return failure  # the symptom has an old value itself, so it is the stale read

    latest = updates[-1].completion
    overwritten = updates[-2].value if len(updates) > 1 else None
    # A node that was cut off may have stayed at an even older value: its last one before the latest update.
    value_by_node = {
        one.completion.node: one.value for one in successes if one.completion.index < latest.index
    }
    for invocation, read, value in successes:
        if read.f != "read" or invocation.index not in failure.operations:
            continue  # it is not one of the reads that prove the failure
        if invocation.index < latest.index:
            continue  # it began before the latest update was acknowledged, and so was free to miss it
        if read.node is not None and read.node == latest.node:
            continue  # the node that acknowledged the update is unlikely to have missed it
        is_old = value in (overwritten, value_by_node.get(read.node, overwritten))
        if is_old and value != symptom.value:
            update = "deleted the key" if latest.f == "delete" else f"written {show(symptom.value)}"
            reason = (
                f"process {read.process} saw {show(value)} after process {latest.process} had {update}, "
                f"which process {symptom.process} still saw later"
            )
            return replace(failure, stale_index=read.index, reason=reason)
    return failure


def _successes_on(key: Any, ops: Sequence[Op]) -> list[_Success]:
    """Return the successful reads and updates of a key, in the order of their completions."""
    invocations: dict[int | str, Op] = {}  # by process
    successes = []
    for op in ops:
        if op.type == "invoke":
            invocations[op.process] = op
        elif op.type == "ok" and op.key == key and op.f in ("read", *_UPDATES):
            successes.append(_Success(invocations.get(op.process, op), op, _value_after(op)))
    return successes


def _value_after(op: Op) -> Any:
    if op.f == "delete":
        return None
    if op.f == "cas" and isinstance(op.value, list | tuple) and op.value:
        return op.value[-1]  # its value is [expected, new]
    return op.value
