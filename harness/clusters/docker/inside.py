"""Runs a command in a container, as `docker exec -i -u USER` does, through the SDK; for machines without `docker`.

It is run as a file, `python .../inside.py CONTAINER USER COMMAND...`, so that it starts without importing the harness.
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

# The engine sends output in frames. A frame's header has the stream's number, three bytes of padding, and the length.
HEADER_BYTES = 8
STDOUT, STDERR = 1, 2  # the numbers of the engine's streams, and also of our file descriptors


def main() -> int:
    """Relay standard input and the command's output; return its exit code."""
    # Python puts this file's folder first on the path, where our modules could hide those that the SDK imports.
    sys.path[:] = [
        entry for entry in sys.path if Path(entry or ".").resolve() != Path(__file__).parent.resolve()
    ]
    api = importlib.import_module("docker").from_env().api
    container, user, *command = sys.argv[1:]
    exec_id = api.exec_create(container, command, stdin=True, user=user)["Id"]
    stream: Any = api.exec_start(exec_id, socket=True)
    sock: socket.socket = getattr(stream, "_sock", stream)
    sock.settimeout(None)
    threading.Thread(target=_relay_input, args=(sock,), daemon=True).start()
    while header := _read_exactly(sock, HEADER_BYTES):
        stream_number, length = struct.unpack(">BxxxL", header)
        os.write(STDOUT if stream_number == STDOUT else STDERR, _read_exactly(sock, length))
    return int(api.exec_inspect(exec_id)["ExitCode"] or 0)


def _relay_input(sock: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while part := os.read(0, 1 << 16):
            sock.sendall(part)
        sock.shutdown(socket.SHUT_WR)


def _read_exactly(sock: socket.socket, length: int) -> bytes:
    """Read exactly so many bytes; return b"" if the stream ends first."""
    data = b""
    while len(data) < length and (part := sock.recv(length - len(data))):
        data += part
    return data if len(data) == length else b""


if __name__ == "__main__":
    sys.exit(main())
