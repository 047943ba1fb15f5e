"""What programs assert: by our functions and by those of Antithesis' SDK."""

from __future__ import annotations

import asyncio

import pytest

import splitbrain
from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.simulate import SimulationFailed
from splitbrain.harness.errors import ConfigError


async def counts_lives(host):
    lives = host.storage["lives"] = host.storage.get("lives", 0) + 1
    splitbrain.always(lives < 3, "few lives", what=lives)
    splitbrain.sometimes(lives > 1, "restarted")
    host.storage["rare"] = host.storage.get("rare", 0) + splitbrain.buggify("odd", 0.5)


async def one_life(sim):
    sim.node("n1", counts_lives)
    await asyncio.sleep(1)


async def three_lives(sim):
    host = sim.node("n1", counts_lives)
    for _ in range(2):
        await asyncio.sleep(1)
        host.kill()
        host.start()
    await asyncio.sleep(1)


def test_what_must_always_hold_makes_a_run_invalid():
    ran = scenarios.run(three_lives, 0)
    assert ran.valid == "invalid"
    assert ran.lines == ('n1: "few lives" does not hold: what = 3',)
    assert scenarios.run(one_life, 0).valid == "valid"


def test_what_never_happened_in_any_seed_fails_the_test():
    assert scenarios.run(one_life, 0).reached == {"restarted": False}
    with pytest.raises(
        SimulationFailed, match="these `sometimes` assertions never held in any of 3 seeds: restarted"
    ):
        splitbrain.simulate(seeds=3)(one_life)()


@pytest.mark.integration
def test_rare_paths_are_drawn_from_the_seed():
    taken = []

    async def many(sim):
        await asyncio.sleep(0)
        taken.append(sum(splitbrain.buggify("odd", 0.5) for _ in range(100)))

    for seed in (*range(40), *range(40)):
        scenarios.run(many, seed)
    assert taken[:40] == taken[40:]
    assert 20 < taken[:40].count(0) < 39, "most seeds never take it"
    assert all(20 < count < 80 for count in taken if count)
    assert not splitbrain.buggify("odd", 1.0), "never outside the simulator"


def test_assertions_of_antithesis_are_understood():
    assertions = pytest.importorskip("antithesis.assertions")
    before = assertions.always

    async def test(sim):
        await asyncio.sleep(0)
        assertions.always(False, "a", {"b": 1})
        assertions.always_less_than(2, 1, "c")
        assertions.sometimes_all({"x": True, "y": False}, "d")
        assertions.reachable("e")
        assertions.unreachable("f", None)

    ran = scenarios.run(test, 0)
    assert ran.lines == (
        'test: "a" does not hold: b = 1',
        'test: "c" does not hold: left = 2, right = 1',
        'test: "f" does not hold',
    )
    assert ran.reached == {"d": False, "e": True}
    assert assertions.always is before


def test_assertions_of_antithesis_that_were_imported_by_name_are_understood():
    from antithesis.assertions import always, sometimes  # noqa: PLC0415 - as programs do, before any run

    async def test(sim):
        always(sim.world.loop.time() > 0, "time has passed", details={"at": 0})
        sometimes(condition=False, message="it happens", details=None)

    for _ in range(2):
        ran = scenarios.run(test, 0)
        assert ran.lines == ('test: "time has passed" does not hold: at = 0',)
        assert ran.reached == {"it happens": False}
        assert ran.broken_at.lines[1].strip().startswith("always(sim.world.loop.time() > 0")
    always(False, "nobody listens", {})


def test_what_must_always_hold_is_looked_at_after_every_step():
    async def test(sim):
        inside, gate = [], asyncio.Event()

        async def enter(name):
            await gate.wait()
            inside.append(name)
            await asyncio.sleep(0)  # no test that polls would see it
            inside.remove(name)

        sim.always(lambda: len(inside) < 2, "one is inside")
        sim.always(lambda: True, "fine")
        asyncio.get_running_loop().call_later(1, gate.set)
        await asyncio.gather(enter("a"), enter("b"))
        assert not inside

    ran = scenarios.run(test, 0)
    assert ran.lines == ("""test: "one is inside" does not hold: inside = ['a', 'b']""",)
    assert "sim.always(lambda: len(inside) < 2" in ran.broken_at.lines[1]


def test_a_condition_is_a_plain_function():
    async def condition():
        pass

    async def test(sim):
        sim.always(condition, "x")

    with pytest.raises(ConfigError, match="give a plain function"):
        scenarios.run(test, 0)


def test_eventually_waits_on_virtual_time_and_says_how_it_ended():
    async def test(sim):
        loop = asyncio.get_running_loop()
        assert await sim.eventually(lambda: loop.time() >= 3 and "yes", within=5) == "yes"
        assert loop.time() < 3.1
        await sim.eventually(lambda: {}["k"], within=1)

    ran = scenarios.run(test, 0)
    assert ran.valid == "invalid"
    assert "did not hold within 1 s; in the end it raised KeyError('k')" in ran.lines[0]
