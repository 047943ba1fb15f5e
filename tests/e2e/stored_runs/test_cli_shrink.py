"""`splitbrain shrink` as a user types it."""

import itertools
import subprocess
import sys
from unittest import mock

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.plan import draw
from splitbrain.harness.definition.plan import read as read_plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.search.reproduce import corpus, improvement, trials
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.harness.search.reproduce.forms import FormName, FormState
from splitbrain.harness.search.shrink.driver import Shrinker
from splitbrain.harness.search.subjects import single_run
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.results import read_run
from tests.tiers import stale_read_run


@pytest.fixture(scope="module")
def failing(cli, tmp_path_factory):
    cwd = tmp_path_factory.mktemp("shrink")
    return cwd, stale_read_run(cli, cwd)


@pytest.mark.timeout(1200)
@pytest.mark.long
def test_a_failing_run_becomes_a_small_one_that_replays_with_its_story(cli, failing, limit_shrinking):
    limit_shrinking(attempts=1000)
    cwd, run = failing
    result = cli("shrink", run["run_dir"], "--json", cwd=cwd)
    assert result.returncode == 1, result.stderr
    shrunk = result.json
    assert shrunk["valid"] is False
    assert shrunk["seed"] == run["seed"]
    assert 1 <= shrunk["operations"] <= 12
    assert 0 <= shrunk["faults"] <= 5
    assert shrunk["seconds"] > 0
    assert shrunk["run_dir"] != run["run_dir"]
    assert "Failed checks" in (cwd / shrunk["run_dir"] / "story.txt").read_text()
    replay = cli("replay", shrunk["run_dir"], "--json", cwd=cwd)
    assert replay.returncode == 1
    assert replay.json["identical"] is True


@pytest.mark.integration
def test_a_store_that_cannot_be_written_is_told_before_the_search(cli, failing):
    cwd, run = failing
    (cwd / "file").write_text("")
    result = cli("shrink", run["run_dir"], "--store", "file/store", cwd=cwd)
    assert (result.returncode, result.stdout) == (255, "")
    assert "store file/store: cannot be written (Not a directory)" in result.stderr


@pytest.mark.integration
def test_sigterm_keeps_what_the_search_has_come_to(failing):
    cwd, run = failing
    command = [sys.executable, "-m", "splitbrain", "shrink", run["run_dir"], "--store", "ended", "--verbose"]
    with subprocess.Popen(command, cwd=cwd, stdout=subprocess.PIPE, text=True) as search:
        told = [search.stdout.readline(), search.stdout.readline()]  # what is shrunk, and the first attempt
        search.terminate()
        told += search.stdout.readlines()
    assert search.returncode == 1, told
    assert (cwd / "ended" / "latest" / "plan.json").exists()


@pytest.mark.integration
def test_a_valid_run_is_refused_in_one_sentence(cli, tmp_path):
    run = cli("run", "--time-limit", 1, "--fault", "none", "--seed", 1, "--json", cwd=tmp_path)
    result = cli("shrink", run.json["run_dir"], cwd=tmp_path)
    assert result.returncode == 254
    assert "nothing to shrink" in result.stderr
    assert len(result.stderr.splitlines()[-1]) < 400


@pytest.mark.parametrize(
    ("args", "says"),
    [(("nowhere",), "the directory 'nowhere' does not exist"), ((".", "--budget", "0"), "budget is 0")],
)
def test_what_a_user_can_get_wrong_is_said_in_one_sentence(cli, tmp_path, args, says):
    result = cli("shrink", *args, cwd=tmp_path)
    assert result.returncode == 254
    assert says in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_the_shrunk_run_has_the_signature_of_the_original(cli, seed, tmp_path, limit_shrinking):
    """These runs have stale reads, lost writes and wrong revisions at once."""
    limit_shrinking(attempts=100)
    original = single_run.run(
        Config(bug="ack-before-majority", time_limit_s=15, seed=seed), store_in=tmp_path
    )
    assert cli("shrink", original.directory).returncode == 1
    shrunk = read_run(tmp_path / "latest")
    assert shrunk.signature == original.signature
    assert shrunk.ops < original.ops / 10


@pytest.mark.integration
def test_the_folder_of_a_saved_failure_is_shrunk_into_the_store(cli, failing, monkeypatch):
    cwd, run = failing
    folder = cwd / "failures" / "one"
    folder.mkdir(parents=True)
    (folder / "failure.json").write_text("{}")
    (folder / "plan.json").write_bytes((cwd / run["run_dir"] / "plan.json").read_bytes())
    monkeypatch.chdir(cwd)
    # On any machine, this budget allows only the first attempt.
    assert cli("shrink", "failures/one", "--budget", "0.000001").returncode == 1
    assert read_run(cwd / "store" / "latest").signature == run["signature"]
    assert "Failed checks" in (cwd / "store" / "latest" / "story.txt").read_text()
    assert list((cwd / "failures").iterdir()) == [folder]


@pytest.mark.integration
def test_a_folder_that_cannot_be_written_keeps_its_plan(cli, failing, tmp_path, monkeypatch):
    cwd, run = failing
    record = corpus.FailureRecord(suite="s", signature=run["signature"], since="", found_by="")
    saved = corpus.save(tmp_path / "failures", record, read_plan(cwd / run["run_dir"] / "plan.json"))
    monkeypatch.setattr(improvement, "improve", mock.Mock(side_effect=SetupError("it is read-only")))
    done = cli("shrink", saved.directory, "--budget", "0.000001", cwd=tmp_path)
    assert done.returncode == 1, done
    assert "keeps its plan (it is read-only)" in done.stdout


@pytest.mark.integration
@pytest.mark.parametrize("interrupted_trial", [None, 4])
def test_a_saved_failure_gets_the_shrunk_plan_and_its_rate(
    cli, failing, tmp_path, monkeypatch, limit_shrinking, interrupted_trial
):
    cwd, run = failing
    limit_shrinking(attempts=3)
    numbers = itertools.count(1)

    def every_other_trial_fails(*_):
        if (number := next(numbers)) == interrupted_trial:
            raise KeyboardInterrupt
        return number % 2 == 0

    monkeypatch.setattr(improvement, "_shows", every_other_trial_fails)
    before = save(tmp_path, run["signature"], read_plan(cwd / run["run_dir"] / "plan.json"))
    assert cli("shrink", before.directory, "--json", cwd=tmp_path).json["saved"]
    after = corpus.read(before.directory)
    assert after.first_plan == before.first_plan
    assert len(after.plan.ops) < len(before.plan.ops)
    assert after.failure.by_kind[trials.BEST] == (Evidence(1, 3) if interrupted_trial else Evidence(10, 20))
    assert after.failure.of_kind("new plans").clean == 0  # the bug was there, so they show no fix
    assert cli("replay", before.directory, "--json", cwd=tmp_path).json["outcome"] == "identical"


def save(project, signature, plan):
    record = corpus.FailureRecord(
        suite="s", signature=signature, since="", found_by="", version=corpus.VERSION,
        by_kind={trials.BEST: Evidence(9, 10), "new plans": Evidence(clean=7)}, needs_shrinking=True,
    )  # fmt: skip
    return corpus.save(project / "failures", record, plan)


@pytest.mark.integration
def test_an_interrupted_search_is_kept(cli, failing, tmp_path, monkeypatch):
    def interrupt_after_three_attempts(shrinker):
        if shrinker.attempts >= 3:
            raise KeyboardInterrupt
        return 0.0

    cwd, run = failing
    monkeypatch.setattr(Shrinker, "spent", interrupt_after_three_attempts)
    before = save(tmp_path, run["signature"], read_plan(cwd / run["run_dir"] / "plan.json"))
    assert cli("shrink", before.directory, "--json", cwd=tmp_path).json["interrupted"]
    after = corpus.read(before.directory)
    assert len(after.plan.ops) < len(before.plan.ops)
    assert not after.is_shrunk


@pytest.mark.integration
def test_a_search_goes_on_from_the_exact_form(cli, failing, tmp_path, monkeypatch, limit_shrinking):
    cwd, run = failing
    limit_shrinking(attempts=3)
    monkeypatch.setattr(improvement, "_shows", lambda *_: True)
    exact = read_plan(cwd / run["run_dir"] / "plan.json")
    real = draw(trials.moved_config(exact.config, "local"), 1)
    before = corpus.update(
        save(tmp_path, run["signature"], real), FormName.EXACT, exact, "", FormState.UNSHRUNK
    )
    assert cli("shrink", before.directory, "--json", cwd=tmp_path).json["saved"]
    after = corpus.read(before.directory)
    assert len(after.plan_of(FormName.EXACT).ops) < len(exact.ops)
    assert after.plan.ops == real.ops
    assert after.failure.by_kind[trials.EXACT].reproduced == 10


@pytest.mark.integration
@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_plan_without_faults_is_refused_if_the_folder_is_accepted(
    cli, tmp_path, limit_shrinking, monkeypatch, is_accepted
):
    """The record says that the failure needs a fault, but today's bug needs none."""
    limit_shrinking(attempts=30)
    monkeypatch.setattr(improvement, "_shows", lambda *_: True)
    config = Config(bug="follower-stale-read", nodes=3, faults=("latency",), time_limit_s=3, seed=1)
    run = single_run.run(config, store_in=tmp_path / "store")
    record = corpus.FailureRecord(
        suite="s", signature=run.signature, since="", found_by="", version=corpus.VERSION,
        circumstances=(Circumstance.AFTER_FAULT, Circumstance.FOLLOWER),
    )  # fmt: skip
    before = corpus.save(tmp_path / "failures", record, read_plan(run.directory / "plan.json"))
    entry = f'"{before.name}" = "known"' if is_accepted else ""
    (tmp_path / "splitbrain.toml").write_text(f"[suites.s]\n[accept]\n{entry}")
    done = cli("shrink", before.directory, "--json", cwd=tmp_path)
    assert done.json["faults"] == 0
    assert done.json["saved"] is not is_accepted
    assert (Circumstance.NO_FAULT in corpus.read(before.directory).circumstances) is not is_accepted


@pytest.mark.parametrize("is_earlier", [True, False])
def test_only_a_folder_of_an_earlier_release_takes_circumstances_from_its_plan(tmp_path, is_earlier):
    record = corpus.FailureRecord(
        suite="s", signature="", since="", found_by="", circumstances=(Circumstance.AFTER_FAULT,)
    )
    plan = draw(Config(time_limit_s=8, rate_hz=1), 1)
    saved = corpus.save(tmp_path, record, plan)
    saved = corpus.update(saved, FormName.BEST, replace(plan, faults=()), "", FormState.SHRUNK)
    if is_earlier:
        corpus.mark(saved, record)
    assert (Circumstance.NO_FAULT in corpus.read(saved.directory).circumstances) is is_earlier
