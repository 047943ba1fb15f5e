"""Finds out whether a healed cluster accepts writes again.

The probe repeats writes of the run after the final reads. They are not recorded, and no recorded operation sees them.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence

from splitbrain.checkers.history import History, Op, paired_places
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.systems.base import Client

#: Writes whose success does not depend on the state, unlike a cas or the acquisition of a lock.
UNCONDITIONAL = ("write", "add", "append", "enqueue", "send", "txn")
WRITES_MAX = 50
FAILURES_AT_END = 10  # after so many in a row, an earlier success proves nothing
PAUSE_S = 0.1


def writes_to_repeat(ops: Sequence[Op], healed_ns: int) -> list[Op]:
    """Return the last writes of a history; none if they kept succeeding after the last heal, or none ever did."""
    writes = [
        (ops[called], "info" if ended is None else ops[ended].type)
        for called, ended in paired_places(History(ops))
        if _is_write(ops[called])
    ]
    succeeded_ns = [op.time_ns for op, outcome in writes if outcome == "ok"]
    ends_well = any(outcome == "ok" for _, outcome in writes[-FAILURES_AT_END:])
    if not succeeded_ns or (ends_well and max(succeeded_ns) >= healed_ns):
        return []
    # A store may reject an element that it has already.
    return [op for op, outcome in writes if outcome != "ok" or op.f == "write"][-WRITES_MAX:]


def _is_write(op: Op) -> bool:
    return op.f in UNCONDITIONAL and not PlannedOp(0, 0, op.f, op.key, op.value).is_read


async def probe(writes: Sequence[Op], connect: Callable[[int], Client], timeout_s: float) -> str | None:
    """Repeat the writes, each with a new client, until one succeeds. Return the last error if none does in time."""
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
        if loop.time() > deadline_s:
            return outcome.error or outcome.type
        await asyncio.sleep(PAUSE_S)
    return None
