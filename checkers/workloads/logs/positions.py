"""How each process goes through the logs: its polls leave nothing out and never go back, nor do its sends."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from splitbrain.checkers.workloads.findings import Findings
from splitbrain.checkers.workloads.logs.messages import Book
from splitbrain.checkers.workloads.logs.operations import Polled, Turn


@dataclass(slots=True)
class _Place:
    """Where a process is in a log, as numbers of known messages from the beginning.

    Attributes:
        after: the last message of its last operation that succeeded.
        turn: that operation.
        perhaps: the last ones of operations of unknown outcome since then, which may count or not.
        beyond: whether one of those polled nobody knows what.
    """

    after: int
    turn: Turn
    perhaps: set[int] = field(default_factory=set)
    beyond: bool = False

    def continues(self, number: int) -> bool:
        """Whether a poll may go on with the message of this number."""
        return number - 1 == self.after or number - 1 in self.perhaps or (self.beyond and number > self.after)


def follow_polls(book: Book, findings: Findings) -> None:
    """Note where polls of one process, or of one operation, skip messages or go back."""
    numbers = {
        key: {offset: number for number, offset in enumerate(offsets)}
        for key, offsets in book.offsets.items()
    }
    processes: dict[int, dict[str, _Place]] = {}
    subscribers = {turn.call.process for turn in book.turns if turn.call.f == "subscribe" and _counts(turn)}
    handed: set[int] = set()  # processes of which the system may take logs at any time
    for turn in book.turns:
        process = turn.call.process
        places = processes.setdefault(process, {})
        if turn.keys is not None:
            if _counts(turn):
                (handed.add if turn.call.f == "subscribe" and len(subscribers) > 1 else handed.discard)(
                    process
                )
                processes[process] = {k: p for k, p in places.items() if k in turn.keys and not turn.anew}
            continue
        here: dict[str, int] = {}
        for step in turn.steps:
            if isinstance(step, Polled):
                _follow_poll(book, turn, step, places, here, numbers, findings, free=process in handed)
        _move(places, turn, here)


def _counts(turn: Turn) -> bool:
    return turn.call.status != "fail"


def _follow_poll(
    book: Book,
    turn: Turn,
    poll: Polled,
    places: dict[str, _Place],
    here: dict[str, int],
    numbers: dict[str, dict[int, int]],
    findings: Findings,
    *,
    free: bool,
) -> None:
    """Go through one poll; `here` is where the operation is in each log."""
    for key, messages in poll.logs:
        between = True  # two polls, and not within one
        for told, message in messages:
            offset = told if told is not None else book.offset_of(key, message)
            if offset is None:
                continue
            number = numbers[key][offset]
            place = places.get(key)
            if key in here:
                before, since, right, inside = here[key], "", number == here[key] + 1, "int-"
            elif place is not None:
                before, since, right, inside = (
                    place.after,
                    f" (polled in operation {place.turn.call.span})",
                    place.continues(number),
                    "",
                )
            else:
                right = True
            if not right:
                offsets = book.offsets[key]
                name = "nonmonotonic-poll" if number <= before else "poll-skip"
                sentence = (
                    f"{turn} polled offset {offset} of key {key} right after offset {offsets[before]}{since}, "
                    f"{_jump(offsets, before, number)}"
                )
                findings.add(inside + name, turn.call.complete.index, sentence, wrong=not (free and between))
            here[key] = number
            between = False


def _jump(offsets: list[int], previous: int, current: int) -> str:
    """Describe a poll's move between two positions in `offsets` that are not consecutive."""
    if current <= previous:
        return "so it polled the same offset twice" if current == previous else "so it went backwards"
    skipped = offsets[previous + 1 : current]
    if len(skipped) == 1:
        return f"skipping the message at offset {skipped[0]}"
    return f"skipping {len(skipped)} messages (offsets {skipped[0]} to {skipped[-1]})"


def _move(places: dict[str, _Place], turn: Turn, here: dict[str, int]) -> None:
    """Where the process is after the operation."""
    if turn.call.status == "ok":
        for key, number in here.items():
            places[key] = _Place(number, turn)
    elif turn.call.status == "info":
        for key, place in places.items():
            place.beyond |= not turn.told
            if key in here:
                place.perhaps.add(here[key])


class Between(NamedTuple):
    """Offsets of the messages that a process sent to a log before and after one whose offset nobody told."""

    low: int | None
    high: int | None


def follow_sends(book: Book, findings: Findings) -> dict[tuple[str, Any], Between]:
    """Note where successive sends of a process to one log get falling offsets.

    Returns:
        for each message without a known offset what is known of it, by key and message.
    """
    between: dict[tuple[str, Any], Between] = {}
    processes: dict[int, dict[str, tuple[int, Turn]]] = {}
    waiting: dict[int, dict[str, list[Any]]] = {}
    for turn in book.turns:
        process = turn.call.process
        if turn.keys is not None and _counts(turn):
            processes[process] = {
                k: place for k, place in processes.get(process, {}).items() if k in turn.keys
            }
            waiting[process] = {k: some for k, some in waiting.get(process, {}).items() if k in turn.keys}
        if not book.happened(turn):
            continue
        places = processes.setdefault(process, {})
        if turn.call.status == "info":  # it may have happened after all that its process did later
            places = dict(places)
        unplaced = waiting.setdefault(process, {})
        if turn.call.status == "info":
            unplaced = {key: list(some) for key, some in unplaced.items()}
        for sent in turn.sends:
            key = sent.key
            offset = sent.offset if sent.offset is not None else book.offset_of(key, sent.value)
            if offset is None:
                unplaced.setdefault(key, []).append(sent.value)
                between[key, sent.value] = Between(places[key][0] if key in places else None, None)
                continue
            for message in unplaced.pop(key, ()):
                low, high = between[key, message]
                between[key, message] = Between(low, offset if high is None else min(offset, high))
            before = places.get(key)
            if before is not None and offset <= before[0]:
                inside = before[1] is turn
                since = "in the same operation" if inside else f"in operation {before[1].call.span}"
                sentence = (
                    f"{turn} sent a message to key {key} at offset {offset}, after it had sent one at "
                    f"offset {before[0]} {since}; offsets must increase"
                )
                name = "int-nonmonotonic-send" if inside else "nonmonotonic-send"
                findings.add(name, turn.call.complete.index, sentence)
            places[key] = (offset, turn)
    return between
