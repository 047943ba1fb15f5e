"""Clients in any language: programs that exchange JSON lines on standard input and output (docs/adapters.md).

One process is one connection. `ProgramAdapter` translates its responses into the returns and exceptions of any other
adapter, so the outcomes of `harness.definition.drivers.contract` apply unchanged. A process that is late, exits or
breaks the protocol has an unknown outcome; it is then closed, which kills it and its children.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.definition.drivers.contract import Aborted, Node, Refused, System, time_left_s

START_TIMEOUT_S = 30.0
GRACE_S = 0.5  # extra time after a request's timeout, in which the program can report the timeout itself
EXIT_TIMEOUT_S = 0.2  # how long a program may take to exit after its input is closed
LINE_BYTES_MAX = 32 << 20
CHUNK_BYTES = 1 << 16


class ClientProgramError(Exception):
    """A client program did not start, exited, or broke the protocol."""


class UnknownOutcome(Exception):
    """A client program responded with `info`."""


class Mismatch(Exception):
    """A client program reported that the condition of an operation did not hold."""


@dataclass(frozen=True, slots=True)
class Response:
    """A line from a client program."""

    id: int
    type: Literal["ok", "fail", "info"]
    value: Any = None
    error: str | None = None
    refused: bool = False


class ClientProcess:
    """One process of a client program, which has at most one pending request."""

    def __init__(self, command: Sequence[str]) -> None:
        try:
            self._process = subprocess.Popen(  # noqa: S603 - the adapter's command line
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
            )
        except OSError as error:
            raise ClientProgramError(f"{command[0]} cannot be started ({error.strerror})") from None
        assert self._process.stdin is not None, "a pipe was asked for"
        assert self._process.stdout is not None, "a pipe was asked for"
        self._input, self._output = self._process.stdin, self._process.stdout
        os.set_blocking(self._input.fileno(), False)
        self._unsent, self._unread = bytearray(), bytearray()
        self._id = 0
        self.pending_since_s: float | None = (
            None  # when the unanswered request was sent; None if there is none
        )

    def send(self, f: str, timeout_s: float, **fields: Any) -> None:
        """Queue a request; `receive` writes it."""
        self._id += 1
        request = {"id": self._id, "f": f, **fields, "timeout_ms": max(1, round(timeout_s * 1000))}
        self._unsent += json.dumps(request).encode() + b"\n"
        self.pending_since_s = time.monotonic()

    def receive(self, timeout_s: float) -> Response:
        """Wait for the response to the pending request; after a `TimeoutError`, this may be called again."""
        deadline_s = time.monotonic() + timeout_s
        while (response := _parse(self._read_line(deadline_s))) is None:
            pass
        if response.id != self._id:
            raise ClientProgramError(f"the response has the id {response.id}, but the request has {self._id}")
        self.pending_since_s = None
        return response

    def _read_line(self, deadline_s: float) -> bytes:
        searched = 0
        while (end := self._unread.find(b"\n", searched)) < 0:
            if (searched := len(self._unread)) > LINE_BYTES_MAX:
                raise ClientProgramError(f"a line of its output is longer than {LINE_BYTES_MAX >> 20} MB")
            if (left_s := deadline_s - time.monotonic()) <= 0:
                raise TimeoutError("the client program did not respond")
            self._transfer(left_s)
        line = bytes(self._unread[:end])
        del self._unread[: end + 1]
        return line

    def _transfer(self, timeout_s: float) -> None:
        """Wait until a pipe is ready, and then write pending input or read available output."""
        poll = select.poll()
        poll.register(self._output, select.POLLIN)
        if self._unsent:
            poll.register(self._input, select.POLLOUT)
        for descriptor, _ in poll.poll(timeout_s * 1000):
            if descriptor == self._input.fileno():
                try:
                    del self._unsent[: os.write(descriptor, self._unsent)]
                except BrokenPipeError:
                    self._unsent.clear()
            elif chunk := os.read(descriptor, CHUNK_BYTES):
                self._unread += chunk
            else:
                self.close()
                raise ClientProgramError(
                    f"it exited with code {self._process.returncode} before it responded"
                )

    def kill(self) -> None:
        """Send SIGKILL to the process and its children."""
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def close(self) -> None:
        """End its input, give it a moment to exit, and then kill and reap it."""
        if self._input.closed:
            return
        self._input.close()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)
        self.kill()
        self._process.wait()
        self._output.close()


def _parse(line: bytes) -> Response | None:
    """Return the response on a line, or log the line and return None if it is other output, such as a library's.

    A line counts as a response if it is a JSON object that has an `id` or the `type` of an outcome.
    """
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError):
        fields = None
    if not isinstance(fields, dict) or (
        "id" not in fields and fields.get("type") not in ("ok", "fail", "info")
    ):
        sys.stderr.write(mask(line.decode(errors="replace")) + "\n")
        return None
    import msgspec  # noqa: PLC0415 - it would delay the clients of all other adapters

    try:
        return msgspec.convert(fields, Response)
    except msgspec.ValidationError as error:
        raise ClientProgramError(f"its response is malformed ({error})") from None


class ProgramAdapter(System):
    """The client side of a system that has a `client_command`.

    A call of a method that is not defined here, such as `read`, is sent to the program as an operation.

    Args:
        system: the user's adapter.
        command: its `client_command`, with the program located.
    """

    def __init__(self, system: System, command: Sequence[str]) -> None:
        self.port, self.status_timeout_s = system.port, system.status_timeout_s
        self._command = command
        self._lock = threading.Lock()
        self._processes: set[ClientProcess] = set()
        # Processes that have not connected yet, by node address. A program may need longer to start than an operation
        # may take, so such a process is kept for the next attempt.
        self._unconnected: dict[str, list[ClientProcess]] = {}
        self._monitors: dict[str, ClientProcess] = {}  # the process that polls each node's status, by address

    def connect(self, node: Node, timeout_s: float) -> ClientProcess:
        """Return a process that has connected to the node."""
        process, response = self._handshake(node, timeout_s, min(timeout_s, time_left_s()))
        if response is not None and response.type == "ok":
            return process
        with self._lock:
            self._unconnected[node.address].append(process)
        raise ConnectionError(response.error if response else "the client program has not connected yet")

    def check(self, node: Node) -> None:
        """Raise `ClientProgramError` unless the program starts and responds; the node need not be ready."""
        self.close(self._handshake(node, self.status_timeout_s, START_TIMEOUT_S)[0])

    def _handshake(
        self, node: Node, timeout_s: float, wait_s: float
    ) -> tuple[ClientProcess, Response | None]:
        """Start or reuse a process, and return it with its response to `connect`; the response is None if it is late.

        `timeout_s` is the timeout that the program is told to use, and `wait_s` is how long this call waits for it.
        """
        with self._lock:
            waiting = self._unconnected.setdefault(node.address, [])
            process = waiting.pop() if waiting else ClientProcess(self._command)
            self._processes.add(process)
        if process.pending_since_s is None:
            nodes = {**node.nodes, node.name: node.address}
            process.send(
                "connect", timeout_s, node=node.name, address=node.address, port=self.port, nodes=nodes
            )
        try:
            with contextlib.suppress(TimeoutError):
                return process, process.receive(wait_s)
            # There is no response yet. The process may still be starting, so keep it until `START_TIMEOUT_S`.
            if time.monotonic() - (process.pending_since_s or 0) < START_TIMEOUT_S:
                return process, None
        except ClientProgramError:
            self.close(process)
            raise
        self.close(process)
        raise ClientProgramError(
            f"it did not respond to connect within {START_TIMEOUT_S:g} s, or did not flush the line"
        )

    def close(self, connection: ClientProcess) -> None:
        """End a process."""
        connection.close()
        with self._lock:
            self._processes.discard(connection)

    def kill_all(self) -> None:
        """Kill every process, also those in the middle of an operation."""
        with self._lock:
            for process in self._processes:
                process.kill()

    def leads(self, node: Node) -> int | bool:
        """Return the term or True if the node is the leader, and otherwise False; a dedicated process asks it."""
        if node.address not in self._monitors:
            self._monitors[node.address] = self.connect(node, self.status_timeout_s)
        process = self._monitors[node.address]
        process.send("leads", self.status_timeout_s)
        try:
            response = process.receive(self.status_timeout_s + GRACE_S)
        except (TimeoutError, ClientProgramError):
            self.close(self._monitors.pop(node.address))
            raise
        if response.type != "ok":
            self.close(self._monitors.pop(node.address))
            raise ConnectionError(response.error)
        term: int | bool = response.value
        return term

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name.startswith("_"):
            raise AttributeError(name)
        return functools.partial(self._perform, name)

    def _perform(self, f: str, process: ClientProcess, key: Any, *arguments: Any) -> Any:
        timeout_s = time_left_s()
        process.send(f, timeout_s, key=key, args=arguments)
        response = process.receive(timeout_s + GRACE_S)
        if response.type == "ok":
            return response.value
        if response.type == "info":
            raise UnknownOutcome(response.error or "")
        if response.error == "mismatch":
            raise Mismatch
        raise (Refused if response.refused else Aborted)(response.error or "")
