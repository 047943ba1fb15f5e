"""Decides when a run with `Config.stop_after_faults` has nothing left to wait for."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence

from splitbrain.harness.definition.plan.model import turn_s
from splitbrain.harness.run.context import RunContext
from splitbrain.harness.store.facts import FaultRecord
from splitbrain.nemesis.plan.schedule import reactive_id

POLL_S = 0.1
SUCCESSES_MIN = 10  # after the last fault
SERVING_FAILOVERS = 0.5  # the least time after the last fault, as a multiple of the failover time


async def wait(run: RunContext) -> None:
    """Return once all faults are over, the system has served again, and each kind of operation has succeeded."""
    recorder, kinds = run.recorder, {op.f for op in run.plan.ops}
    while not are_over(run.record.faults):  # noqa: ASYNC110 - the end of the load cancels this
        await asyncio.sleep(POLL_S)
    successes = recorder.count("ok") + SUCCESSES_MIN
    await asyncio.sleep(SERVING_FAILOVERS * turn_s(run.plan.config))
    while recorder.count("ok") < successes or not all(recorder.outcomes[f, "ok"] for f in kinds):  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)


def are_over(faults: Sequence[FaultRecord]) -> bool:
    """Whether there are faults, all were healed, and each armed one has fired as often as it may."""
    fired = Counter(
        reactive_id(fault.event.id)
        for fault in faults
        if fault.started_ns is not None and not fault.is_unaimed
    )

    def is_over(fault: FaultRecord) -> bool:
        if fault.started_ns is None and fault.event.when is not None:
            return fired[fault.event.id] >= fault.event.when.times
        return fault.stopped_ns is not None

    return bool(faults) and all(map(is_over, faults))
