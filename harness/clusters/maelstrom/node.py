"""One life of a node: a process, its pipes, and what it said last.

Rules of this module
    1. Nothing here waits for ever: a full pipe keeps its rest in `_unwritten`, and every wait has an end.
    2. `end` kills the whole family of the process, which is a session of its own.
"""

from __future__ import annotations

import contextlib
import errno
import os
import shlex
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.clusters.maelstrom.idle import State, Watch
from splitbrain.harness.config.credentials.masking import read_tail
from splitbrain.harness.errors import ConfigError, CutShort

PART_BYTES = 1 << 16
LINE_BYTES_MAX = 1 << 26
UNWRITTEN_BYTES_MAX = 1 << 28
LOG_BYTES_MAX = 1 << 26  # of standard error; a longer log keeps its first and last `LOG_BYTES_KEPT`
LOG_BYTES_KEPT = 1 << 20
LOG_CUT = b"\nsplitbrain: this log exceeded 64 MiB, and lines were dropped here\n"
QUIET_S = 0.005  # where one cannot look into a process, it is idle after so long without a word
ENDED_LOOKS = 32  # a process that has ended looks busy: it is asked for every so many looks
WORDS_LINES = 12
WORDS_BYTES = 4096
KILL_S = 5.0


class NodeProcess:
    """A node's process. It runs under `wrapper`, if that is given, which inherits the descriptor `wrapper_fd`.

    Attributes:
        input_bytes: how much has been written to its standard input.
        pid: of the process, and of its group.
        stdout: the descriptor to wait at.
        log: the file with its standard error.
        last: the last line that it wrote to standard output.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        log: Path,
        wrapper: Sequence[str] = (),
        wrapper_fd: int | None = None,
    ) -> None:
        self.name = name
        self.input_bytes = 0
        self.log = log
        self.last = b""
        self._unread = bytearray()
        self._unwritten = bytearray()
        self._watch: Watch | None = None
        self._looks = 0
        self._heard_s = time.monotonic()
        self._process = _started(name, command, log, wrapper, wrapper_fd)
        self.pid = self._process.pid
        assert self._process.stdin is not None, "asked for"
        assert self._process.stdout is not None, "asked for"
        self.stdin = self._process.stdin.fileno()
        self.stdout = self._process.stdout.fileno()
        os.set_blocking(self.stdin, False)
        os.set_blocking(self.stdout, False)

    def write(self, line: bytes) -> None:
        """Put a line on its standard input; one that no longer reads is found out by `ended`."""
        self._heard_s = time.monotonic()
        self._unwritten += line
        if not self.flush() and len(self._unwritten) > UNWRITTEN_BYTES_MAX:
            raise CutShort(f"{self.name} does not read its standard input; read it line by line")

    def flush(self) -> bool:
        """Write what did not fit before; whether nothing is left."""
        while self._unwritten:
            try:
                sent = os.write(self.stdin, self._unwritten[:PART_BYTES])
            except BlockingIOError:
                return False
            except BrokenPipeError:
                sent = len(self._unwritten)
            self.input_bytes += sent
            del self._unwritten[:sent]
        return True

    def read_output(self) -> int:
        """Empty the pipe of its standard output into a buffer for `lines`; return how many bytes that were."""
        before = len(self._unread)
        with contextlib.suppress(BlockingIOError):
            while len(self._unread) <= LINE_BYTES_MAX:
                part = os.read(self.stdout, PART_BYTES)
                self._unread += part
                if len(part) < PART_BYTES:
                    break
        if len(self._unread) > before:
            self._heard_s = time.monotonic()
        return len(self._unread) - before

    def lines(self) -> list[bytes]:
        """Return the whole lines that it has written since the last call; an overlong one is returned cut off."""
        self.read_output()
        end = self._unread.rfind(b"\n") + 1
        if not end and len(self._unread) > LINE_BYTES_MAX:
            end = len(self._unread)
        lines = [line for line in bytes(self._unread[:end]).split(b"\n") if line.strip()]
        del self._unread[:end]
        if lines:
            self.last = lines[-1]
        return lines

    def state(self) -> State:
        """What it does now; see `harness.clusters.maelstrom.idle`."""
        if self._watch is None:
            self._watch = Watch(self._process.pid)
        if self._watch.can_look:
            state = self._watch.look()
            self._looks += 1
            is_gone = state is State.BUSY and self._looks % ENDED_LOOKS == 0 and self.ended() is not None
            return State.GONE if is_gone else state
        if self.ended() is not None:
            return State.GONE
        return State.BUSY if time.monotonic() - self._heard_s < QUIET_S else State.TIMED

    @property
    def has_one_thread(self) -> bool:
        """Whether it certainly does one thing after the other."""
        return self._watch is not None and self._watch.threads == 1

    def ended(self) -> int | None:
        """Its exit code, negative for a signal; None while it runs."""
        return self._process.poll()

    def await_exit(self) -> None:
        """Wait for a process that is ending, for at most `KILL_S`."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(KILL_S)

    def stop(self) -> None:
        """SIGSTOP to the whole family."""
        self._signal(signal.SIGSTOP)

    def go_on(self) -> None:
        """SIGCONT."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)

    def end(self) -> None:
        """Kill it with its children, and close everything; twice does nothing."""
        if self._watch is not None:
            self._watch.close()
            self._watch = None
        self._signal(signal.SIGKILL)
        self.await_exit()
        self.bound_log()
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                with contextlib.suppress(OSError):
                    pipe.close()

    def bound_log(self) -> None:
        """Keep its standard error from filling the disk."""
        with contextlib.suppress(OSError):
            if self.log.stat().st_size <= LOG_BYTES_MAX:
                return
            with self.log.open("r+b", buffering=0) as file:
                file.seek(-LOG_BYTES_KEPT, os.SEEK_END)
                kept = LOG_CUT + file.read(LOG_BYTES_KEPT)
                file.truncate(LOG_BYTES_KEPT + len(kept))  # the node appends behind this
                file.seek(LOG_BYTES_KEPT)
                file.write(kept)

    def exit_message(self) -> str:
        """Describe the end of a process that was not killed by a fault."""
        self.await_exit()
        code = self.ended()
        how = f"with exit code {code}" if code is not None and code >= 0 else f"by signal {-(code or 0)}"
        rule = "a node must keep running until its standard input is closed"
        return f"{self.name} exited {how}; {rule}; {self.last_words()}"

    def last_words(self) -> str:
        """What it said last on standard error, as the end of a sentence."""
        lines = read_tail(self.log, WORDS_BYTES)[-WORDS_LINES:]
        if not lines:
            return "it wrote nothing to standard error"
        return "its last output on standard error:\n" + "\n".join(f"    {line}" for line in lines)


def _started(
    name: str, command: Sequence[str], log: Path, wrapper: Sequence[str], wrapper_fd: int | None
) -> subprocess.Popen[bytes]:
    if _first_line(Path(command[0])).endswith(b"\r"):  # which some interpreters take for part of an option
        raise ConfigError(why_not_started(name, command, OSError(errno.ENOENT, "")))
    try:
        with log.open("ab") as errors:
            return subprocess.Popen(  # noqa: S603 - the user's own program
                [*wrapper, *command], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, bufsize=0,
                pass_fds=() if wrapper_fd is None else (wrapper_fd,),
                start_new_session=True, env={**os.environ, "PYTHONUNBUFFERED": "1"},
            )  # fmt: skip
    except OSError as error:
        raise ConfigError(why_not_started(name, command, error)) from None


def why_not_started(name: str, command: Sequence[str], error: OSError) -> str:
    """Why a program cannot be run, and what helps."""
    path = Path(command[0])
    what = f"node {name} cannot be started: {shlex.join(command)}"
    if path.is_dir():
        return f"{what}: that is a directory; give the program in it"
    if not path.exists():
        return f"{what}: there is no such file; give the path of your program with --bin"
    if error.errno == errno.EACCES and not os.access(path, os.X_OK):
        return f"{what}: the file is not executable; run: chmod +x {shlex.quote(str(path))}"
    first = _first_line(path)
    if first.startswith(b"#!") and first.endswith(b"\r"):
        return (
            f"{what}: its first line ends with \\r\\n, (Windows line endings), so no interpreter is found; run: "
            f"sed -i 's/\\r$//' {shlex.quote(str(path))}"
        )
    if first.startswith(b"#!"):
        interpreter = first[2:].decode(errors="replace").strip()
        return f"{what}: its #! line names {interpreter}, which does not exist; fix the line or install it"
    return (
        f"{what}: the system cannot run it ({error.strerror}); a script needs a first line such as "
        "#!/usr/bin/env python3, and a compiled program must be built for this machine"
    )


def _first_line(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            first = file.readline(WORDS_BYTES).rstrip(b"\n")
            return first if first.startswith(b"#!") else b""
    except OSError:
        return b""
