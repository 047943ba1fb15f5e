"""What a program sets up in the standard library belongs to its own life, and never outlives the run."""

import asyncio
import atexit
import linecache
import logging
import multiprocessing
import os
import socket
from pathlib import Path

import pytest

from splitbrain.harness.addons.asyncio.scenario.execute import run
from splitbrain.harness.addons.asyncio.scenario.observer import ScenarioObserver
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.kernel.unsupported import NotSimulated


def each_life(program):
    """What the program returned in the first life of each of two hosts, and in the second of the first."""
    found = []

    async def main():
        found.append(program())
        await asyncio.sleep(100)

    async def test():
        await asyncio.sleep(1)
        world.hosts["n1"].kill()
        world.hosts["n1"].start()
        await asyncio.sleep(1)

    world = World(1, inline_executor=False)
    world.host("n1", main)
    world.host("n2", main)
    world.run(test)
    return found


def working_directory():
    before = os.path.basename(os.getcwd())  # noqa: PTH109, PTH119 - as others do
    os.makedirs("below", exist_ok=True)  # noqa: PTH103 - as above
    os.chdir("below")
    return before


def mask():
    return os.umask(0o077)


def timeout():
    before = socket.getdefaulttimeout()
    socket.setdefaulttimeout(3)
    return before, socket.socket().gettimeout()


@pytest.mark.parametrize("program", [working_directory, mask, timeout])
def test_each_life_begins_anew(program, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    before = os.umask(0o022)
    os.umask(before)
    first, *others = each_life(program)
    assert others == [first, first]
    assert (os.umask(before), os.getcwd(), socket.getdefaulttimeout()) == (before, str(tmp_path), None)  # noqa: PTH109


def test_processes_have_numbers_that_the_seed_fixes():
    numbers = each_life(lambda: os.getpid())  # noqa: PLW0108 - looked up in the run
    assert len(set(numbers)) == 3
    assert numbers == each_life(lambda: os.getpid())  # noqa: PLW0108 - as above


def test_loggers_are_as_before_the_run():
    logger = logging.getLogger("splitbrain.tests.before")
    logger.setLevel(logging.ERROR)

    def program():
        logger.setLevel(logging.DEBUG)
        for one in (logger, logging.root, logging.getLogger("splitbrain.tests.new")):
            one.addHandler(logging.NullHandler())

    before = [*logging.root.handlers]
    each_life(program)
    assert (logger.level, logger.handlers, logging.root.handlers) == (logging.ERROR, [], before)
    assert logging.getLogger("splitbrain.tests.new").handlers == []


def test_a_program_that_ends_by_itself_does_what_it_left_for_its_exit():
    done = []

    async def ends():
        atexit.register(done.append, "last")
        atexit.register(done.append, "first")

    async def is_killed():
        atexit.register(done.append, "never")
        await asyncio.sleep(100)

    async def test():
        await asyncio.sleep(1)

    world = World(1)
    world.host("n1", ends)
    world.host("n2", is_killed)
    world.run(test)
    assert done == ["first", "last"]


def test_a_lost_exception_is_told_with_its_host():
    async def program():
        async def fails():
            raise ValueError("lost")

        asyncio.get_running_loop().create_task(fails())
        await asyncio.sleep(100)

    async def test():
        await asyncio.sleep(1)

    world = World(1)
    world.host("n1", program)
    world.run(test)
    assert world.uncaught == [("n1", "Task exception was never retrieved: ValueError('lost')")]


@pytest.mark.parametrize("has_handler", [False, True])
def test_a_lost_exception_of_a_killed_node_is_reported_without_its_files(has_handler):
    """Logging a traceback reads source files, and so may a handler; a dead process has no files."""
    tasks = []

    async def program():
        async def fails():
            raise AssertionError("lost")

        loop = asyncio.get_running_loop()
        if has_handler:
            loop.set_exception_handler(lambda *_: Path("errors.txt").write_text("lost"))
        tasks.append(loop.create_task(fails()))
        await asyncio.sleep(100)

    async def test():
        await asyncio.sleep(1)
        world.hosts["n1"].kill()

    linecache.getline(__file__, 1)  # only cached files are checked for changes
    world = World(1)
    world.host("n1", program)
    world.run(test)
    assert [repr(crash.error) for crash in world.crashes] == ["AssertionError('lost')"]


def test_multiprocessing_is_refused():
    with pytest.raises(NotSimulated, match="multiprocessing"):
        each_life(lambda: multiprocessing.Queue())  # noqa: PLW0108 - as above


def test_each_life_logs_to_its_own_file(tmp_path, monkeypatch):
    """Also when the story of the run is told, as it is in every run of a scenario."""
    monkeypatch.chdir(tmp_path)
    found = []

    async def serve(host):
        logging.basicConfig(filename="log", level=logging.INFO, format="%(message)s")
        logging.getLogger("program").info("of %s", host.name)
        found.append((host.name, open("log").read()))  # noqa: SIM115, ASYNC230, PTH123 - as programs do
        await asyncio.sleep(1000)

    async def scenario(sim):
        for name in ("n1", "n2"):
            sim.node(name, serve)
        await asyncio.sleep(1)

    before = [*logging.root.handlers], logging.root.level, logging.Logger.callHandlers
    watcher = ScenarioObserver()
    assert run(scenario, 1, watcher=watcher).valid == "valid"
    assert found == [("n1", "of n1\n"), ("n2", "of n2\n")]
    assert [event.text for event in watcher.events if "of n" in event.text] == [
        "logs INFO: of n1", "logs INFO: of n2"
    ]  # fmt: skip
    assert (logging.root.handlers, logging.root.level, logging.Logger.callHandlers) == before
    assert not [*tmp_path.iterdir()]
