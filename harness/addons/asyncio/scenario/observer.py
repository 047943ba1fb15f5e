"""Records the events of a scenario's run: faults, starts and exits, broken connections, output and logs.

The events make up the timeline that explains a failing seed. Output and logs are captured instead of shown. With a
`WatchList` (names of the program's variables), their values and all messages between hosts are recorded too.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.addons.asyncio.scenario.payloads import readable
from splitbrain.harness.addons.asyncio.scenario.variables import VariableRecorder, WatchList
from splitbrain.harness.addons.asyncio.sim.world import TEST, World
from splitbrain.harness.definition.config.credentials.masking import mask, mask_bytes
from splitbrain.harness.store.events import EVENTS_MAX, Event, Kind

ASSERTION_FAILED = "assertion failed"  # the prefix of the event for a failed `splitbrain.always`
TEXT_MAX = 300  # characters of an event
PARSED_BYTES_MAX = 4096  # a longer message is not parsed
FULL_TEXTS_MAX = 20_000  # entries of `ScenarioObserver.full_texts`
MESSAGE_MAX = 80  # characters of a network message that its event shows


class ScenarioObserver:
    """The recorder of a simulated world's events.

    Attributes:
        events: the events in order, at most `EVENTS_MAX`.
        full_texts: the whole text of each message whose event shows only its start.
        recorder: the recorder of the watched variables; None if there are none.
    """

    def __init__(self, watched: WatchList | None = None) -> None:
        self.events: list[Event] = []
        self.full_texts: dict[Event, str] = {}
        self._watched = watched
        self.recorder = VariableRecorder(watched, self._now) if watched else None
        self._records_messages = watched is not None
        self._seen_messages: set[tuple[str, str]] = set()  # (receiver, line), to mark repeated messages
        self._world: World | None = None

    def forget(self) -> None:
        """Discard all events, because the run starts again."""
        self.events.clear()
        self.full_texts.clear()
        self._seen_messages.clear()
        self.recorder = VariableRecorder(self._watched, self._now) if self._watched else None

    def emit(self, source: str, line: str, kind: Kind = Kind.NOTABLE) -> None:
        """Record an event at the current time."""
        if self._world is not None and len(self.events) < EVENTS_MAX:
            line = mask(line)
            shown = line if len(line) <= TEXT_MAX else f"{line[:TEXT_MAX]}... ({len(line)} characters)"
            self.events.append(Event(self._world.loop.now_us * 1000, source, shown, kind))

    def _now(self) -> tuple[int, str, int]:
        """Return the virtual time, the running host and the number of events so far."""
        assert self._world is not None, "called only during a run"
        return self._world.loop.now_us, self._world.current().host.name, len(self.events)

    def sent(self, src: str, dst: str, message: Any) -> None:
        """Ignore a message that is sent; it is recorded when it arrives."""

    def arrived(self, src: str, dst: str, message: Any) -> None:
        """Record a delivered message: bytes of a connection, or a datagram as a tuple that ends with its payload."""
        data = mask_bytes(message if isinstance(message, bytes) else message[-1])
        is_parsed = len(data) <= PARSED_BYTES_MAX
        text = readable(data) if is_parsed else repr(data[:MESSAGE_MAX])
        suffix = "" if is_parsed and len(text) <= MESSAGE_MAX else f"... ({len(data)} bytes)"
        sender = f'client host "{src}"' if src == TEST else src
        line = f"receives from {sender}: {text[:MESSAGE_MAX]}{suffix}"
        self.emit(dst, line, Kind.REPEATED_MESSAGE if (dst, line) in self._seen_messages else Kind.MESSAGE)
        # A suffix means that the event shows only the start of the text, so keep the whole of it.
        if (
            suffix
            and is_parsed
            and 0 < len(self.events) < EVENTS_MAX
            and len(self.full_texts) < FULL_TEXTS_MAX
        ):
            self.full_texts[self.events[-1]] = text
        if len(self._seen_messages) < EVENTS_MAX:
            self._seen_messages.add((dst, line))

    @contextlib.contextmanager
    def observing(self, world: World) -> Iterator[None]:
        """Observe a world for the length of the block."""
        self._world = world
        world.observer = self.emit
        if self._records_messages:
            world.network.wire = self  # the network then calls `sent` and `arrived`
        try:
            with self.recorder or contextlib.nullcontext():
                yield
        finally:
            world.observer = None
