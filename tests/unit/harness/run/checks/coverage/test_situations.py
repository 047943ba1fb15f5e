"""A situation counts only if clients and nodes were seen in it."""

from random import Random

import pytest

from splitbrain.checkers import Op
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.drivers.contract import UNSUPPORTED
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.run.checks.coverage import effect, reach
from splitbrain.harness.run.checks.coverage.failover import Failovers, _untested
from splitbrain.harness.run.checks.coverage.gaps import Coverage
from splitbrain.harness.run.checks.coverage.situations import count_situations
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.run.checks.progress import availability
from splitbrain.harness.run.checks.progress.request_counts import Requests
from splitbrain.harness.run.checks.progress.request_errors import isolated_errors
from splitbrain.harness.run.checks.spans import spans_of
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.search.sweep.tally import Tally
from splitbrain.harness.store.facts import FaultRecord, Recovery, RunRecord
from splitbrain.harness.store.member_requests import REQUEST, RESPONSE
from splitbrain.harness.store.node_events import NodeEvent, merge
from splitbrain.nemesis.live.proof import Evidence
from splitbrain.nemesis.plan import failovers, interruptions, moving_cuts
from splitbrain.nemesis.plan.faults import Kill, Latency, Membership, Partition
from splitbrain.nemesis.plan.schedule import FaultEvent
from tests.support.figures import all_figures, counted_figures

NODES = ("n1", "n2", "n3")
ELECTIONS = [NodeEvent(0, "n1", "leader"), NodeEvent(2, "n2", "leader")]


def situations_in(ops, record):
    return count_situations(ops, record, Config(), design_of(system_of(Config()), Config(), record))


def history(*requests):
    """Each request is (start in seconds, node, f, outcome), and takes 0.1 s."""
    events = []
    for process, (at_s, node, f, outcome) in enumerate(requests):
        events += [(at_s, process, "invoke", f, None), (at_s + 0.1, process, outcome, f, node)]
    return [
        Op(index, int(at_s * 1e9), process, type_, f, node=node)
        for index, (at_s, process, type_, f, node) in enumerate(sorted(events))
    ]


def from_1_to_5_s(fault, **fields):
    event = FaultEvent(id="f", start_ms=1000, stop_ms=5000, fault=fault)
    return FaultRecord(event, started_ns=10**9, stopped_ns=5 * 10**9, leader="n1", **fields)


def cut_off(node):
    return from_1_to_5_s(Partition(topology="one", nodes=(node,)), cut_off=(node,), hit_leader=node == "n1")


def arisen(fault, requests, events=(), recovery=None):
    record = RunRecord([fault], nodes=NODES, events=events, recovery=recovery)
    return {name for name, count in situations_in(history(*requests), record).items() if count}


@pytest.mark.parametrize(
    ("requests", "situations"),
    [
        ([(3, "n2", "write", "ok"), (4, "n1", "read", "fail")], {Situation.BOTH_SIDES}),
        ([(4, "n2", "write", "ok"), (3, "n1", "read", "fail")], set()),
        ([(3, "n2", "write", "info"), (4, "n1", "read", "fail")], set()),
        ([(4.95, "n1", "write", "info")], {Situation.PENDING_WRITES}),
        ([(2, "n1", "write", "info")], set()),
        ([(4.5, "n1", "write", "fail")], set()),
    ],
)
def test_an_isolated_leader_needs_clients_at_the_right_times(requests, situations):
    assert arisen(cut_off("n1"), requests, ELECTIONS) == {Situation.DEPOSED_LEADER, *situations}


def test_a_killed_leader_is_not_deposed_alive_and_a_restart_needs_data():
    kill = from_1_to_5_s(Kill(aim="all", nodes=NODES), killed=NODES)
    write, read = (0, "n1", "write", "ok"), (6, "n2", "read", "ok")
    assert arisen(kill, [write, read], ELECTIONS) == {Situation.FULL_RESTART}
    assert arisen(kill, [read], ELECTIONS) == arisen(kill, [write], ELECTIONS) == set()


def test_a_follower_lags_is_needed_and_gets_a_snapshot():
    writes = [(2 + number / 10, "n1", "write", "ok") for number in range(20)]
    snapshot, restart = NodeEvent(6, "n3", "restored"), NodeEvent(5.5, "n3", "started")
    assert arisen(cut_off("n3"), writes[1:], [snapshot]) == set()
    assert arisen(cut_off("n3"), writes, [restart, snapshot]) == {Situation.LAGGING_FOLLOWER}
    assert arisen(cut_off("n3"), writes, [snapshot], Recovery(1, {}, served_in_majority={"n1", "n3"})) == {
        Situation.LAGGING_FOLLOWER,
        Situation.FOLLOWER_NEEDED,
        Situation.SNAPSHOT_TRANSFER,
    }


@pytest.mark.parametrize(("successes", "is_enough"), [(4, False), (5, True)])
def test_a_run_with_expected_outages_needs_successful_writes(successes, is_enough):
    writes = [(at_s, "n1", "write", "ok" if at_s < successes else "info") for at_s in range(40)]
    ops = history(*writes, *[(at_s + 0.5, "n1", "read", "ok") for at_s in range(40)])
    assert bool(availability.explain_too_few_answers(spans_of(ops), ops, 10**11)) != is_enough


def test_too_few_writes_under_a_lasting_fault_name_it():
    ops = history(*[(at_s / 10, "n1", "write", "info") for at_s in range(40)])
    delay = from_1_to_5_s(Latency(aim="all", nodes=NODES, delay_ms=100), text="all messages are delayed")
    (line,) = availability.explain_too_few_answers(spans_of(ops), ops, 5 * 10**9, [delay])
    assert "all messages are delayed" in line
    assert "--failover" not in line


@pytest.mark.parametrize("script", [failovers.cuts, moving_cuts.draw, interruptions.snapshots])
def test_a_slow_failover_does_not_make_all_links_slow(script):
    faults = [step.fault for step in script(NODES, Random(1), 600_000, 30_000)]
    delays_ms = [fault.delay_ms for fault in faults if isinstance(fault, Latency) and fault.aim == "all"]
    assert max(delays_ms) == failovers.LINK_DELAY_MS_MAX


@pytest.mark.parametrize(
    ("fields", "status", "verdict"),
    [
        (
            {"valid": "valid", "figures": all_figures(situations={Situation.FULL_RESTART: 1})},
            "passed",
            "valid",
        ),
        ({"valid": "valid", "figures": all_figures()}, "not reached", "valid"),
        ({"valid": "unknown", "signature": "s", "checks": {"stats": "unknown"}}, "not reached", "valid"),
        ({"valid": "unknown", "signature": "s", "checks": {"harness": "unknown"}}, "unknown", "unknown"),
        ({"valid": "invalid", "signature": "s", "broken": ("linearizable",)}, "failed", "invalid"),
    ],
)
def test_a_basic_check_counts_for_the_verdict_but_not_as_a_seed(fields, status, verdict):
    tally = Tally()
    tally.add(Result(0, basic_check="restart", **fields))
    tally.add(Result(0, "valid"))
    assert (tally.checklist.entry("restart").status, tally.valid, tally.seeds) == (status, verdict, 1)


def test_the_reach_lists_a_fault_only_if_it_fired_in_no_run():
    one = all_figures(profile="p", armed={"kill": 2, "pause": 1}, service_faults={"api": ["kill"], "db": []})
    other = all_figures(
        profile="p", armed={"kill": 1, "pause": 1}, fired={"pause": 1}, service_faults={"api": ["stop"]}
    )
    assert reach.to_json(Coverage(one + other))["never_fired"] == {"kill": 3}
    services, _, gap = reach.lines(Coverage(one + other))[1:]
    assert services == "faults by service: api (kill, stop), db (none)"
    assert "3 kill faults were not injected" in gap


@pytest.mark.parametrize(("at_s", "node", "counts"), [(6, "n1", True), (4, "n1", False), (6, "n2", False)])
def test_the_leader_may_log_the_transfer(at_s, node, counts):
    writes = [(2 + number / 10, "n1", "write", "ok") for number in range(20)]
    events = [ELECTIONS[0], NodeEvent(at_s, node, "restored")]
    assert (Situation.SNAPSHOT_TRANSFER in arisen(cut_off("n3"), writes, events)) == counts


@pytest.mark.parametrize(("at_s", "node", "counts"), [(15, "n3", True), (5, "n3", False), (15, "n2", False)])
def test_a_long_partition_needs_late_requests_on_both_sides(at_s, node, counts):
    fault = cut_off("n3")
    fault.stopped_ns = 20 * 10**9
    assert (
        Situation.LONG_PARTITION in arisen(fault, [(16, "n1", "write", "ok"), (at_s, node, "read", "fail")])
    ) == counts


def test_a_kill_between_two_operations_has_an_effect():
    kill = from_1_to_5_s(Kill(aim="all", nodes=NODES), killed=NODES, evidence=Evidence("proved", ()))
    for at_s, has_effect in ((6, True), (0, False)):
        overlaps = effect.Overlaps(spans_of(history((at_s, "n1", "read", "ok"))))
        assert bool(effect.without_effect(["kill"], [kill], overlaps)) != has_effect


def test_a_run_says_how_many_faults_it_skipped():
    record = RunRecord([cut_off("n1"), FaultRecord(cut_off("n2").event, is_late=True)])
    assert [line[:13] for line in _untested(Failovers(), Config(), record)] == ["1 of 2 faults"]


@pytest.mark.parametrize(
    ("node", "start_s", "end_s", "counts"),
    [
        ("n3", 0.5, 6, True),
        ("n3", 0.5, 0.9, False),  # it was over before the fault
        ("n3", 0.5, 1.1, False),  # its data had arrived
        ("n3", 0.5, None, False),  # the system logs no end
        ("n3", 5.5, 6, False),
        ("n2", 0.5, 6, False),  # the fault hit neither party
    ],
)
def test_a_snapshot_is_interrupted_only_by_a_fault_in_its_transfer(node, start_s, end_s, counts):
    events = [NodeEvent(start_s, node, "receiving"), *([NodeEvent(end_s, node, "restored")] if end_s else [])]
    assert (Situation.SNAPSHOT_INTERRUPTED in arisen(cut_off("n3"), [], events)) == counts


@pytest.mark.parametrize(
    ("member", "outcome", "at_s", "other_faults", "count"),
    [
        ("n2", "accepted", 1.5, [], 1),
        ("n2", "unknown", 1.5, [], 0),
        ("n3", "accepted", 1.5, [], 0),
        ("n2", "accepted", 2.5, [], 0),
        ("n2", "accepted", 1.5, [cut_off("n1")], 0),
    ],
)
def test_a_transfer_counts_only_if_its_request_explains_the_election(
    member, outcome, at_s, other_faults, count
):
    fields = {"action": "transfer", "member": member, "outcome": outcome}
    events = merge(ELECTIONS, [NodeEvent(at_s, "n1", event, fields) for event in (REQUEST, RESPONSE)])
    transfer = from_1_to_5_s(Membership(aim="follower", nodes=(member,), change="transfer"))
    record = RunRecord([transfer, *other_faults], nodes=NODES, events=events)
    assert situations_in([], record)[Situation.LEADER_TRANSFER] == count


@pytest.mark.parametrize(
    ("outcomes", "is_broken"),
    [
        ("read:ok delete:fail read:ok", True),
        ("delete:info delete:info read:ok", True),
        ("read:ok delete:fail read:fail", False),  # an outage may have begun
        ("delete:fail", False),
        ("read:ok delete:fail read:ok delete:ok", False),
        ("read:ok delete:fail:unsupported read:ok", False),
        ("read:ok cas:fail:mismatch read:ok", False),
        ("read:ok cas:fail:mismatch " * 20, True),
    ],
)
def test_a_kind_of_request_is_broken_if_it_only_fails_between_successes(outcomes, is_broken):
    steps = (f"{step}:".replace("unsupported", UNSUPPORTED).split(":") for step in outcomes.split())
    ops = [Op(n, n, 0, type_, f, error=error or None) for n, (f, type_, error, *_) in enumerate(steps)]
    figures = Requests(
        successes={op.f: 1 for op in ops if op.type == "ok"}, isolated_errors=isolated_errors(ops, Config())
    )
    assert bool((Requests() + figures).broken()) == is_broken
    assert not (figures + Requests({"delete": 1, "cas": 1})).broken()


@pytest.mark.parametrize(("is_unaimed", "hits"), [(False, 1), (True, 0)])
def test_an_unaimed_fault_that_hits_the_leader_requires_no_failover(is_unaimed, hits):
    fault = cut_off("n1")
    fault.pinned = fault.event if is_unaimed else None
    figures = counted_figures([], Config(), RunRecord([fault], nodes=NODES))[Failovers]
    assert figures.leader_hits == hits


@pytest.mark.parametrize(
    ("matches", "counts"),
    [
        ({"n3": [6]}, True),
        ({"n3": [0.1, 6], "n2": [0.1]}, True),  # the cluster was forming
        ({"n3": [6], "n1": [4]}, True),  # the leader tried in vain
        ({"n3": [6], "n2": [3]}, False),
        ({"n3": [0.8, 6], "n2": [0.8]}, False),
        ({"n3": [4, 6]}, False),
        ({"n1": [4, 6]}, False),
    ],
)
def test_a_pattern_that_matches_where_no_snapshot_is_sent_shows_no_transfer(matches, counts):
    writes = [(at_s, "n1", "write", "ok") for at_s in (0.2, *(2 + number / 10 for number in range(20)))]
    logs = ([NodeEvent(at_s, node, "receiving") for at_s in times] for node, times in matches.items())
    events = merge(ELECTIONS[:1], *logs)
    assert (Situation.SNAPSHOT_TRANSFER in arisen(cut_off("n3"), writes, events)) == counts


def test_a_restarted_node_may_log_its_own_snapshot():
    writes = [(2 + number / 10, "n1", "write", "ok") for number in range(20)]
    restart = [NodeEvent(2.5, "n2", "killed"), NodeEvent(3, "n2", "receiving")]
    events = merge(ELECTIONS[:1], restart, [NodeEvent(6, "n3", "receiving")])
    assert Situation.SNAPSHOT_TRANSFER in arisen(cut_off("n3"), writes, events)
