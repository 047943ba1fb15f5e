"""The generator of `benchmarks/raft_mutants.py`, and its rule for skipping seeds."""

import importlib
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.plugins.own_code import module_from_file

BENCHMARK = module_from_file(Path(__file__).parents[3] / "benchmarks" / "raft_mutants.py")
SOURCE = '''
class Counter:
    total = 0

    def add(self, amount: int, limit=10) -> int:
        """Documentation."""
        assert amount >= 0
        if amount < limit:
            self.total += amount
        return min(self.total, limit)
'''


@pytest.fixture
def toy(tmp_path, monkeypatch):
    (tmp_path / "mutated_toy.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    yield importlib.import_module("mutated_toy")
    del sys.modules["mutated_toy"]


def by_change(module):
    return {str(mutant).partition(": ")[2]: mutant for mutant in BENCHMARK.mutants_of(module.__name__)}


def test_each_operator_applies_to_code_and_not_to_assertions_or_signatures(toy):
    assert list(by_change(toy)) == [
        "amount < limit  =>  False",
        "amount < limit  =>  True",
        "amount < limit  =>  amount <= limit",
        "self.total += amount  =>  pass",
        "min(self.total, limit)  =>  max(self.total, limit)",
    ]


def test_a_mutant_changes_existing_objects_until_it_is_removed_and_no_file(toy):
    add = toy.Counter().add
    with BENCHMARK.applied(by_change(toy)["self.total += amount  =>  pass"]):
        assert add(3) == 0
    assert add(3) == 3
    assert Path(toy.__file__).read_text() == SOURCE


@pytest.mark.integration
@pytest.mark.parametrize("amount", [0, 3, 10, 11])
def test_probes_keep_the_result_and_report_every_mutant_that_would_change_it(toy, amount):
    mutants, expected = by_change(toy), toy.Counter().add(amount)
    with BENCHMARK.probed(list(mutants.values())) as differing:
        assert toy.Counter().add(amount) == expected
    assert (mutants["amount < limit  =>  amount <= limit"].name in differing) == (amount == 10)
    for mutant in mutants.values():
        with BENCHMARK.applied(mutant):
            assert toy.Counter().add(amount) == expected or mutant.name in differing


def test_the_halves_are_disjoint_fixed_by_the_seed_and_extended_by_a_larger_sample():
    mutants = BENCHMARK.mutants_of("splitbrain.raft.core.log")
    assert len({mutant.name for mutant in mutants}) == len(mutants)
    halves = BENCHMARK.sample(mutants, 20, seed=0)
    assert len({*halves["tuning"], *halves["held-out"]}) == 20
    assert halves == BENCHMARK.sample(mutants[::-1], 20, seed=0) != BENCHMARK.sample(mutants, 20, seed=1)
    assert halves == {half: larger[:10] for half, larger in BENCHMARK.sample(mutants, 40, seed=0).items()}


@pytest.mark.long
def test_outcomes_are_told_apart():
    expected = {
        "core.quorum:majority:arithmetic:1": "invalid",
        "core.snapshots:Snapshots._take_chunk:always:2": "crash",
        "core.replication:Replication._replicate:delete:1": "timeout",
        "core.replication:Replication._on_append_reply:compare:2": "survived",
        "core.base:Base._truncate_from:never:1": "dormant",
    }
    modules = dict.fromkeys(name.partition(":")[0] for name in expected)
    mutants = [
        m
        for module in modules
        for m in BENCHMARK.mutants_of(f"splitbrain.raft.{module}")
        if m.name in expected
    ]
    baseline = BENCHMARK.measure_baseline(mutants, seeds=3)
    assert {m.name: BENCHMARK.measure(m, baseline, seed_cpu_s=3.0).state for m in mutants} == expected


@pytest.mark.long
def test_an_interrupted_measurement_continues_and_other_arguments_are_rejected(tmp_path, capsys):
    file = tmp_path / "results.jsonl"
    arguments = [str(file), "--sample", "4", "--seeds", "1"]
    BENCHMARK.main([*arguments, "--half", "tuning"])
    first = file.read_bytes()
    file.write_bytes(first + b'{"name":"torn')
    BENCHMARK.main(arguments)
    assert file.read_bytes().startswith(first)
    assert (first.count(b"\n"), file.read_bytes().count(b"\n")) == (3, 5)
    assert "held-out: " in capsys.readouterr().out
    with pytest.raises(SystemExit, match="other code or other arguments"):
        BENCHMARK.main([*arguments, "--sample-seed", "1"])
