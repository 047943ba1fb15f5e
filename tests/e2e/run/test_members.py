"""Changes of members through an adapter, on a Raft server with seeded bugs."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition.config import Config, Resolved
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.plan.model import draw
from splitbrain.harness.run.checks.coverage import reach
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.coverage.gaps import Variety
from splitbrain.harness.run.checks.coverage.targets import ArmedFaults
from splitbrain.harness.run.checks.progress.request_counts import Requests
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep import left_out
from splitbrain.harness.store import files, member_requests, node_events

pytestmark = [pytest.mark.usefixtures("host_tracer"), pytest.mark.integration]

ADAPTERS = f"""
import runpy
import splitbrain

class Good(runpy.run_path("{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py")["MemberKv"]):
    ready_timeout_s = 6

class RefusesToRemove(Good):
    def remove_member(self, node, via):
        raise splitbrain.Refused("never")

class RefusesToAdd(Good):
    add_member = RefusesToRemove.remove_member

class NeverAdds(Good):
    def add_member(self, node, via): ...

class NeverRemoves(Good):
    start_empty = splitbrain.System.start_empty
    def remove_member(self, node, via): ...

class NeverRemovesToWipe(Good):
    removed_node_needs_wipe = True
    remove_member = NeverRemoves.remove_member

class JoinerExits(Good):
    removed_node_needs_wipe = True
    def start_empty(self, node):
        return ["sh", "-c", "echo no identity; exit 1"]
    def add_member(self, node, via):
        self.leads(node)

class JoinerHangs(JoinerExits):
    def start_empty(self, node):
        return ["sleep", "1000"]

class MistakeInAdd(JoinerExits):
    def add_member(self, node, via):
        node.adress

class MistakeInRemove(Good):
    remove_member = MistakeInAdd.add_member

class NeverTransfers(Good):
    def transfer_leadership(self, node, via): ...

class LogsAfterSnapshot(Good):
    snapshot_patterns = ("installs a snapshot",)

class MatchesOwnSnapshots(Good):
    snapshot_patterns = ("snapshot",)
    def start(self, node, **options):
        chatter = "while sleep 0.5; do echo takes a snapshot; done" if self.snapshot_entries == 10 else "sleep 999"
        return [super().start(node, **options), ["sh", "-c", chatter]]

class LogsNoEnd(Good):
    snapshot_end_patterns = ()

class FollowersForget(Good):
    def voters(self, node):
        return super().voters(node) if self.leads(node) else list(node.nodes)

class ReturnsEarly(Good):
    def remove_member(self, node, via):
        if node.name in self.voters(via):
            super().remove_member(node, via)

class WipesMembers(Good):
    @splitbrain.fault(wipes=True)
    def replace(self, node): ...

class Replaces(Good):
    def leader(self, node):
        others = (node._replace(name=name, address=at) for name, at in node.nodes.items() if name != node.name)
        return next(filter(self.leads, others), node)

    @splitbrain.fault
    def nothing(self, node): ...

    @splitbrain.fault(wipes=True)
    def replace(self, node):
        self.remove_member(node, self.leader(node))

    @replace.undo
    def add_back(self, node):
        self.add_member(node, self.leader(node))

class NeverCatchesUp(Replaces, NeverAdds): ...
"""
LONG = pytest.mark.long
KINDS = {"changes-overlap": "member-changes", "lease-kept": "transfers", "chunks-not-resent": "joins"}


@pytest.fixture
def adapters(tmp_path):
    (tmp_path / "members.py").write_text(ADAPTERS)
    return tmp_path / "members.py"


def sweep_of(adapters, name="Good", bug="none"):
    store = str(adapters.parent / "store")
    config = Config(cluster="virtual", system=f"{adapters}:{name}", system_options={"bug": bug}, store=store)
    return prepare(Resolved(config, ("cluster", "system")), "campaign", variation="search")


def replace_node(sweep, *, keep=False):
    return run_task(Task(sweep.for_basic_check("replaced-node", 0), 0, keep=keep))


def results(sweep, name):
    kind = next(kind for kind in sweep.kinds() if kind.name == name)
    return (run_task(Task(sweep, kind.seed_near(0, turn), keep=False)) for turn in range(6))


def verdicts(sweep, name):
    return (result.valid for result in results(sweep, name))


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("Good", "1 removed member, 1 added member"),
        pytest.param("RefusesToRemove", "no change of members succeeded", marks=pytest.mark.long),
    ],
)
def test_a_system_may_refuse_changes_and_the_reach_says_so(adapters, name, line):
    sweep = sweep_of(adapters, name)
    result = replace_node(sweep)
    assert result.valid == "valid", result.evidence
    coverage = left_out.explain(result.figures, sweep, has_seeds=False, has_checks=True)
    assert line in "\n".join(reach.lines(coverage))
    (tested,) = reach.tested_lines(result.figures + result.figures)
    assert ("2 added members" in tested.text) == (name == "Good")
    assert f"write {2 * result.figures[Requests].successes['write']}" in tested.text


@pytest.mark.parametrize(
    ("name", "verdict", "signature", "removed"),
    [
        ("NeverAdds", "invalid", "recovery: node not ready", 1),
        ("NeverRemoves", "invalid", "members: removal without effect", 0),
        ("JoinerExits", "invalid", "harness: crash: no identity", 1),
        ("RefusesToAdd", "unknown", "members: member-not-added", 1),
        pytest.param("MistakeInAdd", "unknown", "adapter: adapter-error", 1, marks=LONG),
        pytest.param("MistakeInRemove", "unknown", "adapter: adapter-error", 0, marks=LONG),
        pytest.param("JoinerHangs", "unknown", "members: member-not-added", 1, marks=LONG),
        pytest.param("NeverRemovesToWipe", "invalid", "members: removal without effect", 0, marks=LONG),
        pytest.param("FollowersForget", "invalid", "recovery: node not ready", 1, marks=LONG),
    ],
)
def test_a_change_without_its_effect_is_no_pass_and_is_not_counted(
    adapters, name, verdict, signature, removed
):
    result = replace_node(sweep_of(adapters, name))
    assert (result.valid, result.signature) == (verdict, f"{signature} ({name})")
    situations = result.figures[Variety].situations
    assert (situations[Situation.MEMBER_REMOVED], situations[Situation.MEMBER_ADDED]) == (removed, 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "kind", "situation"),
    [
        ("Good", "transfers", Situation.LEADER_TRANSFER),
        ("NeverTransfers", "transfers", Situation.LEADER_TRANSFER),
        ("Good", "interrupted-snapshots", Situation.SNAPSHOT_INTERRUPTED),
        ("LogsAfterSnapshot", "interrupted-snapshots", Situation.SNAPSHOT_INTERRUPTED),
        ("LogsNoEnd", "interrupted-snapshots", Situation.SNAPSHOT_INTERRUPTED),
    ],
)
def test_only_observed_transfers_and_interruptions_are_counted(adapters, name, kind, situation):
    result = next(results(sweep_of(adapters, name), kind))
    assert set(result.broken) <= ({"liveness"} if name == "NeverTransfers" else set()), result.evidence
    assert (
        result.figures[Failovers].leader_changes if kind == "transfers" else result.figures[ArmedFaults].fired
    )
    assert bool(result.figures[Variety].situations[situation]) == (name == "Good")


@pytest.mark.long
def test_the_basic_check_finds_forgotten_members_and_records_the_requests(adapters):
    result = replace_node(sweep_of(adapters, bug="config-forgotten"), keep=True)
    assert result.valid == "invalid"
    rows = member_requests.timeline_events(node_events.read(Path(result.run_dir) / files.EVENTS))
    texts = [row.text.rstrip("n123 ") for row in rows]
    assert (
        texts.index("is asked to remove")
        < texts.index("accepts the request to remove")
        < texts.index("is wiped")
    )


@pytest.mark.long
@pytest.mark.parametrize("bug", KINDS)
def test_a_kind_of_run_finds_its_bug_and_passes_the_correct_server(adapters, bug):
    assert "invalid" in verdicts(sweep_of(adapters, bug=bug), KINDS[bug])
    assert set(verdicts(sweep_of(adapters), KINDS[bug])) == {"valid"}


@pytest.mark.long
def test_a_custom_fault_wipes_no_voter(adapters, cli, tmp_path):
    options = f"--cluster virtual --nodes 3 --seed 1 --rate 10 --time-limit 6 --fault replace --store {tmp_path}/store"
    cli("run", "--system", f"{adapters}:WipesMembers", *options.split())
    events = {
        event.event for file in tmp_path.glob(f"store/*/{files.EVENTS}") for event in node_events.read(file)
    }
    assert ("killed" in events, member_requests.WIPED in events) == (True, False)


@pytest.mark.parametrize(
    ("name", "expected"), [("MatchesOwnSnapshots", "wrong"), ("LogsAfterSnapshot", "ok")]
)
def test_verify_tries_the_snapshot_patterns_at_the_lowest_threshold(adapters, cli, name, expected):
    result = cli("verify", f"{adapters}:{name}", "--cluster", "virtual", "--json", cwd=adapters.parent)
    findings = json.loads(result.stdout.splitlines()[-1])["findings"]
    assert [one["result"] for one in findings if "snapshot_patterns" in one["what"]] == [expected]


def test_verify_finds_a_removal_that_returns_before_its_commit(adapters, cli):
    result = cli("verify", f"{adapters}:ReturnsEarly", "--cluster", "virtual", cwd=adapters.parent)
    assert "it returned although" in result.stdout


@pytest.mark.parametrize(
    ("fault", "method"), [("membership", "remove_member"), ("transfer", "transfer_leadership")]
)
def test_the_refusal_of_a_fault_names_the_missing_method(cli, tmp_path, fault, method):
    system = f"{Path(__file__).parents[3]}/benchmarks/raftkv/adapter.py:RaftKv"
    result = cli(
        "run", "--cluster", "virtual", "--system", system, "--fault", fault, "--seed", 1, cwd=tmp_path
    )
    assert f"`{method}(node," in result.stderr


@pytest.mark.long
def test_snapshots_trigger_faults_although_the_leader_pipelines_its_entries(tmp_path):
    config = Config(cluster="virtual", store=str(tmp_path))
    sweep = prepare(Resolved(config, ("cluster",)), "campaign", variation="search")
    kind = next(kind for kind in sweep.kinds() if kind.name == "interrupted-snapshots")
    plan = Task(sweep, kind.offsets[0]).draw()
    waiting = {event.id for event in plan.faults if event.when and event.when.after == "snapshot-receiving"}
    run = splitbrain.run(plan)
    assert run.valid == "valid"
    faults = json.loads((run.directory / files.RESULTS).read_text())["fault_events"]
    # A fault that is injected at its deadline has no trigger in its pinned form.
    triggered = {fault["id"].partition(".")[0] for fault in faults if "when" in fault.get("pinned", ())}
    assert waiting & triggered


@pytest.mark.parametrize(
    ("name", "faults"),
    [
        ("Replaces", ("nothing", "replace")),
        ("NeverCatchesUp", ("nothing", "replace")),
        pytest.param("NeverCatchesUp", ("replace", "nothing"), marks=LONG),
        pytest.param("NeverCatchesUp", ("replace",), marks=LONG),
    ],
)
def test_another_fault_does_not_excuse_a_wiped_node(cli, adapters, name, faults):
    events = [
        {
            "id": fault,
            "start_ms": 500 + 2500 * number,
            "stop_ms": 2000 + 2500 * number,
            "fault": {"fault": "custom", "name": fault, "aim": "named", "nodes": ["n3"]},
        }
        for number, fault in enumerate(faults)
    ]
    (adapters.parent / "faults.json").write_text(json.dumps(events))
    options = ("--nodes", 3, "--time-limit", 7, "--rate", 10, "--seed", 1, "--fault-plan", "faults.json")
    done = cli("run", "--system", f"{adapters}:{name}", "--cluster", "virtual", *options, cwd=adapters.parent)
    assert done.returncode in ((0,) if name == "Replaces" else (1, 2)), done.stdout + done.stderr
    assert "recovery was not tested" not in done.stdout


@pytest.mark.parametrize("goes_on", [True, pytest.param(False, marks=LONG)])
def test_episodes_go_on_while_a_voter_stays_away(adapters, goes_on):
    kinds = ("transfer-interrupted", "background-absence")
    config = sweep_of(adapters).config.replace(faults=kinds, nodes=5, time_limit_s=12, rate_hz=10)
    run = splitbrain.run(replace(draw(config, 0), goes_on_without_cut_off_nodes=goes_on))
    faults = json.loads((run.directory / files.RESULTS).read_text())["fault_events"]
    (absence,) = (fault for fault in faults if fault["kind"] == "background-absence")
    transfers_s = [fault["start_s"] for fault in faults if "membership transfer" in fault["description"]]
    assert (sum(at_s < absence["stop_s"] for at_s in transfers_s) > 1) == goes_on
