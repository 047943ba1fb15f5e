"""The values of variables in the story of a failing seed."""

from __future__ import annotations

import asyncio
import random
import sys

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio.declaration import configure
from splitbrain.harness.addons.asyncio.scenario import run
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.scenario.runner import ScenarioRunner
from splitbrain.harness.addons.asyncio.scenario.variables import VariableRecorder, WatchList
from splitbrain.harness.addons.asyncio.scenario_failure import explain
from splitbrain.harness.sim.kernel.loop import SimDeadlock


class Purse:
    __slots__ = ("_asked", "balance")

    def __init__(self):
        self.balance = 0
        self._asked = []

    @property
    def total(self):
        self._asked.append(1)
        return self.balance

    async def deposit(self, amount):
        before = self.balance
        await asyncio.sleep(random.random() / 1000)
        self.balance = before + amount


async def lost_update(sim):
    purse = Purse()

    async def teller():
        for _ in range(2):
            await asyncio.sleep(random.random() / 100)
            await purse.deposit(10)

    await asyncio.gather(teller(), teller())
    assert purse.balance == 40


def runner_of(scenario):
    return ScenarioRunner(scenario, configure("tests:scenario", {}).config)


def first_failure(scenario):
    return next(
        one for seed in range(100) if (one := runner_of(scenario).run(seed, watcher=ScenarioObserver())).error
    )


def test_the_story_of_a_race_marks_where_it_parts_from_a_seed_that_passes():
    failure = explain(runner_of(lost_update), first_failure(lost_update))
    assert "assert purse.balance == 40" in failure.source_lines[-2]
    assert failure.source_lines[-1].startswith("    where purse.balance = ")
    marked = [
        line for line in failure.story if "a passing run continues differently, with self.balance = " in line
    ]
    assert len(marked) == 1
    assert "self.balance = " in marked[0]
    assert any(" teller#2: self.balance = " in line for line in failure.story)


def recorded(scenario, **wanted):
    watcher = ScenarioObserver(WatchList(**wanted))
    ran = run(scenario, 0, watcher=watcher)
    assert ran.valid == "valid", ran.lines
    return [change.text for change in watcher.recorder.changes]


def test_what_changes_in_place_is_told_once_whoever_holds_it():
    class Log:
        def __init__(self, seen):
            self.seen = seen

    async def test(sim):
        seen = []
        log = Log(seen)
        for number in range(2):
            log.seen.append(number)
            await asyncio.sleep(1)
        assert seen == [0, 1]
        seen = []
        assert not seen

    assert recorded(test, everywhere=["seen"]) == [
        "seen = []", "log.seen = [0]", "log.seen = [0, 1]", "seen = []",
    ]  # fmt: skip


def test_no_property_is_asked():
    purses = []

    async def test(sim):
        purse = Purse()
        purses.append(purse)
        await asyncio.sleep(0 * purse.total)

    assert recorded(test, everywhere=["total"]) == []
    assert purses[0]._asked == [1]


def test_a_thread_is_seen_and_whoever_traced_before_goes_on():
    async def test(sim):
        def work():
            found = 1
            found += 1

        await asyncio.to_thread(work)

    def trace(*_):
        return None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        changes = recorded(test, everywhere=["found"])
        assert sys.gettrace() is trace
    finally:
        sys.settrace(before)
    assert changes == ["found = 1", "found = 2"]


def test_the_recorder_changes_nothing():
    watcher = ScenarioObserver(WatchList(["balance", "before"]))
    with_it, without = run(lost_update, 3, watcher=watcher), run(lost_update, 3)
    assert with_it.trace == without.trace
    assert watcher.recorder.changes


def test_it_ends_where_there_is_too_much(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.addons.asyncio.scenario.variables.CHANGES_MAX", 5)
    found = VariableRecorder(WatchList(["number"]), lambda: (0, "test", 0))
    with found:
        count(100)
        count(100)
    assert len(found.changes) == 5
    assert not found.is_complete


def count(most):
    for number in range(most):
        assert number >= 0


@pytest.mark.long
def test_the_first_answer_of_a_kind_is_told_however_often_it_comes_again():
    async def serve(_host):
        async def answer(_reader, writer):
            writer.write(b"old" if asyncio.get_running_loop().time() < 1 else b"new")
            writer.close()

        await (await asyncio.start_server(answer, port=80)).serve_forever()

    async def waits(sim):
        sim.node("n1", serve)

        async def never():
            reader, writer = await asyncio.open_connection("n1", 80)
            answer = await reader.read()
            writer.close()
            return answer == b"other"

        await sim.eventually(never, within=20)

    story = explain(runner_of(waits), runner_of(waits).run(0, watcher=ScenarioObserver())).story
    changed = [line for line in story if "receives from n1: b'new'" in line]
    assert 1 <= float(changed[0].split()[0]) < 1.1
    assert not any("sim = " in line for line in story)

    simulated = splitbrain.simulate(seeds=1)(waits)
    with pytest.raises(AssertionError, match="did not hold within 20 s") as caught:
        simulated()
    assert caught.traceback[-1].name == "waits"


def test_a_deadlock_is_told_without_the_frames_of_the_simulator():
    @splitbrain.simulate(seeds=1)
    async def waits(sim):
        await asyncio.Event().wait()

    with pytest.raises(SimDeadlock, match=r"in waits") as caught:
        waits()
    assert caught.traceback[-1].name == "run_test"


def test_a_simulated_test_is_not_called_in_a_running_loop():
    @splitbrain.simulate(seeds=1)
    async def simulated(sim):
        await asyncio.sleep(1)

    async def calls():
        simulated()

    with pytest.raises(
        splitbrain.ConfigError, match=r"simulated runs its own event loop.*from a plain function"
    ):
        asyncio.run(calls())
