"""ZooKeeper: registers, sets, queues and locks in znodes; ZooKeeper sessions serve as leases."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, System
from splitbrain.harness.systems.adapters.http import open_socket
from splitbrain.harness.systems.adapters.znodes import Znodes

JARS = "/usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar"  # as Debian has them
SETTINGS = """tickTime=500
initLimit=20
syncLimit=4
maxSessionTimeout=7200000
maxClientCnxns=0
dataDir=zk
admin.enableServer=false
4lw.commands.whitelist=srvr
"""


class ZooKeeper(Znodes, System):
    """An ensemble, or one standalone server.

    Attributes:
        jars: the class path, which selects the version.
        snap_count: the number of transactions between two snapshots; 0 for ZooKeeper's default.
    """

    packages = ("zookeeper",)
    takes_payloads = True
    sweep_workloads: Sequence[str] = ("register", "set", "lease")
    survives: Sequence[str] = ("power-loss",)
    ready_timeout_s = 180.0
    jars = JARS
    snap_count = 0
    option_values: Mapping[str, Sequence[Any]] = {"snap_count": (0, 40)}

    def files(self, node: Node) -> dict[str, str]:
        members = [
            f"server.{i}={address}:2888:3888" for i, address in enumerate(node.nodes.values(), start=1)
        ]
        lines = [f"clientPort=2181\nclientPortAddress={node.address}", *members]
        if self.snap_count:
            lines.append(f"snapCount={self.snap_count}")
        return {"zoo.cfg": SETTINGS + "\n".join(lines), "zk/myid": str(node.number)}

    def start(self, _node: Node) -> list[str]:
        return [
            "java",
            "-Xmx256m",
            "-XX:TieredStopAtLevel=1",  # these two suit a small server that restarts often
            "-XX:+UseSerialGC",
            "-cp",
            self.jars,
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]

    def leads(self, node: Node) -> bool:
        """Return whether the server leads or stands alone; raise `KeyError` for an unexpected mode."""
        is_leader = {"leader": True, "standalone": True, "follower": False, "observer": False}
        return is_leader[self._status(node, "Mode")]

    def server_version(self, node: Node) -> str:
        return self._status(node, "Zookeeper version").rstrip(",")

    def _status(self, node: Node, field: str) -> str:
        """Return a field of the response to the admin command `srvr`; raise if the server is not serving yet."""
        ca_file = self.tls_ca_file if self.external_prefix else ""
        with open_socket(node.address, self.port, self.status_timeout_s, ca_file) as connection:
            connection.sendall(b"srvr")
            return connection.makefile().read().partition(f"{field}: ")[2].split()[0]


class PlainReads(ZooKeeper):
    """Any member answers reads from its own state, which may be stale."""

    syncs = False
    sweep_workloads = ()
