"""Redis and Valkey: a primary with replicas, and a Sentinel on each node."""

from __future__ import annotations

from typing import Any

import redis

from splitbrain.harness.definition.drivers.contract import PANICS, Node, Refused
from splitbrain.harness.systems.adapters.polling import PollConnections
from splitbrain.harness.systems.adapters.redis_client import connection_to
from splitbrain.harness.systems.adapters.redis_protocol import RedisSystem

SENTINEL_PORT = 26379


class Redis(RedisSystem):
    """A primary that the sentinels know as "main". Clients ask their node's sentinel for it, as documented.

    On an external cluster no sentinel is asked, since it may name any address. Clients use the node that is primary.
    """

    takes_payloads = True
    log_patterns = (*PANICS, r"=== ASSERTION FAILED", r"crashed by signal", r"Guru Meditation")
    packages = ("redis-server",)
    server = "redis-server"
    _has_shards = False

    def files(self, node: Node) -> dict[str, str]:
        common_settings = f"bind {node.address}\nprotected-mode no\n"
        replica_of = f"replicaof {node.first} 6379\n" if node.address != node.first else ""
        # List the replicas, which a sentinel would otherwise discover only with its next INFO, after 10 s.
        replicas = "".join(
            f"sentinel known-replica main {address} 6379\n"
            for address in node.nodes.values()
            if address != node.first
        )
        return {
            "redis.conf": f"{common_settings}appendonly yes\nrepl-diskless-sync-delay 0\n{replica_of}",
            "sentinel.conf": f"{common_settings}sentinel monitor main {node.first} 6379 {len(node.nodes) // 2 + 1}\n"
            f"sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 4000\n{replicas}",
        }

    def start(self, _node: Node) -> list[list[str]]:
        sentinel = [self.server, "sentinel.conf", "--sentinel", "--port", str(SENTINEL_PORT)]
        return [[self.server, "redis.conf"], sentinel]

    def form(self, node: Node) -> None:
        """Raise until the new cluster can fail over: each sentinel must know the other sentinels and every replica."""
        for address in node.nodes.values():
            with connection_to(address, self.status_timeout_s, SENTINEL_PORT) as sentinel:
                primary_info: Any = sentinel.sentinel_master("main")
                replicas: Any = sentinel.sentinel_slaves("main")
            linked_count = sum(replica.get("master-link-status") == "ok" for replica in replicas)
            other_count = len(node.nodes) - 1
            if primary_info["num-other-sentinels"] < other_count or linked_count < other_count:
                raise Refused(f"the sentinel at {address} has not discovered all nodes yet")

    def leads(self, node: Node) -> bool:
        """Return whether the node is the primary."""
        if self.external_prefix:
            with super().connect(node, self.status_timeout_s) as db:
                return _is_primary(db)
        return _POLLS.poll(node.address, self.status_timeout_s, _is_primary)

    def server_version(self, node: Node) -> str:
        timeout_s = self.status_timeout_s
        db = (
            super().connect(node, timeout_s)
            if self.external_prefix
            else connection_to(node.address, timeout_s)
        )
        try:
            info: Any = db.info("server")
        except redis.exceptions.NoPermissionError:
            return _greeting(db, b"version").decode()
        return str(info.get("valkey_version") or info["redis_version"])

    def connect(self, node: Node, timeout_s: float) -> redis.Redis:
        if self.external_prefix:
            db: redis.Redis = super().connect(node, timeout_s)
            if not _is_primary(db):
                db.close()
                raise Refused(f"{node.name} is a replica")
            return db
        with connection_to(node.address, timeout_s, SENTINEL_PORT) as sentinel:
            primary: Any = sentinel.sentinel_get_master_addr_by_name("main")
        return connection_to(primary[0], timeout_s)


class Valkey(Redis):
    """The fork of Redis, with the same protocol."""

    packages = ("valkey-server",)
    server = "valkey-server"


def _is_primary(db: redis.Redis) -> bool:
    try:
        role: Any = db.role()
    except redis.exceptions.NoPermissionError:
        return _greeting(db, b"role") == b"master"
    return bool(role[0] == b"master")


def _greeting(db: Any, field: bytes) -> bytes:
    """Return a field of the reply to HELLO, which any account may send. ROLE and INFO count as dangerous."""
    reply = db.execute_command("HELLO", 2)
    return bytes(reply[reply.index(field) + 1])


_POLLS = PollConnections(connection_to)
