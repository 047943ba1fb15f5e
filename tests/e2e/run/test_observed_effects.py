"""A run counts what its servers were seen to do, and its faults do not wait for events that never come."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.run.checks.coverage.effect import Effects
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.coverage.gaps import Variety
from splitbrain.harness.run.checks.coverage.targets import ArmedFaults
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep.tally import Tally
from splitbrain.harness.store import files
from splitbrain.harness.store.performed import performed
from splitbrain.harness.store.results import read_results

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

ADAPTERS = f"""
import runpy
import splitbrain

class Good(runpy.run_path("{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py")["RaftKv"]):
    ready_timeout_s = 3

class IgnoresWrites(Good):
    def write(self, db, key, value): ...

class IgnoresCas(Good):
    def cas(self, db, key, old, new):
        return True

class IgnoresDeletes(Good):
    def delete(self, db, key): ...

class IgnoresScans(Good):
    def scan(self, db, prefix):
        return {{}}

class RefusesDeletes(Good):
    def delete(self, db, key):
        raise splitbrain.Refused("NOTLEADER")

class StartsOnce(Good):
    def start(self, node):
        return ["sh", "-c", 'test -e started && exec sleep 1000; touch started; exec "$@"', "-", *super().start(node)]

class AllLead(Good):
    def leads(self, node):
        super().leads(node)
        return True

class AllLeadUnmeasured(AllLead):
    failover_s = restart_s = None

class FirstLeads(Good):
    def leads(self, node):
        super().leads(node)
        return node.number == 1

class NeverStarts(Good):
    def start(self, node):
        return ["false"]
"""


@pytest.fixture
def campaign(tmp_path):
    def prepared(name, variation="none", **settings):
        (tmp_path / "adapters.py").write_text(ADAPTERS)
        settings = {"cluster": "virtual", "nodes": 3, "rate_hz": 20.0, "time_limit_s": 4.0} | settings
        config = Config(system=f"{tmp_path}/adapters.py:{name}", store=str(tmp_path / "store"), **settings)
        return prepare(Resolved(config, ("system", *settings)), "campaign", variation=variation)

    return prepared


def run_seed(prepared, **options):
    return run_task(Task(prepared, 0, **{"keep": False} | options))


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("IgnoresDeletes", {"delete": True}),
        ("IgnoresScans", {"scan": True}),
        pytest.param("IgnoresWrites", {}, marks=pytest.mark.long),
        pytest.param("IgnoresCas", {}, marks=pytest.mark.long),
    ],
)
def test_an_operation_that_is_acknowledged_and_ignored_fails_the_run(campaign, name, options):
    assert run_seed(campaign(name, faults=(), workload_options=options)).broken == ("linearizable",)


def test_a_sweep_is_unknown_if_a_kind_of_request_never_succeeds(campaign):
    prepared = campaign("RefusesDeletes", faults=(), workload_options={"delete": True})
    result = run_seed(prepared)
    tally = Tally(settings=lambda: prepared)
    tally.add(result)
    assert (result.valid, tally.valid, tally.code) == ("valid", "unknown", "no-success")
    assert all(text in tally.gaps()[0] for text in ("NOTLEADER", "--option delete=false"))


@pytest.mark.long
def test_a_single_run_with_many_such_requests_is_unknown(campaign):
    result = run_seed(campaign("RefusesDeletes", faults=(), rate_hz=300.0, workload_options={"delete": True}))
    assert result.code == "no-success"


@pytest.mark.parametrize("name", ["StartsOnce", pytest.param("Good", marks=pytest.mark.long)])
def test_a_restart_counts_only_if_the_node_comes_back(campaign, name):
    result = run_seed(campaign(name, faults=("basic-restart",)))
    assert (result.valid, result.figures[Exits].restarts) == (
        ("valid", 3) if name == "Good" else ("invalid", 0)
    )


def test_faults_go_on_without_elections_and_count_no_change_of_leader(campaign):
    figures = run_seed(campaign("FirstLeads", faults=("succession",), time_limit_s=9.0)).figures
    assert figures[Failovers].leader_changes == 0
    assert figures[ArmedFaults].unaimed
    assert figures[ArmedFaults].fired != figures[ArmedFaults].unaimed


@pytest.mark.parametrize("fault", ["kill-in-snapshot", "snapshot-interrupted"])
def test_a_fault_without_its_event_is_injected_but_interrupts_no_snapshot(campaign, fault):
    result = run_seed(campaign("Good", faults=(fault,), time_limit_s=6.0))
    assert result.figures[Exits].restarts > 0
    assert result.figures[ArmedFaults].unaimed
    assert result.figures[Variety].situations["interrupted-snapshots"] == 0
    if fault == "kill-in-snapshot":
        assert result.figures[Effects].effects[fault], "the fault that the user named had no effect"


def test_only_a_plan_with_deadlines_injects_unaimed_faults_and_its_replay_has_them_as_ordinary_ones(campaign):
    prepared = campaign(
        "IgnoresDeletes", faults=("kill-in-snapshot",), workload_options={"delete": True}, keep_going=True
    )
    run_dir = Path(run_seed(prepared, keep=True).run_dir)
    assert read_results(run_dir).facts.is_exact
    plan = plans.read(run_dir / files.PLAN, allow_code=True)
    replay = performed(plan, run_dir)
    assert (replay.has_deadlines, any(event.when is None for event in replay.faults)) == (False, True)
    assert run_seed(prepared, plan=replay).figures[Exits].restarts > 0
    assert run_seed(prepared, plan=replace(plan, has_deadlines=False)).totals.faults == 0


@pytest.mark.parametrize(
    ("name", "is_leaderless"),
    [("AllLead", True), ("Good", False), pytest.param("AllLeadUnmeasured", True, marks=pytest.mark.long)],
)
def test_a_sweep_notices_a_system_without_a_leader_with_or_without_recovery_times(
    campaign, name, is_leaderless
):
    sweep = campaign(name, "search")
    kinds = {kind.name for kind in sweep.kinds() if not kind.why_skipped}
    assert (sweep.config.leaderless, "leader-changes" in kinds) == (is_leaderless, not is_leaderless)


def test_a_cluster_that_cannot_start_is_left_to_the_runs_if_no_time_is_measured(campaign, tmp_path):
    assert not campaign("NeverStarts", "search").config.leaderless
    assert not [*tmp_path.glob(f"store/*/{files.PLAN}")]
