"""A one-node server without sockets or files, for tests and fuzzers that send it bytes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, cast

from splitbrain.raft.founding import first_config_of
from splitbrain.raft.http import HttpFront
from splitbrain.raft.server import Server
from splitbrain.raft.settings import load

_TURNS_MAX = 20  # of the event loop; a request that has no response by then is a watch, or incomplete


class MemoryDisk:
    """A `raft.wal.Disk` whose files are a dictionary."""

    def __init__(self, files: Mapping[str, bytes] | None = None) -> None:
        self.files = dict(files or {})

    def names(self) -> list[str]:
        """List the files."""
        return sorted(self.files)

    def read(self, name: str) -> bytes:
        """Read a whole file."""
        return self.files[name]

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, which need not exist."""
        self.files[name] = self.files.get(name, b"") + data

    def reserve(self, name: str, size: int) -> bool:
        """Decline to preallocate."""
        del name, size
        return False

    def sync(self, name: str) -> None:
        """Do nothing: every write is durable."""

    def sync_names(self) -> None:
        """Do nothing: every name is durable."""

    def rename(self, old: str, new: str) -> None:
        """Rename a file."""
        self.files[new] = self.files.pop(old)

    def truncate(self, name: str, size: int) -> None:
        """Shorten a file."""
        self.files[name] = self.files[name][:size]

    def remove(self, name: str) -> None:
        """Remove a file."""
        del self.files[name]

    def close(self) -> None:
        """Do nothing: the files stay for the next server."""


class MemoryTransport:
    """An asyncio transport that collects what is written.

    Attributes:
        stalled: the client reads nothing, so everything written counts as buffered.
    """

    def __init__(self, *, stalled: bool = False) -> None:
        self.written = bytearray()
        self.closed = False
        self.reading = True
        self.stalled = stalled

    def write(self, data: bytes) -> None:
        """Collect the bytes."""
        self.written += data

    def get_write_buffer_size(self) -> int:
        """Count the bytes that the client has not read."""
        return len(self.written) if self.stalled else 0

    def close(self) -> None:
        """Close the connection."""
        self.closed = True

    def abort(self) -> None:
        """Close the connection and drop the unread bytes."""
        self.closed = True
        self.written.clear()

    def is_closing(self) -> bool:
        """Report whether the connection was closed."""
        return self.closed

    def get_extra_info(self, name: str) -> None:
        """Report that there is no socket and no TLS."""

    def pause_reading(self) -> None:
        """Note that the server wants no more bytes."""
        self.reading = False

    def resume_reading(self) -> None:
        """Note that the server wants more bytes."""
        self.reading = True


class _InlineWorker:
    def submit(self, job: Callable[[], None], then: Callable[[BaseException | None], None]) -> None:
        job()
        asyncio.get_running_loop().call_soon(then, None)

    def close(self) -> None:
        pass


class MemoryServer(Server):
    """The real server, with `exchange` in the place of its listening sockets."""

    front: HttpFront | None = None
    _skipped_us = 0

    def now_us(self) -> int:
        """Monotonic time, with the skipped election timeout."""
        return super().now_us() + self._skipped_us

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> asyncio.TimerHandle:
        """Call back once; the first timer, which is the election timeout, fires at once."""
        if not self._skipped_us:
            self._skipped_us, delay_us = delay_us, 0
        return super().call_later(delay_us, callback, *args)

    async def _listen(self, stack: contextlib.AsyncExitStack) -> None:
        self.front = HttpFront(self)
        stack.callback(self.front.close)

    def _update_peers(self, addresses: Any) -> None:
        """Dial no peer, whatever address a request adds."""
        del addresses
        self._addresses = {self.settings.name: [self.settings.me]}

    async def exchange(self, data: bytes) -> bytes:
        """Send bytes on a new connection, and return what the server writes without waiting for a timer."""
        assert self.front is not None
        connection, transport = self.front.http1.connection(), MemoryTransport()
        connection.connection_made(cast("asyncio.Transport", transport))
        if data:
            connection.data_received(data)
        for _ in range(_TURNS_MAX):
            await asyncio.sleep(0)
            if transport.closed or connection.is_idle:
                break
        connection.connection_lost(None)
        return bytes(transport.written)


_SETTINGS = load(["--name", "n1", "--data-dir", "unused", "--member", "n1=1,2"], {})


@contextlib.asynccontextmanager
async def serving(disk: MemoryDisk | None = None) -> AsyncIterator[MemoryServer]:
    """Run a server that leads and has applied its log. Whatever ended it is raised at the exit."""
    server = MemoryServer(_SETTINGS, disk=disk or MemoryDisk(), worker=_InlineWorker)
    task = asyncio.create_task(server.run())
    try:
        while not task.done() and not _is_ready(server):
            if server.front is not None and server.node.core.blank_id:
                server.node.found(first_config_of({"n1": server.node.core.blank_id}))
            await asyncio.sleep(0)
        if task.done():
            task.result()
        yield server
    finally:
        server.stop()
        await task


def _is_ready(server: MemoryServer) -> bool:
    if server.front is None:
        return False
    status = server.node.status()
    return status.role == "leader" and status.applied_index == status.last_index
