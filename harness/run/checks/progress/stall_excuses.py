"""The excuses for stalls that outlast their faults, with the nodes and times that they have in one run.

For example, the syncs of n2 fail from 5 s to 8 s, and n2 keeps running until it is killed at 20 s. Then n2 is *unwell*
from 5 s to 20 s, and n1 and n3 must serve without it. `nemesis.excuses` states the bounds of each excuse.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter

from splitbrain.harness.run.checks.progress.fault_times import extent_of, impacts_during
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.node_events import Leadership
from splitbrain.nemesis import excuses
from splitbrain.nemesis.excuses import NEVER_NS, Excuse, Grant, nodes_excused
from splitbrain.nemesis.target import ClockRule

_FROM = attrgetter("from_ns")


class StallExcuses:
    """The grants of one run.

    Attributes:
        unwell: for the nodes that need not serve, and do not count towards a majority.
        removed: for the nodes that an adapter's fault may have taken out of the voters.
        of_cluster: for the times in which no node need serve.
        adapter_faults: for the times in which an adapter's fault was active, in order.
    """

    def __init__(self, record: RunRecord, leaderships: Sequence[Leadership], *, survives_kills: bool) -> None:
        damages = sorted(_damages(record), key=_FROM)
        self.unwell = [*damages, *_disk_errors(record)]
        self.removed = list(_removals(record))
        self.of_cluster = [*_damaged_cluster(damages, record.nodes, leaderships), *_clock_faults(record)]
        if not survives_kills:
            kills = (fault for fault in record.faults if fault.impact and fault.impact.killed)
            self.of_cluster += [Grant(excuses.NO_PERSISTENCE, (), extent_of(kill).start_ns) for kill in kills]
        self._calls = sorted(record.adapter_faults, key=_FROM)
        self.adapter_faults = [
            Grant(excuses.ADAPTER_FAULT, (), call.from_ns, call.until_ns) for call in self._calls
        ]

    def of_cluster_at(self, at_ns: int) -> Excuse | None:
        return next((grant.excuse for grant in self.of_cluster if grant.covers(at_ns)), None)

    def why_unwell(self, at_ns: int) -> Excuse:
        """Return why the cluster need not serve, at a time when it needs an unwell node."""
        excuse = next(grant.excuse for grant in self.unwell if grant.covers(at_ns))
        return excuses.DAMAGED_CLUSTER if excuse is excuses.DAMAGED_DATA else excuse

    def after_adapter_faults(self, start_ns: int, onset_ns: int) -> int:
        """Return from when a stall counts, which began at `start_ns`, and was beyond doubt at `onset_ns`.

        A fault that began by then may be its cause, and so may one that overlaps such a fault. Any later one began
        within the stall.
        """
        for grant in self.adapter_faults:
            if grant.from_ns <= max(start_ns, onset_ns):
                start_ns = max(start_ns, grant.until_ns)
        return start_ns

    def ns_under_lasting_faults(self, from_ns: int, to_ns: int) -> int:
        """Return for how much of a time some adapter's fault with an undo was active."""
        total_ns = 0
        for call in self._calls:
            start_ns, end_ns = max(from_ns, call.from_ns), min(to_ns, call.until_ns)
            if call.traits.has_undo and start_ns < end_ns:
                total_ns += end_ns - start_ns
                from_ns = end_ns
        return total_ns


def _damages(record: RunRecord) -> Iterator[Grant]:
    for fault in record.faults:
        if (impact := fault.impact) is None:
            continue
        lying = [node for node, rule in impact.disks.items() if rule.lying_sync or rule.misdirect]
        if nodes := (*impact.damages, *lying):
            yield Grant(excuses.DAMAGED_DATA, nodes, extent_of(fault).start_ns)
    for call in record.adapter_faults:
        if call.is_destructive:
            yield Grant(excuses.DAMAGED_DATA, (call.node,), call.from_ns)


def _damaged_cluster(
    damages: Sequence[Grant], nodes: Sequence[str], leaderships: Sequence[Leadership]
) -> Iterator[Grant]:
    for damage in damages:
        if 2 * len(nodes_excused(damages, damage.from_ns)) >= len(nodes):
            yield Grant(excuses.DAMAGED_CLUSTER, (), damage.from_ns)
        # A damaged leader may lack what the others need.
        for leadership in leaderships:
            has_ended = leadership.end is not None and 1e9 * leadership.end.at_s <= damage.from_ns
            if leadership.node in damage.nodes and not has_ended:
                yield Grant(excuses.DAMAGED_CLUSTER, (), max(damage.from_ns, round(1e9 * leadership.start_s)))


def _disk_errors(record: RunRecord) -> Iterator[Grant]:
    for fault in record.faults:
        if fault.impact is None:
            continue
        start_ns, stop_ns = extent_of(fault)
        for node, rule in fault.impact.disks.items():
            if rule.sync_error or rule.write_error:
                until_ns = max([stop_ns, *_ends_of_failed_processes_ns(record, node, stop_ns)])
                yield Grant(excuses.DISK_ERROR, (node,), start_ns, until_ns)


def _ends_of_failed_processes_ns(record: RunRecord, node: str, begun_by_ns: int) -> Iterator[int]:
    """Yield when each process of a node was replaced, of those that had a disk error and had begun by this time."""
    starts_ns = [round(1e9 * start_s) for start_s in record.starts_s(node)]
    for incarnation, (start_ns, end_ns) in enumerate(
        zip(starts_ns, [*starts_ns[1:], NEVER_NS], strict=False), 1
    ):
        if start_ns <= begun_by_ns and (node, incarnation) in record.failed_disks:
            yield end_ns


def _removals(record: RunRecord) -> Iterator[Grant]:
    recovery = record.recovery
    for call in record.adapter_faults:
        traits = call.traits
        may_have_left = not traits.has_undo and traits.removes is not False
        if may_have_left and recovery is not None:  # it may have been seen to replicate, or among the voters
            may_have_left = call.node in recovery.removed or call.node in recovery.maybe_removed
        if may_have_left or traits.wipes:  # a wiped node may take any time to become a voter again
            yield Grant(excuses.REMOVAL, (call.node,), call.from_ns)


def _clock_faults(record: RunRecord) -> Iterator[Grant]:
    for fault in record.faults:
        if fault.impact is None or not fault.impact.clocks:
            continue
        start_ns, stop_ns = extent_of(fault)
        offset_ms = 0.0
        for impact in impacts_during(fault, record.faults):  # the offsets of overlapping faults add up
            offsets_ms = (_offset_ms(rule, (stop_ns - start_ns) / 1e6) for rule in impact.clocks.values())
            offset_ms += max(offsets_ms, default=0.0)
        yield Grant(excuses.CLOCK_FAULT, (), start_ns, min(NEVER_NS, stop_ns + round(1e6 * offset_ms)))


def _offset_ms(rule: ClockRule, length_ms: float) -> float:
    """Return by how much a clock can have been wrong, in either direction."""
    drift_ppm = max(abs(rule.drift_ppm), abs(rule.timer_drift_ppm))
    return abs(rule.offset_ms) + abs(rule.strobe_ms) + length_ms * drift_ppm / 1e6
