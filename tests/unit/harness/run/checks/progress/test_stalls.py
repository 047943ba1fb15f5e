"""A stall counts only while a majority is healthy beyond doubt, and its clients keep trying."""

import msgspec
import pytest

import splitbrain
from splitbrain import Config, Op
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.run.checks.progress.liveness import Progress, pass_lines
from splitbrain.harness.run.checks.progress.stalls import Stalls
from splitbrain.harness.search.nightly.backlog import Backlog
from splitbrain.harness.search.nightly.findings import SuiteCampaign
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.subjects.base import Result
from splitbrain.harness.search.sweep.tally import Tally
from splitbrain.harness.store.facts import FaultRecord, FollowerWait, Recovery, RunRecord
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.nemesis.plan import faults
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.plan.schedule import FaultEvent
from tests.support.figures import all_figures

NODES = ("n1", "n2", "n3")
KILL = faults.Kill(aim="named", nodes=("n3",))
CUT = faults.Partition(topology="one", nodes=("n3",))


class Db(splitbrain.System):
    port = 7000

    def start(self, node):
        return ["db"]

    def leads(self, node): ...
    def connect(self, node, timeout_s): ...
    def read(self, db, key): ...
    def write(self, db, key, value): ...


class Patient(Db):
    stall_bound_s = 20


class Prompt(Db):
    stall_bound_s = 4


class NeedsAll(Db):
    serves_with_majority = False


def progress(
    fails,
    *injected,
    events=(),
    adapter="Db",
    polls=(),
    tries=lambda *_: True,
    lost_ns=None,
    give_up_s=0.0,
    blocks_reads=True,
    recovery=None,
    **settings,
):
    """Each node has one client, which reads and writes each second for 40 s. `fails` takes a time, an f and a node."""
    ops = []
    for step in range(240):
        at_s, client, f = step / 6, step % 3, ("read", "write")[step % 2]
        if tries(at_s, node := NODES[client]):
            error = f"busy {node == 'n1'}" if fails(at_s, f, node) else None
            ops.append(Op(len(ops), round(at_s * 1e9), client, "invoke", f, "k"))
            ops.append(
                Op(
                    len(ops),
                    round(at_s * 1e9) + 1,
                    client,
                    "fail" if error else "ok",
                    f,
                    "k",
                    error=error,
                    node=node,
                )
            )
    record = RunRecord(
        nodes=NODES,
        end_ns=40 * 10**9,
        lost_ns=lost_ns,
        follower_wait=FollowerWait(give_up_s, blocks_reads),
        recovery=recovery,
        events=sorted([NodeEvent(0, "n1", "leader"), *events], key=lambda event: event.at_s),
        stored_facts={"first_leaders": {"n1": 1}},
        answered_polls_s=dict.fromkeys(NODES, polls),
    )
    for start_s, stop_s, fault in injected:
        event, impact = FaultEvent(id="f", start_ms=0, stop_ms=1, fault=fault), resolve(fault, NODES)
        times = {"started_ns": start_s * 10**9, "stopped_ns": stop_s * 10**9}
        record.faults.append(
            FaultRecord(event, impact=impact, text=impact.description, cut_off=fault.nodes, **times)
        )
    settings = {
        "cluster": "virtual",
        "nodes": 3,
        "concurrency": 3,
        "failover_s": 0.5,
        "restart_s": 0.5,
    } | settings
    config = Config(system=f"{__file__}:{adapter}", **settings)
    return Progress(ops, system_of(config), config, record)


def outage(at_s, _f, _node):
    return 20 <= at_s < 33


def anomalies(found):
    return [finding.anomaly() for check in found.check() for finding in check.findings]


@pytest.mark.parametrize(("lost_s", "is_stall"), [(19, False), (25, False), (35, True)])
def test_a_stall_counts_only_if_it_was_over_before_a_host_was_lost(lost_s, is_stall):
    assert bool(anomalies(progress(outage, lost_ns=lost_s * 10**9))) == is_stall


@pytest.mark.parametrize(
    ("injected", "is_stall"),
    [
        ([], True),
        ([(19, 35, KILL)], True),
        ([(19, 25, CUT)], True),
        ([(5, 35, faults.Latency(aim="all", nodes=NODES, delay_ms=12))], True),
        ([(5, 35, faults.Latency(aim="all", nodes=NODES, delay_ms=400))], False),
        ([(19, 35, faults.Partition(topology="bridge", nodes=NODES[:2]))], False),
        ([(19, 35, faults.Loss(aim="all", nodes=NODES, probability=0.3))], False),
        ([(19, 35, KILL), (19, 35, faults.Pause(aim="named", nodes=("n2",)))], False),
        ([(26, 27, KILL)], False),  # it may have hit a new leader
        ([(5, 20, CUT)], False),  # its connections may back off
        ([(5, 6, faults.ClockSkew(aim="all", nodes=NODES, offset_ms=60_000))], False),
        ([(5, 6, faults.Disk(aim="named", nodes=("n1",), sync_delay_ms=900))], True),
        ([(19, 35, faults.Disk(aim="named", nodes=("n1",), sync_delay_ms=900))], False),
        (
            [(5, 6, faults.Disk(aim="named", nodes=("n1",), sync_delay_ms=30_000))],
            False,
        ),  # a sync still waits
        ([(5, 6, faults.Disk(aim="named", nodes=("n1",), sync_delay_ms=900, sync_error=0.1))], True),
        ([(5, 35, faults.Disk(aim="named", nodes=("n1",), sync_error=0.1))], True),
        ([(5, 35, faults.Disk(aim="named", nodes=("n1", "n2"), sync_error=0.1))], False),
        ([(19, 35, faults.Disk(aim="named", nodes=("n1",), stalled=True))], False),
        ([(5, 6, faults.ClockSkew(aim="all", nodes=NODES, offset_ms=-10_000))], True),
        (
            [(5, 6, faults.ClockSkew(aim="all", nodes=NODES, offset_ms=10_000))] * 2,
            False,
        ),  # the offsets add up
        ([(5, 6, faults.LyingDisk(aim="named", nodes=("n3",)))], True),
        ([(5, 6, faults.LyingDisk(aim="named", nodes=("n1",)))], False),  # it leads
    ],
)
def test_only_a_healthy_majority_must_serve(injected, is_stall):
    assert anomalies(progress(outage, *injected)) == ["updates stall"] * is_stall


@pytest.mark.parametrize(("injected", "is_stall"), [([(19, 35, KILL)], False), ([], True)])
def test_the_wait_for_a_follower_excuses_a_stall_only_while_one_is_silent(injected, is_stall):
    assert bool(anomalies(progress(outage, *injected, give_up_s=5))) == is_stall


def test_the_wait_for_a_follower_excuses_no_stall_after_the_system_has_given_up():
    assert anomalies(progress(outage, (14, 35, KILL), give_up_s=5)) == ["updates stall"]


def test_a_wait_of_writes_excuses_no_stall_of_reads():
    assert anomalies(progress(outage, (19, 35, KILL), give_up_s=5, blocks_reads=False)) == ["reads stall"]


@pytest.mark.parametrize(
    ("silent", "elections"),
    [("n1", []), ("n1", [NodeEvent(21, "n2", "leader")]), ("n3", [NodeEvent(21, "n2", "leader")])],
)
def test_the_wait_for_a_follower_excuses_no_stall_of_a_new_leader(silent, elections):
    kill = faults.Kill(aim="named", nodes=(silent,))
    assert anomalies(progress(outage, (20, 35, kill), events=elections, give_up_s=5)) == ["updates stall"]


@pytest.mark.parametrize(("joined_s", "names"), [(12, ["a node stalls"]), (35, [])])
def test_a_removed_node_must_serve_once_it_has_joined(joined_s, names):
    request = NodeEvent(10, "n1", "member-request", {"action": "remove", "member": "n2"})
    events = [request, NodeEvent(joined_s, "n2", "joined")]
    assert anomalies(progress(lambda at_s, _, node: at_s > 10 and node == "n2", events=events)) == names


def test_a_node_that_may_have_left_does_not_count():
    request = NodeEvent(10, "n1", "member-request", {"action": "remove", "member": "n2"})
    assert not anomalies(progress(outage, (19, 35, KILL), events=[request]))
    assert anomalies(progress(outage, (19, 35, KILL), events=[request, NodeEvent(12, "n2", "joined")]))


@pytest.mark.parametrize(
    "excuse",
    [
        {"adapter": "Patient"},
        {"failover_s": 1.5},
        {"restart_s": 5},
        {"liveness_bound_s": 15},
    ],
)
def test_a_stall_within_the_promise_is_only_stated(excuse):
    found = progress(outage, **excuse)
    assert (found.check(), round(found.longest.seconds)) == ((), 12)


@pytest.mark.parametrize("tries", [lambda at_s, _: not 24 < at_s < 30, lambda _, node: node != "n2"])
def test_clients_must_keep_trying_every_healthy_node(tries):
    assert not anomalies(progress(outage, tries=tries))


@pytest.mark.parametrize(
    ("fails", "names"),
    [
        (lambda at_s, f, _: at_s > 20 and f == "read", ["reads stall"]),
        (lambda at_s, _, node: at_s > 20 and node == "n2", ["a node stalls"]),
        (lambda at_s, _, node: at_s > 20 and node != "n1", []),  # no peer in the same role serves
        (lambda _, __, node: node == "n2", []),  # a standby
        (lambda at_s, *_: at_s < 20, []),  # the servers were loading
    ],
)
def test_reads_and_single_nodes(fails, names):
    assert anomalies(progress(fails)) == names


@pytest.mark.parametrize(("polls", "valid"), [(range(40), "invalid"), (range(0, 40, 5), "unknown")])
def test_real_time_needs_prompt_polls(polls, valid):
    assert [check.valid for check in progress(outage, cluster="local", polls=polls).check()] == [valid]


def test_the_leader_is_quoted_first():
    assert progress(outage).node_lines("update", 20, 33) == [
        "n1 (leader): busy True (13 times)",
        "n2, n3 (not leading): busy False (26 times)",
    ]


@pytest.mark.parametrize(
    ("count", "elections", "is_failure"), [(5, [], True), (2, [], False), (5, [30], False)]
)
def test_transfers_that_never_happen(count, elections, is_failure):
    fields = {"action": "transfer", "member": "n2", "outcome": "accepted"}
    events = [
        NodeEvent(5 + 2 * n, "n1", f"member-{half}", fields)
        for n in range(count)
        for half in ("request", "response")
    ]
    found = progress(
        lambda *_: False, events=[*events, *(NodeEvent(at_s, "n2", "leader") for at_s in elections)]
    )
    assert anomalies(found) == ["transfers never happen"] * is_failure
    assert found.disruptions.counts == {"failed-transfers": count}


def test_needless_changes_of_leader_are_counted():
    deposed = progress(lambda *_: False, (5, 10, CUT), events=[NodeEvent(10.3, "n2", "leader")])
    kept = progress(lambda *_: False, (5, 10, faults.Partition(topology="one", nodes=("n1",))))
    assert (deposed.disruptions.counts, deposed.check()) == ({"leaders-deposed-on-return": 1}, ())
    assert kept.disruptions.counts == {"cut-off-leaders-kept": 1}


@pytest.mark.parametrize(
    ("installs", "pause_s", "restarts", "is_loop"),
    [(16, 0.01, False, True), (9, 0.01, False, False), (16, 1.0, False, False), (16, 0.01, True, False)],
)
def test_a_follower_that_repeats_a_snapshot_is_only_noted(installs, pause_s, restarts, is_loop):
    events = [NodeEvent(5 + number * pause_s, "n3", "restored") for number in range(installs)]
    if restarts:
        events.append(NodeEvent(5 + 7.5 * pause_s, "n3", "started"))
    found = progress(lambda *_: False, events=events)
    lines = list(pass_lines(all_figures(disruptions=found.disruptions.counts)))
    assert ("note: 1 follower installed the same snapshot again and again" in lines) == is_loop
    assert found.check() == ()


def test_a_night_compares_its_longest_stall_with_earlier_ones(tmp_path):
    stalled = all_figures(load_s=40, longest_stall=progress(outage).longest)
    for day, exercised in enumerate([all_figures(), all_figures(load_s=40), stalled]):
        night = {"seed": day, "suites": [{"name": "db", "exercised": exercised.to_json()}]}
        (tmp_path / f"{day}.json").write_bytes(msgspec.json.encode(night))
    campaign = SuiteCampaign(Suite("db", 1.0, Config()))
    campaign.earlier_stalls_s, campaign.tally.figures = (
        Backlog(tmp_path).longest_stalls_s("db"),
        all_figures(load_s=40),
    )
    assert list(campaign.stall_trend()) == ["longest stall: none; in 3 earlier nightly runs, up to 12.0 s"]


def longest_outage(*arguments, **keywords):
    return progress(*arguments, **keywords).longest_outage()


@pytest.mark.parametrize(
    ("injected", "settings", "reason"),
    [
        ([(19, 35, faults.Partition(topology="bridge", nodes=NODES[:2]))], {}, "partition was partial"),
        ([(19, 35, KILL), (19, 35, faults.Pause(aim="named", nodes=("n2",)))], {}, "no majority was up"),
        ([(19, 35, faults.Loss(aim="all", nodes=NODES, probability=0.3))], {}, "delayed or lost"),
        ([(5, 6, faults.ClockSkew(aim="all", nodes=NODES, offset_ms=60_000))], {}, "a clock was wrong"),
        ([(26, 27, KILL)], {}, "anew after each further fault"),
        ([], {"tries": lambda _, node: node != "n2"}, "did not keep trying every node"),
    ],
)
def test_an_outage_without_a_limit_is_stated_with_the_reason(injected, settings, reason):
    found = longest_outage(outage, *injected, **settings)
    assert round(found.seconds) == 13
    assert found.bound_s is None
    assert reason in found.no_bound


@pytest.mark.parametrize(("fault_s", "is_named"), [(8, True), (20, False)])
def test_an_outage_names_a_first_fault_near_its_start(fault_s, is_named):
    found = longest_outage(lambda at_s, *_: at_s > 5, (fault_s, fault_s + 1, KILL))
    assert bool(found.fault) == is_named


def test_an_outage_within_its_limit_names_it():
    found = longest_outage(outage, adapter="Patient")
    assert (found.bound_s, found.no_bound) == (20, "")


@pytest.mark.parametrize(("awaited_until_s", "seconds"), [(None, 5), (80, 45)])
def test_an_outage_lasts_until_the_recovery_has_a_write(awaited_until_s, seconds):
    recovery = Recovery(60, {}, awaited_until_ns=awaited_until_s and awaited_until_s * 10**9)
    found = longest_outage(lambda at_s, *_: at_s >= 35, recovery=recovery, time_limit_s=40)
    assert round(found.seconds) == seconds
    assert ("40.0 s of it, because the load was over" in found.no_bound) == bool(awaited_until_s)


def test_a_campaign_names_the_basic_check_of_its_longest_outage():
    tally = Tally()
    figures = all_figures(load_s=40, searched_s=40, longest_outage=longest_outage(outage))
    tally.add(Result(0, "valid", figures=figures, basic_check="elections"))
    assert "in basic check elections" in str(next(pass_lines(tally.figures)))


def test_the_screen_gives_an_outage_without_the_reasoning():
    figures = all_figures(load_s=40, searched_s=40, longest_outage=longest_outage(outage, failover_s=0))
    assert next(pass_lines(figures)).text == "13.0 s at most (not judged)"


def test_a_longer_outage_does_not_hide_an_unjudged_stall():
    stall = progress(outage, failover_s=0).longest
    other = longest_outage(lambda at_s, *_: 1 < at_s < 19)
    _, note = pass_lines(all_figures(load_s=40, searched_s=40, longest_stall=stall, longest_outage=other))
    assert "no update succeeded for 12.0 s" in note


def test_no_outage_is_claimed_only_after_a_search():
    assert longest_outage(lambda *_: False) is None
    searched, unsearched = all_figures(load_s=40, searched_s=40), all_figures(load_s=40)
    assert list(map(str, pass_lines(searched))) == ["longest outage: none of 0.1 s or more"]
    assert list(map(str, pass_lines(searched + unsearched))) == ["longest outage: not known"]


@pytest.mark.parametrize(
    ("name", "value"), [("pre_vote", False), ("check_quorum", False), ("state_bytes_max", 9000)]
)
def test_the_raft_store_names_the_option_that_waives_its_limit(name, value):
    config = Config(system_options={name: value})
    search = Stalls([], system_of(config), config, RunRecord(nodes=NODES))
    assert name in search.expectation.why_no_bound


@pytest.mark.parametrize("design", [{"adapter": "NeedsAll"}, {"failover_s": 0}])
def test_any_design_must_serve_while_all_nodes_are_healthy(design):
    assert [check.valid for check in progress(outage, **design).check()] == ["invalid"]
    assert progress(outage, (19, 35, KILL), **design).check() == ()


def verdicts(found):
    return [check.code or check.valid for check in found.check()]


@pytest.mark.parametrize("node", ["", "n3"])
@pytest.mark.parametrize("from_s", [20 + sixth / 6 + 0.01 for sixth in range(6)])
@pytest.mark.parametrize(
    ("length_s", "allowed"),
    [(8.9, [[]]), (10.01, [["unconfirmed-stall"], ["invalid"]]), (12, [["invalid"]])],
)
def test_no_stall_beyond_its_bound_passes_between_two_requests(node, from_s, length_s, allowed):
    found = progress(lambda at_s, _f, asked: from_s <= at_s < from_s + length_s and node in ("", asked))
    assert verdicts(found) in allowed


def test_a_stall_that_may_be_too_long_says_how_long():
    (check,) = progress(lambda at_s, _f, _node: 20.1 <= at_s < 30.2).check()
    assert check.valid == "unknown"
    assert (
        check.lines[-1] == "it may have lasted 10.7 s, from one success to the next; raise --rate to find out"
    )


def test_a_doubt_about_updates_hides_no_stall_of_reads():
    found = progress(lambda at_s, f, _node: 20.1 <= at_s < (30.2 if f == "write" else 35))
    assert anomalies(found) == ["reads stall"]


def test_the_pause_after_the_load_is_no_part_of_a_stall():
    found = progress(
        lambda at_s, *_: 20 <= at_s < 28, tries=lambda at_s, _: not 28 <= at_s < 31, time_limit_s=28
    )
    assert verdicts(found) == []


@pytest.mark.parametrize(("to_s", "expected"), [(23, []), (27, ["unconfirmed-stall"])])
def test_clients_that_seldom_return_to_a_node_hide_no_stall(to_s, expected):
    found = progress(
        lambda at_s, _f, node: node == "n3" and 20 <= at_s < to_s,
        tries=lambda at_s, node: node != "n3" or not 20 <= at_s < to_s or at_s % 2 < 0.5,
        adapter="Prompt",
    )
    assert verdicts(found) == expected
