"""Workloads of users, and what can be wrong with them: one sentence before the run, and never a traceback."""

from __future__ import annotations

import pytest

import splitbrain
from splitbrain.harness.errors import ConfigError

HEAD = """
import splitbrain
from splitbrain.generators import ask, repeat


class Mine(splitbrain.Workload):
    contract = "register"
    model = "etcd-register"
    final = "read"

    def operations(self, settings, random):
        return repeat(ask("read", "x"))

"""


@pytest.fixture
def place(tmp_path, monkeypatch):
    """Writes a workload that is as it should be, but for these lines of its class."""
    monkeypatch.chdir(tmp_path)

    def write(*lines):
        (tmp_path / "mine.py").write_text(HEAD + "".join(f"    {line}\n" for line in lines))
        return f"{tmp_path / 'mine.py'}:Mine"

    return write


def operations(body):
    return f"def operations(self, settings, random): {body}"


@pytest.mark.parametrize(
    ("line", "says"),
    [
        (operations('return [("read", "x")]'), 'yield operations such as ask("read", "x")'),
        (operations('yield ("read", "x")'), "'read' is not a generator"),
        (operations("pass"), "operations of the workload Mine returned None"),
        (operations("return 1 / 0"), "line 14 of mine.py raises ZeroDivisionError"),
        (operations("yield 1 / 0"), "line 14 of mine.py raises ZeroDivisionError"),
        (operations("return repeat(ask(5))"), "an operation is called 5"),
        (operations('return repeat(ask("write", "x", object()))'), "JSON keys and values"),
        ("def operations(self): return []", "let operations(self, settings, random) yield"),
        ("operations = splitbrain.Workload.operations", "the workload Mine has no method operations"),
        ("def plan(self, config, settings, streams): pass", "plan returned None"),
        (
            "def plan(self, config, settings, streams): return [('read', 'x')], []",
            "has the operation ('read',",
        ),
        ("def __init__(self, size): pass", "give a class without arguments"),
        ('model = "etcd-registr"', "did you mean 'etcd-register'?"),
        ("model = 5", "its model is 5"),
        ('faults = "kil"', "did you mean 'kill'?"),
        ("faults = 5", "its faults are 5"),
        ("options = ['keys']", 'give their defaults, as {"keys": 3}'),
        ("options = {'keys': None}", "its option keys is None"),
        ("def checkers(self, settings): pass", "its checkers are None"),
        ("def checkers(self, settings): return ['nope']", "unknown checker 'nope'"),
        ("def checkers(self, settings): return 1 / 0", "line 14 of mine.py raises ZeroDivisionError"),
        ("def checkers(self, settings): return ['nope.py:Check']", "there is no file"),
    ],
)
def test_a_mistake_is_one_sentence_before_the_run(cli, place, tmp_path, line, says):
    code, _, said = cli("run", "--workload", place(line), "--time-limit", "1", "--seed", "1")
    assert code == 254
    assert said.count("\n") == 1
    assert says in said
    assert not (tmp_path / "store").exists()


def test_a_mistake_is_one_sentence_from_python_too(place, tmp_path):
    config = splitbrain.Config(workload=place(operations("return 3")), time_limit_s=1.0, seed=1)
    with pytest.raises(ConfigError, match="3 is not a generator"):
        splitbrain.run(config, store_in=tmp_path)


def test_what_has_one_meaning_is_taken(place, tmp_path):
    """Defaults as options, and one name in the place of a list."""
    workload = place(
        "model = ''",
        "faults = 'kill'",
        "options = {'most': 3}",
        "def checkers(self, settings): return 'answered:share=0.1'",
        operations('return (ask("write", "x", settings["most"]) for _ in range(9))'),
    )
    config = splitbrain.Config(
        workload=workload, workload_options={"most": 4}, faults=(), time_limit_s=1.0, seed=1
    )
    run = splitbrain.run(config, store_in=tmp_path)
    assert run.valid == "valid"
    assert {op.value for op in run.plan.ops} == {4}
    assert {event.fault.__class__.__name__.lower() for event in run.plan.faults} <= {"kill"}
    assert "answered" in {check.name for check in run.checks}


def test_a_generator_that_drives_the_run_needs_no_other_operations(place, tmp_path):
    config = splitbrain.Config(workload=place(operations("return []")), faults=(), time_limit_s=1.0, seed=1)
    ask = splitbrain.generators.ask
    steps = (ask("read", "x") if index else ask("write", "x", 1) for index in range(9))
    live = splitbrain.run(config, store_in=tmp_path, generator=steps)
    assert (live.valid, live.ops) == ("valid", 9)
