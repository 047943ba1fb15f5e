"""The standard streams and the log records of a run's processes.

Each simulated process has its own `sys.stdout`, `sys.stderr` and root log handlers. The test is such a process too, on
the host named `TEST`. What a node prints or logs is forwarded to the test's streams and handlers, so that pytest's
`capsys` and `caplog` see it.

If the run has an observer, which records the events for the timeline of a failure, each line also becomes an event, and
nothing reaches the terminal.
"""

from __future__ import annotations

import contextlib
import contextvars
import io
import logging
import sys
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.scenario.observer import TEXT_MAX, ScenarioObserver
from splitbrain.harness.addons.asyncio.sim.world import TEST, World

_STREAM_NAMES = ("<stdin>", "<stdout>", "<stderr>")  # by file descriptor
#: True while a log handler runs, so that its output is not recorded a second time as printed text.
_is_logging = contextvars.ContextVar("splitbrain_is_logging", default=False)


class Capture:
    """The router of one run's output. With an `observer` the output is recorded; without one it is shown."""

    def __init__(self, world: World, observer: ScenarioObserver | None) -> None:
        self._world = world
        self._observer = observer

    @contextlib.contextmanager
    def installed(self) -> Iterator[None]:
        """Capture output within the block. Enter this before `World.isolated`."""
        streams, handlers = (sys.stdin, sys.stdout, sys.stderr), logging.root.handlers
        call_handlers = logging.Logger.callHandlers
        logging.Logger.callHandlers = self._intercepting(call_handlers)  # type: ignore[method-assign]
        logging.root.handlers = [*handlers]
        if self._observer is not None:
            logging.root.handlers = [handler for handler in handlers if not _writes_to_terminal(handler)]
            sys.stdout, sys.stderr = self._output(1), self._output(2)
        try:
            yield
        finally:
            logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign]
            (sys.stdin, sys.stdout, sys.stderr), logging.root.handlers = streams, handlers

    def open_streams(self) -> None:
        """Give the running process standard streams of its own. Its input is empty, except for a debugger."""
        # A replaced `sys.stdin` may lack `isatty`; `bool()` then gives False.
        is_debuggable = self._observer is None and getattr(sys.stdin, "isatty", bool)()
        if not is_debuggable:
            sys.stdin = _text_stream(_Input(), "r")
        sys.stdout, sys.stderr = self._output(1), self._output(2)

    def _output(self, fd: int) -> io.TextIOWrapper[Any]:
        """Create standard output or error: it forwards a node's text to the test's stream, and records whole lines."""
        partial_line = ""

        def write(text: str) -> None:
            nonlocal partial_line
            source = self._world.current().host.name
            if source != TEST:
                stream = self._world.test_environment.streams[fd]
                # If the test's stream is one of ours, writing to it would record the text a second time.
                is_captured = isinstance(getattr(stream, "buffer", None), _Output)
                if not is_captured:
                    stream.write(text)
            if self._observer is not None and not _is_logging.get():
                *lines, rest = (partial_line + text).split("\n")
                partial_line = rest[: 2 * TEXT_MAX]  # bounded, since an event shows only the start of a line
                for line in filter(str.strip, lines):
                    self._observer.emit(source, f"prints: {line.rstrip()}")

        return _text_stream(_Output(fd, write), "w")

    def _intercepting(self, original: Callable[..., None]) -> Callable[..., None]:
        """Wrap `Logger.callHandlers`, to pass records that reach the root logger to the observer and the test."""

        def call(logger: logging.Logger, record: logging.LogRecord) -> None:
            host = self._world.current().host
            error = record.exc_info[1] if isinstance(record.exc_info, tuple) else None
            # A web framework may catch and log a failed assertion; the test must still fail.
            if isinstance(error, AssertionError):
                self._world.record_crash(host, error, is_fatal=False)
            if not _reaches_root(logger):
                original(logger, record)
                return
            if self._observer is not None:
                self._observer.emit(host.name, f"logs {record.levelname}: {_message_of(record)}")
            test_handlers = self._world.test_environment.log_handlers if host.name != TEST else []
            token = _is_logging.set(True)
            try:
                for handler in test_handlers:
                    if record.levelno >= handler.level:
                        handler.handle(record)
                # Without any handler, `logging` prints to stderr as a last resort. Skip that if the test has one.
                if not test_handlers or logger.hasHandlers():
                    original(logger, record)
            finally:
                _is_logging.reset(token)

        return call


class _Output(io.BufferedIOBase):
    """The binary layer of standard output or standard error."""

    def __init__(self, fd: int, on_text: Callable[[str], None]) -> None:
        self.name, self.mode = _STREAM_NAMES[fd], "wb"
        self._fd, self._on_text = fd, on_text

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._fd

    def write(self, data: Any, /) -> int:
        self._on_text(str(data, "utf-8", "replace"))
        return memoryview(data).nbytes


class _Input(io.BytesIO):
    """The binary layer of an empty standard input."""

    name, mode = _STREAM_NAMES[0], "rb"

    def fileno(self) -> int:
        return 0


def _text_stream(buffer: Any, mode: str) -> io.TextIOWrapper[Any]:
    stream = io.TextIOWrapper(buffer, "utf-8", "backslashreplace", write_through=True)
    stream.mode = mode  # type: ignore[misc]
    return stream


def _writes_to_terminal(handler: logging.Handler) -> bool:
    """Whether a handler writes to the terminal, or to pytest's report."""
    terminal = (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__)
    is_from_pytest = type(handler).__module__.startswith("_pytest")
    return is_from_pytest or (isinstance(handler, logging.StreamHandler) and handler.stream in terminal)


def _reaches_root(logger: logging.Logger | None) -> bool:
    while logger is not None and logger is not logging.root:
        logger = logger.parent if logger.propagate else None
    return logger is not None


def _message_of(record: logging.LogRecord) -> str:
    try:
        message = record.getMessage()
        if record.exc_info and record.exc_info[1] is not None:
            message += f" ({record.exc_info[1]!r})"
    except Exception as error:  # noqa: BLE001 - a bad log call does not fail the run
        message = f"{record.msg} (cannot be formatted: {error})"
    return " ".join(message.split())
