"""The configuration of a node of OpenBao or Vault, and its unsealing after each start."""

from __future__ import annotations

from splitbrain.harness.systems.adapters.http import Http
from splitbrain.harness.systems.contract import Node, Refused


def config_file(node: Node, extra_lines: str) -> str:
    """Return the configuration file of a node that joins the others by itself; `extra_lines` are added to it."""
    retry_joins = "".join(
        f'  retry_join {{ leader_api_addr = "http://{address}:8200" }}\n' for address in node.nodes.values()
    )
    return f"""disable_mlock = true
{extra_lines}
api_addr = "http://{node.address}:8200"
cluster_addr = "http://{node.address}:8201"
storage "raft" {{
  path = "raft"
  node_id = "{node.name}"
  performance_multiplier = 1
  autopilot_reconcile_interval = "3s"
{retry_joins}}}
listener "tcp" {{
  address = "{node.address}:8200"
  tls_disable = true
}}
"""


def unseal_and_check_leader(bao: Http, key: str) -> bool:
    """Unseal the node if it is sealed, and return whether it is the leader; raise `Refused` if it knows no leader.

    A node starts *sealed*: it cannot read its encrypted storage until it is given the unseal key.
    """
    if bao.ask("GET", "/v1/sys/seal-status")["sealed"]:
        bao.ask("PUT", "/v1/sys/unseal", {"key": key})
    status = bao.ask("GET", "/v1/sys/leader")
    if not status["leader_address"]:
        raise Refused("it knows no leader")
    return bool(status["is_self"])
