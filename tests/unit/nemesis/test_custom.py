"""User-defined faults, driven by the nemesis on a target that only records its calls."""

import asyncio
import itertools

import pytest

from splitbrain.nemesis.live import custom
from splitbrain.nemesis.live.nemesis import Nemesis
from splitbrain.nemesis.plan.faults import Custom, Kill
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.target import CustomTraits, Members

REPLACES = CustomTraits(has_undo=True, stops=True, wipes=True)


@pytest.fixture(autouse=True)
def _without_pauses(monkeypatch):
    monkeypatch.setattr(custom, "PROBE_PAUSE_S", 0)
    monkeypatch.setattr(custom, "RETRY_PAUSE_S", 0)


class Target:
    nodes = ("n1", "n2", "n3")

    def __init__(self, traits, **steps):
        self.calls, self.down = [], set()
        self.custom_traits = lambda _name: traits
        self.steps = steps

    async def call_custom(self, name, step, node, arguments):
        result = self.steps.get(step, lambda _target: True)(self)
        self.calls.append((step, node))
        return result

    async def kill(self, node):
        self.down.add(node)

    async def start(self, node):
        if node in self.down:
            self.calls.append(("start", node))
        self.down.discard(node)

    async def wipe(self, node):
        assert node in self.down
        self.calls.append(("wipe", node))

    async def members(self):
        return Members(self.nodes)

    async def leader(self):
        return "n3"

    async def nothing(self, *_):
        pass

    set_network = pause = resume = change_members = transfer = nothing


def event(node="n1", aim="one"):
    return FaultEvent(
        id=f"own-{node}", start_ms=0, stop_ms=1, fault=Custom(aim=aim, nodes=(node,), name="own")
    )


def fails(_target):
    raise RuntimeError("no quorum")


@pytest.mark.parametrize(
    ("steps", "outcome"),
    [
        ({}, "done"),
        ({"inject": fails}, "refused"),
        ({"probe": fails}, "refused"),
        ({"probe": lambda _: False}, "refuted"),
    ],
)
def test_only_a_fault_that_returns_and_passes_its_probe_is_done_but_each_is_undone(steps, outcome):
    target = Target(CustomTraits(has_undo=True, has_probe=True), **steps)

    async def main():
        nemesis = Nemesis(target)
        details = (await nemesis.inject(event(aim="leader"))).details
        assert {name: list(details[name]) for name in ("done", "refused", "refuted") if name in details} == {
            outcome: ["n3"]
        }
        assert await nemesis.heal_all() == ()

    asyncio.run(main())
    assert [call for call in target.calls if call[0] == "undo"] == [("undo", "n3")]


def test_a_node_stays_down_and_unwiped_until_an_undo_that_needs_another_heal_succeeds():
    target = Target(REPLACES, undo=lambda target: fails(target) if "n2" in target.down else True)
    kill = FaultEvent(id="kill", start_ms=0, stop_ms=1, fault=Kill(aim="one", nodes=("n2",)))

    async def main():
        nemesis = Nemesis(target)
        await nemesis.inject(kill)
        await nemesis.inject(event())
        await nemesis.heal(event())
        assert "refused" in (await nemesis.inject(event("n3"))).details, "one replacement at a time"
        assert target.down == {"n1", "n2"}
        assert await nemesis.heal_all() == ()

    asyncio.run(main())
    assert target.calls == [
        ("inject", "n1"),
        ("start", "n2"),
        ("undo", "n1"),
        ("wipe", "n1"),
        ("start", "n1"),
    ]


def test_an_undo_that_never_succeeds_is_an_error_and_the_node_keeps_its_files(monkeypatch):
    monkeypatch.setattr(custom, "SETTLE_S_MAX", 0.01)
    target = Target(REPLACES, undo=fails)

    async def main():
        nemesis = Nemesis(target)
        await nemesis.inject(event())
        await nemesis.heal(event())
        return await nemesis.heal_all()

    (error,) = asyncio.run(main())
    assert (error.node, error.message) == ("n1", "own was not undone within 0.01 s: no quorum")
    assert target.calls == [("inject", "n1"), ("start", "n1")]


def test_a_probe_that_raises_is_tried_again():
    steps = iter((fails, fails, lambda _target: True))
    target = Target(CustomTraits(has_probe=True), probe=lambda _target: next(steps)(None))
    assert "done" in asyncio.run(Nemesis(target).inject(event())).details


@pytest.mark.parametrize(
    ("has_undo", "failures", "steps", "errors"),
    [
        (True, 1, ["inject", "undo", "wipe", "start"], 0),
        (True, 10**9, ["undo", "start"], 1),
        (False, 0, ["inject", "wipe", "start"], 0),
        (False, 1, ["start"], 0),
    ],
)
def test_a_node_is_wiped_only_after_its_removal_has_returned(monkeypatch, has_undo, failures, steps, errors):
    monkeypatch.setattr(custom, "SETTLE_S_MAX", 0.01 if errors else 30)
    attempts = itertools.count()
    target = Target(
        REPLACES._replace(has_undo=has_undo), inject=lambda it: next(attempts) >= failures or fails(it)
    )

    async def main():
        nemesis = Nemesis(target)
        await nemesis.inject(event())
        await nemesis.heal(event())
        return await nemesis.heal_all()

    assert len(asyncio.run(main())) == errors
    calls = [step for step, _ in target.calls]
    assert (calls[-len(steps) :], calls.count("wipe")) == (steps, steps.count("wipe"))
