"""Redis Cluster: three shards, each a primary with one replica."""

from __future__ import annotations

from typing import Any

import redis

from splitbrain.harness.definition.drivers.contract import Node, Refused
from splitbrain.harness.systems.adapters.redis import Redis
from splitbrain.harness.systems.adapters.redis_client import connection_to

SHARDS = 3
SLOTS = 16_384
_Endpoint = tuple[str, int]


class _Router(redis.Redis):
    """A client that sends each command to its home node, and follows one MOVED and one ASK redirection.

    Resending is safe, because a redirected command has had no effect.
    """

    def __init__(self, home: _Endpoint, timeout_s: float, *login: str) -> None:
        # `Redis.__init__` is not called: only the command methods are inherited, which call `execute_command`.
        self._connections: dict[_Endpoint, redis.Redis] = {}
        self._home, self._timeout_s, self._login = home, timeout_s, login

    def execute_command(self, *command: Any, **options: Any) -> Any:
        try:
            return self._send(self._home, command, options)
        except redis.exceptions.MovedError as moved:
            return self._send((moved.host or self._home[0], moved.port), command, options)

    def _send(self, address: _Endpoint, command: tuple[Any, ...], options: dict[str, Any]) -> Any:
        try:
            return self._connection_for(address).execute_command(*command, **options)
        except redis.exceptions.MovedError:  # a subclass of the next
            raise
        except redis.exceptions.AskError as ask:  # the slot is migrating
            target = self._connection_for((ask.host or address[0], ask.port))
            target.execute_command("ASKING")
            return target.execute_command(*command, **options)

    def _connection_for(self, address: _Endpoint) -> Any:
        if address not in self._connections:
            host, port = address
            try:
                self._connections[address] = connection_to(host, self._timeout_s, port, *self._login)
            except redis.RedisError as error:
                raise Refused(f"no connection to {host}:{port}: {error}") from error
        return self._connections[address]

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()


class RedisCluster(Redis):
    """Replication is asynchronous, so a failover can lose acknowledged writes.

    Attributes:
        node_timeout_ms: the setting `cluster-node-timeout`.
    """

    node_count = 2 * SHARDS
    serves_with_majority = False  # it needs a majority of the primaries, and a node of each shard
    node_timeout_ms = 1000
    scan = None  # type: ignore[assignment]  # SCAN covers only one shard
    refusals = (*Redis.refusals, redis.exceptions.ClusterDownError)

    def files(self, node: Node) -> dict[str, str]:
        settings = (
            f"bind {node.address}",
            "protected-mode no",
            "appendonly yes",
            "repl-diskless-sync-delay 0",
            "repl-ping-replica-period 1",
            "cluster-enabled yes",
            f"cluster-node-timeout {self.node_timeout_ms}",
            "cluster-replica-validity-factor 0",  # a replica that has just restarted may take over too
        )
        return {"redis.conf": "\n".join(settings) + "\n"}

    def start(self, _node: Node) -> list[list[str]]:
        return [[self.server, "redis.conf"]]

    def form(self, node: Node) -> None:
        """Join the started nodes into a cluster: assign slots and replicas, and raise until a failover is possible.

        The harness calls this again while it raises, so each step first checks whether it is already done.
        """
        addresses = list(node.nodes.values())
        # The first nodes become primaries, each with an equal share of the hash slots.
        for shard, primary in enumerate(addresses[:SHARDS]):
            if b"cluster_slots_assigned:0" in self._cluster_command(primary, "INFO"):
                self._cluster_command(primary, "SET-CONFIG-EPOCH", shard + 1)
                self._cluster_command(
                    primary, "ADDSLOTS", *range(shard * SLOTS // SHARDS, (shard + 1) * SLOTS // SHARDS)
                )
        # Introduce each node to all earlier ones.
        for number, address in enumerate(addresses):
            known_nodes = self._cluster_command(address, "NODES").decode()
            for other in addresses[:number]:
                if f" {other}:" not in known_nodes:
                    self._cluster_command(address, "MEET", other, self.port)
        # The remaining nodes become replicas.
        for primary, replica in zip(addresses[:SHARDS], addresses[SHARDS:], strict=True):
            if b"myself,master" in self._cluster_command(replica, "NODES"):
                self._cluster_command(replica, "REPLICATE", self._cluster_command(primary, "MYID"))
        # Every node must know the whole layout.
        for address in addresses:
            knows_replicas = self._cluster_command(address, "NODES").count(b"slave") == SHARDS
            if not knows_replicas or b"cluster_state:ok" not in self._cluster_command(address, "INFO"):
                raise Refused(f"{address} has not discovered all nodes yet")

    def _cluster_command(self, address: str, *arguments: Any) -> bytes:
        db: Any
        with connection_to(address, self.status_timeout_s) as db:
            reply: bytes = db.execute_command("CLUSTER", *arguments)
        return reply

    def connect(self, node: Node, timeout_s: float) -> redis.Redis:
        login = (self.password, self.tls_ca_file, self.redis_user) if self.external_prefix else ()
        return _Router((node.address, self.port), timeout_s, *login)
