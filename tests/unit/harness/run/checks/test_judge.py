"""Every check has a row, and a mistake in one check costs neither the run nor the verdicts of the others."""

import re
from pathlib import Path

import pytest

from splitbrain import harness
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.deadline import Deadline
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.report import page, summary
from splitbrain.harness.run.checks import judge
from splitbrain.harness.run.checks.coverage import budget, effect, obstacles
from splitbrain.harness.run.checks.history import linearizable, stopped, workload
from splitbrain.harness.run.checks.nodes import logs
from splitbrain.harness.run.checks.progress import disruptions, liveness, stalls, stats
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.search.subjects.base import result_of
from splitbrain.harness.search.subjects.shrinking import stored_timeline
from splitbrain.harness.store import store
from splitbrain.harness.store.check_kinds import KINDS, check_kind
from splitbrain.harness.store.failure import CRASH
from splitbrain.harness.store.results import read_results
from tests.support.execution import execute
from tests.support.made_up_runs import CASES, Case, sealed_run, stale_read

EACH_MODULE = pytest.mark.parametrize("module", judge.CHECKS, ids=lambda module: module.CHECK)


def emitted_names():
    """Return the names of the judge's modules, and each name that the source gives to a `Check` as a literal."""
    names = {module.CHECK for module in (*judge.CHECKS, stopped)}
    for file in Path(harness.__file__).parent.rglob("*.py"):
        names.update(
            re.findall(r'(?:Check(?:\.of)?|crashed)\(\s*"([\w-]+)"', file.read_text(encoding="utf-8"))
        )
    return names


def test_every_check_has_a_row_with_a_title_and_a_rule():
    names = (
        emitted_names() - CHECKERS.keys()
    )  # test_explanation_tables.py covers the checkers of the catalogue
    assert {"members", "determinism", "test"} <= names
    assert [name for name in sorted(names) if not check_kind(name).title] == []
    assert [name for name in sorted(names) if not check_kind(name).rule] == []


def test_every_row_is_that_of_a_check():
    assert KINDS.keys() - emitted_names() - CHECKERS.keys() == {CRASH}


def mistake(*_arguments, **_keywords):
    raise IndexError("a mistake")


def verdicts(run):
    """Return the verdict of each check, as it was stored."""
    return {name: check.verdict for name, check in read_results(run.run_dir).checks.items()}


@pytest.fixture(scope="module")
def verdicts_of_pass(tmp_path_factory):
    return verdicts(sealed_run(CASES["pass"], tmp_path_factory.mktemp("pass")))


@EACH_MODULE
def test_a_check_that_raises_makes_a_pass_unknown(module, verdicts_of_pass, monkeypatch, tmp_path):
    monkeypatch.setattr(module, "evaluate", mistake)
    run = sealed_run(CASES["pass"], tmp_path)
    expected = verdicts_of_pass | {module.CHECK: "unknown"}
    if module is workload:
        del expected["linearizable"]
    assert verdicts(run) == expected
    assert read_results(run.run_dir).verdict == "unknown"
    assert read_results(run.run_dir).code == "checker-error"
    assert "IndexError: a mistake" in (run.run_dir / "report.txt").read_text()
    assert "inconclusive</h2>" in page.page_of(run.run_dir)


@EACH_MODULE
def test_a_check_that_raises_leaves_a_failure_invalid(module, monkeypatch, tmp_path):
    monkeypatch.setattr(module, "evaluate", mistake)
    # The stop would excuse a check of coverage that is merely unknown.
    case = Case(CASES["logs"].record | CASES["stopped.confirmed"].record, completion=stale_read)
    run = sealed_run(case, tmp_path)
    assert read_results(run.run_dir).verdict == "invalid"
    assert verdicts(run)[module.CHECK] == "unknown"
    # A user who accepts the bug must not get a pass.
    assert result_of(1, run.checks, "Db").remainder.code == "checker-error"


@pytest.mark.parametrize(
    ("owner", "function", "case", "broken", "invalid"),
    [
        (stalls.Stalls, "all", "recovery.writes", "liveness", "recovery"),
        (disruptions.Disruptions, "__init__", "recovery.writes", "liveness", "recovery"),
        (stats, "check_operations", "recovery.writes", "stats", "recovery"),
        (linearizable, "model_anomalies", "online", "linearizable", "online"),
        (stopped, "revise", "stopped.confirmed", "stopped", "linearizable"),
    ],
)
def test_a_mistake_deep_in_a_check_affects_no_other(
    owner, function, case, broken, invalid, monkeypatch, tmp_path
):
    monkeypatch.setattr(owner, function, mistake)
    stored = verdicts(sealed_run(CASES[case], tmp_path))
    assert [name for name in stored if stored[name] == "unknown"] == [broken]
    assert stored[invalid] == "invalid"


@pytest.mark.parametrize("module", [*judge.COUNTS, stats, effect], ids=lambda module: module.__name__)
def test_a_mistake_in_counting_makes_a_pass_unknown(module, verdicts_of_pass, monkeypatch, tmp_path):
    monkeypatch.setattr(module, "count", mistake)
    run = sealed_run(CASES["pass"], tmp_path)
    assert verdicts(run) == verdicts_of_pass | {"figures": "unknown"}
    assert read_results(run.run_dir).code == "checker-error"


@pytest.mark.parametrize(("case", "verdict"), [("pass", "unknown"), ("logs", "invalid")])
def test_a_run_whose_gaps_cannot_be_explained_is_still_stored(case, verdict, monkeypatch, tmp_path):
    monkeypatch.setattr(obstacles, "explain", mistake)
    assert read_results(sealed_run(CASES[case], tmp_path).run_dir).verdict == verdict


def test_a_failure_that_cannot_be_located_is_still_stored(monkeypatch, tmp_path):
    monkeypatch.setattr(logs, "locate", mistake)
    results = read_results(sealed_run(CASES["logs"], tmp_path).run_dir)
    assert results.verdict == "invalid"
    assert "a mistake" in results.failure.reason


def test_a_pass_that_cannot_be_described_is_still_stored(monkeypatch, tmp_path):
    monkeypatch.setattr(liveness, "pass_lines", mistake)
    run = sealed_run(CASES["pass"], tmp_path)
    assert "liveness crashed: IndexError" in (run.run_dir / "report.txt").read_text()


def test_a_sweep_counts_no_effect_of_a_fault_whose_check_crashed(monkeypatch, tmp_path):
    monkeypatch.setattr(effect, "evaluate", mistake)
    run = sealed_run(CASES["pass"], tmp_path)
    assert run.coverage.figures[effect.Effects].effects == {"kill": "its check crashed"}


def test_the_timeline_of_an_ignored_removal_has_its_rule_and_no_final_read(tmp_path):
    story = stored_timeline(sealed_run(CASES["members.removal"], tmp_path))
    assert story.endswith("Explanation:\n  A removal that was accepted must take effect.\n")
    assert "7.000000  process 2   invoke: write" in story
    assert "7.500000  process 0   invoke: read" not in story


def test_the_terminal_says_that_a_disk_has_lost_more_than_it_shows(tmp_path):
    lines = summary.evidence(sealed_run(CASES["linearizable"], tmp_path), is_verbose=False)
    (note,) = [line for line in lines if "discarded" in line]
    assert note.endswith(" (more in report.txt)")


def test_a_mistake_in_a_check_that_a_deadline_asks_during_the_load_leaves_a_sealed_run(monkeypatch, tmp_path):
    monkeypatch.setattr(budget, "without_effect", mistake)
    plan = draw(Config(seed=1, nodes=3, time_limit_s=5, rate_hz=10))
    run = execute(plan, store.create(tmp_path, plan), QuietProgress(), deadline=Deadline(0, is_required=True))
    assert verdicts(run)["budget"] == "unknown"
