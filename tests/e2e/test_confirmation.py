"""Each command has the graph checker confirm its verdicts, and reports a disagreement as an internal error."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import networkx as nx
import pytest

import splitbrain
from splitbrain.checkers import Op, linear, write_history
from splitbrain.harness.campaign import pool
from splitbrain.harness.cli import main

SHORT = ["--time-limit", "6", "--seed", "1"]
STALE_READ = [
    "--bug",
    "stale-read",
    "--time-limit",
    "8",
    "--fault",
    "partition-leader",
    "--fault-interval",
    "1",
]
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


@pytest.fixture
def workers_in_this_process(monkeypatch):
    """So that they have the broken checker too."""
    monkeypatch.setattr(pool, "local", lambda _jobs: lambda: ThreadPoolExecutor(1))


def history_file(last_read):
    rows = [("write", 1, 1), ("write", 2, 2), ("read", None, last_read)]
    lines = []
    for f, argument, result in rows:
        lines.append(Op(len(lines), len(lines), 0, "invoke", f, "k0", argument))
        lines.append(Op(len(lines), len(lines), 0, "ok", f, "k0", result))
    Path("histories").mkdir(exist_ok=True)
    write_history(Path("histories/history.jsonl"), lines)
    return "histories/history.jsonl"


def seed_with_a_stale_read(capsys):
    capsys.readouterr()
    for seed in map(str, range(10)):
        main(["run", *STALE_READ, "--seed", seed, "--store", "search"])
        if "invalid: not linearizable" in capsys.readouterr().out:
            return seed
    pytest.fail("no stale read within 10 seeds")


@pytest.mark.parametrize("options", [[], ["--workload", "multi-register"]])
def test_run_and_replay_confirm_every_key(capsys, options):
    for command in (["run", *SHORT, *options], ["replay", "store/latest"]):
        assert main(command) == 0
        check = next(iter(json.loads(Path("store/latest/results.json").read_text())["checks"].values()))
        assert (
            f"reached the same verdict on {check['keys']} of {check['keys']} keys\n"
            in capsys.readouterr().out
        )


@pytest.mark.parametrize("wrong", ["valid", "invalid"])
def test_run_reports_a_broken_fast_checker_and_keeps_the_history(capsys, break_fast_checkers, wrong):
    options = [*STALE_READ, "--seed", seed_with_a_stale_read(capsys)] if wrong == "valid" else SHORT
    break_fast_checkers(wrong)
    assert main(["run", *options]) == 255
    message = capsys.readouterr().err
    run_dir = Path("store") / Path("store/latest").readlink()
    assert "internal error: the checkers disagree" in message
    assert f"kept in {run_dir}" in message
    assert len(splitbrain.read_history(run_dir / "history.jsonl").operations) > 100
    assert json.loads((run_dir / "results.json").read_text())["checks"]["linearizable"]["valid"] == "unknown"


@pytest.mark.parametrize("path", ["histories/history.jsonl", "histories"])
def test_check_confirms_a_counterexample_and_reports_a_false_one(capsys, break_fast_checkers, path):
    history_file(last_read=1)
    assert main(["check", path]) == 1
    assert CONFIRMED in capsys.readouterr().out
    history_file(last_read=2)
    break_fast_checkers("invalid")
    assert main(["check", path]) == 255
    assert "the checkers disagree" in capsys.readouterr().out


@pytest.mark.long
def test_a_sweep_confirms_a_counterexample(capsys):
    seed = int(seed_with_a_stale_read(capsys))
    assert (
        main(["sweep", *STALE_READ, "--as-stated", "--seeds", f"{seed}:{seed + 1}", "--jobs", "1", "--json"])
        == 1
    )
    results_file = json.loads(capsys.readouterr().out.splitlines()[-1])["results_file"]
    assert CONFIRMED in Path(results_file).read_text()


@pytest.mark.usefixtures("workers_in_this_process")
@pytest.mark.parametrize("command", ["sweep", "nightly"])
def test_a_sweep_and_a_night_report_a_false_counterexample_and_keep_the_history(
    capsys, break_fast_checkers, command
):
    Path("splitbrain.toml").write_text('runs = 1\n[suites.a]\nworkload = "register"\ntime_limit_s = 3\n')
    options = (
        ["--seeds", "1", "--workload", "register", "--time-limit", "3"]
        if command == "sweep"
        else ["--seed", "1"]
    )
    break_fast_checkers("invalid")
    assert main([command, *options, "--jobs", "1"]) == 255
    assert "the checkers disagree" in capsys.readouterr().out
    assert list(Path().rglob("history.jsonl*"))


@pytest.mark.parametrize(
    ("command", "is_imported"),
    [
        (["check", "FILE", "--show-order"], False),
        (["check", "FILE", "--algorithm", "graph"], True),
        (["run", *SHORT], True),
    ],
)
def test_a_valid_file_does_not_import_networkx(command, is_imported):
    command = [history_file(last_read=2) if word == "FILE" else word for word in command]
    program = f"import sys; from splitbrain.harness.cli import main; print(main({command}), 'networkx' in sys.modules)"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == f"0 {is_imported}"


def test_check_exports_the_counterexample_of_a_file_and_of_a_run(capsys):
    assert main(["check", history_file(last_read=1), "--drawing", "why.graphml"]) == 1
    assert not nx.is_directed_acyclic_graph(nx.read_graphml("why.graphml"))
    seed_with_a_stale_read(capsys)
    assert main(["check", "search/latest", "--drawing", "why.dot"]) == 1
    assert " -> n" in Path("why.dot").read_text()
    assert nx.find_cycle(splitbrain.check("search/latest/history.jsonl").digraph())
