"""Derives the periods of a run in which a majority of the voters was healthy beyond doubt.

A *voter* is a node that counts for the majority. Only in those periods must the system serve its clients;
`harness.run.checks.stalls` looks for times when it did not.

A period is *disturbed* if the system may first need to elect a leader. A node that returns may also *back off*: it may
wait before it retries, for as long as it was away.

For example, in a run of 40 s, n3 is cut off from 5 s to 20 s, and both n2 and n3 are paused from 30 s to 32 s:

    time      healthy nodes   result
    0-5 s     n1 n2 n3        a period; it is "disturbed", because it is the first
    5-20 s    n1 n2           a period; disturbed, because the node that was lost may have been the leader
    20-30 s   n1 n2 n3        a period; not disturbed, because a node has only returned. n3 may back off for 15 s
    30-32 s   n1              no period: one node of three is no majority
    32-40 s   n1 n2 n3        a period; disturbed. n1 and n2 may back off for 2 s, and n3 for 15 - 10 + 2 = 7 s

In the last row, n3 was away for 15 s, has used up 10 s of that while it was healthy, and then spent 2 s outside any
period.

Rules
    1. The healthy nodes run, and reach each other and the clients without loss or much delay. Every other node is
       down, paused, or cut off from all of them in both directions. A partial cut may keep a correct system from
       electing a leader.
    2. A node that was asked to leave may or may not be a voter until it is seen to have joined. The healthy nodes must
       be a majority either way.
    3. Other faults leave doubt while they are active, so there is no period then. Some events leave *lasting
       doubt*, so that no period follows them: an error of a disk, a fault of a clock, a user-defined fault, an exit
       that no fault explains, and a kill or an outage that the system does not promise to survive.
    4. A node or a connection that has failed for some time may back off (wait before it retries) for as long again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import pairwise, permutations
from typing import NamedTuple

from splitbrain.harness.run.checks.effect import NEVER_NS
from splitbrain.harness.store.facts import FaultRecord, RunRecord
from splitbrain.harness.store.member_requests import JOINED, REQUEST
from splitbrain.nemesis.jitter import longest_delay_ms
from splitbrain.nemesis.plan.faults import Hold, Membership
from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.target import CLIENTS, Link, LinkRule

BACKOFF_NS_MAX = 120 * 10**9  # the longest pause between TCP's retransmissions on Linux
_ENDS_PROCESS = ("killed", "crashed", "exited")


class Promise(NamedTuple):
    """The faults through which a system must serve.

    Attributes:
        delay_ms: the longest delay of a healthy link.
        needs_all: a majority is not known to be enough, so all nodes must be healthy.
        survives_kills: the system returns by itself after a kill.
        survives_outage: it returns by itself after a time without a majority.
    """

    delay_ms: float
    needs_all: bool = False
    survives_kills: bool = True
    survives_outage: bool = True


class Period(NamedTuple):
    """A time in which a majority was healthy, no fault began or ended, and no node came or went.

    Attributes:
        nodes: the healthy nodes.
        is_disturbed: it began with something that may cost a failover, and not just with the return of a node.
        backoff_ns: for each healthy node, how long it may still back off at the start of the period (rule 4).
        leaving: the nodes that were asked to leave, and so may not be voters (rule 2).
    """

    start_ns: int
    end_ns: int
    nodes: frozenset[str]
    is_disturbed: bool
    backoff_ns: dict[str, int]
    leaving: frozenset[str]


class Doubt(StrEnum):
    """Why a time is no period, in words that follow "because"."""

    NO_MAJORITY = "no majority was up and connected"
    PARTIAL_CUT = "the partition was partial or one-way"
    POOR_LINKS = "messages were delayed or lost"
    SLOW_NODE = "a node was slowed, suspended or about to crash"
    NEEDS_ALL = "a node was away, and a majority is not known to be enough"
    LASTING = "an earlier fault may have left the system unwell"


class Doubtful(NamedTuple):
    """A time that is no period."""

    start_ns: int
    end_ns: int
    doubt: Doubt


class Extent(NamedTuple):
    """The time in which a fault may have been active. `stop_ns` is `NEVER_NS` if the fault was never healed."""

    start_ns: int
    stop_ns: int


class _InjectedFault(NamedTuple):
    """A fault with its extent. `impact` says what it did to the nodes and links."""

    start_ns: int
    stop_ns: int
    impact: Impact
    is_hold: bool  # it suspends one thread of a node
    changes_members: bool


class _Absence(NamedTuple):
    """A time in which a node was down, or may not have been a voter."""

    node: str
    start_ns: int
    end_ns: int


def extent_of(fault: FaultRecord) -> Extent:
    """Return when an injected fault may have been active."""
    start_ns = fault.started_ns or 0
    is_graceful_stop = fault.impact is not None and bool(fault.impact.stopped)
    if is_graceful_stop and fault.requested_ms is not None:
        # A graceful stop acts long before its injection returns, so it counts from its request.
        injection_requested_ms, _ = fault.requested_ms
        start_ns = min(start_ns, 10**6 * injection_requested_ms)
    if fault.stopped_ns is None:
        return Extent(start_ns, NEVER_NS)
    return Extent(start_ns, fault.stopped_ns)


def healthy_periods(record: RunRecord, promise: Promise, end_ns: int) -> Iterator[Period | Doubtful]:
    """Yield, in order, the periods before `end_ns` in which a majority was healthy, and the times between them.

    The run is cut into slices at each time when a fault began or ended, or a node came or went. Nothing changes within
    a slice, so each slice is either one period or none.
    """
    faults = _injected_faults(record)
    downtimes = list(_downtimes(record))
    leaving_times = list(_leaving_times(record))
    lasting_doubt_ns = _first_lasting_doubt_ns(record, faults, promise)
    member_changes_ns = {fault.start_ns for fault in faults if fault.changes_members}

    waiting = sorted(faults, key=lambda fault: fault.start_ns, reverse=True)  # the next to begin is the last
    active: list[_InjectedFault] = []
    backoff_ns = dict.fromkeys(record.nodes, 0)
    previous_nodes: frozenset[str] = frozenset()  # those of the previous slice, if it was a period
    for start_ns, stop_ns in _slices(faults, [*downtimes, *leaving_times], min(end_ns, lasting_doubt_ns)):
        while waiting and waiting[-1].start_ns <= start_ns:
            active.append(waiting.pop())
        active = [fault for fault in active if start_ns < fault.stop_ns]

        running = set(record.nodes) - _absent_at(downtimes, start_ns)
        group = _healthy_nodes([fault.impact for fault in active], running, promise.delay_ms)
        healthy = frozenset[str]() if isinstance(group, Doubt) else group
        leaving = _absent_at(leaving_times, start_ns)
        unhealthy_count = len(record.nodes) - len(healthy)
        if unhealthy_count == 0:
            has_majority = True
        else:
            # Rule 2: assume the worst, that every unhealthy node is still a voter, and that no healthy node which is
            # leaving is one. If n1 and n2 are healthy, n2 is leaving and n3 is down, that is 1 against 1: no majority.
            has_majority = len(healthy - leaving) > unhealthy_count
        if not has_majority and not promise.survives_outage:
            lasting_doubt_ns = start_ns  # the system need not come back by itself
            break

        doubt = None
        if isinstance(group, Doubt):
            doubt = group
        elif not has_majority:
            doubt = Doubt.NO_MAJORITY
        elif promise.needs_all and unhealthy_count > 0:
            doubt = Doubt.NEEDS_ALL
        elif any(fault.is_hold for fault in active):
            doubt = Doubt.SLOW_NODE  # a node with a suspended thread is neither healthy nor down

        if doubt is None:
            is_first_or_after_gap = not previous_nodes
            has_lost_node = bool(previous_nodes - healthy)
            is_disturbed = is_first_or_after_gap or has_lost_node or start_ns in member_changes_ns
            backoff_of_healthy_ns = {node: backoff_ns[node] for node in healthy}
            yield Period(start_ns, stop_ns, healthy, is_disturbed, backoff_of_healthy_ns, leaving)
            previous_nodes = healthy
        else:
            yield Doubtful(start_ns, stop_ns, doubt)
            previous_nodes = frozenset()

        # Rule 4: a node that was away for 10 s may wait 10 s more before it retries. So time in a period uses up its
        # allowance, and any other time adds to it.
        length_ns = stop_ns - start_ns
        for node, allowance_ns in backoff_ns.items():
            if doubt is None and node in healthy:
                backoff_ns[node] = max(0, allowance_ns - length_ns)
            else:
                backoff_ns[node] = min(allowance_ns + length_ns, BACKOFF_NS_MAX)
    if lasting_doubt_ns < end_ns:
        yield Doubtful(lasting_doubt_ns, end_ns, Doubt.LASTING)


def _injected_faults(record: RunRecord) -> list[_InjectedFault]:
    """Return the faults of a run, without those that were planned but never injected."""
    return [
        _InjectedFault(
            start_ns=extent_of(fault).start_ns,
            stop_ns=extent_of(fault).stop_ns + overtime_ns(fault, record.faults),
            impact=fault.impact,
            is_hold=isinstance(fault.event.fault, Hold),
            changes_members=isinstance(fault.event.fault, Membership),
        )
        for fault in record.faults
        if fault.impact is not None
    ]


def overtime_ns(fault: FaultRecord, all_faults: Sequence[FaultRecord]) -> int:
    """Return for how long a fault still acts after its heal."""
    if fault.impact is None:
        return 0
    # A slow sync that begins just before the heal still takes its whole delay.
    overtime_ms = max((rule.sync_delay_ms for rule in fault.impact.disks.values()), default=0.0)
    # So does a packet, and the delays of all faults that overlap this one add up.
    if _longest_delay_ms(fault.impact):
        extent = extent_of(fault)
        for other in all_faults:
            times = extent_of(other)
            if (
                other.impact is not None
                and times.start_ns <= extent.stop_ns
                and extent.start_ns <= times.stop_ns
            ):
                overtime_ms += _longest_delay_ms(other.impact)
    return round(1e6 * overtime_ms)


def _longest_delay_ms(impact: Impact) -> float:
    return max(map(longest_delay_ms, impact.rules.flows.values()), default=0.0)


def _slices(
    faults: Sequence[_InjectedFault], absences: Sequence[_Absence], end_ns: int
) -> Iterator[tuple[int, int]]:
    """Cut the time from 0 to `end_ns` wherever a fault or an absence begins or ends. Return each start and stop."""
    changes_ns: set[int] = set()
    for fault in faults:
        changes_ns.update((fault.start_ns, fault.stop_ns))
    for absence in absences:
        changes_ns.update((absence.start_ns, absence.end_ns))
    cuts_ns = sorted(at_ns for at_ns in changes_ns if 0 < at_ns < end_ns)
    return pairwise([0, *cuts_ns, end_ns])


def _absent_at(absences: Sequence[_Absence], at_ns: int) -> frozenset[str]:
    return frozenset(absence.node for absence in absences if absence.start_ns <= at_ns < absence.end_ns)


def _first_lasting_doubt_ns(record: RunRecord, faults: Sequence[_InjectedFault], promise: Promise) -> int:
    """Return the time from which no node counts as healthy any more (rule 3); `NEVER_NS` if there is none."""
    first_ns = NEVER_NS
    for fault in faults:
        if _leaves_lasting_doubt(fault.impact, promise):
            first_ns = min(first_ns, fault.start_ns)
    for node_exit in record.exits:
        if node_exit.excuse is None:  # no fault explains it
            first_ns = min(first_ns, node_exit.at_ns)
    return first_ns


def _leaves_lasting_doubt(impact: Impact, promise: Promise) -> bool:
    """Return whether a correct system may stay unwell after this fault has been healed."""
    # Leave out the disks of killed nodes. Those belong to a power loss, which keeps all that was synced, and so counts
    # only as a kill.
    with_faulty_disk = {node for node, rule in impact.disks.items() if not rule.is_only_slow}
    running_with_faulty_disk = with_faulty_disk - set(impact.killed)
    # `damages` corrupt the files of a killed node. The nodes of `dies_at_end` are killed just before the heal.
    if running_with_faulty_disk or impact.damages or impact.dies_at_end:
        return True
    if impact.clocks or impact.custom:  # `custom` is a user-defined fault
        return True
    return bool(impact.killed) and not promise.survives_kills


def _healthy_nodes(impacts: Sequence[Impact], running: set[str], delay_ms: float) -> frozenset[str] | Doubt:
    """Return the largest group of running nodes that reach each other, under the impacts of the active faults.

    The result is a doubt unless that group has healthy links, and is wholly cut off from the other nodes (rule 1).
    """
    rules_by_link: dict[Link, list[LinkRule]] = {}  # the network faults, by (sender, receiver)
    for impact in impacts:
        has_slow_disk = any(rule.is_only_slow for rule in impact.disks.values())
        if impact.slowed or has_slow_disk or impact.crash_points:
            # A node that is slow, or may crash at any moment, is neither healthy nor down.
            return Doubt.SLOW_NODE
        running = running.difference(impact.killed, impact.paused)
        for link, rule in impact.rules.links.items():
            rules_by_link.setdefault(link, []).append(rule)
        for (src, dst, _), rule in impact.rules.ports.items():
            # A link with a blocked port is neither healthy nor cut: it loses some of its packets.
            rules_by_link.setdefault((src, dst), []).append(LinkRule(loss=1.0) if rule.blocked else rule)
    if not rules_by_link:
        return frozenset(running)

    blocked: set[Link] = set()
    for link, rules in rules_by_link.items():
        if any(rule.blocked for rule in rules):
            blocked.add(link)

    def are_cut_apart(node: str, peer: str) -> bool:
        return (node, peer) in blocked and (peer, node) in blocked

    # The candidate is the node with the most neighbours, together with those.
    group: set[str] = set()
    for node in sorted(running):
        neighbours = {peer for peer in running if not are_cut_apart(node, peer)}
        if len(neighbours) > len(group):
            group = neighbours

    if not blocked.isdisjoint(permutations(group, 2)):
        return Doubt.PARTIAL_CUT
    for link in permutations((*group, CLIENTS), 2):  # CLIENTS stands for all clients
        if not _is_healthy_link(rules_by_link.get(link, ()), delay_ms):
            return Doubt.POOR_LINKS
    for node in group:
        for outsider in running - group:
            if not are_cut_apart(node, outsider):
                return Doubt.PARTIAL_CUT
    return frozenset(group)


def _is_healthy_link(rules: Sequence[LinkRule], delay_ms: float) -> bool:
    """Return whether a link with these faults delivers every message within `delay_ms`."""
    for rule in rules:
        if rule.blocked or rule.loss or rule.corrupt or rule.reset or rule.rate_kbit:
            return False
    return sum(rule.delay_ms + rule.jitter_ms for rule in rules) <= delay_ms


def _downtimes(record: RunRecord) -> Iterator[_Absence]:
    """Yield the times in which a node's process did not run, whether or not a fault says so."""
    down_since_ns: dict[str, int] = {}
    for at_s, node, event, _ in record.events:
        if event in _ENDS_PROCESS:
            down_since_ns.setdefault(node, round(at_s * 1e9))
        elif event == "started" and node in down_since_ns:
            yield _Absence(node, down_since_ns.pop(node), round(at_s * 1e9))
    for node, start_ns in down_since_ns.items():
        yield _Absence(node, start_ns, NEVER_NS)


def _leaving_times(record: RunRecord) -> Iterator[_Absence]:
    """Yield the times from the request to remove a node until that node has joined again (rule 2)."""
    leaving_since_ns: dict[str, int] = {}
    for at_s, node, event, fields in record.events:
        if event == REQUEST and fields["action"] == "remove":
            leaving_since_ns.setdefault(fields["member"], round(at_s * 1e9))
        elif event == JOINED and node in leaving_since_ns:
            yield _Absence(node, leaving_since_ns.pop(node), round(at_s * 1e9))

    # Only real servers have their requests recorded as events. Without those, a removal may concern any node, for the
    # rest of the run.
    removals_ns = []
    for fault in record.faults:
        if fault.impact and fault.impact.removed:
            removals_ns.append(extent_of(fault).start_ns)
    if removals_ns and not any(event.event == REQUEST for event in record.events):
        leaving_since_ns = dict.fromkeys(record.nodes, min(removals_ns))

    for node, start_ns in leaving_since_ns.items():
        yield _Absence(node, start_ns, NEVER_NS)
