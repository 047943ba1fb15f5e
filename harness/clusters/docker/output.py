"""Copies the output of containers into the nodes' log files, on the clusters `docker` and `compose`.

The engine's own logs are rotated, and some logging drivers keep none. So the harness attaches to each container, as
`docker attach` does. Such an *attachment* gets every byte if it is made before the container starts. It ends when the
container stops, so each start needs a new one.
"""

from __future__ import annotations

import contextlib
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from docker.models.containers import Container
from docker.types import CancellableStream

from splitbrain.harness.clusters.docker.engine import (
    CALL_TIMEOUT_S,
    ENGINE_ERRORS,
    error_summary,
)
from splitbrain.harness.clusters.real.machines import Machines

QUIET_S = 0.2  # after this long without output, we assume that no more is in transit
DRAIN_S_MAX = 2.0
_FRAME_HEADER = struct.Struct(">4xI")  # the stream's number and padding, which are skipped, and the length
_LINE_BYTES_MAX = 64 << 10
#: What copying raises if the connection breaks, the disk fails, or a frame is truncated.
_COPY_ERRORS: tuple[type[Exception], ...] = (*ENGINE_ERRORS, struct.error)


class Outputs:
    """The attachments of one run. The methods block, so they are called in threads."""

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self._attachments: dict[str, _Attachment] = {}

    def attach(self, name: str, container: Container) -> None:
        """Append a container's output to the log of this name, from now until it stops."""
        self.drain(name)
        self._detach(name, is_running=False)
        self._attachments[name] = _Attachment(container, self._machines.log_file(name))

    def is_attached(self, name: str) -> bool:
        """Return whether a container's output is still being copied."""
        return name in self._attachments and self._attachments[name].is_open

    def drain(self, *names: str) -> None:
        """Wait until what these containers have written is in their logs."""
        started_s = time.monotonic()
        for attachment in filter(None, map(self._attachments.get, names)):
            attachment.drain(started_s)

    def close(self) -> None:
        """Complete the logs, and mark each node whose output was not all received."""
        self.drain(*self._attachments)
        for name in list(self._attachments):
            self._detach(name, is_running=name in self._machines.nodes and self._machines.nodes[name].is_up)

    def _detach(self, name: str, *, is_running: bool) -> None:
        attachment = self._attachments.pop(name, None)
        if attachment and (error := attachment.close(is_running=is_running)) and name in self._machines.nodes:
            self._machines.nodes[name].log_error = error


class _Attachment:
    """A connection to one container's output, and the thread that copies it to a log file."""

    def __init__(self, container: Container, log: Path) -> None:
        assert container.client is not None, "it came from an engine"
        api = container.client.api
        log.touch()
        # The SDK's `attach` reads past its own buffer, and so loses output that arrives together with the headers.
        self._response = api.post(
            f"{api.base_url}/v{api.api_version}/containers/{container.id}/attach",
            params={"stream": 1, "stdout": 1, "stderr": 1},
            stream=True,
            timeout=(CALL_TIMEOUT_S, None),
        )
        self._response.raise_for_status()
        chunks = _read_chunks(self._response.raw, has_terminal=container.attrs["Config"].get("Tty", False))
        self._stream = CancellableStream(chunks, self._response)
        self._error = ""
        self._last_output_s = 0.0
        self._thread = threading.Thread(target=self._copy, args=(chunks, log), daemon=True)
        self._thread.start()

    @property
    def is_open(self) -> bool:
        """Whether more output can arrive."""
        return self._thread.is_alive()

    def _copy(self, chunks: Iterator[bytes], log: Path) -> None:
        try:
            with self._response, log.open("ab") as file:
                for chunk in chunks:
                    file.write(chunk)
                    file.flush()
                    self._last_output_s = time.monotonic()
        except _COPY_ERRORS as error:  # `close` returns it
            self._error = error_summary(error)

    def drain(self, started_s: float) -> None:
        """Wait until the output ends or pauses for `QUIET_S`, but at most until `DRAIN_S_MAX` after `started_s`."""
        while self.is_open:
            until_s = min(max(started_s, self._last_output_s) + QUIET_S, started_s + DRAIN_S_MAX)
            if (left_s := until_s - time.monotonic()) <= 0:
                return
            self._thread.join(left_s)

    def close(self, *, is_running: bool) -> str:
        """Stop copying; return why output was lost, or ""."""
        if not self.is_open:
            return self._error or ("the engine closed the connection" if is_running else "")
        # Closing fails if the stream has just ended, and over ssh, where the stream ends with the SDK's client.
        with contextlib.suppress(*ENGINE_ERRORS, AttributeError):
            self._stream.close()
        self._thread.join(DRAIN_S_MAX)
        return ""


def _read_chunks(stream: Any, *, has_terminal: bool) -> Iterator[bytes]:
    """Yield the output as it arrives. Without a terminal, the engine sends it in frames."""
    if has_terminal:
        yield from iter(lambda: stream.readline(_LINE_BYTES_MAX), b"")
        return
    while header := stream.read(_FRAME_HEADER.size):
        yield stream.read(*_FRAME_HEADER.unpack(header))
