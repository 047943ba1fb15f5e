"""A scenario, its live check, its shrinking and `check` give one history the same verdict."""

from __future__ import annotations

import re
import shutil

import pytest

import splitbrain
from splitbrain.checkers import History, Op, model_by_name
from splitbrain.checkers.check import call_of
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.verdict import Verdict
from splitbrain.harness.run.checks.failures import find_violations
from splitbrain.harness.run.checks.history.linearizable import in_terms_of_runs, judge_run
from splitbrain.harness.run.prefix_checker import check_prefix

SCENARIO = """
async def test_it(sim):
    sim.model = {model!r}
    for f, argument, result in {operations!r}:
        with sim.operation(f, "k", argument) as operation:
            operation.done(result)
"""


@pytest.mark.integration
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
        ("kv", [("put", 5, None), ("put", 6, 5), ("get", None, 6)], 0, 0),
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
    question = re.sub(r"^splitbrain: \S+: ", "", checked.stderr).strip()
    assert in_terms_of_runs(question) in run.stdout
    is_invalid = run_code == 1
    assert (check_prefix(ops, model_by_name(model), []) is not None) == is_invalid
    assert bool(find_violations(ops, model_by_name(model))) == is_invalid


def events(*operations):
    """Return the events of one client, given the name, argument, result and error of each operation."""
    return [
        Op(
            2 * n + end,
            1 + 2 * n + end,
            0,
            ("invoke", "ok")[end],
            f,
            None,
            values[end],
            error if end else None,
        )
        for n, (f, *values, error) in enumerate(operations)
        for end in (0, 1)
    ]


class Expecting:
    """A model and a checker that accept only the events that the run recorded."""

    name, by_key = "expecting", True

    def __init__(self, ops):
        self.ops, self.operations = ops, History.of(ops).operations

    def initial(self):
        return 0

    def step(self, state, operation):
        seen = [(one.f, one.argument, one.result) for one in (operation, *self.operations)]
        return state if seen[0] in seen[1:] else splitbrain.Inconsistent("was changed")

    def check(self, history):
        return Verdict(valid="valid" if list(history.lines) == self.ops else "invalid")


@pytest.mark.parametrize(
    "ops",
    [
        events(("write", ["a", 1], ["a", 1], None), ("read", ["a", None], ["a", 1], None)),
        events(("cas", [1, 2], False, None), ("read", None, 1, None)),
        events(("read", [["r", 1, None]], [["r", 1, 2]], None)),
        events(("read", None, 1, "not found")),
    ],
)
def test_user_code_gets_the_events_of_a_run_from_its_file(tmp_path, ops):
    code, file = Expecting(ops), tmp_path / "copy.jsonl"
    splitbrain.write_history(file, ops)
    assert judge_run(ops, code)[0].valid == splitbrain.check(file, code).valid == "valid"
    assert judge_run(ops, call_of(code))[0].valid == splitbrain.check(file, checkers=code).valid == "valid"


def test_the_check_with_a_log_has_the_aliases_and_guards():
    mutex = model_by_name("mutex")
    refused = events(("lock", None, True, None), ("lock", None, False, None))
    assert judge_run(refused, mutex, log=())[0].valid == "valid"
    owned = events(("acquire", "alice", None, None), ("release", "bob", None, None))
    verdict, _ = judge_run(owned, mutex, log=())
    assert (verdict.valid, verdict.unchecked[0].part) == ("valid", "arguments")
