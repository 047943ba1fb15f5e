"""The focuses that reach the whole API and the write-ahead log, and the monitors that judge them."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config, validate
from splitbrain.harness.definition.config.flags import command_of
from splitbrain.harness.definition.drivers.raft.random_commands import RandomClient
from splitbrain.harness.definition.drivers.raft.recovery import WriteHistory
from splitbrain.harness.definition.plan import search
from splitbrain.harness.definition.plan.focus import COMMANDS, FILES, PERIOD, PERIODIC
from splitbrain.harness.definition.plan.search import varied
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.raft.core import Entry, EntryKind, HardState, Saved, SaveEntries, SaveHardState
from tests.tiers import cases, found_within

BENCHMARK = module_from_file(Path(__file__).parents[5] / "benchmarks" / "raft_mutants.py")
SEEDS = range(10 * PERIOD)


def task_of(focus, number):
    """The task of a default sweep in which this focus has its turn for the `number`th time."""
    (remainder,) = (remainder for remainder, other in PERIODIC.items() if other is focus)
    return Task(Prepared(Config(), (), "search"), number * PERIOD + remainder, keep=False)


def mutated(module, function, change):
    """Apply the first mutant of a function whose description ends with this change."""
    mutants = BENCHMARK.mutants_of(f"splitbrain.raft.{module}")
    return BENCHMARK.applied(
        next(m for m in mutants if f".{function}:" in m.name and str(m).endswith(change))
    )


#: By name: the focus, the mutant, and the invariant that it violates.
MUTANTS = {
    "reply": (COMMANDS, ("keys", "delete", "setdefault(key, old)  =>  pass"), "Model"),
    "expiry": (COMMANDS, ("kv", "next_end_us", "opened)  =>  True"), "Model"),
    "watch-limit": (COMMANDS, ("keys", "_trim_events", "self.compacted = forgotten.mod_revision  =>  pass"), "Model"),
    "quota": (COMMANDS, ("kv", "_check_growth", "quota_bytes)  =>  False"), "Model"),
    "lease-in-transfer": (COMMANDS, ("core.reads", "_lease_holds", "=>  role.has_asked"), "Sole Lease"),
    "transfer-to-self": (
        COMMANDS, ("core.elections", "_start_transfer", "=>  target not in self.voters"), "Transfer",
    ),
    "overlapping-change": (COMMANDS, ("core.membership", "_refuses_config", "1  =>  0"), "Membership"),
    "unread-log": (FILES, ("wal", "_read_segment", "framed is None  =>  True"), "Recovery"),
    "unsynced-log": (FILES, ("wal", "commit", "self.disk.sync(name)  =>  pass"), "Recovery"),
    "torn-tail": (FILES, ("wal", "_cut_tail", "offset == 0  =>  True"), "Recovery"),
}  # fmt: skip


@pytest.mark.integration
@pytest.mark.parametrize("name", cases(MUTANTS, default=["reply", "unsynced-log"]))
def test_a_default_sweep_reports_the_mutant_and_not_the_correct_store(name):
    focus, mutant, invariant = MUTANTS[name]
    with mutated(*mutant):
        result = found_within(
            40,
            lambda number: run_task(task_of(focus, number)),
            until=lambda result: f"invariants: {invariant} (raft)" in result.signatures,
        )
    assert result.valid == "invalid"
    assert run_task(task_of(focus, result.seed // PERIOD)).valid == "valid"


def test_each_focus_has_its_share_of_the_seeds_and_only_these_have_small_limits():
    drawn = [varied(Config(), seed, ()) for seed in SEEDS]
    assert sum(config.random_commands for config in drawn) == 10
    assert sum(config.depth == "whole" for config in drawn) == 10
    for config in drawn:
        validate(config)
        if config.system_options.keys() & {*COMMANDS.limits, *FILES.limits}:
            assert config.random_commands or config.depth == "whole"


@pytest.mark.integration
@pytest.mark.parametrize(
    "stated",
    [{"depth": "fast"}, {"faults": ("membership",)}, {"workload": "membership"}, {"random_commands": True}],
)
def test_depth_whole_is_not_drawn_against_the_users_settings(stated):
    assert {varied(Config(**stated), seed, stated).depth for seed in SEEDS} == {"fast"}


@pytest.mark.integration
@pytest.mark.parametrize("stated", [{"depth": "whole"}, {"workload": "set"}, {"random_commands": False}])
def test_random_commands_are_not_drawn_against_the_users_settings(stated):
    assert not any(varied(Config(**stated), seed, stated).random_commands for seed in SEEDS)


def test_depth_whole_is_not_drawn_on_an_interpreter_that_cannot_run_it(monkeypatch):
    def reject():
        raise SetupError("unsupported")

    monkeypatch.setattr(search, "check_interpreter", reject)
    assert {varied(Config(), seed, ()).depth for seed in SEEDS} == {"fast"}


def test_random_commands_need_the_fast_simulator():
    with pytest.raises(ConfigError, match="random_commands is set, but only the simulator with --depth fast"):
        validate(Config(depth="whole", random_commands=True))


SHORT = Config(random_commands=True, nodes=3, time_limit_s=0.5, recovery_s=0.1, rate_hz=20.0, faults=())


def test_a_run_with_random_commands_is_deterministic_and_has_a_command_line():
    first, second = (run_in_memory(plans.draw(SHORT, 1)).cluster.facts() for _ in range(2))
    assert first == second
    assert "--random-commands" in command_of(SHORT, 1)


def test_an_error_in_a_random_client_is_not_lost(monkeypatch):
    monkeypatch.setattr(RandomClient, "_learn", lambda *_: 1 / 0)
    assert "ZeroDivisionError" in run_task(Task(Prepared(SHORT), 1, keep=False)).evidence[0]


@pytest.mark.parametrize(("count", "is_allowed"), [(0, False), (1, True), (2, True), (3, False)])
def test_recovery_may_lose_only_what_was_not_synced(count, is_allowed):
    entries = tuple(Entry(index, 1, EntryKind.NOOP) for index in (1, 2, 3))
    history = WriteHistory()
    history.write([SaveHardState(1, "n1"), SaveEntries(entries[:1])])
    history.confirm()
    history.write([SaveEntries(entries[1:2])])
    assert (history.recover(Saved(HardState(1, "n1"), entries[:count])) == "") == is_allowed


@pytest.mark.long
@pytest.mark.parametrize("fault", ["bit-flip", "truncate", "lying-disk", "misdirected-write"])
def test_the_log_is_not_blamed_for_a_damaged_disk(fault):
    config = Config(
        depth="whole", faults=(fault, "kill"), time_limit_s=4.0, rate_hz=50.0, fault_intensity=2.5
    )
    for seed in range(4):
        assert (
            "invariants: Recovery (raft)" not in run_task(Task(Prepared(config), seed, keep=False)).signatures
        )
