"""The configuration of a node of OpenBao or Vault, and its unsealing after each start."""

from __future__ import annotations

import threading
import time

from splitbrain.harness.definition.drivers.contract import Node, Refused
from splitbrain.harness.systems.adapters.http import BadStatus, Http, NotConnected


def config_file(node: Node, extra_lines: str, snapshot_entries: int = 0) -> str:
    """Return the configuration file of a node that joins the others by itself; `extra_lines` are added to it."""
    retry_joins = "".join(
        f'  retry_join {{ leader_api_addr = "http://{address}:8200" }}\n' for address in node.nodes.values()
    )
    snapshots = f"""  snapshot_threshold = {snapshot_entries}
  trailing_logs = {snapshot_entries}
  snapshot_interval = "1s"
"""
    return f"""disable_mlock = true
{extra_lines}
api_addr = "http://{node.address}:8200"
cluster_addr = "http://{node.address}:8201"
storage "raft" {{
  path = "raft"
  node_id = "{node.name}"
  performance_multiplier = 1
  autopilot_reconcile_interval = "3s"
{snapshots if snapshot_entries else ""}{retry_joins}}}
listener "tcp" {{
  address = "{node.address}:8200"
  tls_disable = true
}}
"""


class Unsealer:
    """Gives nodes the unseal key. A node starts *sealed*: it cannot read its encrypted storage without that key.

    A node that is joining stays sealed for a moment after it has accepted the key. If Vault gets the key again then, it
    unseals twice, and can later miss that it is deposed. So the key is repeated only after a pause.
    """

    def __init__(self, key: str, pause_s: float) -> None:
        self._key = key
        self._pause_s = pause_s
        self._not_before_s: dict[str, float] = {}  # by node
        self._lock = threading.Lock()

    def unseal(self, bao: Http, name: str) -> None:
        """Send the key if the node is sealed, and is not busy with an earlier request."""
        try:
            if not bao.ask("GET", "/v1/sys/seal-status")["sealed"]:
                self._not_before_s.pop(name, None)
            elif self._reserve(name):
                bao.ask("PUT", "/v1/sys/unseal", {"key": self._key})
        except (BadStatus, NotConnected, ConnectionError):  # the node has rejected the key, or is down
            self._not_before_s.pop(name, None)
            raise

    def _reserve(self, name: str) -> bool:
        with self._lock:
            now_s = time.monotonic()
            if now_s < self._not_before_s.get(name, now_s):
                return False
            self._not_before_s[name] = now_s + self._pause_s
            return True


def is_active(bao: Http) -> bool:
    """Return whether the node is the leader; raise if it is sealed, or knows no leader."""
    status = bao.ask("GET", "/v1/sys/leader")
    if not status.get("ha_enabled", True):  # a single external server
        return True
    if not status["leader_address"]:
        raise Refused("it knows no leader")
    return bool(status["is_self"])
