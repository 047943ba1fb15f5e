"""The simulator keeps up with the standard library of the Python that runs these tests.

A new method, argument or function of a replaced class or module fails a test here until it is simulated, rejected, or
listed as harmless with a reason.
"""

# ruff: noqa: ASYNC240, DTZ002, DTZ005, DTZ011 - the simulated programs use the standard library as programs do

import _thread
import asyncio
import contextlib
import contextvars
import datetime as dt
import importlib
import inspect
import io
import os
import platform
import resource
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import types
import uuid
from asyncio import selector_events
from importlib.util import find_spec
from pathlib import Path

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.addons.asyncio.sim.net import sockets, transports
from splitbrain.harness.addons.asyncio.sim.patches import asyncio as asyncio_patches
from splitbrain.harness.addons.asyncio.sim.patches import catalogue, files, machine, optional, process
from splitbrain.harness.addons.asyncio.sim.patches import install as patches
from splitbrain.harness.addons.asyncio.sim.patches import random as random_patches
from splitbrain.harness.addons.asyncio.sim.patches import socket as socket_patches
from splitbrain.harness.addons.asyncio.sim.patches import time as time_patches
from splitbrain.harness.addons.asyncio.sim.patches.base import original_of
from splitbrain.harness.addons.asyncio.sim.process import subprocesses, threads
from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.addons.asyncio.sim.world.loop import WorldLoop
from splitbrain.harness.sim.kernel.loop import SimLoop, run
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.nemesis.target import ClockRule


def since(*version):
    return pytest.mark.skipif(sys.version_info < version, reason=f"new in Python {version[0]}.{version[1]}")


# -- names and signatures --------------------------------------------------------------------------------------

CLASSES = {  # ours: the original, and its methods that have no meaning in the simulator
    WorldLoop: (asyncio.AbstractEventLoop, ()),
    transports.Server: (asyncio.Server, ()),
    transports.Endpoint: (selector_events._SelectorSocketTransport, ()),
    transports.DatagramEndpoint: (
        selector_events._SelectorDatagramTransport, ("write", "writelines", "write_eof", "can_write_eof"),
    ),
    sockets.SimSocket: (socket.socket, ("sendmsg_afalg",)),
    threads.SimLock: (_thread.LockType, ()),
    subprocesses.Child: (subprocess.Popen, ()),
}  # fmt: skip


def is_implemented(method):
    if str(getattr(method, "__module__", "")).startswith("asyncio"):
        return "NotImplementedError" not in inspect.getsource(method)
    return method is not None


def missing_keywords(ours, original):
    """Return the arguments that the original takes by name and ours does not."""
    if not inspect.isfunction(original):
        return []
    taken = inspect.signature(ours).parameters
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in taken.values()):
        return []
    return [
        name
        for name, parameter in inspect.signature(original).parameters.items()
        if parameter.kind is parameter.VAR_KEYWORD
        or (name not in taken and parameter.kind in (parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD))
    ]


@pytest.mark.parametrize("ours", CLASSES, ids=lambda cls: cls.__name__)
def test_a_replaced_class_has_every_public_method_and_argument(ours):
    original, meaningless = CLASSES[ours]
    names = [name for name in dir(original) if name[0] != "_" and callable(getattr(original, name))]
    names = [name for name in names if name not in meaningless]
    assert [name for name in names if not is_implemented(getattr(ours, name, None))] == []
    missing = {name: missing_keywords(getattr(ours, name), getattr(original, name)) for name in names}
    assert {name: keywords for name, keywords in missing.items() if keywords} == {}


FAMILIES = (asyncio_patches, files, machine, process, random_patches, socket_patches, time_patches)
PATCHED_MODULES = (
    *catalogue.GUARDED, "asyncio", "atexit", "builtins", "datetime", "io", "mmap", "multiprocessing", "platform",
    "queue", "selectors", "sqlite3", "ssl", "subprocess", "tempfile", "threading",
)  # fmt: skip


def is_written_in_c(value):
    if isinstance(value, type):
        is_immutable = value.__flags__ & 1 << 8
        return is_immutable and not issubclass(value, BaseException | tuple)
    return isinstance(value, types.BuiltinFunctionType)


def unclassified(name):
    """Return the public names of a module that can reach the machine, and that the simulator does not know."""
    module = importlib.import_module(name)
    in_c = {key for key, value in vars(module).items() if key[0] != "_" and is_written_in_c(value)}
    listed = catalogue.harmless_names(name) | set(catalogue.REJECTED.get(name, "").split())
    listed |= {key for key in in_c if f"{name}.{key}" in catalogue.PATCHED_INSIDE}
    by_default = {patch.name for patch in catalogue.rejections(()) if patch.owner is module}
    simulated = {patch.name for family in FAMILIES for patch in family.functions() if patch.owner is module}
    originals = [original_of(patch) for family in FAMILIES for patch in family.functions()]
    simulated |= {key for key in in_c if getattr(module, key) in originals}  # imported from another module
    with World(seed=1).patched():
        simulated |= {key for owner, key, _ in patches.patched() if owner is module} - by_default
    return in_c - listed - simulated


@pytest.mark.skipif(sys.platform != "linux", reason="the lists are those of Linux")
@pytest.mark.parametrize("name", PATCHED_MODULES)
def test_every_public_name_is_simulated_rejected_or_harmless(name):
    assert unclassified(name) == set()


def test_the_list_of_patched_modules_is_complete():
    for name in PATCHED_MODULES:
        importlib.import_module(name)
    owners = {patch.owner for patch in (*patches._functions(), *optional.loaded_patches())}
    names = {owner.__name__ for owner in owners if inspect.ismodule(owner)}
    assert {name for name in names if name in sys.stdlib_module_names and name[0] != "_"} <= {
        *PATCHED_MODULES
    }


def test_a_function_of_a_new_python_is_noticed_and_rejected(monkeypatch):
    monkeypatch.setattr(time, "new_clock", [].copy, raising=False)
    assert unclassified("time") == {"new_clock"}
    (patch,) = (patch for patch in catalogue.rejections(()) if patch.name == "new_clock")
    with World(seed=1).patched(), pytest.raises(NotSimulated, match=r"time\.new_clock is not simulated"):
        patch.value()


def test_no_harmless_function_gives_another_result_later():
    def results():
        found = {}
        for module in ("os", "resource", "time", "socket", "signal"):
            for name in catalogue.harmless_names(module):
                with contextlib.suppress(
                    TypeError, OSError, AttributeError
                ):  # it takes arguments, or is missing
                    found[module, name] = getattr(importlib.import_module(module), name)()
        return found

    before = results()
    time.sleep(0.02)
    assert len(before) > 10
    assert results() == before


def test_a_patched_name_keeps_its_kind():
    with World(seed=1).patched():
        replaced = [(name, getattr(owner, name), original) for owner, name, original in patches.patched()]
    assert len(replaced) > 100
    kinds = (type, types.BuiltinFunctionType)
    changed = [
        name for name, new, old in replaced if any(isinstance(old, k) != isinstance(new, k) for k in kinds)
    ]
    assert set(changed) <= {"_generate_time_safe"}  # which is switched off


# -- behavior --------------------------------------------------------------------------------------------------


def on_hosts(program, names="a", seed=1):
    """Run the program on each host; return the results."""
    results = {}

    def scenario(sim):
        results.clear()

        async def main(host):
            results[host.name] = await program(sim, host.name)

        for name in names:
            sim.node(name, main)
        return lambda: asyncio.sleep(30)

    ran = scenarios.run(scenario, seed)
    assert (ran.valid, ran.lines, tuple(sorted(ran.notes))) == (
        "valid",
        (),
        tuple(f"{name} exited" for name in names),
    )
    return [results[name] for name in names]


def test_today_is_the_simulated_date():
    async def program(sim, name):
        return dt.date.today(), dt.datetime.today(), dt.datetime.now()

    ((date, today, now),) = on_hosts(program)
    assert (date, today, type(date)) == (dt.date(2023, 11, 14), now, dt.date)
    assert dt.date.today() > date


@since(3, 14)
@pytest.mark.parametrize("name", ["uuid6", "uuid7", "uuid8"])
def test_new_uuids_depend_on_the_seed_alone(name):
    kept = [getattr(uuid, name)]  # out of reach of the search for imported names

    async def program(sim, host):
        return [getattr(uuid, name)(), getattr(uuid, name)(), kept[0]()]

    first = on_hosts(program, "ab")
    kept[0]()
    assert first == on_hosts(program, "ab") != on_hosts(program, "ab", seed=2)
    assert len({*first[0], *first[1]}) == 6


@since(3, 14)
def test_uuid7_is_ordered_within_a_host_and_follows_its_own_clock():
    async def program(sim, name):
        if name == "a":
            await sim.world.set_clock("a", ClockRule(offset_ms=100_000))
        await asyncio.sleep(1 if name == "a" else 2)
        made = [uuid.uuid7() for _ in range(5)]
        return made == sorted(made), made[0].time - time.time_ns() // 10**6

    assert on_hosts(program, "ab") == [(True, 0)] * 2


async def eager_steps(*on_host):
    steps = []

    async def task():
        steps.append("task")
        await asyncio.sleep(1)
        return "done"

    started = asyncio.create_task(task(), eager_start=True)
    steps.append("creator")
    async with asyncio.TaskGroup() as group:
        group.create_task(task(), eager_start=True)
        steps.append("group")
    if on_host:
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    lazy = asyncio.create_task(task(), eager_start=False)
    steps.append("lazy")
    return await started, await lazy, steps


@since(3, 14)
def test_tasks_can_start_eagerly():
    expected = ("done", "done", ["task", "creator", "task", "group", "lazy", "task"])
    assert on_hosts(eager_steps) == [expected]
    assert run(eager_steps(), SimLoop()) == expected


@since(3, 13)
@pytest.mark.parametrize("method", ["close_clients", "abort_clients"])
def test_a_server_can_end_its_connections(method):
    async def program(sim, name):
        accepted = []
        server = await asyncio.start_server(lambda _reader, writer: accepted.append(writer), port=80)
        reader, writer = await asyncio.open_connection("localhost", 80)
        await asyncio.sleep(1)
        server.close()
        getattr(server, method)()
        await server.wait_closed()
        await asyncio.gather(reader.read(), return_exceptions=True)
        writer.close()
        return [one.is_closing() for one in accepted]

    assert on_hosts(program) == [[True]]


def test_all_errors_of_a_connection_come_as_a_group():
    async def program(sim, name):
        attempts = (
            asyncio.open_connection("localhost", 80, all_errors=True),
            asyncio.to_thread(socket.create_connection, ("localhost", 80), all_errors=True),
        )
        groups = await asyncio.gather(*attempts, return_exceptions=True)
        return [type(error) for group in groups for error in group.exceptions]

    assert on_hosts(program) == [[ConnectionRefusedError] * 2]


def test_sockets_send_files_and_receive_into_buffers():
    async def program(sim, name):
        loop, (left, right) = asyncio.get_running_loop(), socket.socketpair()
        counts = [await loop.sock_sendfile(left, io.BytesIO(b"abcdef"), 1, 2)]
        counts.append(await asyncio.to_thread(left.sendfile, io.BytesIO(b"xyz")))
        await asyncio.sleep(1)
        buffers = [bytearray(2), bytearray(1), bytearray(2)]
        counts.append((await loop.sock_recvfrom_into(right, buffers[0]))[0])
        counts.append(right.recvmsg_into(buffers[1:])[0])
        return counts, buffers

    assert on_hosts(program) == [([2, 3, 2, 3], [b"bc", b"x", b"yz"])]


def test_a_datagram_transport_pauses_and_changes_its_protocol():
    async def program(sim, name):
        received = []

        class Receiver(asyncio.DatagramProtocol):
            def datagram_received(self, data, addr):
                received.append(data)

        loop, receiver = asyncio.get_running_loop(), Receiver()
        transport, _ = await loop.create_datagram_endpoint(asyncio.DatagramProtocol, ("127.0.0.1", 9))
        transport.set_protocol(receiver)
        transport.set_write_buffer_limits(8)
        transport.pause_reading()
        transport.sendto(b"x", ("127.0.0.1", 9))
        await asyncio.sleep(1)
        assert (received, transport.is_reading(), transport.get_protocol()) == ([], False, receiver)
        assert (transport.get_write_buffer_size(), transport.get_write_buffer_limits()) == (0, (2, 8))
        transport.resume_reading()
        await asyncio.sleep(1)
        return received

    assert on_hosts(program) == [[b"x"]]


@since(3, 13)
def test_lock_is_a_type():
    async def program(sim, name):
        return isinstance(threading.Lock(), threading.Lock | None), isinstance(1, threading.Lock)

    assert on_hosts(program) == [(True, False)]


@since(3, 14)
def test_a_thread_runs_in_the_given_context_on_its_host():
    async def program(sim, name):
        variable, context, seen = contextvars.ContextVar("variable"), contextvars.Context(), []
        context.run(variable.set, 7)
        thread = threading.Thread(
            target=lambda: seen.append((variable.get(), socket.gethostname())), context=context
        )
        thread.start()
        await asyncio.to_thread(thread.join)
        return seen

    assert on_hosts(program) == [[(7, "a")]]


@since(3, 14)
def test_new_file_functions_use_the_simulated_disk(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    async def program(sim, name):
        Path("one/two").mkdir(parents=True)
        Path("one/two/file").write_text(name)
        Path("one").copy("copy")
        moved = Path("copy/two/file").move("moved")
        buffer, number = bytearray(1), os.open(moved, os.O_RDONLY)
        assert os.readinto(number, buffer) == 1
        os.close(number)
        return bytes(buffer), moved.info.is_file(), [str(folder) for folder, _, _ in Path("copy").walk()]

    assert on_hosts(program, "ab") == [(name, True, ["copy", "copy/two"]) for name in (b"a", b"b")]
    assert list(tmp_path.iterdir()) == []


@since(3, 12)
def test_sqlite_takes_autocommit():
    async def program(sim, name):
        db = sqlite3.connect("data.db", autocommit=False)
        db.execute("create table t (x)")
        db.execute("insert into t values (1)")
        db.commit()
        db.execute("insert into t values (2)")
        db.close()
        db = sqlite3.connect("data.db", autocommit=True)
        db.execute("insert into t values (3)")
        db.close()
        db = sqlite3.connect("data.db")
        rows = db.execute("select x from t").fetchall()
        db.close()
        return rows

    assert on_hosts(program) == [[(1,), (3,)]]


@since(3, 14)
def test_reloading_the_environment_shows_nothing_of_other_hosts(monkeypatch):
    monkeypatch.setenv("SIMULATED_HOST", "")  # is put back after the test

    async def program(sim, name):
        if name == "a":
            os.environ["SIMULATED_HOST"] = "set"
        await asyncio.sleep(1)
        os.reload_environ()
        return os.environ["SIMULATED_HOST"]

    assert on_hosts(program, "ab") == ["set", ""]


def test_what_would_act_on_the_real_machine_is_rejected():
    async def test():
        for module, name in listed:
            with pytest.raises(NotSimulated, match=f"{name} is not simulated"):
                getattr(module, name)(*[None] * 9)  # the real function would reject these arguments

    modules = {
        importlib.import_module(name): names for name, names in catalogue.REJECTED.items() if find_spec(name)
    }
    listed = [
        (module, name) for module, names in modules.items() for name in names.split() if hasattr(module, name)
    ]
    assert len(listed) > 40
    World(seed=1).run(test)


def test_a_host_sees_its_own_machine():
    async def program(sim, name):
        await asyncio.sleep(5)
        clocks = os.times().elapsed, resource.getrusage(resource.RUSAGE_SELF).ru_utime
        return (
            os.uname().nodename,
            platform.node(),
            clocks,
            socket.if_nametoindex("eth0"),
            platform.architecture(),
        )

    assert on_hosts(program, "ab") == [(name, name, (5, 5), 2, platform.architecture()) for name in "ab"]
    assert platform.node() == socket.gethostname()


def test_a_socket_class_from_before_the_run_is_rejected():
    class Socket(socket.socket):
        pass

    async def test():
        Socket()

    with pytest.raises(NotSimulated, match="would use the real network"):
        World(seed=1).run(test)


def test_duplicating_a_socket_is_rejected():
    async def test():
        os.dup(socket.socket().fileno())

    with pytest.raises(NotSimulated, match="cannot be duplicated"):
        World(seed=1).run(test)
