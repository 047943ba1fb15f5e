"""Kafka-style logs: each sent message gets an offset, and every consumer polls messages in the order of offsets.

Theory of operation
    A history is valid if the following model could have produced it. Each key is a log of messages at increasing
    offsets, with gaps for transaction markers. An operation appends its sends one by one, and other operations may
    interleave: writes are not isolated. Its messages can be polled only after it commits, and a poll never passes a
    message that is still uncommitted. A process continues each log where its last successful operation ended, and skips
    nothing. A new consumer may start anywhere, but together the polls see every message up to the highest polled
    offset. Polls may be stale: there is no real-time order, and only messages order processes.

    inconsistent-offsets   two messages at one offset
    duplicate              one message at two offsets
    aborted-read           a poll has a message whose send failed; unexpected: one that was never sent
    precommitted-read      an operation polls what it sends itself
    lost-write             a committed message was never polled, but a later one was
    poll-skip, nonmonotonic-poll
                           successive polls of a process leave out messages, or go back; with ``int-`` before it, within
                           one operation
    nonmonotonic-send      successive sends of a process to one log get falling offsets (with ``int-`` likewise)
    G1c                    a cycle of operations, each of which polled the next one's message, or sent after it
                           following a poll. It relies on the order of the logs, so it is checked only if all else
                           passes
    unseen                 see rule 4
    commit-ahead           see rule 5

    The names follow Jepsen's Kafka workload, which also permits interleaved sends (its G0 and int-send-skip). Unpolled
    messages at the end of a log are only counted, except under rule 4.

Rules of this module
    1. Messages are unique in a key; else the answer is ``unknown``.
    2. ``assign`` and ``subscribe`` reset the process's position, for polls and sends, in the logs that they do not
       name. If several processes subscribe, a log may be rebalanced at any time, so skips and rewinds between their
       polls are only counted.
    3. An indeterminate operation took effect, as a whole, if one of its messages was polled. The next poll of its
       process may continue after its polls, or repeat them.
    4. With `whole`, the first poll after an ``assign`` from the beginning is a final read of the whole log. It must
       contain every message that was acknowledged or polled before it began. A log without such a poll makes the
       verdict ``unknown``.
    5. The response to an ``assign`` may have committed offsets, as ``{"committed": {key: offset}}``. An unpolled
       message below that offset would be skipped by the next consumer. A lower offset is harmless: messages are polled
       again.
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
    """Check a history of sends and polls for the anomalies that the module lists.

    Args:
        history: sends and polls.
        whole: whether each log must have a final poll that returns all of its messages.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    turns = turns_of(history)
    book = Book(turns)
    if book.sent_twice:
        return Verdict(valid="unknown", checker=NAME, operations=len(turns), cause=book.sent_twice)
    _check_messages(book, findings)
    _check_offsets(book, findings)
    follow_polls(book, findings)
    between = follow_sends(book, findings)
    _check_lost_writes(book, between, findings)
    _check_commits(book, findings)
    unread = _check_final_polls(book, findings) if whole else ""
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


def _check_messages(book: Book, findings: Findings) -> None:
    """Report polled messages that were never sent, were aborted, or come from the polling transaction."""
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


def _check_offsets(book: Book, findings: Findings) -> None:
    """Report offsets with several messages, and messages with several offsets."""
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


def _check_lost_writes(book: Book, between: Mapping[tuple[str, object], Between], findings: Findings) -> None:
    """Report committed messages that every poll skipped.

    Args:
        book: the index of all messages.
        between: the bounds on the offsets that are unknown.
        findings: receives the anomalies.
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


def _check_commits(book: Book, findings: Findings) -> None:
    """Report committed offsets that lie beyond an unpolled message (rule 5)."""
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
    """Whether a message was acknowledged before `asked` began, and no poll of it began before `asked` ended."""
    sender, reader = book.senders.get((key, message)), book.polled.get((key, message))
    if sender is None or sender.call.status != "ok" or (sender.call.ret or 0) > asked.call.call:
        return False
    return reader is None or reader.call.call > (asked.call.ret or 0)


def _check_final_polls(book: Book, findings: Findings) -> str:
    """Check the final polls (rule 4). Return the cause of an unknown verdict if a log has none, else ""."""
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
