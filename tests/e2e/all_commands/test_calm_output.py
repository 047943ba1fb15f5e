"""A result fits one screen, says each thing once, and ends with the verdict."""

import io
import json
import shlex
from pathlib import Path

import pytest

from splitbrain.harness.commands.console import Console
from splitbrain.harness.commands.progress import ProgressLine
from splitbrain.harness.rows import Row
from tests.tiers import STALE_READ

WEAK_SCENARIO = """
import asyncio

def scenario(sim):
    async def serve(host):
        await asyncio.sleep(100)

    sim.node("n1", serve)
    sim.model = "etcd-register"

    async def test():
        for value in range(5):
            with sim.operation("write", "a", value) as op:
                await asyncio.sleep(0.5)
                op.done()
            with sim.operation("read", "b", None) as op:
                await asyncio.sleep(0.5)
                op.done(None)

    return test
"""


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_weak_pass_has_its_warning_everywhere(cli):
    Path("weak.py").write_text(WEAK_SCENARIO)
    Path("splitbrain.toml").write_text('runs = 2\n[suites.s]\nscenario = "weak.py:scenario"\nfaults = []\n')
    scenario = ("weak.py:scenario", "--seeds", 2, "--fault", "none", "--json")
    sim, sweep = cli("sim", "run", *scenario), cli("sweep", "--jobs", 1, "--scenario", *scenario)
    night = cli("nightly", "--jobs", 1, "--json")
    (warning,) = sim.json["warnings"]
    assert sweep.json["warnings"] == night.json["suites"][0]["warnings"] == [warning]
    reports = [Path("nightly", name).read_text() for name in ("summary.md", "junit.xml")]
    for text in (sim.stderr, sweep.stderr, night.stderr, *reports):
        assert text.count(warning[:30]) == text.count(f"warning: {warning[:30]}") == 1, text


def test_a_sweep_can_stop_at_its_first_failure_and_shows_its_timeline(cli):
    result = cli("sweep", *STALE_READ, "--as-stated", "--seeds", 200, "--jobs", 1, "--fail-fast", "--json")
    first = min(seed for group in result.json["groups"] if group["valid"] is False for seed in group["seeds"])
    assert result.returncode == 1
    assert result.json["seeds"] <= first + 3, "only the seeds that were queued still run"
    *lines, verdict = result.stderr.splitlines()
    (step,) = [line for line in lines if line.startswith("  next ")]
    assert any(line.endswith("<== violation") for line in lines)
    assert verdict.startswith("INVALID  ")
    assert Path(shlex.split(step)[-1], "plan.json").exists()


@pytest.mark.integration
def test_a_night_with_two_failures_fits_two_screens(cli, limit_shrinking, inline_workers):
    limit_shrinking(attempts=3)
    Path("stale.py").write_text(WEAK_SCENARIO.replace('"read", "b"', '"read", "a"'))
    suite = 'scenario = "stale.py:scenario"\nfaults = []\n'
    Path("splitbrain.toml").write_text(f"runs = 1\n[suites.a]\n{suite}[suites.b]\n{suite}")
    lines = cli("nightly", "--seed", 1, "--jobs", 1).stdout.splitlines()
    assert len(json.loads(Path("nightly/nightly.json").read_text())["findings"]) == 2
    assert len(lines) <= 60
    assert not [line for line in lines if line.startswith(("#", "|", "```")) or "\\" in line]
    assert lines[-1].startswith("INVALID  ")
    replay = next(line for line in lines if line.startswith("  replay "))
    assert cli(*shlex.split(replay.partition("splitbrain ")[2])).returncode == 1


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize("width", [60, 80, 120])
def test_a_terminal_wraps_prose_at_words_and_a_pipe_does_not(monkeypatch, width):
    monkeypatch.setenv("COLUMNS", str(width))
    prose, command = "no update succeeded for 6.6 s, " * 6, "splitbrain sweep" + " --fault partition" * 8
    rows = Row("outage", prose.strip()), Row("next", f"try more seeds: {command}")
    terminal, pipe = Terminal(), io.StringIO()
    for file in (terminal, pipe):
        Console(file=file, color_system=None).show_rows(*rows)
    assert len(pipe.getvalue().splitlines()) == len(rows)
    assert terminal.getvalue().split() == pipe.getvalue().split()
    *lines, last = terminal.getvalue().splitlines()
    assert max(map(len, lines)) <= width
    assert last.strip() == command


def test_only_the_violating_row_is_red():
    screen = io.StringIO()
    Console(file=screen, force_terminal=True, color_system="standard").show(
        "write 1", "read 2  <== violation"
    )
    assert screen.getvalue() == "write 1\n\x1b[31mread 2  <== violation\x1b[0m\n"


def test_replay_without_a_stored_run_lists_the_saved_failures(cli):
    Path("failures/lost-write").mkdir(parents=True)
    Path("failures/lost-write/failure.json").touch()
    done = cli("replay")
    assert (done.returncode, "failures/lost-write" in done.stderr) == (254, True), done


def test_progress_on_a_terminal_is_one_line_that_is_erased(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    screen = io.StringIO()
    with ProgressLine(Console(file=screen, force_terminal=True, width=40)) as line:
        line.show("two\nlines, and " * 10)
        assert "two" in screen.getvalue()
        assert "\n" not in screen.getvalue()
    assert screen.getvalue().endswith("\x1b[2K")
