"""Runs a command in a container, as `docker exec -i -u USER` does, on a machine without that program.

Run as a file, `python .../inside.py CONTAINER USER COMMAND...`: so it starts without all that the harness imports.
"""

from __future__ import annotations

import contextlib
import importlib
import os
import socket
import struct
import sys
import threading
from pathlib import Path
from typing import Any

HEADER_BYTES = 8  # which stream, three of padding, and the length
STREAMS = {1: 1, 2: 2}


def main() -> int:
    """Hand on what comes on standard input and what the command prints; its exit code."""
    # Our own folder has the name of the SDK, and is where a file that is run looks first.
    sys.path[:] = [
        place for place in sys.path if Path(place or ".").resolve() != Path(__file__).parent.resolve()
    ]
    api = importlib.import_module("docker").from_env().api
    number = api.exec_create(sys.argv[1], sys.argv[3:], stdin=True, user=sys.argv[2])["Id"]
    stream: Any = api.exec_start(number, socket=True)
    end: socket.socket = getattr(stream, "_sock", stream)
    end.settimeout(None)
    threading.Thread(target=_feed, args=(end,), daemon=True).start()
    while header := _exactly(end, HEADER_BYTES):
        kind, length = struct.unpack(">BxxxL", header)
        os.write(STREAMS.get(kind, 2), _exactly(end, length))
    return int(api.exec_inspect(number)["ExitCode"] or 0)


def _feed(end: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while part := os.read(0, 1 << 16):
            end.sendall(part)
        end.shutdown(socket.SHUT_WR)


def _exactly(end: socket.socket, length: int) -> bytes:
    """So many bytes; fewer only where the stream has ended."""
    found = b""
    while len(found) < length and (part := end.recv(length - len(found))):
        found += part
    return found if len(found) == length else b""


if __name__ == "__main__":
    sys.exit(main())
