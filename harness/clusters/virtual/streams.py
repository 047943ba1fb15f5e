"""asyncio streams from the harness into a virtual cluster: to the port of a node, and to the clients' process."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import select
import subprocess
from typing import Any

from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.clusters.virtual.connection import End
from splitbrain.harness.clusters.virtual.host import Host
from splitbrain.harness.clusters.virtual.internet import Interface

#: The clients' process must not block on a full pipe, from which it would wake while the harness reads.
PIPE_BYTES = 1 << 20


async def dial(source: Interface, target: Interface, port: int) -> Connection:
    """Connect to a host, or raise `OSError`."""
    end = _StreamEnd(source, target, port)
    end.connect(target)
    try:
        await end.established
    except BaseException:
        end.close()
        raise
    return Connection(end.reader, asyncio.StreamWriter(end, end.protocol, end.reader, source.internet.loop))


class _StreamEnd(End, asyncio.Transport):
    """The harness's end of a TCP connection."""

    def __init__(self, source: Interface, target: Interface, port: int) -> None:
        End.__init__(self, source, (source.address, source.free_port()), (target.address, port))
        asyncio.Transport.__init__(self)
        self.established = source.internet.loop.create_future()
        self.reader = asyncio.StreamReader()
        self.protocol = asyncio.StreamReaderProtocol(self.reader)

    def on_established(self) -> None:
        if not self.established.done():
            self.established.set_result(None)

    def on_data(self, item: bytes | None) -> None:
        if item is None:
            self.reader.feed_eof()
        else:
            self.reader.feed_data(item)

    def on_error(self, error: OSError) -> None:
        (self.reader if self.established.done() else self.established).set_exception(error)

    def write(self, data: Any) -> None:
        if self.is_open:
            self.send(bytes(data))

    def is_closing(self) -> bool:
        return not self.is_open

    def close(self) -> None:
        if self.is_open and self.is_established:
            self.send(None)
        self.mark_closed()

    abort = close


class HostProcess:
    """A program on a host, with pipes; a `harness.clusters.real.machines.PipedProcess` that is its own `stdin`."""

    def __init__(self, host: Host, process: subprocess.Popen[bytes], line_bytes_max: int) -> None:
        assert process.stdin is not None, "it was started with pipes"
        assert process.stdout is not None, "it was started with pipes"
        self.stdin, self.stdout, self.pid = self, asyncio.StreamReader(line_bytes_max), process.pid
        self._host, self._process, self._input, self._output = host, process, process.stdin, process.stdout
        self._unwritten = bytearray()
        for pipe in (self._input, self._output):
            os.set_blocking(pipe.fileno(), False)
        with contextlib.suppress(OSError):
            fcntl.fcntl(self._output, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        host.interface.watch(self._input, self._flush, select.EPOLLOUT)
        host.interface.watch(self._output, self._read)
        host.on_exit = self.stdout.feed_eof

    @property
    def returncode(self) -> int | None:
        """The exit code; None while it runs."""
        return self._process.returncode

    async def wait(self) -> None:
        """Wait for a program that has ended or was killed."""
        self._host.terminate()

    def is_closing(self) -> bool:
        """Return whether it takes no more input."""
        return self.returncode is not None

    def write(self, data: bytes) -> None:
        """Write to its standard input."""
        self._unwritten += data
        self._flush(0)

    def _flush(self, _events: int) -> None:
        if self._unwritten and not self.is_closing() and (count := self._input.write(self._unwritten)):
            del self._unwritten[:count]
            self._host.wake(0)

    def _read(self, _events: int) -> None:
        while data := self._output.read(1 << 16):
            self.stdout.feed_data(data)
            if len(data) > select.PIPE_BUF:
                self._host.wake(0)
