"""The client of the line protocol that the register servers in `harness/systems/servers` speak.

    read KEY            ok VALUE
    write KEY VALUE     ok
    cas KEY OLD NEW     ok, or mismatch
    lead                ok TERM on the leader, and otherwise no

`RaftServer` also sends these:

    delete KEY              ok
    scan PREFIX             ok KEY VALUE KEY VALUE ...
    digest                  ok INDEX HASH COUNT HASH: the node's state now, and its commands up to a recent checkpoint
    voters                  ok NAME ...
    add NAME ADDRESS        ok, after one step towards a vote
    remove NAME ADDRESS     ok, once that is committed
    transfer NAME ADDRESS   ok

Values are JSON without spaces. The response `refused WHY` means that the request had no effect and never will, and
`unknown WHY` that its outcome is unknown.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import socket
from collections.abc import Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import Node, Refused, System
from splitbrain.harness.definition.drivers.damaged_values import decode_value

CHANGE_TIMEOUT_S = 3.0
#: The snapshot thresholds that sweeps draw; a repeated one is drawn more often. At 8 a snapshot is always fresh, and
#: some bugs need an older one.
SNAPSHOT_ENTRIES = (1000, 1000, 8, 8, 8, 8, 16, 32, 64, 128)


class LineConnection:
    """A connection to one such server."""

    def __init__(self, address: str, port: int, timeout_s: float) -> None:
        self._socket = socket.create_connection((address, port), timeout_s)
        self._responses = self._socket.makefile(encoding="utf-8", errors="replace")

    def ask(self, *words: str) -> list[str]:
        """Send a request, and return the words of the response; raise `Refused` or `OSError` for a failure."""
        self._socket.sendall(" ".join(words).encode() + b"\n")
        # If the server has closed the connection, the line is incomplete, and the outcome is unknown.
        complete, _, _ = self._responses.readline().rpartition("\n")
        status, *rest = complete.split() or ["unknown", "no answer"]
        if status == "refused":
            raise Refused(" ".join(rest))
        if status == "unknown":
            raise OSError(" ".join(rest))
        return [status, *rest]

    def close(self) -> None:
        self._socket.close()


class Registers:
    """A mixin with the register operations of such a server."""

    port = 8000
    takes_payloads = True
    payload_bytes_max = 16 << 10  # a cas must fit into a line of 64 KiB
    status_timeout_s = 1.0

    def leads(self, node: Node) -> int | bool:
        """Return the term if the node is the leader, and otherwise False."""
        status, *term = LineConnection(node.address, self.port, self.status_timeout_s).ask("lead")
        return int(term[0]) if status == "ok" else False

    def connect(self, node: Node, timeout_s: float) -> LineConnection:
        return LineConnection(node.address, self.port, timeout_s)

    def read(self, db: LineConnection, key: str) -> Any:
        return decode_value(db.ask("read", key)[1])  # the VALUE of "ok VALUE"

    def write(self, db: LineConnection, key: str, value: Any) -> None:
        db.ask("write", key, _compact_json(value))

    def cas(self, db: LineConnection, key: str, old: Any, new: Any) -> bool:
        return db.ask("cas", key, _compact_json(old), _compact_json(new))[0] == "ok"


class RaftServer(Registers, System):
    """The base class for our servers on Raft libraries."""

    has_unique_terms = atomic_scans = True
    survives: Sequence[str] = ("power-loss", "disk-error", "clock")

    def start(self, node: Node) -> list[str]:
        raise NotImplementedError

    def start_empty(self, node: Node) -> list[str]:
        program, *arguments = self.start(node)
        return [program, "-join", *arguments]

    def delete(self, db: LineConnection, key: str) -> None:
        db.ask("delete", key)

    def scan(self, db: LineConnection, prefix: str) -> dict[str, Any]:
        _, *words = db.ask("scan", prefix)
        return dict(zip(words[::2], map(decode_value, words[1::2]), strict=True))

    def digests(self, node: Node) -> dict[int | str, str]:
        index, state, count, commands = self._request(node, self.status_timeout_s, "digest")
        return {int(index): state, f"command {count}": commands}

    def add_member(self, node: Node, via: Node) -> None:
        self._request(via, CHANGE_TIMEOUT_S, "add", node.name, node.address)

    def remove_member(self, node: Node, via: Node) -> None:
        self._request(via, CHANGE_TIMEOUT_S, "remove", node.name, node.address)

    def transfer_leadership(self, node: Node, via: Node) -> None:
        self._request(via, CHANGE_TIMEOUT_S, "transfer", node.name, node.address)

    def voters(self, node: Node) -> list[str]:
        return self._request(node, self.status_timeout_s, "voters")

    def _request(self, node: Node, timeout_s: float, *words: str) -> list[str]:
        with contextlib.closing(self.connect(node, timeout_s)) as connection:
            return connection.ask(*words)[1:]


def _compact_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def compiled_server(name: str) -> tuple[str, ...]:
    """Return the value of `System.programs` for a server that the user compiled, on the PATH or in this directory."""
    return (shutil.which(name) or name,)
