"""PySyncObj, a Raft library for Python, tested through the small key-value server `pysyncobj_node`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.systems.adapters.http import Http, NotConnected
from splitbrain.harness.systems.contract import Node, System


class PySyncObj(System):
    """Nodes run the version of the library that splitbrain's own Python imports; PYTHONPATH selects another.

    Attributes:
        snapshot_entries: the length of the log at which a node takes a snapshot; 0 for the library's default.
    """

    port = 8080
    takes_payloads = True
    payload_bytes_max = 512  # release 0.3.15 damages its journal with an entry that is larger than the file
    has_unique_terms = True
    packages = ("python3-pysyncobj",)
    refusals = (NotConnected,)
    snapshot_entries = 0
    option_values: Mapping[str, Sequence[Any]] = {"snapshot_entries": (0, 5, 30)}

    def files(self, _node: Node) -> dict[str, str]:
        program = Path(__file__).with_name("pysyncobj_node.py").read_text(encoding="utf-8")
        settings = {"logCompactionMinEntries": self.snapshot_entries} if self.snapshot_entries else {}
        return {"node.py": program, "settings.json": json.dumps(settings)}

    def start(self, node: Node) -> list[str]:
        others = [address for address in node.nodes.values() if address != node.address]
        return [node.python, "node.py", node.address, *others]

    def leads(self, node: Node) -> int | bool:
        """Return the Raft term if the node is the leader, and otherwise False. An empty request asks for its status."""
        status = Http(node.address, 8080, self.status_timeout_s).ask("POST", "/", [])
        return int(status["raft_term"]) if status["leader"] == status["self"] else False

    def server_version(self, node: Node) -> str:
        return str(Http(node.address, self.port, self.status_timeout_s).ask("POST", "/", [])["version"])

    def digests(self, node: Node) -> dict[int, int]:
        """Return checksums of all commands that the node has applied, and of their results, by their number."""
        return dict(Http(node.address, self.port, self.status_timeout_s).ask("GET", "/"))

    def connect(self, node: Node, timeout_s: float) -> Http:
        return Http(node.address, 8080, timeout_s)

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
