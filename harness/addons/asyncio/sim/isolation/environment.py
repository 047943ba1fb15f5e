"""The interpreter state that each simulated process has to itself, and that is swapped when another process runs.

All simulated processes run in one interpreter, one at a time. The test counts as a process too. An `Environment` holds
a process's environment variables, the root logger's handlers, the standard streams and `sys.argv`. Through a `Memory`
(`harness.addons.asyncio.sim.isolation.memory`), it also holds the process's copy of the global variables of packages.

A process starts with a copy of its parent's environment variables, and a root logger without handlers. A process that
is started by a command line, such as ``python -m app``, also has its own `sys.path` and `__main__`.
"""

from __future__ import annotations

import contextlib
import copy
import io
import logging
import os
import sys
import types
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.harness.addons.asyncio.sim.isolation.memory import Memory
from splitbrain.harness.addons.asyncio.sim.isolation.stdlib_state import LOGGER_ATTRIBUTES
from splitbrain.harness.sim.kernel import cpython

STREAM_NAMES = ("stdin", "stdout", "stderr")


class Environment:
    """The interpreter state of one process, which `enter` installs and `leave` saves.

    Args:
        parent: the environment to inherit from; None inherits from the real process.
        argv: the command line, if the process was started by one.
        standard: the stdin, stdout and stderr that the parent gives to a child process: files or simulated sockets.
        env: environment variables to use instead of the parent's.
    """

    def __init__(
        self, parent: Environment | None, argv: Sequence[str] | None = None, standard: Sequence[Any] = (),
        env: Mapping[Any, Any] | None = None,
    ) -> None:  # fmt: skip
        if env is not None:
            self.environ = {os.fsencode(name): os.fsencode(value) for name, value in env.items()}
        else:
            self.environ = dict(parent.environ if parent is not None else cpython.environ_data())
        self.log_handlers: list[logging.Handler] = []  # of the root logger
        self._memory: Memory | None = parent._memory if parent is not None else None  # noqa: SLF001 - one per run
        # The process's copy of the global state of packages. `Memory.enter` creates it when the process first runs.
        self._saved_state: list[Any] | None = None
        self._streams_from_parent = list(standard)
        self.streams: tuple[Any, Any, Any] = parent.streams if parent else (sys.stdin, sys.stdout, sys.stderr)
        self._argv = [*sys.argv]
        # Only for a process with a command line: its own `sys.path` and standard streams, by their names in `sys`.
        self._sys_variables: dict[str, Any] | None = None
        # While such a process runs: the previous `sys.path` and streams, and the previous `__main__` as "main".
        self._displaced: dict[str, Any] = {}
        if argv is not None:
            self._set_command(argv)

    def _set_command(self, argv: Sequence[str]) -> None:
        self._main = types.ModuleType("__main__")
        self._main.__dict__["__builtins__"] = __builtins__
        # `sys.path` begins with the script's directory, or with the working directory if `argv[0]` is -m or -c.
        directory = os.path.dirname(argv[0]) if not argv[0].startswith("-") else ""  # noqa: PTH120 - as Python itself
        self._sys_variables = {"path": [os.path.abspath(directory), *sys.path]}  # noqa: PTH100
        self._argv = [*argv]

    def start_command(self, argv: Sequence[str]) -> None:
        """Give the running process this command line, and an empty `__main__`."""
        self.leave()
        self._set_command(argv)
        self.enter()

    @classmethod
    def outside(cls, memory: Memory) -> Environment:
        """Create the environment of the test, outside all hosts. It has the real variables and log handlers."""
        environment = cls(None)
        environment._memory, environment._saved_state = memory, memory.test_state()
        environment.environ = cpython.environ_data()
        environment.log_handlers = logging.root.handlers
        return environment

    def open_pipes(self) -> None:
        """Wrap the streams from the parent as `sys.stdin`, `sys.stdout` and `sys.stderr`; call it in the child."""
        assert self._sys_variables is not None, "of a child"
        for fd, (name, source) in enumerate(zip(STREAM_NAMES, self._streams_from_parent, strict=True)):
            file = source
            if hasattr(source, "makefile"):
                stream = source.makefile("rb" if fd == 0 else "wb")
                file = io.TextIOWrapper(stream, "utf-8", line_buffering=fd == 2, write_through=fd == 2)
                file.mode = "r" if fd == 0 else "w"  # type: ignore[misc]
            self._sys_variables[name] = file
            setattr(sys, name, file)

    def flush(self) -> None:
        """Flush the standard streams, as Python does when it exits."""
        for name in STREAM_NAMES[1:]:
            file = (self._sys_variables or {}).get(name)
            if file is not None:
                with contextlib.suppress(OSError, ValueError):
                    file.flush()

    def enter(self) -> None:
        """Install this environment in the interpreter."""
        if self._memory is not None:
            self._saved_state = self._memory.enter(self._saved_state)
        logging.root.handlers = self.log_handlers
        cpython.set_environ_data(self.environ)
        (sys.stdin, sys.stdout, sys.stderr), sys.argv = self.streams, self._argv
        if self._sys_variables is not None:
            self._displaced = {name: getattr(sys, name) for name in ("path", *STREAM_NAMES)}
            self._displaced["main"] = sys.modules["__main__"]
            for name, value in self._sys_variables.items():
                setattr(sys, name, value)
            sys.modules["__main__"] = self._main

    def leave(self) -> None:
        """Save the process's changes, and put back the attributes of `sys` that `enter` displaced."""
        if self._memory is not None:
            assert self._saved_state is not None, "entered before"
            self._memory.leave(self._saved_state)
        self.log_handlers = logging.root.handlers
        if self._sys_variables is not None and self._displaced:
            for name in self._sys_variables:
                self._sys_variables[name] = getattr(sys, name)
            sys.modules["__main__"] = self._displaced.pop("main")
            for name, value in self._displaced.items():
                setattr(sys, name, value)
            self._displaced = {}
        self.streams, self._argv = (sys.stdin, sys.stdout, sys.stderr), sys.argv


@contextlib.contextmanager
def restoring_loggers() -> Iterator[None]:
    """Undo the block's changes to the logging configuration. A run that has a `Memory` needs no such help."""
    saved = {logger: _configuration(logger) for logger in _loggers()}
    try:
        yield
    finally:
        # A logger that the block has created gets the configuration of a fresh one.
        for logger in _loggers():
            vars(logger).update(saved.get(logger) or _configuration(logging.Logger("new")))  # noqa: LOG001
        cpython.clear_log_level_cache()


def _loggers() -> list[logging.Logger]:
    named = logging.Logger.manager.loggerDict.values()
    return [logging.root, *(logger for logger in named if isinstance(logger, logging.Logger))]


def _configuration(logger: logging.Logger) -> dict[str, Any]:
    return {name: copy.copy(getattr(logger, name)) for name in LOGGER_ATTRIBUTES}
