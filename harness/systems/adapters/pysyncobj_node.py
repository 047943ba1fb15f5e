"""A node of the system `pysyncobj`: a replicated dictionary behind HTTP.

Arguments: its address, then the others'. The file `settings.json` has further options of the library.
"""

from __future__ import annotations

import json
import os
import queue
import sys
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

if __name__ == "__main__":
    sys.path.append("/usr/lib/python3/dist-packages")  # Debian's package, in an image with another Python

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, SyncObjConsumer, replicated

RAFT_PORT, CLIENT_PORT = 4321, 8080
COMMAND_TIMEOUT_S = 10
CHANGES = {"add": "addNodeToCluster", "remove": "removeNodeFromCluster", "transfer": "transferLeadership"}
CHECKSUMS_KEPT = 20  # under load, nodes are a few commands apart


class Registers(SyncObjConsumer):  # type: ignore[misc]
    """The replicated state. Reads go through the log too, since a node's copy may be stale."""

    def __init__(self) -> None:
        super().__init__()
        # Snapshots hold only the attributes that are set after `super().__init__()`.
        self.values: dict[str, Any] = {}
        self.checksums = [(0, 0)]  # the latest pairs of a number of applied commands, and their CRC

    @replicated  # type: ignore[untyped-decorator]
    def apply(self, f: str, key: str, *arguments: Any) -> Any:
        """Perform a command. A read, `write(new)` and `cas(old, new)` return the key's previous value."""
        result = self.values.get(key)
        if f == "write" or (f == "cas" and result == arguments[0]):
            self.values[key] = arguments[-1]
        elif f == "delete":
            self.values.pop(key, None)
            result = "deleted"
        elif f == "scan":
            result = {name: self.values[name] for name in sorted(self.values) if name.startswith(key)}
        count, checksum = self.checksums[-1]
        checksum = zlib.crc32(json.dumps([f, key, arguments, result]).encode(), checksum)
        self.checksums = [*self.checksums, (count + 1, checksum)][-CHECKSUMS_KEPT:]
        return result

    def _deserialize(self, data: dict[str, Any]) -> None:
        """Log a snapshot from the leader, which the library does not. A node loads its own before any command."""
        if len(self.checksums) > 1:
            sys.stderr.write("installing snapshot\n")
        super()._deserialize(data)


class Handler(BaseHTTPRequestHandler):
    """Answers a POST of `[f, key, ...]` with the result, one of `[]` with the status, and a GET with the checksums.

    A POST of `[action, address]` to /members gets the library's `FAIL_REASON`.
    """

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    registers: Registers
    raft: SyncObj

    def do_GET(self) -> None:
        self._respond(self.registers.checksums)

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/members":
            self._respond(self._change_members(*request))
            return
        if request:
            result = self.registers.apply(*request, sync=True, timeout=COMMAND_TIMEOUT_S)
        else:
            result = self.raft.getStatus()
        self._respond(result)

    def _change_members(self, action: str, address: str) -> int:
        reasons: queue.Queue[int] = queue.Queue()
        if (change := getattr(self.raft, CHANGES[action], None)) is None:  # an old release has no transfers
            return int(FAIL_REASON.REQUEST_DENIED)
        change(f"{address}:{RAFT_PORT}", callback=lambda _result, reason: reasons.put(reason))
        return reasons.get(timeout=COMMAND_TIMEOUT_S)

    def _respond(self, result: Any) -> None:
        body = json.dumps(result, default=str).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: Any) -> None:
        """Keep requests out of the node's log."""


if __name__ == "__main__":
    own_address, *others = (f"{address}:{RAFT_PORT}" for address in sys.argv[1:])
    options = json.loads(Path("settings.json").read_bytes())
    settings = SyncObjConf(journalFile="journal", fullDumpFile="snapshot", **options)
    Handler.registers = Registers()
    Handler.raft = SyncObj(own_address, others, settings, consumers=[Handler.registers])
    # The library cannot open a journal that a power loss has left empty. This is the only sync that the node adds.
    with open("journal", "rb") as journal:  # noqa: PTH123
        os.fsync(journal.fileno())
    ThreadingHTTPServer((sys.argv[1], CLIENT_PORT), Handler).serve_forever()
