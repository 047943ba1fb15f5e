"""Logs as of Kafka: what is sent gets an offset, and is polled in the order of offsets, by everybody.

Theory of operation
    A history is right if this machine could have given it. Each key is a log of messages at growing offsets, with
    holes where transactions left their marks. The sends of an operation go to the ends of their logs one by one, and
    those of others may come between them: writes are not isolated. Nobody polls them before the operation has ended,
    and never if it failed; nor does a poll go beyond a message of which that is still open. A process polls each of
    its logs from where its last operation that succeeded ended, and leaves nothing out. Who has just begun to poll a
    log may begin anywhere, but together the polls see every message up to the furthest that was polled. A poll may be
    late: there is no real time in this, and processes are in no order but that which messages tell.

    inconsistent-offsets   two messages at one offset
    duplicate              one message at two offsets
    aborted-read           a poll has a message whose send failed; unexpected: that nobody sent
    precommitted-read      an operation polls what it sends itself
    lost-write             a message that was sent for certain was never polled, and one behind it was
    poll-skip, nonmonotonic-poll
                           successive polls of a process leave out messages, or go back; with ``int-`` before it, within
                           one operation
    nonmonotonic-send      successive sends of a process to one log get falling offsets (with ``int-`` likewise)
    G1c                    operations that cannot be put in an order: each polled what the next one sent, or sent behind
                           it after a poll. Looked for where all else is right, since it rests on the order of the logs
    malformed              an answer that is none (`splitbrain.checkers.workloads.logs.operations`)
    unseen                 see rule 4
    commit-ahead           see rule 5

    The names are those of Jepsen's Kafka workload, and so is what is no anomaly: interleaved sends (its G0 and
    int-send-skip). Messages at the end that nobody has polled are only counted, but for rule 4.

Rules of this module
    1. Messages are unique in a key; else the answer is ``unknown``.
    2. ``assign`` and ``subscribe`` end what is known of the place of the process in the logs that they do not name, for
       its polls and for its sends. Where several processes subscribe, the system may hand a log from one to another at
       any time, so that between their polls they may skip and go back: that is only counted.
    3. An operation of unknown outcome happened if somebody polled one of its messages; then all of it did. The next
       poll of its process may go on behind what it has polled, or repeat it.
    4. With `whole`, the first poll after an ``assign`` from the beginnings is one of all that there is, asked when
       everybody had time to agree. It must have what was acknowledged, and what others polled, before it began. A log
       of which there is no such poll makes the verdict ``unknown``.
    5. The answer to an ``assign`` may have the offsets up to which messages were processed, as ``{"committed": {key:
       offset}}``. A message before that which nobody has polled would be skipped by who goes on from there. A lower
       offset is no harm: messages are polled again.
"""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.checkers.history import History
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import counted
from splitbrain.checkers.workloads.findings import Findings, some
from splitbrain.checkers.workloads.logs.cycles import find_cycle
from splitbrain.checkers.workloads.logs.messages import Book
from splitbrain.checkers.workloads.logs.operations import OPERATIONS, Turn, turns_of
from splitbrain.checkers.workloads.logs.positions import Between, follow_polls, follow_sends

__all__ = ["NAME", "OPERATIONS", "check_log"]

NAME = "log"


def check_log(history: History, *, whole: bool = False) -> Verdict:
    """Whether the logs are what they should be; see the module.

    Args:
        history: sends and polls.
        whole: see rule 4.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    turns = turns_of(history)
    book = Book(turns)
    if book.sent_twice:
        return Verdict(valid="unknown", checker=NAME, operations=len(turns), cause=book.sent_twice)
    _look_at_messages(book, findings)
    _look_at_offsets(book, findings)
    follow_polls(book, findings)
    between = follow_sends(book, findings)
    _look_for_lost(book, between, findings)
    _look_at_commits(book, findings)
    unread = _look_at_ends(book, findings) if whole else ""
    if not findings.wrong and (cycle := find_cycle(book, between)) is not None:
        findings.add(*cycle)
    cause = (
        ""
        if book.anything
        else "no message was polled, and no send returned an offset: there is nothing to check"
    ) or unread
    early = (
        f"for {counted(book.early, 'message')}, the poll has an earlier time than the send; check for "
        "clock skew between clients"
    )
    notes = [early] if book.early else []
    return findings.verdict(NAME, len(turns), len(book.logs), cause, notes)


def _look_at_messages(book: Book, findings: Findings) -> None:
    """Polls have what was sent and did not fail, and nothing of their own operation."""
    for turn in book.turns:
        for key, _, message in turn.polls:
            sender = book.senders.get((key, message))
            what = f"{turn} polled message {some([message])} from key {key}"
            at = turn.call.complete.index
            if sender is None:
                findings.add("unexpected", at, f"{what}, but no client sent that message")
            elif sender is turn:
                findings.add(
                    "precommitted-read",
                    at,
                    f"{what}, which the same transaction had sent and not yet committed",
                )
            elif sender.call.status == "fail":
                findings.add(
                    "aborted-read", at, f"{what}, but the operation that sent it, {sender.call.span}, failed"
                )


def _look_at_offsets(book: Book, findings: Findings) -> None:
    """One message at an offset, one offset for a message."""
    for key, log in book.logs.items():
        first: dict[object, int] = {}
        for offset in book.offsets[key]:
            found = log[offset]
            if len(found) > 1:
                told = " and ".join(
                    f"message {some([message])} ({place})" for message, place in list(found.items())[:3]
                )
                at = max(place.turn.call.complete.index for place in found.values())
                findings.add(
                    "inconsistent-offsets",
                    at,
                    f"offset {offset} of key {key} holds different messages: {told}",
                )
            for message, place in found.items():
                before = first.setdefault(message, offset)
                if before != offset:
                    at = max(place.turn.call.complete.index, log[before][message].turn.call.complete.index)
                    where = f"{log[before][message]} at offset {before}, and {place} at offset {offset}"
                    findings.add("duplicate", at, f"message {some([message])} of key {key} was {where}")


def _look_for_lost(book: Book, between: Mapping[tuple[str, object], Between], findings: Findings) -> None:
    """What was sent for certain, and passed over by every poll.

    Args:
        book: what is known of the logs.
        between: what is known of messages without a known offset.
        findings: to be added to.
    """
    unseen = 0
    for (key, message), sender in book.senders.items():
        if (key, message) in book.polled or not book.happened(sender):
            continue
        offset = book.offset_of(key, message)
        before = between[key, message].high if offset is None else None
        highest = offset if offset is not None else before - 1 if before is not None else None
        end = book.ends.get(key)
        if end is None or highest is None or highest > end[0]:
            unseen += 1
            continue
        where = f"offset {offset}" if offset is not None else f"an unknown offset below {before}"
        sentence = (
            f"operation {sender.call.span} sent message {some([message])} to key {key} at {where}, but no "
            f"poll returned it. Polls reached at least that far: {end[1]} polled offset {end[0]}"
        )
        if sender.call.status != "ok":
            sentence += (
                ". The sender's outcome is unknown, but its transaction committed, because another of "
                "its messages was polled"
            )
        at = max(sender.call.complete.index, end[1].call.complete.index)
        findings.add("lost-write", at, sentence)
    findings.count("unseen", unseen)


def _look_at_commits(book: Book, findings: Findings) -> None:
    """No committed offset is beyond a message that nobody had polled; see rule 5."""
    for turn in book.turns:
        told = turn.call.result if turn.keys is not None and turn.call.status == "ok" else None
        committed = told.get("committed") if isinstance(told, Mapping) else None
        for key, end in committed.items() if isinstance(committed, Mapping) else ():
            skipped = [
                message
                for offset in book.offsets.get(key, ())
                if offset < end
                for message in book.logs[key][offset]
                if _is_unread(book, key, message, turn)
            ]
            what = f"never polled, but skipped by the committed offset ({turn} saw committed offset {end})"
            findings.several("commit-ahead", skipped, key, turn.call.complete.index, what)


def _is_unread(book: Book, key: str, message: object, asked: Turn) -> bool:
    """Whether a message was certainly there when somebody asked, and polled by nobody before the answer."""
    sender, reader = book.senders.get((key, message)), book.polled.get((key, message))
    if sender is None or sender.call.status != "ok" or (sender.call.ret or 0) > asked.call.call:
        return False
    return reader is None or reader.call.call > (asked.call.ret or 0)


def _look_at_ends(book: Book, findings: Findings) -> str:
    """Judges the polls of whole logs; returns why there are too few of them, by rule 4."""
    known: dict[str, list[tuple[object, int]]] = {}  # messages, and since when they must be there
    for (key, message), sender in book.senders.items():
        reader = book.polled.get((key, message))
        since = [
            turn.call.ret
            for turn in (sender if sender.call.status == "ok" else None, reader)
            if turn is not None and turn.call.ret is not None
        ]
        if since and sender.call.status != "fail":
            known.setdefault(key, []).append((message, min(since)))
    at_beginning: dict[object, frozenset[str]] = {}
    read: set[str] = set()
    for turn in book.turns:
        process = turn.call.process
        if turn.keys is not None:
            at_beginning[process] = turn.keys if turn.anew and turn.call.status == "ok" else frozenset()
        elif turn.has_polls and turn.call.status == "ok":
            seen = {(key, message) for key, _, message in turn.polls}
            for key in sorted(at_beginning.pop(process, frozenset())):
                read.add(key)
                missing = [
                    message
                    for message, since in known.get(key, ())
                    if since < turn.call.call and (key, message) not in seen
                ]
                what = f"acknowledged, but missing when {turn} polled the whole log"
                findings.several("unseen", missing, key, turn.call.complete.index, what)
    unread = sorted(known.keys() - read)
    return (
        (
            "no client polled the whole log of these keys, so lost messages cannot be detected there: "
            f"{some(unread)}"
        )
        if unread
        else ""
    )
