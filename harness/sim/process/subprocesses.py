"""Python programs that a simulated program starts: processes of the same host.

Theory of operation
    `subprocess` and `asyncio.create_subprocess_exec` run a command that begins with Python (`sys.executable`, or a name
    like ``python3``) as a new process of the host that asks. It has modules, an environment and standard files of its
    own, and shares the host's disk and ports. Its main program runs in a simulated thread. Pipes are simulated
    connections.

    It ends with an exit code, or by a signal. It is killed with its host, and paused with it.

Rules of this module
    1. Any other command is a foreign program, whose time and chance nobody could fix. It is refused.
    2. What a child has written is read, whatever ends it.
"""

from __future__ import annotations

import contextlib
import io
import os
import posixpath
import re
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Callable, Sequence
from typing import Any, Protocol, cast

from splitbrain.harness.sim.isolation.environment import Environment
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.protocols import BaseProcess
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.process import threads

PYTHON = re.compile(r"(python|pypy)[0-9.]*")
WITH_VALUE = ("-W", "-X")  # options of Python that take a value and change nothing here
_Popen = subprocess.Popen


class OsProcess(BaseProcess, Protocol):
    """The view that `Child` has of its parent and of the process that it starts.

    Attributes:
        pipes: its ends of the pipes to its parent.
        standard_fds: the simulated descriptors that stand for 0, 1 and 2.
    """

    environment: Environment | None
    pipes: list[Any]
    standard_fds: dict[Any, int]

    def spawn(self, child: Child, cwd: str | None) -> OsProcess:
        """Create a child process on the same host."""

    def send_signal(self, number: int) -> None:
        """Deliver a signal to this process soon."""

    def run_at_exit(self) -> None:
        """Call the functions registered with `atexit`, and flush open files."""

    def end(self, code: int) -> None:
        """End this child process, and close its connections."""


class Command:
    """What Python is asked to run.

    Attributes:
        argv: as the program sees it.
        module, code: with ``-m`` and ``-c``; else a script is run.
    """

    def __init__(self, words: Sequence[Any], executable: Any = None) -> None:
        texts = [os.fsdecode(word) for word in words]
        first = os.fsdecode(executable) if executable else texts[0]
        if first != sys.executable and not PYTHON.fullmatch(posixpath.basename(first)):
            raise NotSimulated(
                f"{first!r} is a foreign program, and the simulator runs Python only; put the call behind a function "
                "that the test replaces, or test on a real cluster"
            )
        self.module: str | None = None
        self.code: str | None = None
        rest = texts[1:]
        while rest and rest[0].startswith("-") and rest[0] != "-":
            option = rest.pop(0)
            if option[:2] in ("-m", "-c"):
                value = option[2:] or (rest.pop(0) if rest else "")
                if option[1] == "m":
                    self.module = value
                else:
                    self.code = value
                self.argv = [option[:2], *rest]
                return
            if option in WITH_VALUE and rest:
                rest.pop(0)
        if not rest or rest[0] == "-":
            raise NotSimulated(
                "Python was started without a program, and would read one from its input; give it a file, -m or -c"
            )
        self.argv = rest

    def run(self) -> None:
        """Run it as the main program of the process that runs now."""
        main = sys.modules["__main__"]
        if self.module is not None:
            cpython.run_module_as_main(self.module)
            return
        if self.code is None:
            main.__file__ = self.argv[0]
            with open(self.argv[0], "rb") as file:  # noqa: PTH123 - of the host
                source: Any = file.read()
        else:
            source = self.code
        exec(compile(source, self.argv[0] if self.code is None else "<string>", "exec"), vars(main))  # noqa: S102


class Child(subprocess.Popen):  # type: ignore[type-arg]
    """As `subprocess.Popen`."""

    def __new__(cls, *args: Any, **options: Any) -> Any:
        """Who kept this class after a run gets a real process."""
        return _Popen(*args, **options) if threads.simulated() is None else super().__new__(cls)

    def __init__(  # noqa: PLR0913, PLR0917 - as there
        self, args: Any, bufsize: int = -1, executable: Any = None, stdin: Any = None, stdout: Any = None,
        stderr: Any = None, preexec_fn: Any = None, close_fds: bool = True, shell: bool = False, cwd: Any = None,  # noqa: FBT001, FBT002
        env: Any = None, universal_newlines: bool | None = None, startupinfo: Any = None, creationflags: int = 0,  # noqa: FBT001
        restore_signals: bool = True, start_new_session: bool = False, pass_fds: Any = (), *,  # noqa: FBT001, FBT002
        encoding: str | None = None, errors: str | None = None, text: bool | None = None, **_options: Any,
    ) -> None:  # fmt: skip
        del close_fds, startupinfo, creationflags, restore_signals, start_new_session
        self.returncode: int | None = None
        self._child_created = False
        if shell:
            raise NotSimulated(
                f"a shell was asked for ({args!r}), and the simulator runs Python only; start sys.executable with a "
                "list"
            )
        if preexec_fn is not None or pass_fds:
            raise NotSimulated(
                "a child of a simulated program gets standard files only; leave out preexec_fn and pass_fds"
            )
        self.args = args
        command = Command([args] if isinstance(args, str | bytes | os.PathLike) else args, executable)
        simulated = threads.simulated()
        assert simulated is not None, "only simulated programs come here"
        parent = cast("OsProcess", simulated.world.current())
        self.process = child = parent.spawn(self, None if cwd is None else os.fsdecode(cwd))
        self.pid = child.pid
        self._over = threading.Event()
        self._watchers: list[Callable[[], None]] = []
        ours, theirs = self._pipes((stdin, stdout, stderr))
        child.environment = Environment(parent.environment, command.argv, theirs, env)
        is_text = text or universal_newlines or encoding or errors
        self.stdin, self.stdout, self.stderr = (
            _file(sock, "wb" if at == 0 else "rb", bufsize, (encoding, errors) if is_text else None)
            for at, sock in enumerate(ours)
        )
        self._child_created = True
        child.context().run(simulated.start, lambda: self._main(command))

    def _pipes(self, asked: tuple[Any, ...]) -> tuple[list[Any], list[Any]]:
        ours: list[Any] = []
        theirs: list[Any] = []
        for at, one in enumerate(asked):
            mine: Any = None
            given: Any
            if one == subprocess.PIPE:
                mine, given = socket.socketpair()
                self.process.pipes.append(given)
                self.process.standard_fds[at] = given.fileno()
            elif one == subprocess.STDOUT and at == 2:
                given = theirs[1]
                if 1 in self.process.standard_fds:
                    self.process.standard_fds[2] = self.process.standard_fds[1]
            elif one == subprocess.DEVNULL:
                given = open(os.devnull, "r" if at == 0 else "w", encoding="utf-8")  # noqa: PTH123, SIM115 - it stays open
            elif one is None:
                given = (sys.stdin, sys.stdout, sys.stderr)[at]
            else:
                given = (
                    one
                    if hasattr(one, "write") or hasattr(one, "read")
                    else os.fdopen(os.dup(one), "r" if at == 0 else "w")
                )
            ours.append(mine)
            theirs.append(given)
        return ours, theirs

    # -- its life ---------------------------------------------------------------------------------------------

    def _main(self, command: Command) -> None:
        environment = self.process.environment
        assert environment is not None, "set before the thread begins"
        environment.open_pipes()
        code: Any = 0
        try:
            command.run()
            for thread in threading.enumerate():
                if thread is not threading.current_thread() and self._is_ours(thread):
                    thread.join()
        except SystemExit as error:
            code = error.code
        except Crashed:
            raise
        except Exception:  # noqa: BLE001 - as Python does
            traceback.print_exc()
            code = 1
        self.exit(code)

    def _is_ours(self, thread: Any) -> bool:
        simulated = getattr(thread, "splitbrain_thread", None)
        return simulated is not None and simulated.process is self.process and not thread.daemon

    def exit(self, code: Any) -> None:
        """It has called `sys.exit`, or come to its end."""
        if code is not None and not isinstance(code, int):
            sys.stderr.write(f"{code}\n")
            code = 1
        self.process.run_at_exit()
        if self.process.environment is not None:
            self.process.environment.flush()
        self.process.end(code or 0)

    def ended(self, code: int) -> None:
        """For its host."""
        self.returncode = code
        self._over.set()
        watchers, self._watchers = self._watchers, []
        for watcher in watchers:
            watcher()

    def add_done_callback(self, callback: Callable[[], None]) -> None:
        """Call back once it has ended."""
        self._watchers.append(callback)

    # -- as `subprocess.Popen` ----------------------------------------------------------------------------------

    def poll(self) -> int | None:
        """Its exit code, if it has ended."""
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        """Its exit code, once it has ended."""
        if not self._over.wait(timeout):
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        assert self.returncode is not None, "it is over"
        return self.returncode

    def communicate(self, input: Any = None, timeout: float | None = None) -> tuple[Any, Any]:  # noqa: A002
        """Write, read to the end, wait."""
        found: list[Any] = [None, None]

        def read(at: int, file: Any) -> None:
            found[at] = file.read()

        files = [(at, file) for at, file in enumerate((self.stdout, self.stderr)) if file is not None]
        readers = [threading.Thread(target=read, args=one, daemon=True) for one in files]
        for reader in readers:
            reader.start()
        if self.stdin is not None:
            with contextlib.suppress(BrokenPipeError):
                if input:
                    self.stdin.write(input)
                self.stdin.close()
        self.wait(timeout)
        for reader in readers:
            reader.join()
        return found[0], found[1]

    def send_signal(self, sig: int) -> None:
        """As `os.kill`."""
        if self.returncode is None:
            self.process.send_signal(sig)

    def __exit__(self, *_error: object) -> None:
        for file in (self.stdout, self.stderr, self.stdin):
            if file is not None:
                file.close()
        self.wait()

    def __del__(self, *_args: Any) -> None:
        """The world ends what is left."""


def _file(sock: Any, mode: str, bufsize: int, text: tuple[str | None, str | None] | None) -> Any:
    if sock is None:
        return None
    file = sock.makefile(mode, buffering=bufsize if bufsize != 1 else -1)
    sock.close()  # with the file
    if text is None:
        return file
    return io.TextIOWrapper(file, *text, write_through=bufsize == 1, line_buffering=bufsize == 1)


async def start(
    loop: Any, protocol_factory: Any, args: Any, *, has_shell: bool, **options: Any
) -> tuple[Any, Any]:
    """As `loop.subprocess_exec`."""
    protocol = protocol_factory()
    waiter = loop.create_future()
    given = {name: options.pop(name, subprocess.PIPE) for name in ("stdin", "stdout", "stderr")}
    make: Any = cpython.SubprocessTransport  # type checkers know nothing of its parameters
    transport = make(
        loop,
        protocol,
        args,
        has_shell,
        *given.values(),
        options.pop("bufsize", 0),
        waiter,
        popen=Child,
        **options,
    )
    await waiter
    return transport, protocol
