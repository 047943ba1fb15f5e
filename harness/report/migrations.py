"""Completes the runs of earlier releases for their pages."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from splitbrain.harness.store.events import Trace
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.harness.store.results import Results, StoredFault


def with_trace(results: Results, trace: Trace) -> Results:
    """Complete results by what `splitbrain report` has derived for them: the drawings, the failure and its time."""
    results = replace(results, details=results.details | trace.checks)
    if trace.failure is not None and results.failure is None:
        results = replace(results, failures=(trace.failure,))
    if results.wrong_s is msgspec.UNSET:
        results = replace(results, wrong_s=trace.wrong_s)
    return results


def kills_in(faults: Iterable[StoredFault], nodes: Iterable[str]) -> list[NodeEvent]:
    """Return an event for each node that a fault has killed."""
    names = set(nodes)
    return [
        NodeEvent(int(fault.start_s * 1e6) / 1e6, node, "killed")
        for fault in faults
        if fault.description.startswith("kill ") and fault.start_s is not None
        for node in names.intersection(fault.description.split())
    ]
