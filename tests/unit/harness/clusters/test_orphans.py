"""The children of a node that exits by itself are gone before it starts again."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from splitbrain.harness.addons.ssh.site import Site
from splitbrain.harness.clusters.local.machines import LocalMachines

pytestmark = [pytest.mark.skipif(sys.platform != "linux", reason="needs /proc"), pytest.mark.integration]


def until(condition):
    deadline_s = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.01)


def is_running(pid):
    with contextlib.suppress(OSError):
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    return False


@pytest.fixture
def server(tmp_path):
    """A program that leaves a child behind at its first start. `child` returns the ID of that."""
    program, file = tmp_path / "server", tmp_path / "child"
    program.write_text(f"#!/bin/sh\n[ -e {file} ] && exit 0\nsleep 100 &\necho $! >{file}\nexit 3\n")
    program.chmod(0o755)
    server = SimpleNamespace(argv=[str(program)], child=lambda: int(file.read_text()))
    yield server
    if file.exists() and is_running(server.child()):
        os.kill(server.child(), signal.SIGKILL)


def test_on_local(server, tmp_path):
    machines = LocalMachines.__new__(LocalMachines)
    vars(machines).update(_processes={}, _orphans={}, _cgroups=None, fuse=mock.Mock(), directory=tmp_path)
    machines._folders, machines._renew_mounts = {"n1": mock.Mock()}, mock.Mock()
    machines._command_on = lambda *_: server.argv
    machines._argv, machines._environment = lambda *_: [], lambda *_: os.environ
    machines.log_file = lambda _: tmp_path / "log"

    asyncio.run(machines.start("n1"))
    until(lambda: asyncio.run(machines.exit_status("n1")))
    assert is_running(server.child())
    asyncio.run(machines.start("n1"))
    machines._processes["n1"].wait(20)
    assert not is_running(server.child())


def test_over_ssh(server, tmp_path):
    site = Site(SimpleNamespace(ask=lambda _, script: subprocess.check_output(["sh", "-c", script])))
    site.directory = tmp_path
    (tmp_path / "secrets").touch()

    site.start("n1", server.argv, {})
    until((tmp_path / "exit").exists)
    assert (tmp_path / "exit").read_text() == "3\n"
    assert is_running(server.child())
    site.start("n1", server.argv, {})
    until((tmp_path / "exit").exists)
    assert not is_running(server.child())
