"""Nights as CI runs them: a bug appears, is found, kept, run first the next night, and mended."""

from __future__ import annotations

import argparse
import json
from unittest.mock import Mock
from xml.etree import ElementTree as ET

import msgspec
import pytest

from splitbrain.checkers.plugins import own_code
from splitbrain.harness.commands.nightly import _next_step
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.search.nightly import night as nights
from splitbrain.harness.search.nightly import plain_text, recheck, reports, settings
from splitbrain.harness.search.nightly.findings import Finding, Night, SuiteCampaign
from splitbrain.harness.search.nightly.settings import Suite
from splitbrain.harness.search.reproduce import corpus, evidence, trials
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Result, Task, Totals, result_of
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.sweep.futility import GIVEN_UP_AFTER
from splitbrain.harness.store.files import try_lock
from tests.support.figures import all_figures
from tests.tiers import failing_plan

SETTINGS = """
budget = "10m"
runs = {runs}

[suites.registers]
workload = "register"
nodes = 3
rate_hz = 60
time_limit_s = 3
keys = 1
faults = ["partition-leader"]
fault_interval_s = 1
{more}
"""


@pytest.fixture
def night(cli, inline_workers, tmp_path, monkeypatch):
    """Runs a night, and gives its exit code, its summary and its page."""
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    # Fewer trials than a real night makes; tests/e2e/nightly/test_saved_failures.py has the real numbers.
    monkeypatch.setattr(evidence.Evidence, "needed", lambda self, is_deterministic: 3)
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 1)

    def run(seed, more="", runs=4, *options):
        (tmp_path / "splitbrain.toml").write_text(SETTINGS.format(runs=runs, more=more))
        result = cli("nightly", tmp_path / "splitbrain.toml", "--seed", seed, "--jobs", 1, "--json", *options)
        return result.returncode, result.json, (tmp_path / "nightly/summary.md").read_text()

    return run


def states(summary):
    return [finding["state"] for finding in summary["findings"]]


@pytest.mark.integration
def test_a_bug_is_new_then_known_then_fixed_then_back(night, tmp_path, limit_shrinking):
    limit_shrinking(attempts=60)
    code, summary, page = night(1, "", 1)
    assert (code, summary["valid"], summary["findings"]) == (0, True, [])
    assert page.startswith("# Valid")

    code, summary, page = night(2, 'bug = "stale-read"', 1)
    assert (code, summary["valid"], states(summary)) == (1, False, ["new"])
    (folder,) = (tmp_path / "failures").iterdir()
    saved = json.loads((folder / "failure.json").read_text())
    assert (saved["suite"], saved["state"]) == ("registers", "open")
    plan = json.loads((folder / "plan.json").read_text())
    assert len(plan["ops"]) + len(plan["final"]) <= 12
    assert "<== violation" in (folder / "story.txt").read_text()
    assert "## New failures" in page
    told = page.partition("```text\n")[2].partition("```")[0]
    assert len(told.splitlines()) <= 31
    told = " ".join(told.split())
    assert all(part in told for part in ("is cut off from", "<== violation", "A read must see every write"))

    limit_shrinking(attempts=2)  # only states matter from here on
    code, summary, page = night(3, 'bug = "stale-read"', 1)
    assert (code, states(summary)[0]) == (1, "known")
    assert len(list((tmp_path / "failures").iterdir())) == 1

    code, summary, page = night(4, "", 1)
    assert (code, states(summary)) == (0, ["fixed"])
    assert "## Fixed since the last nightly run" in page

    assert states(night(5, "", 1)[1]) == ["passes"]
    assert states(night(6, 'bug = "stale-read"', 1)[1])[0] == "back"


def without_clients(folder, **config):
    """Save a failure of nodes in which no client does anything, as `shrink` leaves it."""
    asked = Config(nodes=2, faults=(), time_limit_s=0.001, bug="vote-not-persisted", **config)
    plan = msgspec.structs.replace(plans.draw(asked, 1), ops=(), final=())
    found = run_task(Task(Prepared(plan.config), plan.seed, keep=False, plan=plan))
    assert (found.valid, found.totals.ops) == ("invalid", 0)
    failure = corpus.FailureRecord(
        suite="registers", signature=found.signature, since="2026-01-02", found_by="0.1"
    )
    return corpus.save(folder, failure, plan, "an old story")


@pytest.mark.integration
def test_a_failure_in_which_no_client_did_anything_can_be_fixed(night, tmp_path):
    """Such a run has no verdict, but the invariant that nodes broke holds."""
    saved = without_clients(tmp_path / "failures")
    code, summary, page = night(4, "", 1)
    assert (code, states(summary), summary["findings"][0]["why"]) == (0, ["fixed"], [])
    assert "an old story" not in page
    assert json.loads((saved.directory / "failure.json").read_text())["state"] == "fixed"
    code, summary, _ = night(5, "", 1)
    assert (code, states(summary)) == (0, ["passes"])


def test_only_the_check_that_failed_makes_a_failure_fixed():
    """Unknown is no pass: not of that check, nor where the harness did not do what was planned."""
    good = {"linearizable": "valid", "invariants": "valid", "stats": "unknown", "harness": "valid"}

    def is_fixed(name, answers=1, **other):
        result = result_of(1, [Check(*one) for one in (good | other).items()], "raft")
        return trials.is_clean(msgspec.structs.replace(result, totals=Totals(answered=answers)), name)

    assert is_fixed("linearizable")
    assert not is_fixed("linearizable", answers=0)
    assert not is_fixed("linearizable", linearizable="unknown")
    assert is_fixed("invariants", answers=0, linearizable="unknown")
    assert not is_fixed("invariants", harness="unknown")
    assert not is_fixed("invariants", stats="invalid")
    assert not is_fixed("gone")


def test_a_saved_failure_without_a_verdict_says_why_and_tells_no_old_story(night, tmp_path, monkeypatch):
    """Its story is of a run that failed."""
    monkeypatch.setattr(nights, "RECHECKS_END", 0.0)  # no time for trials, whose fresh seeds have clients
    saved = without_clients(tmp_path / "failures")
    failure = msgspec.structs.replace(saved.failure, signature="linearizable: by etcd-register")
    corpus.mark(saved, failure)
    code, summary, page = night(4, "", 1)
    assert (code, states(summary)) == (2, ["unclear"])
    error = ET.parse(tmp_path / "nightly/junit.xml").getroot().find(".//error")
    for told in (page, error.text):
        assert "the history has no client operations" in told
        assert "an old story" not in told
    assert "the history has no client operations" in error.get("message")


@pytest.mark.integration
def test_junit_has_a_case_for_each_finding_and_counts_them(night, tmp_path, limit_shrinking):
    limit_shrinking(attempts=2)
    night(2, 'bug = "stale-read"', 1)
    root = ET.parse(tmp_path / "nightly/junit.xml").getroot()
    assert (root.get("tests"), root.get("failures"), root.get("errors")) == ("2", "1", "0")
    cases = [case.get("name") for case in root.iter("testcase")]
    assert cases[0] == "fresh seeds"
    assert cases[1].startswith("registers-linearizable")
    assert "splitbrain replay" in root.find(".//failure").text


def test_a_night_without_evidence_is_never_valid(cli, tmp_path):
    """Here no fault is planned in so short a time."""
    text = SETTINGS.format(runs=1, more="").replace("time_limit_s = 3", "time_limit_s = 0.02")
    (tmp_path / "splitbrain.toml").write_text(text)
    assert cli("nightly", tmp_path / "splitbrain.toml", "--seed", "1").returncode == 2
    root = ET.parse(tmp_path / "nightly/junit.xml").getroot()
    assert (root.get("failures"), root.get("errors")) == ("0", "1")
    assert "no verdict" in (tmp_path / "nightly/summary.md").read_text()


@pytest.mark.integration
def test_a_damaged_saved_failure_is_told_and_ends_nothing(night, tmp_path):
    folder = tmp_path / "failures/mine"
    folder.mkdir(parents=True)
    (folder / "failure.json").write_text("{")
    code, summary, page = night(1, "", 1)
    assert code == 2
    assert "failures/mine/failure.json" in summary["problems"][0]
    assert "correct the file, or remove its folder" in page


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("", "Object missing required field `suites`"),
        ("[suites]", "there is no suite; add one"),
        ('budget = "soon"\n[suites.a]', "budget is 'soon'; give a time as in 90s, 10m or 2h"),
        ('[suites.a]\nworkload = "regster"', "suite 'a': unknown workload 'regster'"),
        ("[suites.a]\nshare = -1", "suite 'a': share is -1; give a number above 0"),
        ("[suites.a]\nseed = 1", "suite 'a': a nightly run draws new seeds"),
        ('[suites."a b"]', "suite 'a b': a name has 1 to 60 ASCII letters"),
        ("runs = 0\n[suites.a]", "runs is 0; give a number of at least 1"),
        ('artifacts = "."\n[suites.a]', "artifacts is '.', which holds other files"),
        ('artifacts = "failures"\n[suites.a]', "artifacts is 'failures', which holds other files"),
        ('[suites.a]\nstore = "mine"', "suite 'a': nightly runs are stored in the artifacts folder"),
    ],
)
def test_settings_that_cannot_be(cli, tmp_path, text, told):
    """Before anything starts."""
    (tmp_path / "splitbrain.toml").write_text(text)
    result = cli("nightly", tmp_path / "splitbrain.toml")
    assert result.returncode == 254
    assert told in result.stderr
    assert not (tmp_path / "nightly").exists()


@pytest.mark.integration
def test_a_night_that_was_killed_has_reports_which_say_so(tmp_path):
    """They are written while it goes on; those of the night before would tell another story."""
    (tmp_path / "splitbrain.toml").write_text(SETTINGS.format(runs=1, more=""))
    wanted = settings.read(tmp_path / "splitbrain.toml")
    seen = []
    save = lambda one: seen.append((one.valid, reports.markdown(one), reports.junit(one)))  # noqa: E731
    nights.run(wanted, 1, 1, Mock(), save)
    verdict, page, junit = seen[0]
    assert verdict == "unknown"
    assert "it is still running, or was killed" in page
    assert b"the nightly run has not finished" in junit


@pytest.mark.integration
def test_an_interrupted_night_keeps_what_it_found(tmp_path):
    (tmp_path / "splitbrain.toml").write_text(SETTINGS.format(runs=1, more='bug = "stale-read"'))
    wanted = settings.read(tmp_path / "splitbrain.toml")
    seen = []

    def save(night):
        seen.extend(finding.count for finding in night.findings)
        if seen:
            raise KeyboardInterrupt

    done = nights.run(wanted, 2, 1, Mock(), save)
    assert (done.interrupted, done.valid, seen) == (True, "invalid", [1])
    assert "before your fix: splitbrain shrink " in str([*plain_text.sections(done)])
    assert "`splitbrain shrink " in reports.markdown(done)
    assert "valid order" in reports.markdown(done), "why, though there was no time for a story"
    (saved,) = map(corpus.read, corpus.directories(wanted.failures))
    assert (
        run_task(Task(Prepared(saved.plan.config), saved.plan.seed, keep=False, plan=saved.plan)).valid
        == "invalid"
    )

    done.findings.clear()
    (step,) = _next_step(done, argparse.Namespace(jobs=None, budget=None))
    assert step.text.startswith("run again, and let it finish: splitbrain nightly")


def test_two_nights_at_once_in_one_folder(cli, night, tmp_path):
    (tmp_path / "nightly").mkdir()
    (tmp_path / "splitbrain.toml").write_text(SETTINGS.format(runs=1, more=""))
    with try_lock(tmp_path / "nightly"):
        result = cli("nightly", tmp_path / "splitbrain.toml")
        assert result.returncode == 255
    assert "in use by another nightly run" in result.stderr


@pytest.mark.integration
def test_a_failure_that_cannot_be_stored_is_one_all_the_same(tmp_path):
    (tmp_path / "full").write_text("a file, where a folder should be")
    config = Config(
        nodes=3, rate_hz=150, time_limit_s=3, keys=2, faults=("partition-leader",), fault_interval_s=1,
        bug="stale-read", store=str(tmp_path / "full/store"),
    )  # fmt: skip
    result = run_task(Task(Prepared(config), failing_plan(config).seed))
    assert (result.valid, result.run_dir) == ("invalid", None)
    assert "the run is not stored" in result.evidence[-1]


def test_a_suite_that_never_starts_is_given_up():
    campaign = SuiteCampaign(Suite("a", 1.0, Config(faults=())))
    for number in range(GIVEN_UP_AFTER):
        assert not campaign.is_given_up
        campaign.add(
            Result(number, "unknown", "crashed: n# ended", (f"n1 ended with exit code 3 in run {number}",))
        )
    assert campaign.is_given_up
    assert list(campaign.unclear.values()) == [GIVEN_UP_AFTER]
    assert campaign.tally.valid == "unknown"


def test_a_failure_that_was_found_elsewhere_finds_the_code_of_its_user(tmp_path, monkeypatch):
    """A saved plan names files as they were called on the machine of CI."""
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/mine.py").write_text("class Mine: pass\n")
    monkeypatch.chdir(tmp_path)
    assert own_code.load("--system", "/gone/it/tests/mine.py:Mine").__name__ == "Mine"


def test_the_page_fits_where_it_is_shown():
    """The page of a job on GitHub refuses more than 1 MiB."""
    why = ("é" * 10_000, "```", "# no heading") * 10
    found = [Finding("a", f"a`{n}", "wrong", "new", "2026-01-01", why=why) for n in range(5_000)]
    page = reports.markdown(Night(1, "2026-01-01T00:00:00+00:00", [], found, ended=True))
    assert len(page.encode()) < 1 << 20
    assert "and 4800 more" in page
    assert page.count("````text") == page.count("````\n")


def test_the_page_fits_whatever_makes_it_long():
    night = Night(1, "2026-01-01T00:00:00+00:00", [], [], ended=True)
    night.problems += [f"{n} {'é' * 10_000}" for n in range(5_000)]
    page = reports.markdown(night)
    assert len(page.encode()) < 1 << 20
    assert page.startswith("# No verdict")
    assert "This page is truncated" in page[:1000]


def test_a_fault_that_never_did_anything_is_told_whatever_else_went_well():
    """A night that was asked for kills and had none says nothing about them."""
    suite = Suite("a", 1.0, Config(faults=("partition", "kill")))
    campaign = SuiteCampaign(suite)
    campaign.add(
        Result(
            1,
            "valid",
            totals=Totals(ops=9, faults=2),
            figures=all_figures(effects={"partition": "", "kill": "nothing proved it"}),
        )
    )
    assert (campaign.tally.valid, campaign.without_evidence.partition(";")[0]) == (
        "unknown",
        "fault kill had no effect in any of 1 seed: nothing proved it",
    )
    campaign.add(
        Result(2, "valid", totals=Totals(ops=9, faults=2), figures=all_figures(effects={"kill": ""}))
    )
    assert (campaign.tally.valid, campaign.without_evidence) == ("valid", "")
    campaign.add(
        Result(
            3,
            "valid",
            totals=Totals(ops=9, faults=2),
            figures=all_figures(effects={"kill": "nothing proved it"}),
        )
    )
    assert campaign.tally.valid == "valid"

    unnamed = SuiteCampaign(Suite("a", 1.0, Config()))
    unnamed.add(
        Result(
            1,
            "valid",
            totals=Totals(ops=9, faults=2),
            figures=all_figures(effects={"kill": "nothing proved it"}),
        )
    )
    assert (unnamed.tally.valid, unnamed.without_evidence.partition(";")[0]) == (
        "unknown",
        "no fault had an effect in any of 1 seed",
    )


def test_runs_without_a_verdict_are_an_error_beside_failures():
    campaign = SuiteCampaign(Suite("a", 1.0, Config(faults=())))
    campaign.add(Result(1, "invalid", "wrong", totals=Totals(ops=9)))
    campaign.add(Result(2, "unknown", "slow", ("the check took too long",), totals=Totals(ops=9)))
    root = ET.fromstring(reports.junit(Night(1, "2026-01-01T00:00:00+00:00", [campaign], ended=True)))
    assert "the check took too long" in root.find(".//error").text
    assert (root.get("errors"), list(root.iter("skipped"))) == ("1", [])
