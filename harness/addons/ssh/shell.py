"""Persistent shells on a host, so that a command costs one round trip instead of a new ssh session.

Rules of this module
    1. A shell runs one command at a time, and has one borrower at a time (`Shells.borrow`).
    2. A command's output on both streams ends with a marker line, which is unique to the shell. After a timeout, the
       shell is closed.
    3. Input is text, passed as a here-document. Any part that the command does not read is discarded.
"""

from __future__ import annotations

import contextlib
import shlex
import threading
import uuid
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple


class Answer(NamedTuple):
    """The exit code, standard output and standard error of a command."""

    code: int
    out: bytes
    error: bytes


class Shell:
    """A shell at the other end of a channel."""

    def __init__(self, channel: Any) -> None:
        self._channel = channel
        self._mark = f"end-{uuid.uuid4().hex}"
        self._leftovers = {"out": b"", "error": b""}  # bytes received after the previous marker

    @property
    def is_usable(self) -> bool:
        """Whether the shell is still running."""
        return not self._channel.closed and not self._channel.exit_status_ready()

    def ask(self, command: str, stdin: str = "") -> Answer:
        """Run a command, and wait for its result.

        Raises:
            TimeoutError: it took too long.
            EOFError: the shell or the connection ended meanwhile.
            OSError: likewise.
        """
        # The here-document ends with the marker on a line of its own, so add a newline (chr(10)) if one is missing.
        heredoc = f"<<'{self._mark}'\n{stdin}{'' if stdin.endswith(chr(10)) or not stdin else chr(10)}{self._mark}\n"
        print_markers = (
            f"code=$?; printf '\\n%s %s\\n' {self._mark} $code; printf '\\n%s \\n' {self._mark} >&2\n"
        )
        self._channel.sendall(f"sh -c {shlex.quote(command)} {heredoc}{print_markers}".encode())
        out, exit_code = self._read_to_marker("out", self._channel.recv)
        error, _ = self._read_to_marker("error", self._channel.recv_stderr)
        return Answer(int(exit_code), out, error)

    def _read_to_marker(self, stream: str, receive: Callable[[int], bytes]) -> tuple[bytes, bytes]:
        """Read a stream up to the marker; return the output before it, and the rest of the marker's line."""
        marker = f"\n{self._mark} ".encode()
        received = bytearray(self._leftovers[stream])
        search_from = 0
        # Read until the marker and the end of its line have arrived.
        while (position := received.find(marker, search_from)) < 0 or b"\n" not in received[position + 1 :]:
            # Do not search old data again, except for its end: the marker may be split between two reads.
            search_from = max(0, len(received) - len(marker)) if position < 0 else position
            if not (part := receive(1 << 16)):
                raise EOFError("the shell has ended")
            received += part
        line, _, rest = bytes(received[position + len(marker) :]).partition(b"\n")
        self._leftovers[stream] = rest
        return bytes(received[:position]), line

    def close(self) -> None:
        self._channel.close()


class Shells:
    """The shells of one host and one user. They are opened on demand, and one idle shell is kept."""

    def __init__(self, open_channel: Callable[[], Any]) -> None:
        self._open_channel = open_channel
        self._idle: Shell | None = None
        self._lock = threading.Lock()

    @contextlib.contextmanager
    def borrow(self) -> Iterator[Shell]:
        """Lend a shell for one command, and close it if that raises."""
        shell = self._swap(None)
        if shell is None or not shell.is_usable:
            shell = Shell(self._open_channel())
        try:
            yield shell
        except BaseException:
            shell.close()
            raise
        if (other := self._swap(shell)) is not None:
            other.close()

    def _swap(self, shell: Shell | None) -> Shell | None:
        """Replace the idle shell, and return the previous one."""
        with self._lock:
            previous, self._idle = self._idle, shell
            return previous
