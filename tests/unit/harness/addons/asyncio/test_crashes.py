"""An exception in a node fails the test, unless the test expects it or a fault explains it."""

import asyncio
import contextlib
import logging
import os
import sys
import threading

import pytest

from splitbrain.harness.addons.asyncio import scenario as scenarios
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.target import DiskRule


def program_raising(error, where="program"):
    def fail(*_args):
        raise error

    async def in_task():
        fail()

    async def program(host):
        await asyncio.sleep(1)
        with contextlib.suppress(OSError):
            os.write(os.open("state", os.O_WRONLY | os.O_CREAT), b"x")
        with contextlib.suppress(ConnectionRefusedError):
            await asyncio.open_connection("localhost", 1)
        if where == "program":
            fail()
        elif where == "kept task":
            host.storage["task"] = asyncio.create_task(in_task())
        elif where == "callback":
            asyncio.get_running_loop().call_soon(fail)
        elif where == "thread":
            threading.Thread(target=fail).start()
        elif where == "task group":
            async with asyncio.TaskGroup() as group:
                group.create_task(in_task())
        elif where == "log":
            logging.getLogger("server").error("error handling a request", exc_info=error)
        await asyncio.Future()

    return program


def verdict(program, before=None):
    async def test(sim):
        sim.node("n1", program)
        if before is not None:
            await before(sim)
        await asyncio.sleep(2)

    return scenarios.run(test, 1, watcher=scenarios.execute.ScenarioObserver())


async def partition(sim):
    sim.partition("n1", "test")


async def disk_fault(sim):
    await sim.world.set_disk("n1", DiskRule(write_error=1.0))


@pytest.mark.integration
@pytest.mark.parametrize("where", ["program", "kept task", "callback", "thread", "task group", "log"])
def test_a_failed_assertion_anywhere_in_a_node_fails_the_run(where):
    error = AssertionError("two leaders")
    result = verdict(program_raising(error, where))
    assert (result.valid, result.error) == ("invalid", error)
    assert result.lines[0].startswith("node n1 ")
    assert result.lines[0].endswith("AssertionError: two leaders")


class ServerDisconnectedError(Exception):
    pass


def caused_by(cause):
    error = RuntimeError("cannot join")
    error.__cause__ = cause
    return error


@pytest.mark.integration
@pytest.mark.parametrize(
    ("error", "where", "before", "valid"),
    [
        (ConnectionRefusedError(), "program", None, "invalid"),
        (ConnectionRefusedError(), "program", partition, "valid"),
        (ConnectionResetError(), "kept task", None, "valid"),
        (TimeoutError(), "kept task", None, "invalid"),
        (TimeoutError(), "task group", partition, "valid"),
        (ServerDisconnectedError(), "program", partition, "valid"),
        (caused_by(TimeoutError()), "program", partition, "valid"),
        (FileNotFoundError(), "program", partition, "invalid"),
        (KeyError("term"), "kept task", partition, "invalid"),
        (ValueError("bad checksum"), "program", disk_fault, "valid"),
        (NameError("slep"), "program", disk_fault, "invalid"),
    ],
)
def test_a_fault_explains_only_the_errors_that_it_can_cause(error, where, before, valid):
    assert verdict(program_raising(error, where), before).valid == valid


@pytest.mark.parametrize(
    ("expected", "node", "valid"),
    [
        (LookupError, None, "valid"),
        (KeyError, "n1", "valid"),
        (KeyError, "n2", "invalid"),
        (OSError, None, "invalid"),
    ],
)
def test_a_test_declares_the_crashes_that_it_expects(expected, node, valid):
    async def expect(sim):
        sim.expect_crash(expected, node=node)

    assert verdict(program_raising(KeyError("term")), expect).valid == valid


def test_an_exit_code_fails_the_run_and_names_the_remedy():
    async def program(_host):
        sys.exit(2)

    assert verdict(program).lines == (
        "node n1 crashed: SystemExit: 2",
        "if that is expected, call sim.expect_crash(SystemExit)",
    )


def test_expecting_something_that_is_no_exception_is_rejected():
    async def expect(sim):
        sim.expect_crash("n1")

    with pytest.raises(ConfigError, match="give one or more classes of exceptions"):
        verdict(program_raising(KeyError()), expect)
