"""A node of OpenBao or Vault: its settings, and how it is opened after each start."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.http import Http
from splitbrain.harness.systems.contract import Node, Refused


def settings(node: Node, own: str) -> str:
    """The file of a node that finds the others by itself."""
    joins = "".join(
        f'  retry_join {{ leader_api_addr = "http://{address}:8200" }}\n' for address in node.nodes.values()
    )
    return f"""disable_mlock = true
{own}
api_addr = "http://{node.address}:8200"
cluster_addr = "http://{node.address}:8201"
storage "raft" {{
  path = "raft"
  node_id = "{node.name}"
  performance_multiplier = 1
  autopilot_reconcile_interval = "3s"
{joins}}}
listener "tcp" {{
  address = "{node.address}:8200"
  tls_disable = true
}}
"""


def unsealed(bao: Http, key: str) -> bool:
    """Give a node its key if it needs it; whether it leads then."""
    if bao.ask("GET", "/v1/sys/seal-status")["sealed"]:
        bao.ask("PUT", "/v1/sys/unseal", {"key": key})
    said = bao.ask("GET", "/v1/sys/leader")
    if not said["leader_address"]:
        raise Refused("it knows no leader")
    return bool(said["is_self"])
