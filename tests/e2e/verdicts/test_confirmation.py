"""Each command has the graph checker confirm its verdicts, and reports a disagreement as an internal error."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import networkx as nx
import pytest

import splitbrain
from splitbrain.checkers import Op, linear
from splitbrain.checkers.interpret.files import write_history
from tests.tiers import STALE_READ, stale_read_run

SHORT = ["--time-limit", "3", "--rate", "50", "--nodes", "3", "--seed", "1"]
CONFIRMED = "and confirmed the counterexample"


@pytest.fixture(autouse=True)
def in_an_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def break_fast_checkers(monkeypatch):
    """Makes the fast checkers give one verdict, whatever the history."""

    def always(valid):
        decide = linear._decide
        failing = ('"k0"',) if valid == "invalid" else ()
        monkeypatch.setattr(
            linear,
            "_decide",
            lambda *args, **kwargs: replace(decide(*args, **kwargs), valid=valid, failing_keys=failing),
        )

    return always


def history_file(last_read):
    rows = [("write", 1, 1), ("write", 2, 2), ("read", None, last_read)]
    lines = []
    for f, argument, result in rows:
        lines.append(Op(len(lines), len(lines), 0, "invoke", f, "k0", argument))
        lines.append(Op(len(lines), len(lines), 0, "ok", f, "k0", result))
    Path("histories").mkdir(exist_ok=True)
    write_history(Path("histories/history.jsonl"), lines)
    return "histories/history.jsonl"


@pytest.fixture
def stale_read(cli, tmp_path):
    return stale_read_run(cli, tmp_path)


@pytest.mark.integration
@pytest.mark.parametrize("options", [[], ["--workload", "multi-register"]])
def test_run_and_replay_confirm_every_key(cli, options):
    for command in (["run", *SHORT, *options], ["replay", "store/latest"]):
        result = cli(*command)
        assert result.returncode == 0
        check = next(iter(json.loads(Path("store/latest/results.json").read_text())["checks"].values()))
        assert f"on {check['keys']} keys; a second checker agrees" in result.stdout


@pytest.mark.integration
@pytest.mark.parametrize("wrong", ["valid", "invalid"])
def test_run_reports_a_broken_fast_checker_and_keeps_the_history(cli, stale_read, break_fast_checkers, wrong):
    options = [*STALE_READ, "--seed", stale_read["seed"]] if wrong == "valid" else SHORT
    break_fast_checkers(wrong)
    code, _, message = cli("run", *options)
    assert code == 255
    run_dir = Path("store") / Path("store/latest").readlink()
    assert "internal error: the checkers disagree" in message
    assert f"kept in {run_dir}" in message
    assert len(splitbrain.read_history(run_dir / "history.jsonl").operations) > 100
    assert json.loads((run_dir / "results.json").read_text())["checks"]["linearizable"]["valid"] == "unknown"


@pytest.mark.parametrize("path", ["histories/history.jsonl", "histories"])
def test_check_confirms_a_counterexample_and_reports_a_false_one(cli, break_fast_checkers, path):
    history_file(last_read=1)
    result = cli("check", path)
    assert result.returncode == 1
    assert CONFIRMED in result.stdout
    history_file(last_read=2)
    break_fast_checkers("invalid")
    result = cli("check", path)
    assert result.returncode == 255
    assert "the checkers disagree" in result.stdout


@pytest.mark.long
def test_a_sweep_confirms_a_counterexample(cli, stale_read):
    seed = stale_read["seed"]
    result = cli(
        "sweep", *STALE_READ, "--as-stated", "--seeds", f"{seed}:{seed + 1}", "--jobs", "1", "--json"
    )
    assert result.returncode == 1
    results_file = result.json["results_file"]
    assert CONFIRMED in Path(results_file).read_text()


@pytest.mark.integration
@pytest.mark.usefixtures("inline_workers")  # so that they have the broken checker too
@pytest.mark.parametrize("command", ["sweep", "nightly"])
def test_a_sweep_and_a_night_report_a_false_counterexample_and_keep_the_history(
    cli, break_fast_checkers, command
):
    Path("splitbrain.toml").write_text('runs = 1\n[suites.a]\nworkload = "register"\ntime_limit_s = 3\n')
    options = (
        ["--seeds", "1", "--workload", "register", "--time-limit", "3"]
        if command == "sweep"
        else ["--seed", "1"]
    )
    break_fast_checkers("invalid")
    result = cli(command, *options, "--jobs", "1")
    assert result.returncode == 255
    assert "the checkers disagree" in result.stdout
    assert list(Path().rglob("history.jsonl*"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("command", "needs_networkx"),
    [
        (["check", "FILE", "--show-order"], False),
        (["check", "FILE", "--algorithm", "graph"], True),
        (["run", *SHORT], True),
    ],
)
def test_slow_libraries_are_imported_only_when_needed(command, needs_networkx):
    command = [history_file(last_read=2) if word == "FILE" else word for word in command]
    program = f"import sys; from splitbrain.harness.cli import main; print(main({command}), *sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    code, *modules = done.stdout.splitlines()[-1].split()
    assert (code, "networkx" in modules, "hypothesis" in modules) == ("0", needs_networkx, False)


@pytest.mark.integration
def test_check_exports_the_counterexample_of_a_file_and_of_a_run(cli, stale_read):
    assert cli("check", history_file(last_read=1), "--drawing", "why.graphml").returncode == 1
    assert not nx.is_directed_acyclic_graph(nx.read_graphml("why.graphml"))
    assert cli("check", stale_read["run_dir"], "--drawing", "why.dot").returncode == 1
    assert " -> n" in Path("why.dot").read_text()
    assert nx.find_cycle(splitbrain.check(Path(stale_read["run_dir"], "history.jsonl")).digraph())
