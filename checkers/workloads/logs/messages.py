"""An index of a history's messages: the sender, the first poller and the offset of each."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.history.calls import Call
from splitbrain.checkers.workloads.findings import format_values
from splitbrain.checkers.workloads.logs.operations import LogOperation


class Sighting(NamedTuple):
    """The send or poll that shows a message at an offset."""

    op: LogOperation
    verb: str

    def __str__(self) -> str:
        return f"{self.verb} by operation {self.op.call.span}"


class MessageIndex:
    """The index of all messages. An indeterminate operation counts if one of its messages was polled.

    Attributes:
        ops: all operations.
        senders: (key, message) -> its sender; a failed one only if there is no other.
        polled: (key, message) -> the first operation that polled it.
        logs: key -> offset -> message -> the send or poll that shows it there.
        offsets: key -> the known offsets, in ascending order.
        ends: key -> the highest polled offset, and the operation that polled it.
        duplicate_send: the cause of an unknown verdict if a message was sent twice, else "".
        has_evidence: whether there is anything to check: a known offset, or a successful poll and a committed send.
        polled_early: the number of messages that were polled before their send began.
    """

    def __init__(self, ops: Sequence[LogOperation]) -> None:
        self.ops = ops
        self.senders: dict[tuple[str, Any], LogOperation] = {}
        self.polled: dict[tuple[str, Any], LogOperation] = {}
        self.logs: dict[str, dict[int, dict[Any, Sighting]]] = {}
        self.ends: dict[str, tuple[int, LogOperation]] = {}
        self.duplicate_send = ""
        self._offset_of: dict[tuple[str, Any], int] = {}
        # The `Call.call` of each operation that has a polled message.
        self._observed_senders: set[int] = set()
        self._note_senders()
        self._note_polls()
        self._note_sends()
        self.offsets = {key: sorted(log) for key, log in self.logs.items()}
        polls = any(op.call.status == "ok" and op.has_polls for op in ops)
        self.has_evidence = any(self.logs.values()) or (
            polls and any(map(self.took_effect, self.senders.values()))
        )
        self.polled_early = sum(
            op.call.ret is not None and op.call.ret < self.senders[key_and_message].call.call
            for key_and_message, op in self.polled.items()
            if key_and_message in self.senders
        )

    def _note_senders(self) -> None:
        for op in self.ops:
            for sent in op.sends:
                key_and_message = (sent.key, sent.value)
                earlier_sender = self.senders.get(key_and_message)
                if earlier_sender is None or earlier_sender.call.status == "fail":
                    self.senders[key_and_message] = op
                elif op.call.status != "fail":
                    both_operations = f"in {earlier_sender.call.span} and in {op.call.span}"
                    self.duplicate_send = (
                        f"message {format_values([sent.value])} was sent to key {sent.key} {both_operations}: messages "
                        "must be unique"
                    )

    def _note_polls(self) -> None:
        for op in self.ops:
            for key, offset, message in op.polls:
                self.polled.setdefault((key, message), op)
                if (key, message) in self.senders:
                    self._observed_senders.add(self.senders[key, message].call.call)
                self._note(key, offset, message, Sighting(op, "polled"))
                if offset is not None and (key not in self.ends or offset > self.ends[key][0]):
                    self.ends[key] = (offset, op)

    def _note_sends(self) -> None:
        for op in self.ops:
            for sent in op.sends:
                offset = sent.offset if self.took_effect(op) else None
                self._note(sent.key, offset, sent.value, Sighting(op, "sent"))

    def _note(self, key: str, offset: int | None, message: Any, sighting: Sighting) -> None:
        """Record that a message is at an offset. If the offset is unknown, record only that the log exists."""
        log = self.logs.setdefault(key, {})
        if offset is not None:
            log.setdefault(offset, {}).setdefault(message, sighting)
            self._offset_of.setdefault((key, message), offset)

    def sources(self, key: str, offset: int) -> Iterator[Call]:
        """Yield the sends of the messages at an offset, and the operations that show them there."""
        for message, sighting in self.logs[key][offset].items():
            yield self.senders.get((key, message), sighting.op).call
            yield sighting.op.call

    def took_effect(self, op: LogOperation) -> bool:
        """Whether the operation's sends certainly took effect."""
        return op.call.status == "ok" or (op.call.status == "info" and op.call.call in self._observed_senders)

    def offset_of(self, key: str, message: Any) -> int | None:
        """Return the first offset that was recorded for a message, or None."""
        return self._offset_of.get((key, message))
