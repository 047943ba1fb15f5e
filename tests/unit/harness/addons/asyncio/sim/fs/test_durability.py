"""The conformance table of tests/support/durability.md, in the simulator."""

import asyncio
import contextlib
import itertools
import sqlite3

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.nemesis.target import HEALTHY_DISK, DiskRule
from tests.support import durability
from tests.support.durability_table import CORRECT, SIMULATOR, WRONG

RULES = (DiskRule(lose_unsynced=True), DiskRule(sync_error=0.3), DiskRule(lose_unsynced=True, torn_write=1.0))
ITEMS = 4  # that one incarnation adds at most


def crash(name, rules=RULES * 12, model="strict"):
    """Kill the store once under each rule; return the acknowledged items that it has lost, and the events."""
    acknowledged, lost, events, numbers = set(), set(), [], itertools.count()
    world = World(1, crash_model=model)

    async def program():
        store = getattr(durability, name)()
        lost.update(acknowledged - set(store.items))
        await asyncio.sleep(1)
        with contextlib.suppress(OSError, sqlite3.Error):
            for item in itertools.islice(numbers, ITEMS):
                store.add(item)
                store.items.append(item)
                await asyncio.sleep(0.0001)  # the host is blocked until its disk is done
                acknowledged.add(item)
        await asyncio.sleep(100)

    async def test():
        rng = world.streams.stream("kills")
        for rule in rules:
            await asyncio.sleep(0.5)
            host.files.set_rule(rule)
            await asyncio.sleep(0.5 + 0.005 * rng.random())
            host.kill()
            host.files.set_rule(HEALTHY_DISK)
            host.start()
        await asyncio.sleep(0.5)

    world.observer = lambda _source, text: events.append(text)
    host = world.host("n1", program)
    world.run(test)
    assert acknowledged
    assert not world.crashes
    return lost, "\n".join(events)


def test_the_table_has_every_store():
    assert {*CORRECT, *WRONG} == {name for name, value in vars(durability).items() if hasattr(value, "add")}


@pytest.mark.integration
@pytest.mark.parametrize("store", SIMULATOR)
def test_the_verdict_in_the_simulator(store):
    if SIMULATOR[store] == "rejected":
        with pytest.raises(
            NotSimulated, match=r"(mmap|syncfs|renameat2|sync_file_range).* --disk-backend fuse"
        ):
            crash(store)
    else:
        assert ("invalid" if crash(store)[0] else "valid") == SIMULATOR[store]


@pytest.mark.integration
@pytest.mark.parametrize(("store", "rule"), [("NoBarrier", 0), ("WrongDirectory", 0), ("RetryFsync", 1)])
def test_only_the_strict_model_finds(store, rule):
    assert crash(store, [RULES[rule]] * 20)[0]
    assert not crash(store, [RULES[rule]] * 20, "ordered")[0]


def test_the_timeline_says_what_was_discarded():
    assert "bytes 0 to 2047 of log, written " in crash("NoSync", RULES[:1] * 3, "ordered")[1]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("store", "rule", "is_forgiven"),
    [
        ("NoBarrier", 0, False),
        ("RetryFsync", 1, False),
        ("WrongDirectory", 0, True),
        ("CreateWithoutDirectorySync", 0, True),
    ],
)
def test_ext4_forgives_only_names_and_strict_says_so(store, rule, is_forgiven):
    rules = [RULES[rule]] * 20
    assert bool(crash(store, rules, "ext4")[0]) is not is_forgiven
    assert ("only --crash-model strict" in crash(store, rules)[1]) is is_forgiven


def test_a_loss_under_another_model_is_not_called_strict_only():
    lost, timeline = crash("CreateWithoutDirectorySync", RULES[:1] * 20, "ordered")
    assert lost
    assert "strict" not in timeline
