"""A plan as real nodes performed it, for a replay that aims at the same situation.

On real nodes faults come later than planned, some not at all, and whichever node leads at that moment is a matter of
chance. So a replay takes the times at which faults were really injected, and the node that led then
(`FaultEvent.leader`).
"""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.errors import ConfigError
from splitbrain.harness.plan import Plan
from splitbrain.harness.record.results import StoredFault, read_results


def performed(plan: Plan, run_dir: Path) -> Plan:
    """Return the plan for a replay of a stored run; the simulator performs a plan as it is."""
    if plan.config.cluster_kind.is_simulated:
        return plan
    try:
        records = {record.id: record for record in read_results(run_dir).fault_events}
    except ConfigError:  # the run was killed
        return replace(plan, is_replay=True)
    faults = []
    for event in plan.faults:
        record = records.get(event.id, StoredFault(id=event.id, kind=""))
        if record.is_late:
            continue
        start_ms, stop_ms = record.requested_ms or (event.start_ms, event.stop_ms)
        faults.append(
            replace(event, start_ms=start_ms, stop_ms=max(stop_ms, start_ms + 1), leader=record.leader)
        )
    return replace(plan, faults=tuple(sorted(faults, key=lambda event: event.start_ms)), is_replay=True)
