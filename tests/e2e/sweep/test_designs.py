"""Sweeps of servers that do not use Raft: quorums without a leader, a lease, and gossip."""

from pathlib import Path

import pytest

from splitbrain.harness.run.checks.adapters.hints import EVENTUAL_HINT, OPERATOR_HINT
from splitbrain.harness.run.checks.coverage.gaps import Variety
from splitbrain.harness.run.checks.coverage.remarks import Remarks
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.search.subjects import run_task, settings
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from tests.support import designs

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]


@pytest.fixture
def sweep_of(tmp_path):
    def sweep_of(adapter, bugs="none", **options):
        common = {"cluster": "virtual", "nodes": 3, "store": str(tmp_path), "system_options": {"bugs": bugs}}
        resolved = settings.load(None, common | {"system": f"{designs.__file__}:{adapter}"} | options)
        return prepare(resolved, "campaign", variation="search")

    return sweep_of


def check(sweep, name, *, keep=False):
    return run_task(Task(sweep.for_basic_check(name, 0), 0, keep=keep))


@pytest.mark.long
def test_a_long_partition_finds_a_split_brain_and_names_no_leader(sweep_of):
    sweep = sweep_of("AllLead", "evict", rate_hz=0.3)
    assert sweep.basic_checks()["isolated-leader"].reason == "the system has no leader"
    result = check(sweep, "long-partition", keep=True)
    assert (result.broken, result.figures[Remarks].hints) == (("linearizable",), (EVENTUAL_HINT,))
    report = Path(result.run_dir, "report.txt").read_text().partition("to replay")[0]
    assert "leader" not in report.replace("leaderless", "")
    assert EVENTUAL_HINT in report


def test_each_leaderless_replica_serves_in_a_bare_majority(sweep_of):
    result = check(sweep_of("Abd", restart_s=0.5), "lagging-replica")
    situations = result.figures[Variety].situations
    assert (result.valid, situations["bare-majority-checks"], situations["lagging-followers-needed"] > 0) == (
        "valid",
        1,
        True,
    )


def test_a_lease_on_the_wall_clock_fails_its_check(sweep_of):
    result = check(sweep_of("Lease", "wall-clock", failover_s=1, restart_s=1), "leader-clock")
    assert result.signature.startswith("linearizable: stale read")


@pytest.mark.long
@pytest.mark.parametrize(
    ("adapter", "bug", "name"),
    [
        ("Lease", "from-ack", "leases"),
        ("Lease", "forget-lease", "leases"),
        ("Abd", "no-write-back", "contention"),
    ],
)
def test_a_kind_of_run_finds_its_mistake(sweep_of, adapter, bug, name):
    sweep = sweep_of(adapter, bug)
    kind = next(kind for kind in sweep.kinds() if kind.name == name)
    assert any(run_task(Task(sweep, kind.seed_near(0, turn), keep=False)).is_failure for turn in range(6))


@pytest.mark.parametrize(
    ("workload", "checker"),
    [
        ("register", "eventual-register"),
        pytest.param("set-full", "eventual-set", marks=pytest.mark.long),
        pytest.param("counter", "eventual-counter", marks=pytest.mark.long),
    ],
)
def test_gossip_may_lag_but_must_converge(cli, sweep_of, workload, checker):
    options = {"workload": workload, "restart_s": 0.5, "rate_hz": 10, "ops_per_key": 6}
    assert check(sweep_of("Crdt", **options), "lagging-replica").valid == "valid"
    result = check(sweep_of("Crdt", "push-only", **options), "lagging-replica", keep=True)
    assert result.broken == (checker, "agreement")
    assert cli("check", Path(result.run_dir, "history.jsonl")).returncode == 1


@pytest.mark.parametrize(
    ("bugs", "signature"),
    [
        ("forget-deletes", "eventual-register: a deleted key came back"),
        ("first-write-stays", "eventual-register: lost"),
        pytest.param("none", "", marks=pytest.mark.long),
    ],
)
def test_a_restart_shows_a_lost_delete_or_overwrite_at_any_rate(sweep_of, bugs, signature):
    result = check(sweep_of("Deleting", bugs, restart_s=0.5, rate_hz=0.1, settle_s=1), "restart")
    assert result.signature.partition(" (")[0] == signature


def test_a_node_that_answers_no_final_read_is_no_pass(sweep_of):
    result = check(sweep_of("NoReadsOnOneNode", workload="set", restart_s=0.5, rate_hz=5), "no-faults")
    assert (result.valid, result.is_thin, "did not succeed" in result.reason) == ("unknown", False, True)


def test_idle_nodes_that_differ_are_named_without_the_declaration(sweep_of):
    result = check(
        sweep_of("Undeclared", "push-only", workload="set", restart_s=0.5, rate_hz=5), "lagging-replica"
    )
    assert ("agreement" in result.broken, len(result.by_bug())) == (True, 1)
    assert any(
        "idle" in line and all(node in line for node in ("n1", "n2", "n3")) for line in result.evidence
    )


@pytest.mark.parametrize(("bugs", "result"), [("none", "ok"), ("push-only", "wrong")])
def test_verify_tests_convergence_in_place_of_stale_reads(cli, tmp_path, bugs, result):
    options = ("--cluster", "virtual", "--system-option", f"bugs={bugs}", "--json")
    summary = cli("verify", f"{designs.__file__}:Crdt", *options, cwd=tmp_path).json
    *others, last = summary["findings"]
    capabilities = {item["name"]: (item["is_on"], item["line"]) for item in summary["capabilities"]}
    assert (capabilities["kills"], capabilities["payloads"]) == ((True, ""), (False, "takes_payloads = True"))
    assert (last["result"], [other for other in others if other["result"] == "wrong"]) == (result, [])


@pytest.mark.parametrize(
    ("adapter", "valid", "hints"),
    [
        ("Lease", "invalid", (OPERATOR_HINT,)),
        ("HasOperator", "valid", ()),
        pytest.param("MistakenOperator", "unknown", (), marks=pytest.mark.long),
    ],
)
def test_a_total_outage_ends_only_with_the_operator(sweep_of, adapter, valid, hints):
    options = {"bugs": "operator", "ready_timeout_s": 5}
    result = check(sweep_of(adapter, system_options=options, failover_s=1, restart_s=2), "restart")
    assert (result.valid, result.figures[Remarks].hints) == (valid, hints)


@pytest.mark.long
def test_a_system_that_needs_an_operator_gets_all_other_kills(sweep_of):
    sweep = sweep_of("NeedsOperator", "operator", failover_s=1)
    assert "operator" in sweep.basic_checks()["restart"].reason
    result = run_task(
        Task(sweep, next(kind for kind in sweep.kinds() if kind.name == "crashes").seed_near(0))
    )
    assert (result.valid, result.figures[Exits].restarts > 0, sweep.config.restart_s > 0) == (
        "valid",
        True,
        True,
    )
