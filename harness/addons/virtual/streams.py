"""asyncio streams from the harness into a virtual cluster: to the port of a node, and to the clients' process.

The processes of a host (a simulated machine) run only in *steps*, and are stopped in between. To keep runs
deterministic, the harness reads and writes only between steps. `Host.wake` requests the next step.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import select
import subprocess
from typing import Any

from splitbrain.harness.addons.virtual.host import Host
from splitbrain.harness.addons.virtual.net import connection
from splitbrain.harness.addons.virtual.net.internet import Interface
from splitbrain.harness.addons.virtual.net.options import INT_MAX, Options
from splitbrain.harness.clusters.real.http import Connection
from splitbrain.harness.sim.kernel.failures import os_error

#: The size of the clients' output pipe. If the process blocked on a full pipe, a read would wake it outside a step.
PIPE_BYTES = 1 << 20


async def dial(source: Interface, target: Interface, port: int) -> Connection:
    """Open a simulated TCP connection from one host to a port of another, or raise `OSError`."""
    transport = _Transport(source, target, port)
    try:
        await transport.established
    except BaseException:
        transport.close()
        raise
    writer = asyncio.StreamWriter(transport, transport.protocol, transport.reader, source.internet.loop)
    return Connection(transport.reader, writer)


class _Transport(asyncio.Transport):
    """The harness's end of a simulated TCP connection. Writes never block, and input is read at once."""

    def __init__(self, source: Interface, target: Interface, port: int) -> None:
        super().__init__()
        self.established = source.internet.loop.create_future()
        self.reader = asyncio.StreamReader()
        self.protocol = asyncio.StreamReaderProtocol(self.reader)
        self._end = connection.Connection(source, Options(no_delay=True, send_buffer=INT_MAX))
        self._end.on_events = self._on_events
        remote = target.address, port
        self._end.connect(target, (source.address, source.tcp_ports.free_port(remote)), remote)

    def _on_events(self, _events: int) -> None:
        end = self._end
        if end.unread:
            self.reader.feed_data(bytes(end.unread))
            end.unread.clear()
        if end.has_peer_finished:
            self.reader.feed_eof()
        elif end.error:
            waiter = self.reader if self.established.done() else self.established
            waiter.set_exception(os_error(end.error))
        elif not self.established.done():
            self.established.set_result(None)

    def write(self, data: Any) -> None:
        if self._end.sender is not None and not self.is_closing():
            self._end.sender.write(bytes(data))

    def is_closing(self) -> bool:
        return self._end.is_write_shut

    def close(self) -> None:
        self._end.close()

    abort = close


class HostProcess:
    """A program on a host, with pipes; a `harness.clusters.real.machines.PipedProcess`.

    `stdin` is this object itself, which has the `write` and `is_closing` of a stream writer.
    """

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
        host.after_step = self._exchange
        host.on_exit = self.stdout.feed_eof

    @property
    def returncode(self) -> int | None:
        """The exit code; None while it runs."""
        return self._process.returncode

    async def wait(self) -> None:
        """Reap the tracer of a program that has already ended or was killed."""
        self._host.terminate()

    def is_closing(self) -> bool:
        """Return whether it takes no more input."""
        return self.returncode is not None

    def write(self, data: bytes) -> None:
        """Write to its standard input."""
        self._unwritten += data
        self._flush()

    def _flush(self) -> None:
        if not self._unwritten or self.is_closing():
            return
        with contextlib.suppress(BrokenPipeError):  # the host reports the exit
            if count := self._input.write(self._unwritten):
                del self._unwritten[:count]
                self._host.wake(0)

    def _exchange(self) -> None:
        """Write pending input to the program, and pass its output to `stdout`. Called after each step."""
        self._flush()
        while data := self._output.read(1 << 16):
            self.stdout.feed_data(data)
            if len(data) <= select.PIPE_BUF:
                break
            self._host.wake(0)  # the program may have been waiting for room in the pipe
