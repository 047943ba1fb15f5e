"""A scenario, its live check, its shrinking and `check` give one history the same verdict."""

from __future__ import annotations

import shutil

import pytest

import splitbrain
from splitbrain.checkers import History, model_by_name
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.harness.run.prefix_checker import check_prefix
from splitbrain.harness.verdict.violations import find_violations

SCENARIO = """
async def test_it(sim):
    sim.model = {model!r}
    for f, argument, result in {operations!r}:
        with sim.operation(f, "k", argument) as operation:
            operation.done(result)
"""


@pytest.mark.parametrize(
    ("model", "operations", "run_code", "check_code"),
    [
        ("mutex", [("acquire", "alice", None), ("release", "bob", None)], 2, 254),
        ("counter", [("add", 1, 1), ("add", 1, 1), ("add", 1, 3), ("read", None, 3)], 2, 254),
        ("mutex", [("lock", None, None), ("unlock", None, None)], 0, 0),
        ("mutex", [("lock", None, None), ("lock", None, None)], 1, 1),
        ("mutex", [("acquire", None, True), ("acquire", None, False), ("release", None, True)], 0, 0),
        ("etcd-register", [("write", 1, None), ("cas", [5, 6], False), ("read", None, 1)], 0, 0),
        ("etcd-register", [("write", 1, None), ("cas", (1, 6), False), ("read", None, 6)], 1, 1),
        ("kv", [("put", 1, None), ("put", 2, 1), ("get", None, 2)], 0, 0),
    ],
)
def test_all_callers_agree(cli, tmp_path, monkeypatch, model, operations, run_code, check_code):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "scenario.py").write_text(SCENARIO.format(model=model, operations=operations))
    run = cli("sim", "run", "scenario.py:test_it", "--seed", "0")
    assert run.returncode == run_code, run.stdout + run.stderr
    ops = splitbrain.run_scenario(module_from_file(tmp_path / "scenario.py").test_it, 0).ops
    splitbrain.write_history("copy.jsonl", History.of(ops, model=model))
    if run_code:  # only failures are stored
        shutil.copy("store/latest/history.jsonl", "copy.jsonl")
        assert cli("check", "latest").returncode == check_code
    checked = cli("check", "copy.jsonl")
    assert checked.returncode == check_code
    assert checked.stderr.removeprefix("splitbrain: copy.jsonl: ").strip() in run.stdout
    is_invalid = run_code == 1
    assert (check_prefix(ops, model_by_name(model), []) is not None) == is_invalid
    assert bool(find_violations(ops, model_by_name(model))) == is_invalid
