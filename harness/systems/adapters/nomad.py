"""Nomad: registers, sets, queues and locks in its variables."""

from __future__ import annotations

import json
import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, Refused
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.http import CONFLICT, BadStatus, Http, HttpSystem

#: Servers only. No update check, no cloud fingerprinting, and no search for a Consul agent.
SETTINGS = """\
disable_update_check = true
disable_anonymous_signature = true
server {
  raft_multiplier = 1
}
client {
  enabled = false
  options = { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }
}
consul {
  auto_advertise = false
  server_auto_join = false
  client_auto_join = false
}
"""
UNUSED_INDEX = 2**62  # a version that no variable ever has


class Nomad(HttpSystem):
    """A cluster of Nomad servers. `OneKey` derives the workloads' operations from `find`, `put_at` and `write`.

    Nomad has no linearizable read: it documents that a deposed leader may answer with a stale value. So a read is sent
    as a check-and-set that cannot match. It goes through the Raft log, and its conflict response contains the variable.
    """

    port = 4646
    request_headers: Mapping[str, str] = {}
    takes_payloads = True
    payload_bytes_max = 12 << 10  # early releases limit a variable to 16 KiB
    survives: Sequence[str] = ("power-loss",)
    remove_if_empty = ("nomad/server/raft/version",)
    has_unique_terms = True
    bypasses_libc = True
    environment = {"CHECKPOINT_DISABLE": "1"}  # noqa: RUF012 - a constant

    def files(self, node: Node) -> dict[str, str]:
        # Nomad would write its ID without a sync, and could not start after a power loss in its first seconds.
        return {"nomad.hcl": SETTINGS, "nomad/server/node-id": str(uuid.UUID(int=node.number))}

    def start(self, node: Node) -> list[str]:
        return [
            "nomad",
            "agent",
            "-server",
            "-config=nomad.hcl",
            f"-node={node.name}",
            f"-bind={node.address}",
            f"-data-dir={node.data}/nomad",
            f"-bootstrap-expect={len(node.nodes)}",
            *(f"-retry-join={address}" for address in node.nodes.values()),
            "-retry-interval=1s",
        ]

    def form(self, node: Node) -> None:
        """Finish setting up the new cluster: raise until a write succeeds, which needs the leader's new keyring."""
        self.write(self.connect(node, self.status_timeout_s), "ready", 1)

    def leads(self, node: Node) -> int | bool:
        """Return the Raft term if the node is the leader, and otherwise False; raise while it knows no leader."""
        stats = self.connect(node, self.status_timeout_s).ask("GET", "/v1/agent/self")["stats"]
        if "raft" not in stats:  # a client agent of an external cluster
            return False
        if not stats["nomad"]["leader_addr"]:
            raise Refused("it knows no leader")
        return int(stats["raft"]["term"]) if stats["raft"]["state"] == "Leader" else False

    def server_version(self, node: Node) -> str:
        agent = self.connect(node, self.status_timeout_s).ask("GET", "/v1/agent/self")
        return str(agent["member"]["Tags"]["build"])

    def find(self, nomad: Http, key: str) -> tuple[Any, int]:
        """Return the key's value and version; None and 0 if it is absent."""
        try:
            nomad.ask("PUT", f"/v1/var/{key}?cas={UNUSED_INDEX}", _variable(key, None))
        except BadStatus as error:
            if error.status != CONFLICT:
                raise
            return _value_and_index(json.loads(error.body))
        raise RuntimeError(f"a check-and-set with the unused index {UNUSED_INDEX} succeeded")

    def write(self, nomad: Http, key: str, value: Any) -> None:
        nomad.ask("PUT", f"/v1/var/{key}", _variable(key, value))

    def delete(self, nomad: Http, key: str) -> None:
        nomad.ask("DELETE", f"/v1/var/{key}")

    def put_at(self, nomad: Http, key: str, value: Any, version: int) -> bool:
        """Write the value if the key still has this version, and return whether it did."""
        return nomad.done("PUT", f"/v1/var/{key}?cas={version}", _variable(key, value))


class LeaderReads(Nomad):
    """Nomad's own reads, which a deposed leader may answer."""

    def find(self, nomad: Http, key: str) -> tuple[Any, int]:
        return _value_and_index(nomad.find(f"/v1/var/{key}", absent=b"variable not found"))


def _variable(path: str, value: Any) -> dict[str, Any]:
    # Nomad skips a write that changes nothing, and keeps the index; a nonce makes each write a new version.
    return {"Path": path, "Items": {"v": json.dumps(value), "nonce": uuid.uuid4().hex}}


def _value_and_index(variable: Any) -> tuple[Any, int]:
    if not (variable and variable.get("Items")):
        return None, 0
    return decode_value(variable["Items"]["v"]), variable["ModifyIndex"]
