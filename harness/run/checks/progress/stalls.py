"""Finds the stalls of a run: the times in which a healthy majority served no update or no read, or one node no client.

For example, n3 is killed at 19 s. n1 and n2 are still a healthy majority, and their clients try these updates:

    at n1   succeeds at 18 s   fails at 20, 22, ... 32 s   succeeds at 34 s
    at n2                      fails at 21, 23, ... 33 s

That is a stall of updates from 20 s to 32 s. It ends at 32 s, because n1 may have been able to serve from then on.
With failovers of 0.5 s and restarts of 1 s, the bound is the default minimum of 10 s, so these 12 s are a violation.
If no client had tried n2, there would be no stall: n2 might have served.

Terms
    failover  the replacement of a leader.
    backoff   how long a node that was away may still wait before it retries.
    adapter   the user's class that drives real servers. A built-in, simulated system has none.
    period    a time in which the same majority was healthy; see `healthy_majority`.
    stretch   consecutive periods, of which only the first began with something that may cost a failover.
    series    consecutive failed requests, without a success or a long pause between them.
    bound     the longest that a correct system may stall. Shorter stalls are found too; `progress` judges them.

Rules
    1. A stall lies within one stretch. So after anything that may cost a further failover, it is counted anew.
    2. It begins with a request that fails, after one of that kind has succeeded. It lasts only while requests keep
       failing at every healthy node, because clients may be waiting for a node that is cut off.
    3. A node stalls only if every node served before the first fault, and a peer that does not lead serves meanwhile.
       If all its peers lead, any of them will do. A shard, whose keys no other node serves, never stalls, unless any
       majority was promised to serve.
    4. The bound allows for several failovers, for restarts, and for the backoff of the nodes that were away. If those
       times are unknown, a fault gets as long as a new cluster. Any system must serve while all nodes are healthy.
    5. Unless the bound is declared, it also allows for the time in which the system gives up on a silent follower, in
       the case that was measured (`harness.run.probes.silent_follower`): the leader stays, and the same requests wait.
       That happens only once: an update that succeeds after half of that time shows that it is over.
    6. If an adapter's fault may have caused it, it begins only when that fault is over.
    7. Requests only sample it: above, it may have lasted from 18 s to 34 s. If more than half of the bound was seen,
       and the rest could exceed it, the stall is neither a violation nor a pass.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from functools import cache, partial
from itertools import groupby, pairwise
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.checks.design import Design, design_of
from splitbrain.harness.run.checks.progress.fault_times import extent_of
from splitbrain.harness.run.checks.progress.healthy_majority import Doubtful, Period, Promise, healthy_periods
from splitbrain.harness.run.checks.progress.stall_excuses import StallExcuses
from splitbrain.harness.store.facts import BARE_MAJORITY, RunRecord
from splitbrain.harness.store.node_events import Leadership, leaderships
from splitbrain.harness.store.stall import Stall
from splitbrain.nemesis import excuses
from splitbrain.nemesis.excuses import NEVER_NS, Grant
from splitbrain.nemesis.plan.timing import REFERENCE_FAILOVER_MS

DELAY_SHARE = 0.1  # of the failover time or a client's timeout; a link with a longer delay is not healthy
#: A pause between two requests is long if it exceeds this share of the bound: the clients have stopped trying, so the
#: series ends. The share is chosen so that the usual pause before the final reads is not long.
PAUSE_SHARE = 0.4
#: Under a short bound, a long pause may merely be the time that a rejected client stays away. Up to this length, it
#: leaves open whether the stall went on.
DOUBTFUL_PAUSE_NS = 4 * 10**9
NEAR_MISS_SHARE = 0.5  # of its bound; a longer stall is a near miss
TOGETHER_NS = 300_000_000  # two faults that begin within this time are named together
FAILURES_MIN = 2  # a stall needs so many failed requests at each of its nodes
ONSET_NS_MAX = 2 * 10**9  # a request that began this long before a fault did not fail because of it
_START = attrgetter("start_ns")

_Stretch = Sequence[Period]


class Request(NamedTuple):
    """An operation that a healthy system serves at once.

    Attributes:
        kind: "update" or "read".
        served_by: the node that served it; None if it failed.
        errors: the error at each node that did not serve it. A request without any response counts for the node at
            which its client begins.
    """

    start_ns: int
    end_ns: int
    kind: str
    served_by: str | None
    errors: dict[str, str]
    key: Hashable = None


class _Series(NamedTuple):
    """Consecutive failed requests, without a success or a long pause between them.

    Attributes:
        failed: the requests, by their start; at least one.
        since_ns: the time of the previous success, or the start of the stretch if that came later.
        over_by_ns: the time of the next success, or the end of the stretch if that came first.
        has_gaps: it spans long pauses, as an exception, and so can only raise a doubt.
    """

    failed: list[Request]
    since_ns: int
    over_by_ns: int
    has_gaps: bool = False


class Bound(NamedTuple):
    """`Stall.bound_s` and `Stall.give_up_s`."""

    seconds: float | None
    give_up_s: float | None = None


class Expectation(NamedTuple):
    """What is expected of the system in a run.

    Attributes:
        is_majority_enough: any healthy majority must serve. Otherwise the system must only while all nodes are healthy.
        why_no_bound: why a stall is only reported, in words that follow "because"; "" if it can be a violation.
    """

    is_majority_enough: bool
    why_no_bound: str = ""


def requests_of(ops: Sequence[Op], system: Driver, config: Config, record: RunRecord) -> list[Request]:
    """Return the completed reads and updates of a history, sorted by their start."""
    nodes = record.facts.client_nodes or record.nodes
    has_adapter = system.adapter is not None
    if not nodes:
        return []
    requests = []
    invocations: dict[int, Op] = {}  # by process
    for op in ops:
        if not isinstance(op.process, int):  # an event of the nemesis
            continue
        if op.type == "invoke":
            invocations[op.process] = op
            continue
        invocation = invocations.pop(op.process, op)
        kind = kind_of(invocation)
        if kind is None:
            continue
        # Skip a compare-and-set that found another value: it is neither a failure nor an update.
        if op.error == "mismatch":
            continue
        if adapter_errors.find(op.error):  # a mistake in the adapter, and not in the system
            continue

        client = op.process % config.concurrency  # a client may go through several process numbers
        home = nodes[client % len(nodes)]  # the node at which this client begins
        last_node = op.node or home
        errors = record.refusals.get(op.index, {})  # by node, of those that turned the request away
        if op.type == "ok":
            served_by = last_node
        else:
            served_by = None
            if op.error not in errors.values():  # no refusal says at which node this error happened
                tried = [last_node]
                if not has_adapter:
                    # A client of the built-in store begins at home, and names only the last node that it tried.
                    tried.append(home)
                errors = dict.fromkeys(tried, str(op.error)) | errors
        requests.append(
            Request(invocation.time_ns, op.time_ns, kind, served_by, errors, hashable(invocation.key))
        )
    return sorted(requests, key=_START)


def kind_of(invocation: Op) -> str | None:
    """Return "read" or "update"; None for any other operation, which a healthy system may reject."""
    # This only classifies the operation, so its time and its worker are placeholders.
    op = PlannedOp(at_us=0, worker=0, f=invocation.f, key=invocation.key, value=invocation.value)
    if op.is_read:
        return "read"
    if op.is_unconditional_write or op.f in ("cas", "delete"):
        return "update"
    return None


class Stalls:
    """The search for stalls in one run. `requests` come from `requests_of`.

    Attributes:
        periods: the times in which the system had to serve.
        doubtful: the other times.
        granted: the excuses that outlast their faults.
    """

    def __init__(
        self, requests: Sequence[Request], system: Driver, config: Config, record: RunRecord
    ) -> None:
        self._adapter = system.adapter
        self.design = design_of(system, config, record)
        config = replace(config, failover_s=self.design.failover_s, restart_s=self.design.restart_s)
        self._requests = requests
        self._config = config
        self._record = record
        self._leaderships = [] if self.design.is_leaderless else leaderships(record.events)

        # Time 0 is when the cluster was ready, so the time of the first event says how long its start took.
        startup_s = -record.events[0].at_s if record.events else 0.0
        # A function from the nodes' backoff to the bound, both in seconds.
        self._bound_s = cache(partial(replication.stall_bound_s, system, config, startup_s=startup_s))

        self._long_pause_ns = 1e9 * PAUSE_SHARE * self._bound_s(0.0)  # of the bound without any backoff
        self._doubtful_pause_ns = max(self._long_pause_ns, DOUBTFUL_PAUSE_NS)
        self._untimed_recovery_s = _untimed_recovery_s(system, record, self.design)

        self.expectation = _expectation_of(system, config, record, self.design)
        failover_ms = 1000 * config.failover_s if config.failover_s else REFERENCE_FAILOVER_MS
        timeout_ms = config.op_timeout_ms if system.adapter else config.attempt_timeout_ms
        needs_operator = system.adapter is not None and system.adapter.total_outage_needs_operator
        promise = Promise(
            delay_ms=DELAY_SHARE * min(failover_ms, timeout_ms),
            needs_all=not self.expectation.is_majority_enough,
            survives_outage=not needs_operator,
        )
        end_ns = max((request.end_ns for request in requests), default=0)
        self.granted = StallExcuses(record, self._leaderships, survives_kills=system.persists_data)
        times = list(healthy_periods(record, promise, self.granted, end_ns))
        self.periods = [time for time in times if isinstance(time, Period)]
        self.doubtful = [time for time in times if isinstance(time, Doubtful)]

    def all(self) -> list[Stall]:
        """Return the stalls of updates, then those of reads, then those of single nodes."""
        stretches: list[list[Period]] = []
        for period in self.periods:
            if period.is_disturbed:  # the first period always is
                stretches.append([])
            stretches[-1].append(period)

        stalls = [*self._of_kind("update", stretches), *self._of_kind("read", stretches)]
        if self._adapter and self._has_every_node_served():
            for node in self._record.nodes:
                if self.design.promises_majority or self._shares_keys(node):
                    stalls += self._of_node(node, stretches)
        return stalls

    def _shares_keys(self, node: str) -> bool:
        """Return whether another node has served a key of this one. If not, it is a shard, and may well be idle."""
        own_keys = {request.key for request in self._requests if request.served_by == node}
        for request in self._requests:
            if request.served_by not in (None, node) and request.key in own_keys:
                return True
        return False

    def _has_every_node_served(self) -> bool:
        """Return whether each node served a request before the first fault. If not, some may be mere standbys."""
        injected = [fault for fault in self._record.faults if fault.impact]
        first_fault_ns = min((extent_of(fault).start_ns for fault in injected), default=NEVER_NS)
        serving = {request.served_by for request in self._requests if request.end_ns < first_fault_ns}
        return serving.issuperset(self._record.nodes)

    def _of_kind(self, kind: str, stretches: Sequence[_Stretch]) -> Iterator[Stall]:
        """Yield the stalls in which no node served a request of this kind, "update" or "read"."""
        requests = [request for request in self._requests if request.kind == kind]
        successes_ns = sorted(request.end_ns for request in requests if request.served_by)
        failures = [request for request in requests if not request.served_by]
        nodes_with_clients = set(self._record.facts.client_nodes or self._record.nodes)
        for stretch in stretches:
            for series in self._series_in(stretch, failures, successes_ns):
                # A node that has returned meanwhile may have taken over, so take the nodes at the last failure.
                healthy = _period_at(stretch, series.failed[-1].start_ns).nodes
                stall = self._stall_of(series, kind, stretch, healthy & nodes_with_clients)
                if stall is not None:
                    yield stall

    def _of_node(self, node: str, stretches: Sequence[_Stretch]) -> Iterator[Stall]:
        """Yield the stalls in which this healthy follower served no request, while another follower did (rule 3)."""
        successes_ns = sorted(request.end_ns for request in self._requests if request.served_by == node)
        # A node that an adapter's fault may have removed is excused once it has served for the last time.
        removed_ns = min(
            (grant.from_ns for grant in self.granted.removed if node in grant.nodes), default=NEVER_NS
        )
        gone_ns = max([removed_ns, *successes_ns[-1:]])
        failures = [
            request for request in self._requests if node in request.errors and request.start_ns < gone_ns
        ]
        for periods in _times_as_member(node, stretches):
            for series in self._series_in(periods, failures, successes_ns):
                stall = self._stall_of(series, "node", periods, [node])
                if stall is None:
                    continue
                # In some systems only the leader serves. So a node is compared only with peers in the same role.
                leaders = _leaders_during(stall, self._leaderships)
                if node in leaders:
                    continue
                # Report the stall only if another follower served a request from the first half of the series.
                start_ns = series.failed[0].start_ns
                middle_ns = (start_ns + series.over_by_ns) // 2
                first_half = _started_between(self._requests, start_ns, middle_ns)
                serving = {request.served_by for request in first_half if request.served_by is not None}
                if serving - leaders:  # another follower served
                    yield stall
                elif serving and self._is_only_follower(node, leaders):
                    yield stall

    def _is_only_follower(self, node: str, leaders: Collection[str]) -> bool:
        """Return whether all other nodes lead, and this one never has. It has then served as a follower itself."""
        has_led = any(leadership.node == node for leadership in self._leaderships)
        return not has_led and len(leaders) == len(self._record.nodes) - 1

    def _series_in(
        self, periods: Sequence[Period], failures: Sequence[Request], successes_ns: Sequence[int]
    ) -> Iterator[_Series]:
        """Split the failures that started in these periods into series, at each success and at each long pause.

        `failures` are sorted by their start, and `successes_ns` are the sorted times at which requests succeeded.
        """
        # Group the failures by the number of successes before them. With successes at 1 s and 5 s, failures at 2 s and
        # 3 s are in group 1, and one at 6 s is in group 2. So no success lies within a group.
        by_earlier_successes: dict[int, list[Request]] = defaultdict(list)
        for request in _started_between(failures, periods[0].start_ns, periods[-1].end_ns):
            earlier_successes = bisect_right(successes_ns, request.start_ns)
            if earlier_successes > 0:  # before the first success, the servers may still be loading
                by_earlier_successes[earlier_successes].append(request)

        for earlier_successes, requests in by_earlier_successes.items():
            since_ns = max(periods[0].start_ns, successes_ns[earlier_successes - 1])
            over_by_ns = periods[-1].end_ns
            if earlier_successes < len(successes_ns):
                next_success_ns = successes_ns[earlier_successes]
                over_by_ns = min(over_by_ns, next_success_ns)
            for failed in _split_at_pauses(requests, self._doubtful_pause_ns):
                parts = _split_at_pauses(failed, self._long_pause_ns)
                for part in parts:
                    yield _Series(part, since_ns, over_by_ns)
                if len(parts) > 1:
                    yield _Series(failed, since_ns, over_by_ns, has_gaps=True)

    def _stall_of(
        self, series: _Series, kind: str, periods: Sequence[Period], nodes: Collection[str]
    ) -> Stall | None:
        """Return the part of a series in which requests kept failing at each of `nodes`; None if there is none."""
        if not nodes:
            return None
        start_ns = series.failed[0].start_ns
        end_ns = series.over_by_ns
        onset_ns = start_ns  # by which enough requests had failed at each node
        for node in nodes:
            failed_there = [request for request in series.failed if node in request.errors]
            if len(failed_there) < FAILURES_MIN:
                return None
            # After the last attempt at this node, the node may have been able to serve (rule 2).
            end_ns = min(end_ns, failed_there[-1].start_ns)
            onset_ns = max(onset_ns, failed_there[FAILURES_MIN - 1].end_ns)
        onset_ns = min(onset_ns, start_ns + ONSET_NS_MAX)
        start_ns = self.granted.after_adapter_faults(start_ns, onset_ns)
        if end_ns <= start_ns:
            return None

        period = _period_at(periods, start_ns)
        bound = self.bound_at(period, kind, start_ns, end_ns)
        stalled_nodes = nodes if kind == "node" else period.nodes
        stall = Stall(
            kind=kind,
            nodes=tuple(sorted(stalled_nodes)),
            from_s=round(start_ns / 1e9, 3),
            to_s=round(end_ns / 1e9, 3),
            bound_s=bound.seconds,
            give_up_s=bound.give_up_s,
            fault=self.fault_before(start_ns),
            seed=self._config.seed,
        )
        if stall.is_violation and not series.has_gaps:
            return stall

        if bound.seconds is not None and stall.seconds > NEAR_MISS_SHARE * bound.seconds:  # rule 7
            earliest_ns, latest_ns = self._possible_extent(series)
            earliest_ns = self.granted.after_adapter_faults(earliest_ns, onset_ns)
            # An earlier start has more of the backoff left.
            earlier_bound = self.bound_at(_period_at(periods, earliest_ns), kind, earliest_ns, latest_ns)
            possible_s = round((latest_ns - earliest_ns) / 1e9, 3)
            if possible_s > max(bound.seconds, earlier_bound.seconds or 0.0):
                return replace(stall, possible_s=possible_s)
        return None if series.has_gaps else stall

    def _possible_extent(self, series: _Series) -> tuple[int, int]:
        """Return the times of the successes around a series, as far as the clients kept trying in between."""
        first, last = series.failed[0], series.failed[-1]
        earliest_ns = first.start_ns
        if first.start_ns - series.since_ns <= self._doubtful_pause_ns:
            earliest_ns = series.since_ns

        # No client asks between the load and the final reads.
        load_end_ns = round(1e9 * self._config.time_limit_s)
        latest_ns = min(series.over_by_ns, max(last.start_ns, load_end_ns))
        if latest_ns - last.end_ns > self._doubtful_pause_ns:
            latest_ns = last.start_ns
        return earliest_ns, latest_ns

    def bound_at(self, period: Period, kind: str, start_ns: int, end_ns: int) -> Bound:
        """Return the bound of a stall of this kind that begins within a period (rules 4 and 5)."""
        if self.expectation.why_no_bound:
            return Bound(None)
        # The backoff that the period began with is partly used up by the time that the stall begins.
        elapsed_ns = max(0, start_ns - period.start_ns)
        backoff_ns = max(0, max(period.backoff_ns.values()) - elapsed_ns)
        bound_s = self._bound_s(backoff_ns / 1e9)
        if self.fault_before(start_ns):
            bound_s = max(bound_s, self._untimed_recovery_s)
        if not self._may_await_follower(period, kind, start_ns, end_ns):
            return Bound(round(bound_s, 1))
        wait = self._record.follower_wait
        is_awaited = (kind == "update" or wait.blocks_reads) and not self._has_given_up(period, start_ns)
        give_up_s = wait.seconds if is_awaited else 0.0
        return Bound(round(bound_s + give_up_s, 1), give_up_s)

    @property
    def least_bound_s(self) -> float:
        """The bound after a fault, without any backoff or wait for a follower."""
        return max(self._bound_s(0.0), self._untimed_recovery_s)

    def excuses_for_length(self, stall: Stall) -> Iterator[Grant]:
        """Yield what lets a stall that is no violation exceed `least_bound_s`."""
        if stall.may_be_violation or stall.seconds <= self.least_bound_s:
            return
        if stall.bound_s is None:
            excuse = excuses.NO_LIMIT
        elif stall.give_up_s and stall.seconds > stall.bound_s - stall.give_up_s:
            excuse = excuses.SILENT_FOLLOWER
        else:
            excuse = excuses.BACKOFF
        yield Grant(excuse, (), round(1e9 * stall.from_s), round(1e9 * stall.to_s))

    def excuses_of_nodes(self) -> Iterator[Grant]:
        """Yield the excuses of the single nodes that have stopped serving for longer than `least_bound_s`."""
        grants = [*self.granted.unwell, *self.granted.removed]
        if self._adapter and self._has_every_node_served():
            nodes = self._record.nodes
            grants += [Grant(time.doubt, nodes, time.start_ns, time.end_ns) for time in self.doubtful]
        for grant in grants:
            requests = _started_between(self._requests, grant.from_ns, grant.until_ns)
            for node in grant.nodes:
                own = [request for request in requests if request.served_by == node or node in request.errors]
                for is_served, series in groupby(own, key=partial(_is_served_by, node)):
                    times_ns = [request.start_ns for request in series]
                    if not is_served and (times_ns[-1] - times_ns[0]) / 1e9 > self.least_bound_s:
                        yield Grant(grant.excuse, (node,), times_ns[0], times_ns[-1])

    def _may_await_follower(self, period: Period, kind: str, start_ns: int, end_ns: int) -> bool:
        """Return whether a node is silent, while the leader of the last successful update stays healthy and leads."""
        if self._adapter is None or self._adapter.stall_bound_s is not None or kind == "node":
            return False
        if len(period.nodes - period.leaving) == len(self._record.nodes):
            return False
        updates = (request for request in self._requests if request.kind == "update" and request.served_by)
        served_ns = max((update.end_ns for update in updates if update.end_ns <= start_ns), default=0)
        leader = self._leader_at(served_ns)
        return leader is None or (leader in period.nodes and leader == self._leader_at(end_ns))

    def _leader_at(self, at_ns: int) -> str | None:
        """Return the node that had last begun to lead by this time; None if none had."""
        begun = [leadership for leadership in self._leaderships if leadership.start_s <= at_ns / 1e9]
        return max(begun, key=attrgetter("start_s")).node if begun else None

    def _has_given_up(self, period: Period, by_ns: int) -> bool:
        """Return whether the system has ceased to wait for the silent nodes of a period by this time (rule 5)."""
        halfway_ns = period.start_ns + round(1e9 * self._record.follower_wait.seconds / 2)
        for request in _started_between(self._requests, halfway_ns, by_ns):
            if request.kind == "update" and request.served_by and request.end_ns <= by_ns:
                return True
        return False

    def fault_before(self, at_ns: int) -> str:
        """Describe the last fault that began by this time, or the last two if they began together; "" if none did."""
        earlier = []
        for fault in self._record.faults:
            if fault.impact is None:  # it was never injected
                continue
            if fault.kind == BARE_MAJORITY:  # a partition that only probes the recovery
                continue
            if extent_of(fault).start_ns <= at_ns:
                earlier.append(fault)
        if not earlier:
            return ""
        earlier.sort(key=extent_of)
        last = earlier[-1]
        if len(earlier) >= 2:
            previous = earlier[-2]
            if extent_of(last).start_ns - extent_of(previous).start_ns < TOGETHER_NS:
                return f"{previous.text}; then {last.text}"
        return last.text


def _expectation_of(system: Driver, config: Config, record: RunRecord, design: Design) -> Expectation:
    """Return whether a majority is known to be enough, and whether the stalls of a run have a bound."""
    if config.cluster_kind.is_external:
        return Expectation(is_majority_enough=False, why_no_bound="the cluster is external")
    if record.is_test_driven:
        return Expectation(is_majority_enough=False, why_no_bound="a test chose the operations")
    if record.problems:
        return Expectation(is_majority_enough=False, why_no_bound="the run did not go as planned")

    if system.adapter is None:  # a built-in system
        if system.election_s is None:
            return Expectation(is_majority_enough=False, why_no_bound=system.why_no_election_s)
        is_behind_balancer = config.via == "lb"  # clients connect through a load balancer
        return Expectation(is_majority_enough=not is_behind_balancer)

    # Without the failover time, nothing says how soon a majority must serve.
    lacks_failover_time = design.failover_s is None and bool(record.faults) and not design.is_leaderless
    if lacks_failover_time and system.adapter.stall_bound_s is None:
        return Expectation(is_majority_enough=False)
    return Expectation(design.is_majority_enough)


def _untimed_recovery_s(system: Driver, record: RunRecord, design: Design) -> float:
    """Return the adapter's limit for a recovery, if the times that would give a tighter bound are unknown; else 0."""
    if system.service is None or system.adapter is None or system.adapter.stall_bound_s is not None:
        return 0.0
    lacks_restart_time = design.restart_s is None and any(fault.killed for fault in record.faults)
    lacks_failover_time = design.failover_s is None and len(record.nodes) > 1
    if lacks_failover_time or (lacks_restart_time and not design.failover_s):
        return system.service.ready_timeout_s
    return 0.0


def _times_as_member(node: str, stretches: Sequence[_Stretch]) -> Iterator[list[Period]]:
    """Yield the parts of the stretches in which a node was healthy, and had not been asked to leave."""
    for stretch in stretches:
        for is_member, periods in groupby(stretch, key=lambda period: node in period.nodes - period.leaving):
            if is_member:
                yield list(periods)


def _split_at_pauses(requests: Sequence[Request], pause_ns: float) -> list[list[Request]]:
    """Split sorted requests, at least one, wherever a longer pause than this lies between two of them."""
    parts = [[requests[0]]]
    for previous, request in pairwise(requests):
        if request.start_ns - previous.end_ns > pause_ns:
            parts.append([])
        parts[-1].append(request)
    return parts


def _is_served_by(node: str, request: Request) -> bool:
    return request.served_by == node


def _leaders_during(stall: Stall, all_leaderships: Sequence[Leadership]) -> set[str]:
    """Return the nodes that led at any time of a stall."""
    leaders = set()
    for leadership in all_leaderships:
        ended_earlier = leadership.end is not None and leadership.end.at_s < stall.from_s
        if leadership.start_s < stall.to_s and not ended_earlier:
            leaders.add(leadership.node)
    return leaders


def _started_between(requests: Sequence[Request], from_ns: int, to_ns: int) -> Sequence[Request]:
    """Return those of the sorted requests that started at or after `from_ns`, and before `to_ns`."""
    first = bisect_left(requests, from_ns, key=_START)
    after_last = bisect_left(requests, to_ns, key=_START)
    return requests[first:after_last]


def _period_at(periods: Sequence[Period], at_ns: int) -> Period:
    """Return the last period that had begun by this time."""
    return periods[bisect_right(periods, at_ns, key=_START) - 1]
