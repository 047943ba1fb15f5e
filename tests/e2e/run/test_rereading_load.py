"""A run looks for what a restart has lost, and sends all that its adapter can."""

from typing import NamedTuple

import pytest
from msgspec.structs import replace

from splitbrain.checkers import read_history
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.adapters.hints import STAND_IN_HINT
from splitbrain.harness.run.checks.coverage.remarks import Remarks
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.store import files, store
from splitbrain.nemesis.plan.faults import Custom, Kill, PowerLoss
from splitbrain.nemesis.plan.schedule import FaultEvent, Trigger
from tests.support import forgetful
from tests.support.execution import execute
from tests.tiers import cases

pytestmark = [pytest.mark.integration, pytest.mark.usefixtures("host_tracer")]

CONFIG = Config(
    cluster="virtual",
    system=f"{forgetful.__file__}:Store",
    nodes=1,
    faults=(),
    failover_s=0,
    restart_s=0.3,
    rate_hz=30,
    time_limit_s=5,
    recovery_s=0.5,
    workload_options={"cas": False, "reads": 20},
)
KILL = Kill(aim="named", nodes=("n1",))
#: By name, a fault and the settings under which it hides a lost write in another way.
SITUATIONS = {
    "kill": (KILL, {}),
    "fault of the adapter": (Custom(name="bounce", aim="named", nodes=("n1",)), {}),
    "one key": (KILL, {"keys": 1, "ops_per_key": 1000}),
    "read-only clients": (KILL, {"workload_options": {"cas": False, "reads": 0, "readers": 20}}),
    "following load": (KILL, {"workload_options": {"cas": False, "reads": 20, "follow": True}}),
    "one of three copies": (
        Kill(aim="named", nodes=("n3",)),
        {"nodes": 3, "via": "own"},
    ),
}


def plan_of(situation, defect, seed):
    """The second fault brings the lost record back before the final reads."""
    fault, settings = SITUATIONS[situation]
    plan = plans.draw(replace(CONFIG, system_options={"defect": defect}, **settings), seed)
    events = (
        FaultEvent(id="first", kind="kill", start_ms=1000, stop_ms=1300, fault=fault),
        FaultEvent(id="second", kind="kill", start_ms=4200, stop_ms=4400, fault=fault),
    )
    return replace(plan, faults=events)


def run(plan, folder):
    return execute(plan, store.create(folder, plan), QuietProgress())


@pytest.mark.parametrize("seed", cases(range(1, 4), default=[1]))
@pytest.mark.parametrize("situation", SITUATIONS)
def test_the_loss_of_the_newest_write_is_seen_after_the_first_restart(tmp_path, situation, seed):
    results = run(plan_of(situation, "drops-last", seed), tmp_path).results

    assert results.valid is False
    assert min(failure.time_ns for failure in results.failures) < 4.2e9


@pytest.mark.parametrize("situation", cases(SITUATIONS, default=["one of three copies"]))
def test_the_correct_twin_passes(tmp_path, situation):
    assert run(plan_of(situation, "none", 1), tmp_path).results.valid is True


TIMED_KILL = FaultEvent(id="kill", start_ms=1000, stop_ms=1300, fault=KILL)
TRIGGERED_KILL = FaultEvent(
    id="kill",
    start_ms=1000,
    stop_ms=2000,
    fault=Kill(aim="trigger", nodes=("n1",)),
    when=Trigger(on="acknowledged", hold_ms=300),
)
POWER_LOSS = FaultEvent(
    id="power-loss", start_ms=1000, stop_ms=1300, fault=PowerLoss(aim="named", nodes=("n1",))
)


class Case(NamedTuple):
    """With its seed, the defect passes unless keys are read again."""

    event: FaultEvent
    defect: str
    workload: str
    options: dict
    seed: int


CASES = {
    "triggered kill": Case(TRIGGERED_KILL, "drops-last", "register", CONFIG.workload_options, seed=4),
    "power loss": Case(POWER_LOSS, "syncs-early", "register", CONFIG.workload_options, seed=2),
    "wr": Case(TIMED_KILL, "drops-last", "wr", {}, seed=7),
    "multi-register": Case(TIMED_KILL, "drops-last", "multi-register", {}, seed=2),
    "counter": Case(TIMED_KILL, "drops-last", "counter", {"negative": True}, seed=1),
}


def short_plan(case, defect):
    config = replace(
        CONFIG,
        system=f"{forgetful.__file__}:Transacting",
        system_options={"defect": defect},
        workload=case.workload,
        workload_options=case.options,
        time_limit_s=3,
    )
    return replace(plans.draw(config, case.seed), faults=(case.event,))


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_no_later_update_hides_the_loss(tmp_path, case):
    results = run(short_plan(case, case.defect), tmp_path).results

    assert results.valid is False


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_store_that_loses_nothing_passes(tmp_path, case):
    results = run(short_plan(case, "none"), tmp_path).results

    assert results.valid is True


def test_the_stand_ins_of_transactions_get_final_reads_and_replay(tmp_path):
    first = run(short_plan(CASES["wr"], "none"), tmp_path)
    stored = plans.read(first.run_dir / files.PLAN, allow_code=True)

    assert [["r", "k900001", None]] in [op.value for op in stored.final]
    assert run(stored, tmp_path).results.history_sha256 == first.results.history_sha256


@pytest.mark.parametrize(("key_count", "is_told"), [(100, True), (1, False)])
def test_an_adapter_that_fails_only_on_stand_ins_is_told_of_them(tmp_path, key_count, is_told):
    config = replace(
        CONFIG, system=f"{forgetful.__file__}:FixedKeys", system_options={"key_count": key_count}
    )
    execution = run(replace(plans.draw(config, 1), faults=(TIMED_KILL,)), tmp_path)

    assert execution.results.valid == "unknown"
    assert (STAND_IN_HINT in execution.coverage.figures[Remarks].hints) == is_told


def test_writes_go_on_and_the_stored_plan_replays_without_choices(tmp_path):
    plan = plan_of("kill", "none", 1)
    first = run(plan, tmp_path)
    stored = plans.read(first.run_dir / files.PLAN, allow_code=True)

    assert first.results.valid is True
    assert [op.f for op in stored.ops] == [op.f for op in plan.ops]
    assert {op.key for op in plan.ops} < {op.key for op in stored.ops}
    assert {op.key for op in stored.final} == {op.key for op in stored.ops}
    assert not stored.rereads_keys
    assert run(stored, tmp_path).results.history_sha256 == first.results.history_sha256


def test_a_single_key_stays_the_only_one(tmp_path):
    done = run(plan_of("one key", "none", 1), tmp_path)

    assert done.results.valid is True
    assert {op.key for op in done.plan.ops} == {"k1"}


def test_an_older_plan_keeps_its_keys(tmp_path):
    plan = replace(plan_of("kill", "none", 1), rereads_keys=False)

    history = read_history(run(plan, tmp_path).run_dir / files.HISTORY).lines

    invoked = [op.key for op in history if op.type == "invoke"]
    assert invoked[: len(plan.ops)] == [op.key for op in plan.ops]


@pytest.mark.usefixtures("inline_workers")
@pytest.mark.parametrize(
    ("options", "code"),
    [
        ("run --seed 1 --system-option defect=ignores-deletes", 1),
        ("run --seed 1 --system-option defect=ignores-deletes --option delete=false", 0),
        ("run --seed 1", 0),
        ("sweep --seeds 1:2 --as-stated --system-option defect=ignores-deletes", 1),
    ],
)
def test_a_run_sends_the_deletes_of_its_adapter(cli, tmp_path, options, code):
    load = "--cluster virtual --fault none --time-limit 3 --rate 50"

    done = cli(*options.split(), *load.split(), "--system", f"{forgetful.__file__}:Deleting", cwd=tmp_path)

    assert done.returncode == code, done.stdout
