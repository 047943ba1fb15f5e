"""One process of a Maelstrom node, from its start to its end: its pipes and its log.

The node reads messages from standard input, writes messages to standard output, and logs to standard error. No call
here blocks indefinitely: input that does not fit into the pipe is buffered, and every wait has a timeout. The process
leads its own session, so `end` kills its descendants too.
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

from splitbrain.harness.addons.maelstrom.idle import IdleMonitor, State
from splitbrain.harness.definition.config.credentials.masking import read_tail
from splitbrain.harness.errors import ConfigError, CutShort
from splitbrain.nemesis.linux import tree

CHUNK_BYTES = 1 << 16
LINE_BYTES_MAX = 1 << 26
UNWRITTEN_BYTES_MAX = 1 << 28
LOG_BYTES_MAX = 1 << 26  # of standard error; a longer log keeps its first and last `LOG_BYTES_KEPT`
LOG_BYTES_KEPT = 1 << 20
LOG_CUT = b"\nsplitbrain: this log exceeded 64 MiB, and lines were dropped here\n"
QUIET_S = 0.005  # if /proc is unreadable, a process counts as idle after this long without input or output
EXIT_CHECK_POLLS = 32  # an exited process appears busy, so its exit status is checked once in this many polls
QUOTED_LINES = 12  # the most lines of standard error that a message quotes
QUOTED_BYTES = 4096  # how much of a file is read for an error message
EXIT_TIMEOUT_S = 5.0


class NodeProcess:
    """A node's process.

    `wrapper` is an optional prefix of the command line, such as the tracer that puts the node on virtual time. It
    inherits the descriptor `wrapper_fd`.

    Attributes:
        input_bytes: the number of bytes written to its standard input.
        pid: the id of the process and of its process group.
        stdout: the descriptor of its standard output, for polling.
        log: the file with its standard error.
        last_line: the last line that it wrote to standard output.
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
        self.last_line = b""
        self._unread = bytearray()  # its output that `lines` has not returned yet
        self._unwritten = bytearray()  # its input that has not fitted into the pipe yet
        self._monitor: IdleMonitor | None = None
        self._polls = 0
        self._last_io_s = time.monotonic()
        self._process = _spawn(name, command, log, wrapper, wrapper_fd)
        self.pid = self._process.pid
        assert self._process.stdin is not None, "asked for"
        assert self._process.stdout is not None, "asked for"
        self.stdin = self._process.stdin.fileno()
        self.stdout = self._process.stdout.fileno()
        os.set_blocking(self.stdin, False)
        os.set_blocking(self.stdout, False)

    def write(self, line: bytes) -> None:
        """Send a line to standard input. A closed pipe is ignored here; `exit_code` detects the exit."""
        self._last_io_s = time.monotonic()
        self._unwritten += line
        if not self.flush() and len(self._unwritten) > UNWRITTEN_BYTES_MAX:
            raise CutShort(f"{self.name} does not read its standard input; read it line by line")

    def flush(self) -> bool:
        """Write as much buffered input as the pipe takes, and return whether the buffer is empty."""
        while self._unwritten:
            try:
                sent = os.write(self.stdin, self._unwritten[:CHUNK_BYTES])
            except BlockingIOError:
                return False
            except BrokenPipeError:
                sent = len(self._unwritten)
            self.input_bytes += sent
            del self._unwritten[:sent]
        return True

    def read_output(self) -> int:
        """Empty the pipe of its standard output into a buffer for `lines`, and return the number of bytes read."""
        before = len(self._unread)
        with contextlib.suppress(BlockingIOError):
            while len(self._unread) <= LINE_BYTES_MAX:
                part = os.read(self.stdout, CHUNK_BYTES)
                self._unread += part
                if len(part) < CHUNK_BYTES:
                    break
        if len(self._unread) > before:
            self._last_io_s = time.monotonic()
        return len(self._unread) - before

    def lines(self) -> list[bytes]:
        """Return the whole lines that it has written since the last call; an overlong one is returned cut off."""
        self.read_output()
        end = self._unread.rfind(b"\n") + 1  # the end of the last whole line; 0 if there is none
        if not end and len(self._unread) > LINE_BYTES_MAX:
            end = len(self._unread)
        lines = [line for line in bytes(self._unread[:end]).split(b"\n") if line.strip()]
        del self._unread[:end]
        if lines:
            self.last_line = lines[-1]
        return lines

    def state(self) -> State:
        """Return the current activity of the process; see `harness.addons.maelstrom.idle`."""
        if self._monitor is None:
            self._monitor = IdleMonitor(self._process.pid)
        if self._monitor.is_available:
            state = self._monitor.current_state()
            self._polls += 1
            is_gone = (
                state is State.BUSY and self._polls % EXIT_CHECK_POLLS == 0 and self.exit_code() is not None
            )
            return State.GONE if is_gone else state
        if self.exit_code() is not None:
            return State.GONE
        return State.BUSY if time.monotonic() - self._last_io_s < QUIET_S else State.TIMED

    @property
    def has_one_thread(self) -> bool:
        """Whether the process is known to be single-threaded."""
        return self._monitor is not None and self._monitor.threads == 1

    def exit_code(self) -> int | None:
        """Return the exit code, which is negative for a signal; None while the process runs."""
        return self._process.poll()

    def await_exit(self) -> None:
        """Wait for a process that is ending, for at most `EXIT_TIMEOUT_S`."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)

    def pause_process(self) -> None:
        """Send SIGSTOP to the process group."""
        self._signal(signal.SIGSTOP)

    def resume_process(self) -> None:
        """Send SIGCONT to the process group."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)

    def end(self) -> None:
        """Kill the process group, and close all descriptors. Idempotent."""
        if self._monitor is not None:
            self._monitor.close()
            self._monitor = None
        kill = tree.Kill(self.pid) if self.exit_code() is None else None
        self._signal(signal.SIGKILL)  # the group may also have orphans
        self.await_exit()
        if kill is not None:
            kill.finish(EXIT_TIMEOUT_S)
        self.trim_log()
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                with contextlib.suppress(OSError):
                    pipe.close()

    def trim_log(self) -> None:
        """Cut the middle out of an oversized log, so that it cannot fill the disk."""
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
        code = self.exit_code()
        how = f"with exit code {code}" if code is not None and code >= 0 else f"by signal {-(code or 0)}"
        rule = "a node must keep running until its standard input is closed"
        return f"{self.name} exited {how}; {rule}; {self.stderr_tail()}"

    def stderr_tail(self) -> str:
        """Return the tail of standard error, phrased as the last clause of an error message."""
        lines = read_tail(self.log, QUOTED_BYTES)[-QUOTED_LINES:]
        if not lines:
            return "it wrote nothing to standard error"
        return "its last output on standard error:\n" + "\n".join(f"    {line}" for line in lines)


def _spawn(
    name: str, command: Sequence[str], log: Path, wrapper: Sequence[str], wrapper_fd: int | None
) -> subprocess.Popen[bytes]:
    # Reject a `#!` line with a Windows line ending at once: some interpreters would start, and read the \r as part of
    # an option. The error only stands in for the one that the others cause.
    if _shebang(Path(command[0])).endswith(b"\r"):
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
    """Return an error message, with a remedy, for a program that cannot be started."""
    path = Path(command[0])
    prefix = f"node {name} cannot be started: {shlex.join(command)}"
    if path.is_dir():
        return f"{prefix}: that is a directory; give the program in it"
    if not path.exists():
        return f"{prefix}: there is no such file; give the path of your program with --bin"
    if error.errno == errno.EACCES and not os.access(path, os.X_OK):
        return f"{prefix}: the file is not executable; run: chmod +x {shlex.quote(str(path))}"
    shebang = _shebang(path)
    if shebang.startswith(b"#!") and shebang.endswith(b"\r"):
        return (
            f"{prefix}: its first line ends with \\r\\n, (Windows line endings), so no interpreter is found; run: "
            f"sed -i 's/\\r$//' {shlex.quote(str(path))}"
        )
    if shebang.startswith(b"#!"):
        interpreter = shebang[2:].decode(errors="replace").strip()
        return f"{prefix}: its #! line names {interpreter}, which does not exist; fix the line or install it"
    return (
        f"{prefix}: the system cannot run it ({error.strerror}); a script needs a first line such as "
        "#!/usr/bin/env python3, and a compiled program must be built for this machine"
    )


def _shebang(path: Path) -> bytes:
    """Return a file's `#!` line; empty if it has none."""
    try:
        with path.open("rb") as file:
            first = file.readline(QUOTED_BYTES).rstrip(b"\n")
            return first if first.startswith(b"#!") else b""
    except OSError:
        return b""
