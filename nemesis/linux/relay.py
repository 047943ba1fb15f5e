"""Carries TCP connections over one pair of pipes, into a network that the harness cannot reach.

Each end of the pipes has a `Relay`. The harness calls `dial` on the near end. The far end, which is
`python -m splitbrain.nemesis.linux.relay`, makes the real connection.

A frame has a connection number, a kind, a length and a payload. The kinds are:

    OPEN with "ADDRESS PORT"   asks the far end to connect
    OPEN without a payload     reports that it has connected
    DATA                       carries bytes of the connection
    CLOSE                      ends the connection; in response to OPEN, the payload is the error

Since `dial` waits for the response to OPEN, a refused connection is never mistaken for one that broke later. The
clients that use the relay have only one request or response in flight, so it needs no flow control.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
import struct
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from splitbrain._open_files import raise_limit

HEADER = struct.Struct(">LBL")
OPEN, DATA, CLOSE = range(3)
CHUNK_BYTES = 1 << 16
CONNECT_TIMEOUT_S = 10.0

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Relay:
    """One end, which reads the other's frames and writes its own."""

    def __init__(self, frames: asyncio.StreamReader, write: Callable[[bytes], object]) -> None:
        self._frames, self._write = frames, write
        self._connection_ids = itertools.count()
        self._writers: dict[int, asyncio.StreamWriter] = {}
        #: The connections that `dial` is waiting for. The result of each future is the error, or "" for success.
        self._opening: dict[int, asyncio.Future[str]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.receiver = asyncio.create_task(self._receive())

    async def dial(self, address: str, port: int) -> Streams:
        """Open a connection from the other end, or raise `OSError`."""
        if self.receiver.done():
            raise ConnectionError("the relay has ended")
        connection_id = next(self._connection_ids)
        # The caller gets one end of a socket pair, and the relay forwards between the other end and the pipes.
        relay_end, caller_end = socket.socketpair()
        try:
            self._attach(connection_id, await asyncio.open_connection(sock=relay_end))
            opened = self._opening[connection_id] = asyncio.get_running_loop().create_future()
            self._send(connection_id, OPEN, f"{address} {port}".encode())
            if not (error := await asyncio.wait_for(opened, 2 * CONNECT_TIMEOUT_S)):
                return await asyncio.open_connection(sock=caller_end)
        except BaseException:
            caller_end.close()
            raise
        finally:
            self._opening.pop(connection_id, None)
        caller_end.close()
        raise ConnectionError(error)

    def _send(self, connection_id: int, kind: int, payload: bytes = b"") -> None:
        self._write(HEADER.pack(connection_id, kind, len(payload)) + payload)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _attach(self, connection_id: int, streams: Streams) -> None:
        """Start forwarding between a local socket and the connection with this number."""
        reader, self._writers[connection_id] = streams
        self._spawn(self._forward(connection_id, reader))

    async def _forward(self, connection_id: int, reader: asyncio.StreamReader) -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                self._send(connection_id, DATA, chunk)
        if writer := self._writers.pop(connection_id, None):
            writer.close()
            self._send(connection_id, CLOSE)

    async def _connect(self, connection_id: int, address: str, port: str) -> None:
        try:
            self._attach(
                connection_id,
                await asyncio.wait_for(asyncio.open_connection(address, port), CONNECT_TIMEOUT_S),
            )
        except OSError as error:
            self._send(connection_id, CLOSE, repr(error).encode())
        else:
            self._send(connection_id, OPEN)

    async def _receive(self) -> None:
        try:
            with contextlib.suppress(EOFError):
                while True:
                    connection_id, kind, length = HEADER.unpack(await self._frames.readexactly(HEADER.size))
                    self._handle(connection_id, kind, await self._frames.readexactly(length))
        finally:
            for connection_id in list(self._writers):
                self._handle(connection_id, CLOSE, b"the relay has ended")

    def _handle(self, connection_id: int, kind: int, payload: bytes) -> None:
        """Handle one frame. Both ends use this method."""
        # The first frame for a connection that `dial` waits for is the response: OPEN, or CLOSE with an error.
        if (opened := self._opening.get(connection_id)) and not opened.done():
            opened.set_result(payload.decode())
        if kind == OPEN and payload:  # on the far end: a request to connect
            self._spawn(self._connect(connection_id, *payload.decode().split()))
        elif connection_id not in self._writers:  # this end has already closed the connection
            if kind == OPEN:  # the caller has given up meanwhile
                self._send(connection_id, CLOSE)
        elif kind == DATA:
            self._writers[connection_id].write(payload)
        elif kind == CLOSE:
            self._writers.pop(connection_id).close()


async def main() -> None:
    """Serve until standard input ends."""
    raise_limit()  # each client has a connection
    loop, frames = asyncio.get_running_loop(), asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(frames), sys.stdin)
    output, _ = await loop.connect_write_pipe(asyncio.Protocol, sys.stdout)
    await Relay(frames, output.write).receiver


if __name__ == "__main__":
    asyncio.run(main())
