"""Carries TCP connections over one pair of pipes, into a network that the harness cannot reach.

`python -m splitbrain.nemesis.linux.relay` is the far end. A frame has a connection number, a kind, a length and a
payload. `OPEN` names an address, and is answered by `OPEN` or by `CLOSE` with the error, so that a refused connection
is never mistaken for one that broke. Each side has one request or response in flight, so there is no flow control.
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

HEADER = struct.Struct(">LBL")
OPEN, DATA, CLOSE = range(3)
CHUNK_BYTES = 1 << 16
CONNECT_TIMEOUT_S = 10.0

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Relay:
    """One end, which reads the other's frames and writes its own."""

    def __init__(self, frames: asyncio.StreamReader, write: Callable[[bytes], object]) -> None:
        self._frames, self._write = frames, write
        self._numbers = itertools.count()
        self._writers: dict[int, asyncio.StreamWriter] = {}
        self._opening: dict[int, asyncio.Future[str]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.receiver = asyncio.create_task(self._receive())

    async def dial(self, address: str, port: int) -> Streams:
        """Open a connection from the other end, or raise `OSError`."""
        if self.receiver.done():
            raise ConnectionError("the relay has ended")
        number = next(self._numbers)
        ours, callers = socket.socketpair()
        try:
            self._attach(number, await asyncio.open_connection(sock=ours))
            opened = self._opening[number] = asyncio.get_running_loop().create_future()
            self._send(number, OPEN, f"{address} {port}".encode())
            if not (error := await asyncio.wait_for(opened, 2 * CONNECT_TIMEOUT_S)):
                return await asyncio.open_connection(sock=callers)
        except BaseException:
            callers.close()
            raise
        finally:
            self._opening.pop(number, None)
        callers.close()
        raise ConnectionError(error)

    def _send(self, number: int, kind: int, payload: bytes = b"") -> None:
        self._write(HEADER.pack(number, kind, len(payload)) + payload)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def _attach(self, number: int, streams: Streams) -> None:
        self._writers[number] = streams[1]
        self._spawn(self._forward(number, streams[0]))

    async def _forward(self, number: int, reader: asyncio.StreamReader) -> None:
        with contextlib.suppress(OSError):
            while chunk := await reader.read(CHUNK_BYTES):
                self._send(number, DATA, chunk)
        if writer := self._writers.pop(number, None):
            writer.close()
            self._send(number, CLOSE)

    async def _connect(self, number: int, address: str, port: str) -> None:
        try:
            self._attach(
                number, await asyncio.wait_for(asyncio.open_connection(address, port), CONNECT_TIMEOUT_S)
            )
        except OSError as error:
            self._send(number, CLOSE, repr(error).encode())
        else:
            self._send(number, OPEN)

    async def _receive(self) -> None:
        try:
            with contextlib.suppress(EOFError):
                while True:
                    number, kind, length = HEADER.unpack(await self._frames.readexactly(HEADER.size))
                    self._handle(number, kind, await self._frames.readexactly(length))
        finally:
            for number in list(self._writers):
                self._handle(number, CLOSE, b"the relay has ended")

    def _handle(self, number: int, kind: int, payload: bytes) -> None:
        if (opened := self._opening.get(number)) and not opened.done():
            opened.set_result(payload.decode())
        if kind == OPEN and payload:
            self._spawn(self._connect(number, *payload.decode().split()))
        elif number not in self._writers:
            if kind == OPEN:  # the caller has given up meanwhile
                self._send(number, CLOSE)
        elif kind == DATA:
            self._writers[number].write(payload)
        elif kind == CLOSE:
            self._writers.pop(number).close()


async def main() -> None:
    """Serve until standard input ends."""
    loop, frames = asyncio.get_running_loop(), asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(frames), sys.stdin)
    output, _ = await loop.connect_write_pipe(asyncio.Protocol, sys.stdout)
    await Relay(frames, output.write).receiver


if __name__ == "__main__":
    asyncio.run(main())
