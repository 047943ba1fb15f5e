"""What programs leave open when their world ends: Python frees it, and nothing is heard of it."""

import asyncio
import gc
import pathlib
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World


async def database():
    kept = sqlite3.connect("kept.db")
    kept.execute("create table if not exists t (n)")
    await asyncio.sleep(1000)


async def database_of_a_thread():
    def work():
        kept = sqlite3.connect("kept.db")
        kept.execute("create table if not exists t (n)")
        threading.Event().wait(1000)

    await asyncio.to_thread(work)


async def connections():
    async def on_client(_reader, _writer):
        await asyncio.sleep(1000)

    _server = await asyncio.start_server(on_client, port=1)
    _reader, _writer = await asyncio.open_connection("n1", 1)
    await asyncio.sleep(1000)


async def sockets():
    listening = socket.socket()
    listening.bind(("", 1))
    listening.listen()
    await asyncio.sleep(1000)


async def files():
    _file = pathlib.Path("a").open("w")  # noqa: ASYNC230, SIM115
    _kept = tempfile.TemporaryDirectory(), tempfile.NamedTemporaryFile(), tempfile.TemporaryFile()  # noqa: SIM115
    await asyncio.sleep(1000)


PROGRAMS = [database, database_of_a_thread, connections, sockets, files]


def run(program, *, is_killed):
    async def test():
        await asyncio.sleep(5)
        if is_killed:
            world.hosts["n1"].kill()
            world.hosts["n1"].start()
            await asyncio.sleep(5)

    world = World(1, inline_executor=False)
    world.host("n1", program)
    world.run(test)


@pytest.mark.integration
@pytest.mark.parametrize("is_killed", [True, False])
def test_nothing_is_heard_of_programs_that_are_over(is_killed, monkeypatch):
    heard = []
    monkeypatch.setattr(sys, "unraisablehook", lambda found: heard.append(found.exc_value))
    for program in PROGRAMS:
        run(program, is_killed=is_killed)
    gc.collect()
    assert heard == []


KEEPS = """
import asyncio, sqlite3, sys
sys.path[:] = {path!r}
from splitbrain.harness.addons.asyncio.sim.world import World
kept = []
async def program():
    for mode in "wal", "delete":
        kept.append(sqlite3.connect(mode + ".db"))
        kept[-1].execute("pragma journal_mode=" + mode)
        kept[-1].execute("create table t (n)")
        kept[-1].execute("insert into t values (1)")
    await asyncio.sleep(1000)
async def test():
    await asyncio.sleep(5)
world = World(1)
world.host("n1", program)
world.run(test)
kept.append(sqlite3.connect(sys.argv[1]))
kept[-1].execute("pragma journal_mode=wal")
kept[-1].execute("create table t (n)")
kept[-1].execute("insert into t values (1)")
kept[-1].commit()
kept[-1].execute("insert into t values (2)")
print(len(kept))
"""


@pytest.mark.integration
def test_python_can_end_while_connections_of_programs_are_open(tmp_path):
    """The library calls the simulator's functions when Python closes them, at its very end."""
    program = KEEPS.format(path=[str(pathlib.Path(name).resolve()) for name in sys.path])
    done = subprocess.run(
        [sys.executable, "-c", program, tmp_path / "real.db"], capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stdout, done.stderr) == (0, "3\n", "")
    real = sqlite3.connect(tmp_path / "real.db")
    assert real.execute("select n from t").fetchall() == [(1,)]
    real.close()
