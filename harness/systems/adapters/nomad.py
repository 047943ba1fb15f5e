"""Nomad: registers, sets and locks as its variables."""

from __future__ import annotations

import json
from typing import Any

from splitbrain.harness.systems.adapters.guarded import OneKey
from splitbrain.harness.systems.adapters.http import Http, OverHttp
from splitbrain.harness.systems.contract import Node, System


class Nomad(OverHttp, OneKey, System):
    port, calls_kernel = 4646, True

    def start(self, node: Node) -> list[str]:
        joins = [f"-retry-join={address}" for address in node.nodes.values()]
        own = [f"-node={node.name}", f"-bind={node.address}", f"-data-dir={node.data}/nomad"]
        return ["nomad", "agent", "-server", f"-bootstrap-expect={len(node.nodes)}", *own, *joins]

    def leads(self, node: Node) -> bool:
        leader = Http(node.address, self.port, self.look_timeout_s).ask("GET", "/v1/status/leader")
        return bool(leader.rpartition(":")[0] == node.address)

    def server_version(self, node: Node) -> str:
        agent = Http(node.address, self.port, self.look_timeout_s).ask("GET", "/v1/agent/self")
        return str(agent["member"]["Tags"]["build"])

    def find(self, nomad: Http, key: str) -> tuple[Any, int]:
        found = nomad.find(f"/v1/var/{key}")
        return (json.loads(found["Items"]["v"]), found["ModifyIndex"]) if found else (None, 0)

    def write(self, nomad: Http, key: str, value: Any) -> None:
        nomad.ask("PUT", f"/v1/var/{key}", _variable(key, value))

    def put_at(self, nomad: Http, key: str, value: Any, version: int) -> bool:
        return nomad.done("PUT", f"/v1/var/{key}?cas={version}", _variable(key, value))


def _variable(path: str, value: Any) -> dict[str, Any]:
    return {"Path": path, "Items": {"v": json.dumps(value)}}
