"""The list of what was not tested: each subject appears once, and its remedy costs a sweep no kind of run."""

import itertools
import re
import shlex

import msgspec
import pytest
from msgspec.structs import replace

from splitbrain.harness import cli
from splitbrain.harness.commands import next_steps
from splitbrain.harness.commands.next_steps import Origin
from splitbrain.harness.definition.config import DEFAULT_FAULTS, flags, obstacles
from splitbrain.harness.definition.config.obstacles import Cause
from splitbrain.harness.definition.drivers.tuning import system_of
from splitbrain.harness.definition.plan.model import profile_of
from splitbrain.harness.definition.plan.run_table import ROWS
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.run.checks.coverage import gaps, reach
from splitbrain.harness.run.checks.coverage.obstacles import explain
from splitbrain.harness.run.checks.coverage.untested import Untested
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.search import migrations
from splitbrain.harness.search.subjects import settings
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.cluster import _with_kind
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.harness.search.sweep import left_out
from splitbrain.harness.search.sweep.tally import Required
from splitbrain.harness.store.facts import RunRecord
from tests.support.figures import all_figures, counted_figures

ADAPTER = """
from splitbrain import System
class Db(System):
  failover_s, restart_s, limit = 1.0, 1.0, 0
  def leads(self, node): ...
  def read(self, db, key): ...
  def write(self, db, key, value): ...
"""
#: For the placeholders in the advised lines.
VALUES = {'"THRESHOLD"': '"limit"', "DEFAULT": "0", "LOW": "5"}


@pytest.fixture
def prepared(tmp_path):
    numbers = itertools.count()

    def prepared(words="", lines=(), purpose="campaign", variation="search", adapter=ADAPTER):
        file = tmp_path / f"db{next(numbers)}.py"
        file.write_text(adapter + "".join(f"  {line}\n" for line in lines))
        arguments = ["sweep", "--system", f"{file}:Db", "--cluster", "virtual", *shlex.split(words)]
        resolved = settings.load(None, flags.options_of(cli.parser(["sweep"]).parse_args(arguments)))
        return prepare(resolved, purpose, variation=variation, times="declared")

    return prepared


def figures_of(sweep):
    """Return the figures of a seed in which nothing happened, so that it has every gap."""
    config = sweep.config_of(0)
    record = RunRecord(nodes=("n1", "n2", "n3"), profile=profile_of(config))
    result = _with_kind(Result(0, "valid", figures=counted_figures([], config, record)), Task(sweep, 0))
    return coverage_of(result.figures, sweep)


def coverage_of(figures, sweep):
    return left_out.explain(figures, sweep, has_seeds=True, has_checks=False)


def gaps_of(sweep):
    return gaps.gaps_of(figures_of(sweep), is_campaign=True)


def running(sweep):
    """Return the kinds that the settings allow, whether or not this machine can run them."""
    return {kind.name for kind in sweep.kinds() if not ROWS[kind.name].why_skipped(sweep.sweep())}


def pasted(listed):
    """Return the advised lines as a user would complete them."""
    lines = [line for gap in listed for line in gap.obstacle.lines]
    lines = [re.sub("|".join(VALUES), lambda match: VALUES[match[0]], line) for line in lines]
    return [line + ": ..." * line.startswith("def ") for line in lines]


@pytest.mark.parametrize("cluster", ["virtual", "local"])
@pytest.mark.parametrize("order", [list, reversed])
@pytest.mark.parametrize(
    "adapter",
    [
        ADAPTER,
        ADAPTER + "  survives = ['disk-error']\n",
        (
            "from splitbrain.harness.systems.adapters.etcd import Etcd\n"
            "class Db(Etcd):\n  failover_s, restart_s, limit = 1.0, 1.0, 0\n"
        ),
    ],
    ids=["bare", "partly-declared", "subclass"],
)
def test_all_remedies_together_close_their_gaps_and_lose_no_kind_of_run(prepared, cluster, order, adapter):
    before = prepared(f"--cluster {cluster}", adapter=adapter)
    listed = gaps_of(before)
    assert len({gap.key for gap in listed if gap.key}) > 10
    after = prepared(f"--cluster {cluster} --add-fault clock", pasted(order(listed)), adapter=adapter)
    closed = {gap.key for gap in listed if gap.obstacle.lines or gap.obstacle == obstacles.NO_CLOCK_FAULTS}
    remaining = {gap.key for gap in gaps_of(after) if gap.obstacle.cause in (Cause.ADAPTER, Cause.SETTING)}
    assert closed >= {"power-loss", "clock"}
    assert not closed & remaining - {""}
    assert running(after) > running(before)


@pytest.mark.parametrize("words", ["", "--cluster local", "--fault pause", "--nodes 2 --rate 5"])
def test_rewording_changes_no_cause(prepared, words):
    def reworded(by_name):
        return {name: replace(obstacle, reason="too few seeds ran") for name, obstacle in by_name.items()}

    def causes(figures):
        return {(gap.key, gap.obstacle.cause) for gap in gaps.gaps_of(figures, is_campaign=True)}

    figures = figures_of(prepared(words))
    changed = replace(figures, obstacles=reworded(figures.obstacles), skipped=reworded(figures.skipped))
    assert causes(changed) == causes(figures)


@pytest.mark.parametrize("field", ["gaps", "obstacles"])
def test_the_results_of_a_release_give_the_same_gaps(prepared, field):
    sweep = prepared("--fault pause")
    coverage = figures_of(sweep)
    texts = {key: str(obstacle) for key, obstacle in coverage.obstacles.items()}
    line = {"seed": 1, "valid": "valid", "exercise": coverage.figures.to_json() | {field: texts}}
    old = migrations.sweep_result(msgspec.to_builtins(line), "db").figures
    assert reach.to_json(coverage_of(old, sweep)) == reach.to_json(coverage)


@pytest.mark.parametrize("system", ["raft", "redis", "pysyncobj"])
def test_a_built_in_system_is_not_asked_for_lines_of_an_adapter(prepared, system):
    sweep = prepared(f"--system {system} --nodes 3")
    figures = figures_of(sweep)
    text = "\n".join(reach.lines(figures))
    assert "not tested" in text
    assert not re.search("your adapter|add `", text)


@pytest.mark.parametrize(
    ("words", "line", "is_asked"),
    [
        ("", "", True),
        ("--leaderless", "", False),
        ("", "is_eventually_consistent = True", False),
        ("", "failover_s, serves_with_majority = None, True", False),
    ],
)
def test_a_system_without_a_leader_is_not_asked_for_one(prepared, words, line, is_asked):
    sweep = prepared(words, [line], adapter=ADAPTER.replace("def leads", "def other"))
    assert ("def leads" in "".join(reach.lines(figures_of(sweep)))) == is_asked


@pytest.mark.parametrize(
    ("words", "key", "cause"),
    [
        ("", obstacles.FAILPOINTS, Cause.SEEDS),
        ("", "power-loss", Cause.ADAPTER),
        ("", "clock", Cause.SETTING),
        ("--add-fault clock", "clock", Cause.SEEDS),
        ("--cluster local", obstacles.FAILPOINTS, Cause.CLUSTER),
        ("--fault pause", obstacles.FAILPOINTS, Cause.SETTING),
        ("--fault pause", "kill", Cause.SETTING),
        ("--time-limit 20", "long-partitions", Cause.SETTING),
    ],
)
def test_a_gap_has_the_cause_that_the_sweep_gives_it(prepared, words, key, cause):
    assert {gap.key: gap.obstacle.cause for gap in gaps_of(prepared(words))}[key] is cause


@pytest.mark.parametrize(
    ("words", "action"),
    [("", "try other kinds of run"), ("--fault pause --no-basic-checks", "try more seeds")],
)
def test_the_next_step_promises_what_the_planner_would_run(prepared, words, action):
    sweep = prepared(words)
    (step,) = next_steps.first_sweep(Origin(sweep.config, sweep.explicit))
    assert step.text.startswith(f"{action}: splitbrain sweep ")


def test_a_command_that_a_sweep_would_reject_is_no_step(prepared):
    sweep = prepared()
    assert next_steps.first_sweep(Origin(sweep.config.replace(workload="magic"), ["workload"])) == []


def test_a_pass_names_the_first_gaps_that_the_user_can_close(prepared):
    listed = gaps_of(prepared())
    (row,) = reach.untested_lines(listed, "--verbose")
    assert row.text.startswith(listed[0].title)
    assert row.text.endswith(f" and {sum(gap.is_closable for gap in listed) - 3} more; see --verbose")


def test_a_run_that_saw_the_obstacle_decides_the_cause(prepared):
    blind = AllFigures(Untested(1, {obstacles.DELETES: 1}))
    seeing = blind.replace(Untested, sent=("delete",), unsupported=("delete",))
    for total in (blind + seeing, seeing + blind):
        assert "is not implemented" in coverage_of(total, prepared()).obstacles[obstacles.DELETES].reason


def test_an_added_fault_keeps_every_kind_of_run_and_must_take_effect(prepared):
    default, added = prepared(), prepared("--add-fault clock")
    assert running(added) == running(default) | {"leader-clock"}
    pairs = [(default.config_of(seed).faults, added.config_of(seed).faults) for seed in range(6)]
    assert {new[len(old) :] for old, new in pairs if new[: len(old)] == old} == {(), ("clock",)}
    assert Required.of(added.config, added.explicit).faults == ("clock",)
    assert "--add-fault" not in settings.rerun_command(added.config_of(0), 0)


def test_a_single_run_adds_a_fault_to_the_defaults(prepared):
    plan = prepared("--add-fault clock --add-fault kill", purpose="run", variation="none").plan(1)
    assert (plan.config.faults, plan.config.require_effect) == ((*DEFAULT_FAULTS, "clock"), True)
    with pytest.raises(ConfigError, match="did you mean 'clock'"):
        prepared("--add-fault clok")


def test_an_external_cluster_is_not_advised_the_faults_that_it_rejects(prepared):
    config = prepared().config_of(0)
    record = RunRecord(nodes=("n1", "n2", "n3"), profile=profile_of(config))
    figures = explain(
        counted_figures([], config, record), system_of(config), replace(config, cluster="external")
    )
    assert {figures.obstacles[key].cause for key in ("kill", "clock", "power-loss")} == {Cause.CLUSTER}
    assert figures.obstacles[obstacles.DELETES].cause is Cause.ADAPTER


def test_unused_workloads_need_only_a_setting():
    figures = gaps.Coverage(all_figures(workloads={"register": 1, "set": 0, "bank": 0, "queue": 0, "log": 0}))
    (gap,) = gaps.gaps_of(figures, is_campaign=True)
    assert gap.obstacle.cause is Cause.SETTING
    assert gap.description.endswith("set, bank, queue, log")


def test_the_gap_of_unused_workloads_names_the_one_that_its_step_runs():
    (before,) = gaps.gaps_of(
        gaps.Coverage(all_figures(workloads={"register": 1, "set": 0, "counter": 0})), is_campaign=True
    )
    (after,) = gaps.gaps_of(
        gaps.Coverage(all_figures(workloads={"register": 1, "set": 1, "counter": 0})), is_campaign=True
    )
    assert before.title == "the workload set"
    assert before.obstacle.gives == ("--workload", "set")
    assert after.title == "the workload counter"


@pytest.mark.parametrize(
    ("words", "advice"), [("", "raise the budget"), ("--workload register", "give --workload")]
)
def test_more_seeds_are_advised_for_a_workload_only_if_they_draw_it(prepared, words, advice):
    lines = [
        'sweep_workloads = ["register", "set"]',
        "def add(self, db, key, element): ...",
        "def elements(self, db, key): ...",
    ]
    [gap] = (
        gap
        for gap in gaps_of(prepared(words, lines))
        if re.search(r"did not run: .*\bset(,|$)", gap.description)
    )
    assert advice in gap.obstacle.remedy
