"""Finds out whether a healed cluster accepts writes again.

The probe repeats writes of the run after the final reads. They are not recorded, and no recorded operation sees them.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from splitbrain.checkers.history import History, Op, paired_places
from splitbrain.harness.definition.drivers.base import Client
from splitbrain.harness.definition.plan.operations import PlannedOp

WRITES_MAX = 50
# If the history ends with this many unsuccessful writes, an earlier success proves nothing.
FAILURES_AT_END = 10
PAUSE_S = 0.1


def writes_to_repeat(ops: Sequence[Op], healed_ns: int) -> list[Op]:
    """Return the invocations of the last writes that the probe can repeat.

    Return none if no probe is needed, because writes kept succeeding after the last heal (at `healed_ns`), or if a
    probe would prove nothing, because no write ever succeeded.
    """
    writes = [
        (ops[invocation_index], "info" if completion_index is None else ops[completion_index].type)
        for invocation_index, completion_index in paired_places(History(ops))
        if _is_write(ops[invocation_index])
    ]
    succeeded_ns = [op.time_ns for op, outcome in writes if outcome == "ok"]
    has_recent_success = any(outcome == "ok" for _, outcome in writes[-FAILURES_AT_END:])
    if not succeeded_ns or (has_recent_success and max(succeeded_ns) >= healed_ns):
        return []
    # Of the successful writes, repeat only register writes: a store may reject an element that it already has.
    return [op for op, outcome in writes if outcome != "ok" or op.f == "write"][-WRITES_MAX:]


def accepts_writes(ops: Sequence[Op], since_ns: int) -> bool:
    """Whether a write has succeeded since a time, or none ever did, so that its absence shows nothing."""
    latest = next((op for op in reversed(ops) if op.type == "ok" and _is_write(op)), None)
    return latest is None or latest.time_ns > since_ns


def has_accepted_write(ops: Sequence[Op], from_ns: int, to_ns: int, nodes: Collection[str]) -> bool:
    """Whether a write began in this period, and one of these nodes acknowledged it before the period ended."""
    return any(
        from_ns < ops[start].time_ns and ops[end].time_ns < to_ns and _is_write(ops[start])
        for start, end in paired_places(History(ops))
        if end is not None and ops[end].type == "ok" and ops[end].node in nodes
    )


def _is_write(op: Op) -> bool:
    return PlannedOp(0, 0, op.f, op.key, op.value).is_unconditional_write


async def probe(
    writes: Iterable[Op | PlannedOp], connect: Callable[[int], Client], timeout_s: float
) -> str | None:
    """Repeat the writes, each with a new client, until one succeeds. Return the last error if none does in time.

    One request that is lost in an election can outlast `timeout_s`. So there are at least two, unless that is 0.
    """
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + timeout_s
    for attempt, op in enumerate(itertools.cycle(writes)):
        client = connect(attempt)
        try:
            outcome = await client.invoke(op.f, op.key, op.value)
        finally:
            await client.close()
        if outcome.type == "ok":
            break
        has_tried_enough = attempt > 0 or timeout_s == 0
        if has_tried_enough and loop.time() >= deadline_s:
            return outcome.error or outcome.type
        await asyncio.sleep(PAUSE_S)
    return None


async def probe_recovery(
    ops: Sequence[Op], healed_ns: int, connect: Callable[[int], Client], timeout_s: float
) -> str | None:
    """Probe with the last writes of a run. Return the error that shows that the cluster accepts none."""
    return await probe(_with_new_elements(writes_to_repeat(ops, healed_ns), ops), connect, timeout_s)


def _with_new_elements(writes: Sequence[Op], ops: Sequence[Op]) -> Iterator[Op | PlannedOp]:
    """Follow each write of an element by one of a new element: a store may have the old one, and reject it."""
    new_elements = itertools.count(1 + max((op.value for op in ops if _adds_element(op)), default=0))
    for op in writes:
        yield op
        if _adds_element(op):
            yield PlannedOp(0, 0, op.f, op.key, next(new_elements))


def _adds_element(op: Op) -> bool:
    return type(op.value) is int and op.f != "write" and _is_write(op)
