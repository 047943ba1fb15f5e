"""A reader follows the guides, and sees what they show. Runs in containers are in `tests/system`."""

import contextlib
import re
import shlex

import pytest

from splitbrain.harness.search.nightly import recheck
from splitbrain.harness.search.reproduce.evidence import Evidence
from splitbrain.nemesis.linux import tc
from splitbrain.nemesis.target import LinkRule, Ruleset
from tests import manual

FIRST_PAGE, NIGHTLY = "docs/how-a-test-works.md", "docs/nightly.md"
LINES_BEFORE_TRANSCRIPT_MAX = 30
NIGHT_RUNS = 14
STORAGE_SEEDS = range(1, 11)


@pytest.fixture
def follow(cli, tmp_path):
    """Return a function that runs the command of a transcript, and compares its exit code and output."""

    def run(transcript, code, *options, any_numbers=False):
        done = cli(*shlex.split(transcript.command)[1:], *options, cwd=tmp_path)
        assert done.returncode == code, done
        transcript.assert_matches(done.stderr if code == 254 else done.stdout, any_numbers=any_numbers)

    return run


@pytest.mark.parametrize("page", manual.GUIDES)
def test_a_guide_opens_with_a_transcript(page):
    top = (manual.ROOT / page).read_text().splitlines()[:LINES_BEFORE_TRANSCRIPT_MAX]
    assert f"$ {manual.transcripts(page)[0].command}" in top


def test_the_docker_guide_runs_the_recipe_of_make_docker():
    recipe = re.search(
        r"^docker:.*\n\t\S+ (.*) \$\(ARGS\)$", (manual.ROOT / "Makefile").read_text(), re.MULTILINE
    )
    assert manual.transcripts("docs/docker.md")[0].command == f"splitbrain {recipe[1]} --seed 1"


def test_the_first_page_shows_the_commands_of_a_partition():
    rules = Ruleset({("n1", "n2"): LinkRule(blocked=True)})
    peers = {"n1": "198.18.0.1", "n2": "198.18.0.2"}
    script = tc.leaves(rules, "n1", peers, "eth0", {}) + tc.filters("n1", peers, "eth0")
    (shown,) = manual.blocks(FIRST_PAGE, "sh")
    assert {line.removeprefix("tc ") for line in shown.splitlines()} <= set(script.splitlines())


def test_the_history_of_the_first_page_needs_its_indeterminate_write(cli, tmp_path):
    (history,) = manual.blocks(FIRST_PAGE, "json")
    for outcome, code in (("info", 0), ("fail", 1)):
        (tmp_path / "history.jsonl").write_text(history.replace("info", outcome))
        done = cli("check", "history.jsonl", "--model", "etcd-register", "--initial", 4, cwd=tmp_path)
        assert done.returncode == code, done


@pytest.mark.parametrize("page", ["docs/history-format.md", "docs/history-rules.md"])
def test_histories_are_checked_as_shown(follow, tmp_path, page):
    for name, text in manual.files(page).items():
        (tmp_path / name).write_text(text)
    assert manual.transcripts(page)
    for transcript in manual.transcripts(page):
        follow(transcript, manual.exit_code(transcript.command))


@pytest.mark.integration
def test_a_sweep_fails_as_shown(follow):
    follow(manual.transcripts("docs/sweeps.md")[0], 1, "--jobs", 1, any_numbers=True)
    follow(manual.transcripts("docs/sweeps.md")[-1], 0, "--jobs", 1, any_numbers=True)


@pytest.mark.long
@pytest.mark.usefixtures("host_tracer")
def test_a_virtual_run_is_replayed_as_shown(follow):
    for transcript in manual.transcripts("docs/virtual.md"):
        follow(transcript, 0)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("host_tracer")
@pytest.mark.parametrize("page", ["docs/failpoints.md", "docs/disks.md"])
def test_a_store_of_files_loses_a_write_as_shown(follow, tmp_path, page):
    """A virtual run depends on the machine's Python, so another seed may be the one with this timeline."""
    (tmp_path / "files.py").write_text(manual.blocks("docs/embedded.md", "python")[0])
    (transcript,) = manual.transcripts(page)
    *seeds, last_seed = STORAGE_SEEDS
    for seed in seeds:
        with contextlib.suppress(AssertionError):
            follow(transcript, 1, "--seed", seed, any_numbers=True)
            return
    follow(transcript, 1, "--seed", last_seed, any_numbers=True)


@pytest.mark.long
def test_a_failure_is_replayed_and_shrunk_as_shown(follow, limit_shrinking):
    limit_shrinking(attempts=2_000)
    for transcript in manual.transcripts("docs/reproducing.md"):
        follow(transcript, 1)


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("inline_workers")
def test_a_night_is_green_then_red_then_accepted_then_fixed(
    cli, follow, tmp_path, limit_shrinking, monkeypatch
):
    """The nights are bounded by counts, in place of their budget. The tests of `evidence` cover the trials."""
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    monkeypatch.setattr(Evidence, "needed", lambda *_, **__: 3)
    monkeypatch.setitem(recheck.MEASURED_TIMES, True, 1)
    limit_shrinking(attempts=60)
    green, red, confirm = manual.transcripts(NIGHTLY)
    suites = f"runs = {NIGHT_RUNS}\n{manual.blocks(NIGHTLY, 'toml')[0]}"
    with_bug, settings = f'{suites}bug = "stale-read"\n', tmp_path / "splitbrain.toml"
    options = ("--budget", "1h", "--jobs", 1, "--seed", 1)

    settings.write_text(suites)
    follow(green, 0, *options, any_numbers=True)
    settings.write_text(with_bug)
    follow(red, 1, *options, any_numbers=True)
    entries = "".join(f'"{folder.name}" = "ticket 12"\n' for folder in (tmp_path / "failures").iterdir())
    settings.write_text(f"{with_bug}[accept]\n{entries}")
    assert cli("nightly", *options, cwd=tmp_path).returncode == 0
    settings.write_text(suites)
    follow(confirm, 0, "--jobs", 1, any_numbers=True)
