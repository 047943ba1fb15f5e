"""Clients that wait for changes of keys.

Theory of operation
    A `Watch` names the last revision that its client has seen, so that nothing rests on who waits where: a
    client whose node died asks another one, and misses nothing and sees nothing twice. Here are only those
    for whom nothing has happened yet. After each group of applied entries those are looked at whose keys have
    changed. Who is not has seen all up to there: it costs nothing, and what is forgotten meanwhile was not its own.
    Whoever's time is over is answered with nothing.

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


class _Waiting:
    __slots__ = ("after", "deferred", "reply", "timer", "watch")

    def __init__(self, watch: Watch, after: int, reply: Reply) -> None:
        self.watch = watch
        self.after = after
        self.deferred = False  # it has unseen events after `after`, and waits for its turn
        self.reply = reply
        self.timer: Timer | None = None


class Watches:
    """Those who wait on one node."""

    def __init__(self, host: Host, machine: KeyValue, waiting_max: int) -> None:
        self._host = host
        self._machine = machine
        self._waiting_max = waiting_max
        self._waiting: dict[int, _Waiting] = {}
        self._of_key: dict[str, dict[int, None]] = {}  # who waits for one key
        self._of_ranges: dict[int, None] = {}
        self._seen = 0  # the revision up to which all who wait have seen what there was for them
        self._count = 0
        self._deferred: deque[tuple[int, int]] = deque()  # watches, each with its cost in events

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, watch: Watch, reply: Reply) -> None:
        """Answers a watch, now or when there is something to tell."""
        revision = self._machine.keys.revision
        after = revision if watch.after is None else watch.after
        answer = self._machine.events(watch, after)
        if _is_news(answer) or watch.wait_ms <= 0:
            reply(answer)
            return
        if len(self._waiting) >= self._waiting_max:
            reply(Refused("too many watches are waiting"))
            return
        self._seen = revision  # those who wait already were told of it, if there are any
        self._count += 1
        number = self._count
        waiting = self._waiting[number] = _Waiting(watch, after, reply)
        self._fellows(watch)[number] = None
        waiting.timer = self._host.call_later(watch.wait_ms * 1000, self._on_timer, number)

    def notify(self) -> None:
        """Tells those for whom something has happened."""
        changes = self._machine.keys.changes_since(self._seen)
        concerned, seen = self._concerned({change.key for change in changes}), self._seen
        self._seen = self._machine.keys.revision  # now, for who is told may ask for what follows at once
        cost = (
            len(changes) + sum(len(change.key) + len(change.value) for change in changes) // _BYTES_PER_EVENT
        )
        for place, number in enumerate(concerned):
            waiting = self._waiting.get(number)  # whose client may just have gone
            if waiting is None or waiting.deferred:
                continue
            if place * cost <= NOTIFY_EVENTS_MAX:
                self._answer_if_news(number, seen)
                continue
            waiting.after, waiting.deferred = max(waiting.after, seen), True
            if not self._deferred:
                self._host.call_later(0, self._on_deferred)
            self._deferred.append((number, cost))

    def _on_deferred(self) -> None:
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
                self._answer_if_news(number, self._seen)

    def _answer_if_news(self, number: int, seen: int) -> None:
        waiting = self._waiting[number]
        answer = self._news(waiting, seen)
        waiting.deferred = False
        if _is_news(answer):
            self._answer(number, answer)

    def forget(self, reply: Reply) -> None:
        """Whoever would have been told so is gone."""
        number = next((number for number, one in self._waiting.items() if one.reply == reply), None)
        if number is not None:
            self._take(number)

    def _concerned(self, changed: set[str]) -> list[int]:
        """Who waits for a key that has changed, in the order in which they came; all where nobody knows."""
        if self._seen < self._machine.keys.compacted:
            return list(self._waiting)
        found = [number for key in changed for number in self._of_key.get(key, ())]
        ordered = sorted(changed) if self._of_ranges else []
        found += [number for number in self._of_ranges if _has_any(self._waiting[number].watch, ordered)]
        return sorted(found)

    def _news(self, waiting: _Waiting, seen: int) -> Done | Compacted:
        return self._machine.events(
            waiting.watch, waiting.after if waiting.deferred else max(waiting.after, seen)
        )

    def _on_timer(self, number: int) -> None:
        waiting = self._waiting.get(number)
        if waiting is not None:
            self._answer(number, self._news(waiting, self._seen))

    def _answer(self, number: int, answer: Done | Compacted) -> None:
        self._take(number).reply(answer)

    def _take(self, number: int) -> _Waiting:
        waiting = self._waiting.pop(number)
        fellows = self._fellows(waiting.watch)
        del fellows[number]
        if not fellows and waiting.watch.end is None:
            del self._of_key[waiting.watch.key]
        if waiting.timer is not None:
            waiting.timer.cancel()
        return waiting

    def _fellows(self, watch: Watch) -> dict[int, None]:
        return self._of_key.setdefault(watch.key, {}) if watch.end is None else self._of_ranges


def _has_any(watch: Watch, ordered_keys: Sequence[str]) -> bool:
    """Whether one of the keys is in the range of a watch."""
    at = bisect_left(ordered_keys, watch.key)
    return at < len(ordered_keys) and (not watch.end or ordered_keys[at] < watch.end)


def _is_news(answer: Done | Compacted) -> bool:
    return isinstance(answer, Compacted) or bool(answer.value["events"])
