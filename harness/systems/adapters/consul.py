"""Consul: registers, sets, queues and locks in its key-value store; Consul sessions serve as leases."""

from __future__ import annotations

import json
import uuid
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, Refused
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.http import NOT_FOUND, BadStatus, Http, HttpSystem, NotConnected
from splitbrain.harness.systems.adapters.leases import Leases

TTL_MS_MIN = 10_000
SETTINGS = {
    "disable_update_check": True,
    "disable_anonymous_signature": True,
    "performance": {"raft_multiplier": 1},
    # Autopilot would remove a server that is down, and with it the sessions of its node.
    "autopilot": {"cleanup_dead_servers": False},
}


class Consul(Leases, HttpSystem):
    """A cluster of Consul servers, without client agents and without the update check.

    The mixins derive the workloads' operations: `OneKey` from `find`, `put_at` and `write`, and `Leases` from `grant`,
    `put_with`, `keep_alive` and `revoke`.

    Attributes:
        reads: the consistency mode of reads.
    """

    port = 8500
    request_headers: Mapping[str, str] = {}
    takes_payloads = True
    atomic_scans = True  # a recursive read is one transaction of the state store
    sweep_workloads: Sequence[str] = ("register", "set", "lease")
    survives: Sequence[str] = ("power-loss",)
    has_unique_terms = True
    bypasses_libc = True
    workload_defaults = {"lease": {"ttl_ms": TTL_MS_MIN}}  # noqa: RUF012 - a constant
    reads = "consistent"

    def files(self, _node: Node) -> dict[str, str]:
        return {"consul.json": json.dumps(SETTINGS)}

    def start(self, node: Node) -> list[str]:
        return [
            "consul",
            "agent",
            "-server",
            "-config-file=consul.json",
            f"-node={node.name}",
            f"-bind={node.address}",
            f"-client={node.address}",
            "-data-dir=consul",
            f"-bootstrap-expect={len(node.nodes)}",
            *(f"-retry-join={address}" for address in node.nodes.values()),
            "-retry-interval=1s",
            f"-node-id={uuid.UUID(int=node.number)}",  # Consul does not sync a generated one (its issue 3489)
        ]

    def leads(self, node: Node) -> int | bool:
        """Return the Raft term if the node is the leader, and otherwise False; raise while it knows no leader."""
        stats = super().connect(node, self.status_timeout_s).ask("GET", "/v1/agent/self")["Stats"]
        if "raft" not in stats:  # a client agent of an external cluster
            return False
        if not stats["consul"]["leader_addr"]:
            raise Refused("it knows no leader")
        return int(stats["raft"]["term"]) if stats["raft"]["state"] == "Leader" else False

    def server_version(self, node: Node) -> str:
        agent = self.connect(node, self.status_timeout_s).ask("GET", "/v1/agent/self")
        return str(agent["Config"]["Version"])

    def find(self, consul: Http, key: str) -> tuple[Any, int]:
        """Return the key's value and version; None and 0 if it is absent."""
        # None for a 404 with an empty body, which is how Consul reports an absent key.
        entries = consul.find(f"/v1/kv/{key}?{self.reads}", absent=b"")
        return (
            (decode_value(b64decode(entries[0]["Value"] or "")), entries[0]["ModifyIndex"])
            if entries
            else (None, 0)
        )

    def put_at(self, consul: Http, key: str, value: Any, version: int) -> bool:
        """Write the value if the key still has this version, and return whether it did."""
        return bool(consul.ask("PUT", f"/v1/kv/{key}?cas={version}", json.dumps(value).encode()))

    def write(self, consul: Http, key: str, value: Any) -> None:
        consul.ask("PUT", f"/v1/kv/{key}", json.dumps(value).encode())

    def delete(self, consul: Http, key: str) -> None:
        consul.ask("DELETE", f"/v1/kv/{key}")

    def scan(self, consul: Http, prefix: str) -> dict[str, Any]:
        entries = consul.find(f"/v1/kv/{prefix}?recurse&{self.reads}", absent=b"") or ()
        return {entry["Key"]: decode_value(b64decode(entry["Value"] or "")) for entry in entries}

    def grant(self, consul: Http, ttl_ms: int) -> Any:
        if ttl_ms < TTL_MS_MIN:  # Consul would extend it, and the checker would assume the wrong TTL
            raise Refused("a session lasts 10 s at least; add --option ttl_ms=10000")
        # By default a session also ends when the health check of its node fails, however recently it was renewed.
        session = {
            "TTL": f"{ttl_ms}ms",
            "Behavior": "delete",
            "LockDelay": "0s",
            "Checks": [],
            "NodeChecks": [],
        }
        return consul.ask("PUT", "/v1/session/create", session)["ID"]

    def put_with(self, consul: Http, key: str, value: Any, lease: Any) -> None:
        """Write a key that is deleted when the session ends.

        Consul would refuse a key that an earlier session has locked, so the same transaction deletes the key first.
        """
        encoded = b64encode(json.dumps(value).encode()).decode()
        steps = [
            {"Verb": "delete", "Key": key},
            {"Verb": "lock", "Key": key, "Value": encoded, "Session": lease},
        ]
        if not consul.done("PUT", "/v1/txn", [{"KV": step} for step in steps]):  # False on a conflict
            raise Refused("the session has ended")

    def keep_alive(self, consul: Http, lease: Any) -> bool:
        """Renew the session; return False if it has ended.

        A deposed leader would renew it only in its own memory, so a consistent read confirms that it still exists.
        """
        try:
            consul.ask("PUT", f"/v1/session/renew/{lease}")
        except BadStatus as error:
            if error.status != NOT_FOUND:
                raise
            return False
        try:
            return bool(consul.ask("GET", f"/v1/session/info/{lease}?consistent"))
        except NotConnected as error:  # one of `refusals`, although the renewal was sent
            raise OSError(f"the renewal could not be confirmed: {error}") from error

    def revoke(self, consul: Http, lease: Any) -> None:
        consul.ask("PUT", f"/v1/session/destroy/{lease}")


class StaleReads(Consul):
    """Any server serves reads from its own state."""

    reads = "stale"
    sweep_workloads = ()
