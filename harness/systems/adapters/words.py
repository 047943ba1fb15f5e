"""The client of the line protocol that the register servers in `harness/systems/servers` speak.

    read KEY            ok VALUE
    write KEY VALUE     ok
    cas KEY OLD NEW     ok, or mismatch
    lead                ok TERM on the leader, and otherwise no

Values are JSON without spaces. The response `refused WHY` means that the request had no effect and never will, and
`unknown WHY` that its outcome is unknown.
"""

from __future__ import annotations

import json
import shutil
import socket
from typing import Any

from splitbrain.harness.systems.contract import Node, Refused
from splitbrain.harness.systems.damaged_values import decode_value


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


def _compact_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def compiled_server(name: str) -> tuple[str, ...]:
    """Return the value of `System.programs` for a server that the user compiled, on the PATH or in this directory."""
    return (shutil.which(name) or name,)
