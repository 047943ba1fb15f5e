"""Registers of a server that speaks in lines of words, as those of `harness/systems/servers` do.

    read KEY            ok VALUE
    write KEY VALUE     ok
    cas KEY OLD NEW     ok, or mismatch
    lead                ok TERM where it leads, else no

Values are JSON without spaces. `refused WHY` means that it was not done and never will be, `unknown WHY` that nobody
knows.
"""

from __future__ import annotations

import json
import shutil
import socket
from typing import Any

from splitbrain.harness.systems.contract import Node, Refused


class Words:
    """A connection."""

    def __init__(self, address: str, port: int, timeout_s: float) -> None:
        self._socket = socket.create_connection((address, port), timeout_s)
        self._answers = self._socket.makefile(encoding="utf-8")

    def ask(self, *words: str) -> list[str]:
        """The words of the answer, of which the first says how it went."""
        self._socket.sendall(" ".join(words).encode() + b"\n")
        how, *rest = self._answers.readline().split() or ["unknown", "no answer"]
        if how == "refused":
            raise Refused(" ".join(rest))
        if how == "unknown":
            raise OSError(" ".join(rest))
        return [how, *rest]

    def close(self) -> None:
        """End it."""
        self._socket.close()


class Registers:
    """What such a server is asked."""

    port = 8000
    status_timeout_s = 1.0

    def leads(self, node: Node) -> int | bool:
        how, *term = Words(node.address, self.port, self.status_timeout_s).ask("lead")
        return int(term[0]) if how == "ok" else False

    def connect(self, node: Node, timeout_s: float) -> Words:
        return Words(node.address, self.port, timeout_s)

    def read(self, db: Words, key: str) -> Any:
        return json.loads(db.ask("read", key)[1])

    def write(self, db: Words, key: str, value: Any) -> None:
        db.ask("write", key, _word(value))

    def cas(self, db: Words, key: str, old: Any, new: Any) -> bool:
        return db.ask("cas", key, _word(old), _word(new))[0] == "ok"


def _word(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def built(name: str) -> tuple[str, ...]:
    """The server of that name, where it was built: on the PATH, or here."""
    return (shutil.which(name) or name,)
