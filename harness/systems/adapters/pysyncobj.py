"""PySyncObj, a Raft library for Python, tested through the small key-value server `pysyncobj_node`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, Refused, System
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.http import Http, NotConnected

CHANGE_TIMEOUT_S = 3.0
SUCCESS, REQUEST_DENIED = 0, 6  # of the library's `FAIL_REASON`


class PySyncObj(System):
    """Nodes run the version of the library that splitbrain's own Python imports; PYTHONPATH selects another.

    Attributes:
        snapshot_entries: the length of the log at which a node takes a snapshot; 0 for the library's default.
        changes_members: the library's `dynamicMembershipChange`.
    """

    port = 8080
    _scan_walks_all_keys = True
    takes_payloads = True
    atomic_scans = True  # a scan is one command of the log
    payload_bytes_max = 512  # release 0.3.15 damages its journal with an entry that is larger than the file
    has_unique_terms = True
    packages = ("python3-pysyncobj",)
    refusals = (NotConnected,)
    removed_node_needs_wipe = True  # it never learns of its removal
    snapshot_entries = 0
    changes_members = True
    option_values: Mapping[str, Sequence[Any]] = {"snapshot_entries": (0, 5, 30)}

    @derived
    def inapplicable_faults(self) -> Mapping[str, str]:
        return {} if self.changes_members else {"membership": "changes_members is false"}

    def files(self, _node: Node) -> dict[str, str]:
        program = Path(__file__).with_name("pysyncobj_node.py").read_text(encoding="utf-8")
        settings = {"logCompactionMinEntries": self.snapshot_entries} if self.snapshot_entries else {}
        settings["dynamicMembershipChange"] = self.changes_members
        return {"node.py": program, "settings.json": json.dumps(settings)}

    def start(self, node: Node) -> list[str]:
        others = [address for address in node.nodes.values() if address != node.address]
        return [node.python, "node.py", node.address, *others]

    def leads(self, node: Node) -> int | bool:
        """Return the Raft term if the node is the leader, and otherwise False. An empty request asks for its status."""
        status = Http(node.address, self.port, self.status_timeout_s).ask("POST", "/", [])
        return int(status["raft_term"]) if status["leader"] == status["self"] else False

    def server_version(self, node: Node) -> str:
        return str(Http(node.address, self.port, self.status_timeout_s).ask("POST", "/", [])["version"])

    def digests(self, node: Node) -> dict[int, int]:
        """Return checksums of all commands that the node has applied, and of their results, by their number."""
        return dict(Http(node.address, self.port, self.status_timeout_s).ask("GET", "/"))

    def voters(self, node: Node) -> list[str]:
        status = Http(node.address, self.port, self.status_timeout_s).ask("POST", "/", [])
        return [
            name
            for name, address in node.nodes.items()
            if name == node.name or f"partner_node_status_server_{address}:4321" in status
        ]

    def add_member(self, node: Node, via: Node) -> None:
        if node.name not in self.voters(via):
            self._change("add", node, via)

    def remove_member(self, node: Node, via: Node) -> None:
        """A leader refuses to remove itself."""
        if node.name not in self.voters(via):
            self.read(self.connect(via, CHANGE_TIMEOUT_S), "")  # commits or discards all earlier entries
        if node.name in self.voters(via):
            self._change("remove", node, via)

    def transfer_leadership(self, node: Node, via: Node) -> None:
        self._change("transfer", node, via)

    def _change(self, action: str, node: Node, via: Node) -> None:
        reason = self.connect(via, CHANGE_TIMEOUT_S).ask("POST", "/members", [action, node.address])
        if reason != SUCCESS:
            raise (
                Refused("the request was denied")
                if reason == REQUEST_DENIED
                else OSError(f"FAIL_REASON {reason}")
            )

    def connect(self, node: Node, timeout_s: float) -> Http:
        return Http(node.address, self.port, timeout_s)

    def read(self, db: Http, key: str) -> Any:
        return db.ask("POST", "/", ["read", key])

    def write(self, db: Http, key: str, value: Any) -> None:
        db.ask("POST", "/", ["write", key, value])

    def delete(self, db: Http, key: str) -> None:
        if db.ask("POST", "/", ["delete", key]) != "deleted":
            raise NotImplementedError("a subclass has replaced the node's program")

    def scan(self, db: Http, prefix: str) -> Any:
        return db.ask("POST", "/", ["scan", prefix])

    def cas(self, db: Http, key: str, old: Any, new: Any) -> bool:
        return bool(db.ask("POST", "/", ["cas", key, old, new]) == old)  # the node returns the previous value
