"""Adapters for servers that tests/system/test_external.py starts; each has its files in $SERVERS/PORT."""

import os
import signal
import socket
import subprocess
from pathlib import Path

from splitbrain import fault
from splitbrain.adapters import HttpSystem, RedisSystem
from splitbrain.harness.systems.adapters.etcd import Etcd
from splitbrain.harness.systems.adapters.postgresql import PostgreSQL


def start_server(directory: Path) -> None:
    with (directory / "log").open("ab") as log:
        script = "sh start & echo $! >pid"
        subprocess.run(
            ["sh", "-c", script],
            cwd=directory,
            stdin=log,
            stdout=log,
            stderr=log,
            check=True,
            start_new_session=True,
        )


class Faults:
    @property
    def _directory(self):
        return Path(os.environ["SERVERS"], str(self.port))

    def _signal(self, number):
        os.kill(int((self._directory / "pid").read_text()), number)

    @fault(aim="one")
    def kill_member(self, _node):
        """A member is killed."""
        self._signal(signal.SIGKILL)

    @kill_member.undo
    def restart(self, node):
        with socket.socket() as probe:
            if probe.connect_ex((node.address, self.port)):
                start_server(self._directory)

    @fault(aim="one")
    def freeze(self, _node):
        """A server is stopped by a signal."""
        self._signal(signal.SIGSTOP)
        (self._directory.parent / "frozen").touch()

    @freeze.undo
    def thaw(self, _node):
        if (self._directory.parent / "stuck").exists():
            raise OSError("the provider is down")
        self._signal(signal.SIGCONT)
        (self._directory.parent / "frozen").unlink(missing_ok=True)


class MyEtcd(Faults, Etcd):
    def form(self, _node):
        (self._directory.parent / "forbidden").touch()

    digests = recover_from_total_outage = form


class MyPostgreSQL(Faults, PostgreSQL):
    pass


class ReplicaReads(Faults, RedisSystem):
    """Each client reads from its own node."""

    ready_timeout_s = 20.0


class WithoutTimeout(RedisSystem):
    def connect(self, node, _timeout_s):
        return super().connect(node, 60)


class PlainHttp(HttpSystem):
    """Consul's raw values. It ignores the parameter in a write."""

    key_path = "/v1/kv/{key}?raw"
