"""The events of a run."""

from __future__ import annotations

import enum
import itertools
from collections.abc import Iterable
from typing import Any, NamedTuple

import msgspec

from splitbrain.harness.record.failure import Failure

EVENTS_MAX = 200_000
NEMESIS = "FAULT"  # the source of the nemesis's events


class Kind(enum.Enum):
    """The kind of an event, which decides whether it gets a row of its own (`harness.report.timeline.text`)."""

    REPEATED_MESSAGE = enum.auto()
    MESSAGE = enum.auto()
    LOST_MESSAGE = enum.auto()
    REQUEST = enum.auto()
    OPERATION = enum.auto()
    VALUE = enum.auto()
    CANDIDACY = enum.auto()
    ELECTION = enum.auto()
    EXIT = enum.auto()
    NOTABLE = enum.auto()
    CLUE = enum.auto()  # it is part of the proof, or mentions what the failure names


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
        wrong_s: the time of the failure, if the results lack it.
        checks: the checks with their figures, if the results lack those.
        failure: likewise.
    """

    messages: list[Message] = []
    wrong_s: float | None = None
    checks: dict[str, dict[str, Any]] = {}
    failure: Failure | None = None
