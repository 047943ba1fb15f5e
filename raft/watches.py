"""Clients that wait for changes of keys.

Theory of operation
    A `Watch` carries the last revision that its client has seen, so a client whose node crashed can retry on another
    one without missing or repeating an event. This module holds only watches that have no events yet. After each batch
    of applied entries, only the watches on changed keys are examined. The others are up to date at no cost, and are
    unaffected if those changes are compacted. A watch that times out gets an empty response.

    One entry may concern every watch with thousands of events. Beyond `NOTIFY_EVENTS_MAX` the remaining watches are
    answered in later turns of the loop, so that heartbeats go out in between.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence

from splitbrain.raft.api import Compacted, Done, Refused, Reply, Watch
from splitbrain.raft.host import Host, Timer
from splitbrain.raft.kv import KeyValue

NOTIFY_EVENTS_MAX = 50_000  # events that are examined for watches in one turn
_BYTES_PER_EVENT = 100  # so many bytes of a value cost as much time as one more event


class _PendingWatch:
    """A pending watch, with the last revision that its client has seen."""

    __slots__ = ("after", "deferred", "reply", "timer", "watch")

    def __init__(self, watch: Watch, after: int, reply: Reply) -> None:
        self.watch = watch
        self.after = after
        self.deferred = False  # it has unseen events after `after`, and waits for its turn
        self.reply = reply
        self.timer: Timer | None = None


class Watches:
    """The pending watches of one node."""

    def __init__(self, host: Host, machine: KeyValue, waiting_max: int) -> None:
        self._host = host
        self._machine = machine
        self._waiting_max = waiting_max
        self._waiting: dict[int, _PendingWatch] = {}
        self._by_key: dict[str, dict[int, None]] = {}  # the watches on each single key
        self._on_ranges: dict[int, None] = {}
        self._notified_revision = 0  # the revision up to which pending watches have been notified
        self._count = 0  # the serial number of the latest watch
        self._deferred: deque[tuple[int, int]] = deque()  # watches, each with its cost in events

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, watch: Watch, reply: Reply) -> None:
        """Answer a watch at once if it has events, or else keep it until it has some or times out."""
        revision = self._machine.keys.revision
        after = revision if watch.after is None else watch.after
        answer = self._machine.events(watch, after)
        if _is_ready(answer) or watch.wait_ms <= 0:
            reply(answer)
            return
        if len(self._waiting) >= self._waiting_max:
            reply(Refused("too many watches are waiting"))
            return
        self._notified_revision = revision  # any earlier watches were already notified of it
        self._count += 1
        number = self._count
        waiting = self._waiting[number] = _PendingWatch(watch, after, reply)
        self._index_of(watch)[number] = None
        waiting.timer = self._host.call_later(watch.wait_ms * 1000, self._on_timer, number)

    def notify(self) -> None:
        """Answer the watches whose keys have changed."""
        changes = self._machine.keys.changes_since(self._notified_revision)
        affected, seen = self._affected({change.key for change in changes}), self._notified_revision
        self._notified_revision = (
            self._machine.keys.revision
        )  # set first, because a reply may add a new watch at once
        cost = (
            len(changes) + sum(len(change.key) + len(change.value) for change in changes) // _BYTES_PER_EVENT
        )
        for position, number in enumerate(affected):
            waiting = self._waiting.get(number)  # its client may have just disconnected
            if waiting is None or waiting.deferred:
                continue
            if position * cost <= NOTIFY_EVENTS_MAX:
                self._answer_if_ready(number, seen)
                continue
            waiting.after, waiting.deferred = max(waiting.after, seen), True
            if not self._deferred:
                self._host.call_later(0, self._on_deferred)
            self._deferred.append((number, cost))

    def _on_deferred(self) -> None:
        """Answer the next batch of deferred watches, and schedule another if some remain."""
        spent = 0
        batch = []
        while self._deferred and spent <= NOTIFY_EVENTS_MAX:
            number, cost = self._deferred.popleft()
            batch.append(number)
            spent += cost
        if self._deferred:
            self._host.call_later(0, self._on_deferred)
        for number in batch:
            if number in self._waiting:
                self._answer_if_ready(number, self._notified_revision)

    def _answer_if_ready(self, number: int, seen: int) -> None:
        waiting = self._waiting[number]
        answer = self._unseen_events(waiting, seen)
        waiting.deferred = False
        if _is_ready(answer):
            self._answer(number, answer)

    def forget(self, reply: Reply) -> None:
        """Cancel the watch with this callback, whose client has disconnected."""
        number = next((number for number, waiting in self._waiting.items() if waiting.reply == reply), None)
        if number is not None:
            self._remove(number)

    def _affected(self, changed: set[str]) -> list[int]:
        """Return the watches on changed keys, oldest first; all of them if unseen changes were compacted."""
        if self._notified_revision < self._machine.keys.compacted:
            return list(self._waiting)
        numbers = [number for key in changed for number in self._by_key.get(key, ())]
        ordered = sorted(changed) if self._on_ranges else []
        numbers += [number for number in self._on_ranges if _covers_any(self._waiting[number].watch, ordered)]
        return sorted(numbers)

    def _unseen_events(self, waiting: _PendingWatch, seen: int) -> Done | Compacted:
        return self._machine.events(
            waiting.watch, waiting.after if waiting.deferred else max(waiting.after, seen)
        )

    def _on_timer(self, number: int) -> None:
        waiting = self._waiting.get(number)
        if waiting is not None:
            self._answer(number, self._unseen_events(waiting, self._notified_revision))

    def _answer(self, number: int, answer: Done | Compacted) -> None:
        self._remove(number).reply(answer)

    def _remove(self, number: int) -> _PendingWatch:
        """Remove a pending watch from all tables, cancel its timer, and return it."""
        waiting = self._waiting.pop(number)
        index = self._index_of(waiting.watch)
        del index[number]
        if not index and waiting.watch.end is None:
            del self._by_key[waiting.watch.key]
        if waiting.timer is not None:
            waiting.timer.cancel()
        return waiting

    def _index_of(self, watch: Watch) -> dict[int, None]:
        """Return the ordered set of serial numbers in which this watch is listed."""
        return self._by_key.setdefault(watch.key, {}) if watch.end is None else self._on_ranges


def _covers_any(watch: Watch, ordered_keys: Sequence[str]) -> bool:
    """Whether one of the keys is in the range of a watch."""
    position = bisect_left(ordered_keys, watch.key)
    return position < len(ordered_keys) and (not watch.end or ordered_keys[position] < watch.end)


def _is_ready(answer: Done | Compacted) -> bool:
    """Whether a response must be sent at once: it has events, or reports their compaction."""
    return isinstance(answer, Compacted) or bool(answer.value["events"])
