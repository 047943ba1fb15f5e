"""A function that was taken before the run is simulated, wherever the program keeps it."""

import asyncio
import dataclasses
import datetime as dt
import functools
import inspect
import os
import pickle
import pkgutil
import queue
import random
import time
import uuid

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World


def holders(function):
    """Return callables that keep the function in the places that programs use."""

    def default(call=function):
        return call()

    def keyword(*, call=function):
        return call()

    class Holder:
        call = function

    made = dataclasses.make_dataclass(
        "Made", [("value", object, dataclasses.field(default_factory=function))]
    )
    return [default, keyword, lambda: Holder().call(), functools.partial(function), lambda: made().value]


@pytest.mark.parametrize(
    "name",
    [
        "time.monotonic", "time.time", "time.time_ns", "time.perf_counter", "time.gmtime", "datetime.datetime.now",
        "datetime.datetime.utcnow", "datetime.date.today", "socket.gethostname", "os.getpid",
    ],
)  # fmt: skip
def test_a_kept_clock_or_name_is_that_of_the_host(name):
    kept, seen = holders(pkgutil.resolve_name(name)), []

    async def program():
        await asyncio.sleep(120)
        seen.extend(call() == pkgutil.resolve_name(name)() for call in kept)

    world = World(seed=1)
    world.host("n1", program)
    world.run(lambda: asyncio.sleep(121))
    assert seen == [True] * 5


def test_a_kept_method_of_datetime_takes_arguments_and_is_real_after_the_run():
    now = dt.datetime.now

    async def test():
        return now(dt.UTC), now(tz=dt.UTC)

    assert World(seed=1).run(test) == (dt.datetime(2023, 11, 14, 22, 13, 20, tzinfo=dt.UTC),) * 2
    assert now(dt.UTC).year > 2023


@pytest.mark.parametrize(
    "function",
    [random.random, functools.partial(random.randrange, 10**9), functools.partial(os.urandom, 8)],
    ids=["builtin", "method", "urandom"],
)
def test_kept_randomness_depends_on_the_seed_alone(function):
    async def test():
        return function()

    assert World(seed=1).run(test) == World(seed=1).run(test) != World(seed=2).run(test)
    assert function() != function()


def test_kept_file_functions_and_sleep_are_simulated(tmp_path):
    async def program(opener=open, make=os.mkdir, sleep=time.sleep):
        make(tmp_path / "made")
        with opener(tmp_path / "made" / "file", "w") as file:
            file.write("x")
        await asyncio.get_running_loop().run_in_executor(None, sleep, 500)
        host.storage["seen"] = [path.name for path in (tmp_path / "made").iterdir()], round(time.monotonic())

    world = World(seed=1, inline_executor=False)
    host = world.host("n1", program)
    world.run(lambda: asyncio.sleep(501))
    assert (host.storage["seen"], list(tmp_path.iterdir())) == ((["file"], 500), [])


def test_seeding_random_works_as_in_python_and_changes_no_uuid():
    def draw():
        random.seed("key")
        state, first = random.getstate(), [random.random(), random.sample(range(100), 3)]
        random.setstate(state)
        return first, random.random()

    async def test():
        return draw(), uuid.uuid4()

    (one, one_id), (other, other_id) = (World(seed).run(test) for seed in (1, 2))
    assert one == other == draw()
    assert one_id != other_id


def test_a_function_that_the_test_has_replaced_stays_replaced(monkeypatch):
    async def test():
        return time.time(), random.random()

    monkeypatch.setattr(time, "time", lambda: 5.0)
    monkeypatch.setattr(random, "random", lambda: 0.5)
    assert World(seed=1).run(test) == (5.0, 0.5)


def test_patched_names_behave_like_their_originals():
    async def test():
        class Mailbox(queue.SimpleQueue):
            timer, choose = time.monotonic, random.choice

        box = Mailbox()
        assert (box.timer(), box.choose([7]), type(box)) == (0.0, 7, Mailbox)
        assert isinstance(queue.SimpleQueue(), queue.SimpleQueue)
        assert pickle.loads(pickle.dumps(time.time)) is time.time
        return inspect.signature(os.mkdir)

    assert World(seed=1).run(test) == inspect.signature(os.mkdir)
