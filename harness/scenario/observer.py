"""Records the events of a scenario's run: faults, starts and exits, broken connections, output and logs.

Output and logs are captured instead of shown. With a watch list, the values of its variables and all messages between
hosts are recorded too.
"""

from __future__ import annotations

import contextlib
import contextvars
import io
import logging
import sys
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.scenario.payloads import readable
from splitbrain.harness.scenario.variables import VariableRecorder, WatchList
from splitbrain.harness.sim.world import World
from splitbrain.harness.timeline.events import EVENTS_MAX, Event, Kind

ASSERTION_FAILED = "assertion failed"  # of `splitbrain.always`
TEXT_MAX = 300
READ_BYTES = 4096  # a longer message is not parsed
MESSAGE_MAX = 80  # characters


class ScenarioObserver:
    """Observes a simulated world.

    Attributes:
        events: in order, at most `EVENTS_MAX`.
        recorder: has the values of the watched variables; None if there are none.
    """

    def __init__(self, watched: WatchList | None = None) -> None:
        self.events: list[Event] = []
        self._watched = watched
        self.recorder = VariableRecorder(watched, self._now) if watched else None
        self._records_messages = watched is not None
        self._seen_messages: set[tuple[str, str]] = set()
        self._world: World | None = None

    def forget(self) -> None:
        """Discard all events, because the run starts again."""
        self.events.clear()
        self.recorder = VariableRecorder(self._watched, self._now) if self._watched else None

    def emit(self, source: str, line: str, kind: Kind = Kind.NOTABLE) -> None:
        """Record an event at the current time."""
        if self._world is not None and len(self.events) < EVENTS_MAX:
            shown = line if len(line) <= TEXT_MAX else f"{line[:TEXT_MAX]}... ({len(line)} characters)"
            self.events.append(Event(self._world.loop.now_us * 1000, source, shown, kind))

    def _now(self) -> tuple[int, str, int]:
        assert self._world is not None, "called only during a run"
        return self._world.loop.now_us, self._world.current().host.name, len(self.events)

    def sent(self, src: str, dst: str, message: Any) -> None:
        """Ignore a message that is sent; it is recorded when it arrives."""

    def arrived(self, src: str, dst: str, message: Any) -> None:
        """Record the bytes of a connection, or a datagram with its ports."""
        data = message if isinstance(message, bytes) else message[-1]
        is_short = len(data) <= READ_BYTES
        text = readable(data) if is_short else repr(data[:MESSAGE_MAX])
        more = "" if is_short and len(text) <= MESSAGE_MAX else f"... ({len(data)} bytes)"
        line = f"receives from {src}: {text[:MESSAGE_MAX]}{more}"
        self.emit(dst, line, Kind.REPEATED_MESSAGE if (dst, line) in self._seen_messages else Kind.MESSAGE)
        if len(self._seen_messages) < EVENTS_MAX:
            self._seen_messages.add((dst, line))

    @contextlib.contextmanager
    def observing(self, world: World) -> Iterator[None]:
        """Observe a world, and capture what its programs print and log."""
        self._world = world
        world.observer = self.emit
        if self._records_messages:
            world.network.wire = self
        root = logging.getLogger()
        # Programs set up handlers of their own, and find none of the test's, as in a process of their own.
        handlers, root.handlers = root.handlers, []
        call_handlers = logging.Logger.callHandlers
        logging.Logger.callHandlers = _intercepting(_LogCapture(self, world), call_handlers)  # type: ignore[method-assign]
        try:
            with (
                contextlib.redirect_stdout(_OutputCapture(self, world, sys.stdout)),
                contextlib.redirect_stderr(_OutputCapture(self, world, sys.stderr)),
                self.recorder or contextlib.nullcontext(),
            ):
                yield
        finally:
            logging.Logger.callHandlers = call_handlers  # type: ignore[method-assign]
            root.handlers = handlers
            world.observer = None


class _OutputCapture(io.TextIOBase):
    """Standard output or standard error of all hosts."""

    def __init__(self, observer: ScenarioObserver, world: World, real: object) -> None:
        self._observer = observer
        self._world = world
        self._real = real
        self._partial_lines: dict[str, str] = {}

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return getattr(self._real, "encoding", None) or "utf-8"

    def writable(self) -> bool:
        return True

    def write(self, text: str, /) -> int:
        if _is_logging.get():
            return len(text)
        source = self._world.current().host.name
        *whole, rest = (self._partial_lines.pop(source, "") + text).split("\n")
        for line in whole:
            if line.strip():
                self._observer.emit(source, f"prints: {line.rstrip()}")
        if rest:
            self._partial_lines[source] = rest[: 2 * TEXT_MAX]
        return len(text)


_is_logging = contextvars.ContextVar(
    "splitbrain_is_told", default=False
)  # a handler's output is already recorded as a log event


def _intercepting(logged: logging.Handler, real: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Logger.callHandlers`, to also pass on each record that reaches the root logger."""

    def call(logger: logging.Logger, record: logging.LogRecord) -> None:
        above: logging.Logger | None = logger
        while above is not None and above is not logging.root:
            above = above.parent if above.propagate else None
        if above is not None:
            logged.handle(record)
        before = _is_logging.set(above is not None)
        try:
            real(logger, record)
        finally:
            _is_logging.reset(before)

    return call


class _LogCapture(logging.Handler):
    """Turns log records into events."""

    def __init__(self, observer: ScenarioObserver, world: World) -> None:
        super().__init__()
        self._observer = observer
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        try:
            message = record.getMessage()
            if record.exc_info and record.exc_info[1] is not None:
                message += f" ({record.exc_info[1]!r})"
        except Exception as error:  # noqa: BLE001 - a bad log call does not fail the run
            message = f"{record.msg} (cannot be formatted: {error})"
        source = self._world.current().host.name
        self._observer.emit(source, f"logs {record.levelname}: {' '.join(message.split())}")
