"""Redis and Valkey: a primary with replicas, and a Sentinel on each node."""

from __future__ import annotations

import json
from typing import Any

import redis

from splitbrain.harness.systems.contract import Node, System

CAS = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('set', KEYS[1], ARGV[2]) and 1 or 0"


class Redis(System):
    """Clients ask the sentinel of their node for the primary, as its documentation says."""

    port, server, packages = 6379, "redis-server", ("redis-server",)
    refusals = (redis.ReadOnlyError, redis.BusyLoadingError)

    def files(self, node: Node) -> dict[str, str]:
        both = f"bind {node.address}\nprotected-mode no\n"
        follows = f"replicaof {node.first} 6379\n" if node.address != node.first else ""
        return {
            "redis.conf": f"{both}appendonly yes\nrepl-diskless-sync-delay 0\n{follows}",
            "sentinel.conf": f"{both}sentinel monitor main {node.first} 6379 {len(node.nodes) // 2 + 1}\n"
            "sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 4000\n",
        }

    def start(self, _node: Node) -> list[list[str]]:
        return [[self.server, "redis.conf"], [self.server, "sentinel.conf", "--sentinel", "--port", "26379"]]

    def leads(self, node: Node) -> bool:
        return bool(_to(node.address, self.look_timeout_s).role()[0] == b"master")

    def server_version(self, node: Node) -> str:
        info: Any = _to(node.address, self.look_timeout_s).info("server")
        return str(info.get("valkey_version") or info["redis_version"])

    def connect(self, node: Node, timeout_s: float) -> redis.Redis:
        primary: Any = _to(node.address, timeout_s, 26379).sentinel_get_master_addr_by_name("main")
        return _to(primary[0], timeout_s)

    def read(self, db: redis.Redis, key: str) -> Any:
        return json.loads(db.get(key) or "null")

    def write(self, db: redis.Redis, key: str, value: Any) -> None:
        db.set(key, json.dumps(value))

    def cas(self, db: redis.Redis, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return bool(db.set(key, json.dumps(new), nx=True))
        return bool(db.eval(CAS, 1, key, json.dumps(old), json.dumps(new)))


class Valkey(Redis):
    """Its twin."""

    server, packages = "valkey-server", ("valkey-server",)


def _to(address: str, timeout_s: float, port: int = 6379) -> redis.Redis:
    once = redis.retry.Retry(redis.backoff.NoBackoff(), 0)
    return redis.Redis(address, port, socket_timeout=timeout_s, retry=once, single_connection_client=True)
