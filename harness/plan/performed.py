"""A plan as real nodes performed it, for a replay that aims at the same situation.

On real nodes faults come later than planned, some not at all, and whichever node leads at that moment is a matter of
chance. So a replay takes the times at which faults were really injected, and the node that led then
(`FaultEvent.leader`).
"""

from __future__ import annotations

import json
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.plan import Plan


def performed(plan: Plan, results_file: Path) -> Plan:
    """Return the plan for a replay of the run with these results; the simulator performs a plan as it is."""
    if plan.config.cluster_kind.is_simulated:
        return plan
    try:
        records = {record["id"]: record for record in json.loads(results_file.read_bytes())["fault_events"]}
    except (OSError, ValueError, KeyError, TypeError):  # the run was killed
        return replace(plan, is_replay=True)
    faults = []
    for event in plan.faults:
        record = records.get(event.id, {})
        if record.get("is_late"):
            continue
        start_ms, stop_ms = record.get("requested_ms") or (event.start_ms, event.stop_ms)
        faults.append(
            replace(event, start_ms=start_ms, stop_ms=max(stop_ms, start_ms + 1), leader=record.get("leader"))
        )
    return replace(plan, faults=tuple(sorted(faults, key=lambda event: event.start_ms)), is_replay=True)
