"""Consul: registers, sets and queues in its key-value store, locks, and leases as sessions."""

from __future__ import annotations

import json
from base64 import b64decode
from typing import Any

from splitbrain.harness.systems.adapters.guarded import OneKey
from splitbrain.harness.systems.adapters.http import Http, OverHttp
from splitbrain.harness.systems.adapters.leases import Leases
from splitbrain.harness.systems.contract import Node, Refused, System


class Consul(OverHttp, Leases, OneKey, System):
    port, packages, calls_kernel, reads = 8500, ("consul",), True, "consistent"

    def start(self, node: Node) -> list[str]:
        joins = [f"-retry-join={address}" for address in node.nodes.values()]
        own = [f"-node={node.name}", f"-bind={node.address}", f"-client={node.address}", "-data-dir=consul"]
        return ["consul", "agent", "-server", f"-bootstrap-expect={len(node.nodes)}", *own, *joins,
                "-retry-interval=1s", "-disable-host-node-id"]  # fmt: skip

    def leads(self, node: Node) -> int | bool:
        stats = Http(node.address, 8500, self.look_timeout_s).ask("GET", "/v1/agent/self")["Stats"]
        if not stats["consul"]["leader_addr"]:
            raise Refused("it knows no leader")
        return int(stats["raft"]["term"]) if stats["raft"]["state"] == "Leader" else False

    def server_version(self, node: Node) -> str:
        return str(
            Http(node.address, self.port, self.look_timeout_s).ask("GET", "/v1/agent/self")["Config"][
                "Version"
            ]
        )

    def find(self, consul: Http, key: str) -> tuple[Any, int]:
        found = consul.find(f"/v1/kv/{key}?{self.reads}")
        return (json.loads(b64decode(found[0]["Value"])), found[0]["ModifyIndex"]) if found else (None, 0)

    def put_at(self, consul: Http, key: str, value: Any, version: int) -> bool:
        return bool(consul.ask("PUT", f"/v1/kv/{key}?cas={version}", json.dumps(value).encode()))

    def write(self, consul: Http, key: str, value: Any) -> None:
        consul.ask("PUT", f"/v1/kv/{key}", json.dumps(value).encode())

    def grant(self, consul: Http, ttl_ms: int) -> Any:
        if ttl_ms < 10_000:  # it would be lengthened, and the lease looked at with the wrong time
            raise Refused("a session lasts 10 s at least; add --option ttl_ms=10000")
        session = {"TTL": f"{ttl_ms}ms", "Behavior": "delete", "LockDelay": "0s"}
        return consul.ask("PUT", "/v1/session/create", session)["ID"]

    def put_with(self, consul: Http, key: str, value: Any, lease: Any) -> None:
        if not consul.ask("PUT", f"/v1/kv/{key}?acquire={lease}", json.dumps(value).encode()):
            raise Refused("another session has it")

    def keep_alive(self, consul: Http, lease: Any) -> bool:
        return bool(consul.ask("PUT", f"/v1/session/renew/{lease}"))

    def revoke(self, consul: Http, lease: Any) -> None:
        consul.ask("PUT", f"/v1/session/destroy/{lease}")


class StaleReads(Consul):
    """Any server answers a read from what it has."""

    reads = "stale"
