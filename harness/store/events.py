"""The events and messages that the timeline of a failure shows, and the format of `trace.json`."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness.store.failure import Failure

EVENTS_MAX = 200_000
NEMESIS = "FAULT"  # the source of the nemesis's events


class Kind(enum.Enum):
    """The kind of an event, which decides whether it gets a row of its own (`harness.report.timeline.text`)."""

    REPEATED_MESSAGE = enum.auto()  # a message like an earlier one
    MESSAGE = enum.auto()
    LOST_MESSAGE = enum.auto()
    REQUEST = enum.auto()  # a node receives a client's request
    OPERATION = enum.auto()  # an invocation or a completion in the history
    VALUE = enum.auto()  # a watched variable of the program under test changes
    CANDIDACY = enum.auto()  # a node starts an election
    ELECTION = enum.auto()  # a node becomes leader
    EXIT = enum.auto()  # a node's process ends
    NOTABLE = enum.auto()  # any other event that deserves a row
    CLUE = enum.auto()  # an event that proves the failure, or shares a rare word with its message


class Event(NamedTuple):
    """One step of a run; `source` is a node, a client or `NEMESIS`."""

    time_ns: int
    source: str
    text: str
    kind: Kind = Kind.NOTABLE


class Message(NamedTuple):
    """A message between hosts; `ended_us` is when it arrived or was lost."""

    sent_us: int
    ended_us: int
    src: str
    dst: str
    type: str
    text: str
    is_lost: bool


def merge(*streams: Iterable[Event]) -> list[Event]:
    """Order events by time. Within a microsecond, earlier streams come first."""
    return sorted(itertools.chain(*streams), key=lambda event: event.time_ns // 1000)


class Trace(msgspec.Struct, omit_defaults=True):
    """The content of trace.json.

    Attributes:
        messages: the last ones before the failure.
        wrong_s, checks, failure: what the results lack; see `harness.report.migrations.with_trace`.
    """

    messages: list[Message] = []
    wrong_s: float | None = None
    checks: dict[str, dict[str, Any]] = {}
    failure: Failure | None = None
