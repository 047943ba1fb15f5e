"""Subprocesses of simulated programs.

`subprocess` and `asyncio.create_subprocess_exec` can start Python (`sys.executable`, or a name like ``python3``) as a
new process on the same host. The child has its own modules, environment and standard streams, and shares the host's
disk and ports. Its main program runs in a simulated thread, and its pipes are simulated connections. It is killed and
paused with its host. Any other command is rejected, because its clock and its randomness cannot be controlled.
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

from splitbrain.harness.addons.asyncio.sim.isolation.environment import Environment
from splitbrain.harness.addons.asyncio.sim.process import threads
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.failures import Crashed
from splitbrain.harness.sim.kernel.protocols import BaseProcess
from splitbrain.harness.sim.kernel.unsupported import NotSimulated

PYTHON = re.compile(r"(python|pypy)[0-9.]*")
OPTIONS_WITH_VALUE = ("-W", "-X")  # options of Python that take a value and change nothing here
_Popen = subprocess.Popen  # the original, which is patched during a run


class OsProcess(BaseProcess, Protocol):
    """The interface of a simulated process that `Child` needs; `world.host.SimProcess` implements it.

    Attributes:
        environment: its arguments, environment variables and standard streams.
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

    def prepare(self) -> None:
        """Set up the modules of this new process; called in it."""

    def run_at_exit(self) -> None:
        """Call the functions registered with `atexit`, and flush open files."""

    def end(self, code: int) -> None:
        """End this child process, and close its connections."""


class Command:
    """A parsed Python command line.

    Attributes:
        argv: the child's `sys.argv`.
        module, code: the values of ``-m`` and ``-c``; with neither, a script is run.
    """

    def __init__(self, words: Sequence[Any], executable: Any = None) -> None:
        arguments = [os.fsdecode(word) for word in words]
        program = os.fsdecode(executable) if executable else arguments[0]
        if program != sys.executable and not PYTHON.fullmatch(posixpath.basename(program)):
            raise NotSimulated(
                f"{program!r} is not a Python program, and the simulator runs Python only; put the call behind a "
                "function that the test replaces, or test on a real cluster"
            )
        self.module: str | None = None
        self.code: str | None = None
        remaining = arguments[1:]
        while remaining and remaining[0].startswith("-") and remaining[0] != "-":
            option = remaining.pop(0)
            flag, attached_value = option[:2], option[2:]  # as in ``-mhttp.server``
            if flag in ("-m", "-c"):
                value = attached_value or (remaining.pop(0) if remaining else "")
                if flag == "-m":
                    self.module = value
                else:
                    self.code = value
                self.argv = [flag, *remaining]
                return
            if option in OPTIONS_WITH_VALUE and remaining:
                remaining.pop(0)
        if not remaining or remaining[0] == "-":
            raise NotSimulated(
                "Python was started without a program, and would read one from its input; give it a file, -m or -c"
            )
        self.argv = remaining

    def run(self) -> None:
        """Run the command as the main program of the current process."""
        main = sys.modules["__main__"]
        if self.module is not None:
            cpython.run_module_as_main(self.module)
            return
        if self.code is None:
            main.__file__ = self.argv[0]
            with open(self.argv[0], "rb") as file:  # noqa: PTH123 - patched: it reads the host's disk
                source: Any = file.read()
        else:
            source = self.code
        exec(compile(source, self.argv[0] if self.code is None else "<string>", "exec"), vars(main))  # noqa: S102


class Child(subprocess.Popen):  # type: ignore[type-arg]
    """The replacement of `subprocess.Popen`: the parent's handle on a simulated child process, which is `process`."""

    def __new__(cls, *args: Any, **options: Any) -> Any:
        """Start a real process if no simulation is running, as when a module has kept a reference to this class."""
        return _Popen(*args, **options) if threads.simulated() is None else super().__new__(cls)

    def __init__(  # noqa: PLR0913, PLR0917 - the signature of `Popen`
        self, args: Any, bufsize: int = -1, executable: Any = None, stdin: Any = None, stdout: Any = None,
        stderr: Any = None, preexec_fn: Any = None, close_fds: bool = True, shell: bool = False, cwd: Any = None,  # noqa: FBT001, FBT002
        env: Any = None, universal_newlines: bool | None = None, startupinfo: Any = None, creationflags: int = 0,  # noqa: FBT001
        restore_signals: bool = True, start_new_session: bool = False, pass_fds: Any = (), *,  # noqa: FBT001, FBT002
        encoding: str | None = None, errors: str | None = None, text: bool | None = None, **_options: Any,
    ) -> None:  # fmt: skip
        del close_fds, startupinfo, creationflags, restore_signals, start_new_session
        self.returncode: int | None = None
        self._child_created = False  # a private attribute of `Popen`
        if shell:
            raise NotSimulated(
                f"a shell was requested ({args!r}), and the simulator runs Python only; start sys.executable "
                "with a list"
            )
        if preexec_fn is not None or pass_fds:
            raise NotSimulated(
                "a child of a simulated program gets standard files only; leave out preexec_fn and pass_fds"
            )
        self.args = args
        command = Command([args] if isinstance(args, str | bytes | os.PathLike) else args, executable)
        world_threads = threads.simulated()
        assert world_threads is not None, "only simulated programs come here"
        parent = cast("OsProcess", world_threads.world.current())
        self.process = process = parent.spawn(self, None if cwd is None else os.fsdecode(cwd))
        self.pid = process.pid
        self._done = threading.Event()
        self._callbacks: list[Callable[[], None]] = []
        parent_ends, child_ends = self._create_streams((stdin, stdout, stderr))
        process.environment = Environment(parent.environment, command.argv, child_ends, env)
        is_text = text or universal_newlines or encoding or errors
        self.stdin, self.stdout, self.stderr = (
            _pipe_file(sock, "wb" if fd == 0 else "rb", bufsize, (encoding, errors) if is_text else None)
            for fd, sock in enumerate(parent_ends)
        )
        self._child_created = True
        # A thread belongs to the process that starts it, so start the main thread in the child's context.
        process.context().run(world_threads.start, lambda: self._main(command))

    def _create_streams(self, streams: tuple[Any, ...]) -> tuple[list[Any], list[Any]]:
        """Create the child's standard streams; return the parent's ends (None without a pipe) and the child's."""
        parent_ends: list[Any] = []
        child_ends: list[Any] = []
        for fd, stream in enumerate(streams):
            parent_end: Any = None
            child_end: Any
            if stream == subprocess.PIPE:
                parent_end, child_end = socket.socketpair()
                self.process.pipes.append(child_end)
                self.process.standard_fds[fd] = child_end.fileno()
            elif stream == subprocess.STDOUT and fd == 2:  # stderr is redirected to stdout
                child_end = child_ends[1]
                if 1 in self.process.standard_fds:
                    self.process.standard_fds[2] = self.process.standard_fds[1]
            elif stream == subprocess.DEVNULL:
                child_end = open(os.devnull, "r" if fd == 0 else "w", encoding="utf-8")  # noqa: PTH123, SIM115 - it stays open
            elif stream is None:  # inherited from the parent
                child_end = (sys.stdin, sys.stdout, sys.stderr)[fd]
            elif hasattr(stream, "write") or hasattr(stream, "read"):  # a file object
                child_end = stream
            else:  # a descriptor
                child_end = os.fdopen(os.dup(stream), "r" if fd == 0 else "w")
            parent_ends.append(parent_end)
            child_ends.append(child_end)
        return parent_ends, child_ends

    # -- running ----------------------------------------------------------------------------------------------

    def _main(self, command: Command) -> None:
        """Run the command in the child's main thread, and exit as Python would."""
        environment = self.process.environment
        assert environment is not None, "set before the thread begins"
        environment.open_pipes()
        cpython.register_main_thread()
        code: Any = 0
        try:
            self.process.prepare()
            command.run()
            threads.join_others(self.process)
        except SystemExit as error:
            code = error.code
        except Crashed:
            raise
        except Exception:  # noqa: BLE001 - as Python does
            traceback.print_exc()
            code = 1
        self.exit(code)

    def exit(self, code: Any) -> None:
        """Shut the child down as Python does after `sys.exit(code)`: run `atexit` functions, flush, and end it."""
        if code is not None and not isinstance(code, int):
            sys.stderr.write(f"{code}\n")
            code = 1
        self.process.run_at_exit()
        if self.process.environment is not None:
            self.process.environment.flush()
        self.process.end(code or 0)

    def ended(self, code: int) -> None:
        """Record the exit code, wake the threads in `wait`, and run the callbacks; called as the process ends."""
        self.returncode = code
        self._done.set()
        callbacks, self._callbacks = self._callbacks, []
        for callback in callbacks:
            callback()

    def add_done_callback(self, callback: Callable[[], None]) -> None:
        """Call back when the child has ended."""
        self._callbacks.append(callback)

    # -- as `subprocess.Popen` ----------------------------------------------------------------------------------

    def poll(self) -> int | None:
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if not self._done.wait(timeout):
            raise subprocess.TimeoutExpired(self.args, timeout or 0)
        assert self.returncode is not None, "it is over"
        return self.returncode

    def communicate(self, input: Any = None, timeout: float | None = None) -> tuple[Any, Any]:  # noqa: A002
        output: list[Any] = [None, None]

        def read(index: int, file: Any) -> None:
            output[index] = file.read()

        files = [(index, file) for index, file in enumerate((self.stdout, self.stderr)) if file is not None]
        readers = [threading.Thread(target=read, args=pair, daemon=True) for pair in files]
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
        return output[0], output[1]

    def send_signal(self, sig: int) -> None:
        if self.returncode is None:
            self.process.send_signal(sig)

    def __exit__(self, *_error: object) -> None:
        for file in (self.stdout, self.stderr, self.stdin):
            if file is not None:
                file.close()
        self.wait()

    def __del__(self, *_args: Any) -> None:
        """Do nothing: the simulation ends its processes itself."""


def _pipe_file(sock: Any, mode: str, bufsize: int, text: tuple[str | None, str | None] | None) -> Any:
    """Wrap the parent's end of a pipe as a file; `text` is the encoding and error mode for a text file."""
    if sock is None:
        return None
    # A `bufsize` of 1 asks for line buffering, which only the text layer does.
    file = sock.makefile(mode, buffering=bufsize if bufsize != 1 else -1)
    sock.close()  # takes effect when the file is closed
    if text is None:
        return file
    return io.TextIOWrapper(file, *text, write_through=bufsize == 1, line_buffering=bufsize == 1)


async def start(
    loop: Any, protocol_factory: Any, args: Any, *, has_shell: bool, **options: Any
) -> tuple[Any, Any]:
    """Simulate `loop.subprocess_exec` and `loop.subprocess_shell`."""
    protocol = protocol_factory()
    waiter = loop.create_future()
    streams = {name: options.pop(name, subprocess.PIPE) for name in ("stdin", "stdout", "stderr")}
    transport_class: Any = cpython.SubprocessTransport  # type checkers know nothing of its parameters
    transport = transport_class(
        loop,
        protocol,
        args,
        has_shell,
        *streams.values(),
        options.pop("bufsize", 0),
        waiter,
        popen=Child,
        **options,
    )
    await waiter
    return transport, protocol
