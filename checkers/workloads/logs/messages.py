"""An index of a history's messages: the sender, the first poller and the offset of each."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.workloads.findings import some
from splitbrain.checkers.workloads.logs.operations import Turn


class Place(NamedTuple):
    """The send or poll that shows a message at an offset."""

    turn: Turn
    verb: str

    def __str__(self) -> str:
        return f"{self.verb} by operation {self.turn.call.span}"


class Book:
    """The index of all messages. An indeterminate operation counts if one of its messages was polled.

    Attributes:
        turns: all operations.
        senders: (key, message) -> its sender; a failed one only if there is no other.
        polled: (key, message) -> the first operation that polled it.
        logs: key -> offset -> message -> how that is known.
        offsets: key -> the offsets of `logs`, rising.
        ends: key -> the highest polled offset, and the operation that polled it.
        sent_twice: the cause of an unknown verdict if a message was sent twice, else "".
        anything: whether there is an offset to be compared, or a poll that succeeded where something was sent.
        early: how many messages were polled before their send began.
    """

    def __init__(self, turns: Sequence[Turn]) -> None:
        self.turns = turns
        self.senders: dict[tuple[str, Any], Turn] = {}
        self.polled: dict[tuple[str, Any], Turn] = {}
        self.logs: dict[str, dict[int, dict[Any, Place]]] = {}
        self.ends: dict[str, tuple[int, Turn]] = {}
        self.sent_twice = ""
        self._offset_of: dict[tuple[str, Any], int] = {}
        self._seen: set[int] = (
            set()
        )  # operations of which a message was polled, by the order number of their call
        self._note_senders()
        self._note_polls()
        self._note_sends()
        self.offsets = {key: sorted(log) for key, log in self.logs.items()}
        polls = any(turn.call.status == "ok" and turn.has_polls for turn in turns)
        self.anything = any(self.logs.values()) or (polls and any(map(self.happened, self.senders.values())))
        self.early = sum(
            turn.call.ret is not None and turn.call.ret < self.senders[name].call.call
            for name, turn in self.polled.items()
            if name in self.senders
        )

    def _note_senders(self) -> None:
        for turn in self.turns:
            for sent in turn.sends:
                name = (sent.key, sent.value)
                before = self.senders.get(name)
                if before is None or before.call.status == "fail":
                    self.senders[name] = turn
                elif turn.call.status != "fail":
                    both = f"in {before.call.span} and in {turn.call.span}"
                    self.sent_twice = (
                        f"message {some([sent.value])} was sent to key {sent.key} {both}: messages "
                        "must be unique"
                    )

    def _note_polls(self) -> None:
        for turn in self.turns:
            for key, offset, message in turn.polls:
                self.polled.setdefault((key, message), turn)
                if (key, message) in self.senders:
                    self._seen.add(self.senders[key, message].call.call)
                self._note(key, offset, message, Place(turn, "polled"))
                if offset is not None and (key not in self.ends or offset > self.ends[key][0]):
                    self.ends[key] = (offset, turn)

    def _note_sends(self) -> None:
        for turn in self.turns:
            for sent in turn.sends:
                offset = sent.offset if self.happened(turn) else None
                self._note(sent.key, offset, sent.value, Place(turn, "sent"))

    def _note(self, key: str, offset: int | None, message: Any, place: Place) -> None:
        log = self.logs.setdefault(key, {})
        if offset is not None:
            log.setdefault(offset, {}).setdefault(message, place)
            self._offset_of.setdefault((key, message), offset)

    def happened(self, turn: Turn) -> bool:
        """Whether the operation's sends certainly took effect."""
        return turn.call.status == "ok" or (turn.call.status == "info" and turn.call.call in self._seen)

    def offset_of(self, key: str, message: Any) -> int | None:
        """Return the first offset that was recorded for a message, or None."""
        return self._offset_of.get((key, message))
