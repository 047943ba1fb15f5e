"""Redis and Valkey: a primary with replicas, and a Sentinel on each node."""

from __future__ import annotations

import json
from typing import Any

import redis

from splitbrain.harness.systems.adapters.polling import PollConnections
from splitbrain.harness.systems.contract import PANICS, Node, Refused, System
from splitbrain.harness.systems.damaged_values import decode_value

SENTINEL_PORT = 26379
SCAN_BATCH = 1_000
#: A Lua script: if the key has the value ARGV[1], set it to ARGV[2] and return 1; otherwise return 0.
CAS = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('set', KEYS[1], ARGV[2]) and 1 or 0"
#: Clients reconnect often, and the driver's default handshake costs more than an operation.
NO_HANDSHAKE: dict[str, Any] = {
    "protocol": 2,
    "socket_keepalive": False,
    # With None for these, the driver does not send its name. Newer versions have one option in place of two.
    **dict.fromkeys(["driver_info"] if hasattr(redis, "DriverInfo") else ["lib_name", "lib_version"]),
}


class Redis(System):
    """A primary that the sentinels know as "main". Clients ask their node's sentinel for it, as documented."""

    port = 6379
    takes_payloads = True
    log_patterns = (*PANICS, r"=== ASSERTION FAILED", r"crashed by signal", r"Guru Meditation")
    packages = ("redis-server",)
    server = "redis-server"
    refusals: tuple[type[BaseException], ...] = (redis.ReadOnlyError, redis.BusyLoadingError)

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
        return _POLLS.poll(node.address, self.status_timeout_s, lambda db: bool(db.role()[0] == b"master"))

    def server_version(self, node: Node) -> str:
        info: Any = connection_to(node.address, self.status_timeout_s).info("server")
        return str(info.get("valkey_version") or info["redis_version"])

    def connect(self, node: Node, timeout_s: float) -> redis.Redis:
        with connection_to(node.address, timeout_s, SENTINEL_PORT) as sentinel:
            primary: Any = sentinel.sentinel_get_master_addr_by_name("main")
        return connection_to(primary[0], timeout_s)

    def add(self, db: redis.Redis, key: str, element: Any) -> None:
        db.rpush(key, json.dumps(element))

    def elements(self, db: redis.Redis, key: str) -> list[Any]:
        stored: Any = db.lrange(key, 0, -1)
        return [decode_value(element) for element in stored]

    def read(self, db: redis.Redis, key: str) -> Any:
        return decode_value(db.get(key))

    def write(self, db: redis.Redis, key: str, value: Any) -> None:
        db.set(key, json.dumps(value))

    def delete(self, db: redis.Redis, key: str) -> None:
        db.delete(key)

    def scan(self, db: redis.Redis, prefix: str) -> dict[str, Any]:
        """SCAN returns at least the keys that exist from its start to its end."""
        return {key.decode(): self.read(db, key) for key in db.scan_iter(f"{prefix}*", SCAN_BATCH)}

    def cas(self, db: redis.Redis, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return bool(db.set(key, json.dumps(new), nx=True))
        return bool(db.eval(CAS, 1, key, json.dumps(old), json.dumps(new)))


class Valkey(Redis):
    """The fork of Redis, with the same protocol."""

    packages = ("valkey-server",)
    server = "valkey-server"


def connection_to(address: str, timeout_s: float, port: int = 6379) -> redis.Redis:
    """Connect to a server, with the driver's retries turned off."""
    no_retries = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return redis.Redis(
        address,
        port,
        socket_timeout=timeout_s,
        retry=no_retries,
        single_connection_client=True,
        **NO_HANDSHAKE,
    )


_POLLS = PollConnections(connection_to)
