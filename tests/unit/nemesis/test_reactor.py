"""When a reactive fault is injected and healed, on virtual time."""

import asyncio

import pytest

from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.nemesis.live.reactive import Reactor
from splitbrain.nemesis.plan.faults import FaultError, Hold, Kill
from splitbrain.nemesis.plan.schedule import FaultEvent
from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import Visit
from splitbrain.nemesis.target import ClusterEvent


def steps_of(when, *, injection_s=0.0, election_s=0.0, disarm_s):
    """Arm a fault while n1 leads; return when its injection was complete, and when it was healed."""
    loop, steps = sim_loop.SimLoop(), []

    async def inject(_event, _node):
        await asyncio.sleep(injection_s)
        steps.append(("injected", round(loop.now_us / 1e6)))

    async def heal(_event):
        steps.append(("healed", round(loop.now_us / 1e6)))

    async def main():
        reactor = Reactor(inject, heal, lambda: asyncio.sleep(0, "n1"), lambda: loop.now_us / 1000)
        event = FaultEvent(id="f", start_ms=0, stop_ms=1, fault=Kill(aim="trigger", nodes=("n1",)), when=when)
        await reactor.arm(event)
        if election_s:
            loop.call_later(election_s, reactor.on_event, ClusterEvent("leader", "n2", 0.0, {}))
        await asyncio.sleep(disarm_s)
        await reactor.disarm(event)

    sim_loop.run(main(), loop)
    return steps


def test_an_injection_in_flight_completes_before_the_fault_is_disarmed():
    steps = steps_of(Trigger(on="leader", hold_ms=9000), injection_s=2, disarm_s=1)
    assert steps == [("injected", 2), ("healed", 2)]


@pytest.mark.parametrize(("election_s", "healed_s"), [(1, 3), (0, 5)])
def test_a_fault_lingers_only_after_the_next_election(election_s, healed_s):
    when = Trigger(on="leader", hold_ms=5000, until_next=True, linger_ms=2000)
    assert steps_of(when, election_s=election_s, disarm_s=20) == [("injected", 0), ("healed", healed_s)]


def test_lingering_needs_an_event_to_follow():
    with pytest.raises(FaultError, match="until_next is not set"):
        Trigger(on="leader", hold_ms=1, linger_ms=1)


@pytest.mark.parametrize(
    ("leader", "election_s", "injections"),
    [
        (None, 0, [("turn-0.0", None, 2), ("turn-1.0", None, 5), ("turn-2.0", None, 8)]),
        ("n1", 0, [("turn-0.1", "n1", 1), ("turn-1.0", None, 4), ("turn-2.0", None, 7)]),
        ("n1", 3, [("turn-0.1", "n1", 1), ("turn-1.1", "n2", 4), ("turn-2.0", None, 7)]),
        (
            "n1",
            6,
            [("turn-0.1", "n1", 1), ("turn-1.0", None, 4), ("turn-1.1", "n2", 7), ("turn-2.0", None, 10)],
        ),
    ],
)
def test_the_next_turn_is_injected_unaimed_if_no_election_comes(leader, election_s, injections):
    loop, injected = sim_loop.SimLoop(), []

    async def inject(event, node):
        injected.append((event.id, node, round(loop.now_us / 1e6)))

    async def main():
        reactor = Reactor(
            inject, lambda _: asyncio.sleep(0), lambda: asyncio.sleep(0, leader), lambda: loop.now_us / 1000
        )
        for turn in range(3):
            when, kill = (
                Trigger(on="leader", skip=turn, delay_ms=1000, hold_ms=1000),
                Kill(aim="trigger", nodes=("n3",)),
            )
            await reactor.arm(
                FaultEvent(id=f"turn-{turn}", start_ms=0, stop_ms=20_000, fault=kill, when=when)
            )
        if election_s:
            loop.call_later(election_s, reactor.on_event, ClusterEvent("leader", "n2", 0.0, {}))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(reactor.keep_deadlines(failover_ms=1000), 20)

    sim_loop.run(main(), loop)
    assert injected == injections


def test_faults_with_turns_replace_each_other():
    loop, steps = sim_loop.SimLoop(), []

    async def inject(event, node):
        steps.append((round(loop.now_us / 1e6), event.id, node))

    async def heal(event):
        steps.append((round(loop.now_us / 1e6), event.id, "healed"))

    async def main():
        reactor = Reactor(inject, heal, lambda: asyncio.sleep(0), lambda: loop.now_us / 1000)
        for turn in (1, 2, 4):  # shrinking leaves gaps
            when = Trigger(on="acknowledged", turn=turn, delay_ms=2000, hold_ms=10_000, until_next=True)
            fault = Kill(aim="trigger", nodes=("n1",))
            await reactor.arm(FaultEvent(id=f"t{turn}", start_ms=0, stop_ms=30_000, fault=fault, when=when))
        # The event at 2 s comes before the first injection, and that at 4 s from the node that it hits.
        for at_s, node in ((1, "n1"), (2, "n2"), (4, "n1"), (5, "n3"), (20, "n3")):
            loop.call_later(at_s, reactor.on_event, ClusterEvent("acknowledged", node, 0.0))
        deadlines = asyncio.create_task(reactor.keep_deadlines(500))
        await asyncio.sleep(25)
        deadlines.cancel()

    sim_loop.run(main(), loop)
    assert steps[:5] == [
        (3, "t1.1", "n1"),
        (7, "t2.1", "n3"),
        (7, "t1.1", "healed"),
        (17, "t2.1", "healed"),
        (22, "t4.1", "n3"),
    ]


@pytest.mark.parametrize("fields", [{"turn": -1}, {"turn": 1, "times": 2}, {"turn": 1, "on": "site"}])
def test_a_turn_is_taken_once(fields):
    with pytest.raises(FaultError, match="turn is"):
        Trigger(**{"on": "activity", "hold_ms": 1} | fields)


async def nothing(*_):
    pass


def test_faults_after_an_event_walk_through_the_code_of_its_node():
    async def main():
        reactor = Reactor(nothing, nothing, nothing, lambda: 0)
        when = Trigger(on="site", after="snapshot-receiving", skip=1, times=2, hold_ms=1)
        kill = Kill(aim="trigger", nodes=("n1",))
        await reactor.arm(FaultEvent(id="f", start_ms=0, stop_ms=9, fault=kill, when=when))

        def hits(node):
            return [call for call in "aababcd" if reactor.on_visit(Visit(node, "file", call, call))]

        before = hits("n2")
        reactor.on_event(ClusterEvent("snapshot-receiving", "n2", 0.0))
        assert (before, hits("n1"), hits("n2")) == ([], [], ["b", "c"])
        await reactor.disarm_all()

    asyncio.run(main())
    with pytest.raises(FaultError, match="after and until"):
        Trigger(on="leader", after="started", hold_ms=1)


@pytest.mark.parametrize(("node", "released_s"), [("n1", 3), ("n2", 9)])
def test_a_thread_is_held_until_its_node_has_an_event(node, released_s):
    loop = sim_loop.SimLoop()

    async def main():
        reactor = Reactor(nothing, nothing, nothing, lambda: loop.now_us / 1000)
        when = Trigger(on="site", until="leader", linger_ms=1000, hold_ms=9000)
        hold = Hold(aim="trigger", nodes=("n1",))
        await reactor.arm(FaultEvent(id="f", start_ms=0, stop_ms=9, fault=hold, when=when))
        loop.call_later(2, reactor.on_event, ClusterEvent("leader", node, 0.0))
        await asyncio.wait([reactor.on_visit(Visit("n1", "file", "a", "a"))])

    sim_loop.run(main(), loop)
    assert round(loop.now_us / 1e6) == released_s
