"""Clients that wait for changes of keys.

Theory of operation
    A `Watch` carries the last revision that its client has seen, so a client whose node crashed can retry on another
    one without missing or repeating an event. This module holds only watches that have no events yet. After each batch
    of applied entries, only the watches on changed keys are examined. The others are up to date at no cost, and are
    unaffected if those changes are compacted. A watch that times out gets an empty response.

    An *event* is one change of one key. The store keeps only recent events; older ones are *compacted*.

    A single log entry can produce thousands of events for every watch, and answering them all at once would delay the
    node's heartbeats. So after `NOTIFY_EVENTS_MAX` events the remaining watches are *deferred* to later callbacks.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence

from splitbrain.raft.api import Compacted, Done, Refused, Reply, Watch
from splitbrain.raft.host import Host, Timer
from splitbrain.raft.kv import KeyValue

NOTIFY_EVENTS_MAX = 50_000  # events that are examined for watches in one callback
_BYTES_PER_EVENT = 100  # so many bytes of a value cost as much time as one more event


class _PendingWatch:
    """A pending watch, with the last revision that its client has seen."""

    __slots__ = ("after", "deferred", "reply", "timer", "watch")

    def __init__(self, watch: Watch, after: int, reply: Reply) -> None:
        self.watch = watch
        self.after = after
        self.deferred = False  # it has unseen events after `after`, and waits in `Watches._deferred`
        self.reply = reply
        self.timer: Timer | None = None


class Watches:
    """The pending watches of one node."""

    def __init__(self, host: Host, machine: KeyValue, waiting_max: int) -> None:
        self._host = host
        self._machine = machine
        self._waiting_max = waiting_max
        self._pending: dict[int, _PendingWatch] = {}
        self._by_key: dict[str, dict[int, None]] = {}  # the watches on each single key
        self._on_ranges: dict[int, None] = {}
        self._notified_revision = 0  # the revision up to which pending watches have been notified
        self._last_watch_id = 0  # the serial number of the latest watch
        self._deferred: deque[tuple[int, int]] = deque()  # watches, each with its cost in events

    def __len__(self) -> int:
        return len(self._pending)

    def add(self, watch: Watch, reply: Reply) -> None:
        """Answer a watch at once if it has events, or else keep it until it has some or times out."""
        revision = self._machine.keys.revision
        after = revision if watch.after is None else watch.after
        answer = self._machine.events(watch, after)
        if _is_ready(answer) or watch.wait_ms <= 0:
            reply(answer)
            return
        if len(self._pending) >= self._waiting_max:
            reply(Refused("too many watches are waiting"))
            return
        self._notified_revision = revision  # any earlier watches were already notified of it
        self._last_watch_id += 1
        watch_id = self._last_watch_id
        pending = self._pending[watch_id] = _PendingWatch(watch, after, reply)
        self._id_set_of(watch)[watch_id] = None
        pending.timer = self._host.call_later(watch.wait_ms * 1000, self._on_timer, watch_id)

    def notify(self) -> None:
        """Answer the watches whose keys have changed."""
        changes = self._machine.keys.changes_since(self._notified_revision)
        affected, notified_revision = (
            self._affected({change.key for change in changes}),
            self._notified_revision,
        )
        # Set before any reply, because a reply may add a new watch at once.
        self._notified_revision = self._machine.keys.revision
        # The estimated work of answering one watch, in events.
        cost_per_watch = (
            len(changes) + sum(len(change.key) + len(change.value) for change in changes) // _BYTES_PER_EVENT
        )
        for position, watch_id in enumerate(affected):
            pending = self._pending.get(watch_id)  # its client may have just disconnected
            if pending is None or pending.deferred:
                continue
            if position * cost_per_watch <= NOTIFY_EVENTS_MAX:
                self._answer_if_ready(watch_id, notified_revision)
                continue
            # The budget of events is spent, so defer this watch. The first one to be deferred schedules the callback.
            pending.after, pending.deferred = max(pending.after, notified_revision), True
            if not self._deferred:
                self._host.call_later(0, self._on_deferred)
            self._deferred.append((watch_id, cost_per_watch))

    def _on_deferred(self) -> None:
        """Answer the next batch of deferred watches, and schedule another if some remain."""
        spent = 0
        batch = []
        while self._deferred and spent <= NOTIFY_EVENTS_MAX:
            watch_id, cost_per_watch = self._deferred.popleft()
            batch.append(watch_id)
            spent += cost_per_watch
        if self._deferred:
            self._host.call_later(0, self._on_deferred)
        for watch_id in batch:
            if watch_id in self._pending:
                self._answer_if_ready(watch_id, self._notified_revision)

    def _answer_if_ready(self, watch_id: int, notified_revision: int) -> None:
        pending = self._pending[watch_id]
        answer = self._unseen_events(pending, notified_revision)
        pending.deferred = False
        if _is_ready(answer):
            self._answer(watch_id, answer)

    def refuse_all(self, refusal: Refused) -> None:
        """End all pending watches."""
        for watch_id in list(self._pending):
            if watch_id in self._pending:  # a reply may cancel others
                self._remove(watch_id).reply(refusal)

    def forget(self, reply: Reply) -> None:
        """Cancel the watch with this callback, whose client has disconnected."""
        watch_id = next(
            (watch_id for watch_id, pending in self._pending.items() if pending.reply == reply), None
        )
        if watch_id is not None:
            self._remove(watch_id)

    def _affected(self, changed: set[str]) -> list[int]:
        """Return the watches on changed keys, oldest first; all of them if unseen changes were compacted."""
        if self._notified_revision < self._machine.keys.compacted:
            return list(self._pending)
        watch_ids = [watch_id for key in changed for watch_id in self._by_key.get(key, ())]
        ordered = sorted(changed) if self._on_ranges else []
        watch_ids += [
            watch_id for watch_id in self._on_ranges if _covers_any(self._pending[watch_id].watch, ordered)
        ]
        return sorted(watch_ids)

    def _unseen_events(self, pending: _PendingWatch, notified_revision: int) -> Done | Compacted:
        """Return the events that a watch's client has not seen.

        A watch that is not deferred has none up to `notified_revision`, or it would have been answered. Skipping those
        revisions avoids reporting them as compacted.
        """
        return self._machine.events(
            pending.watch, pending.after if pending.deferred else max(pending.after, notified_revision)
        )

    def _on_timer(self, watch_id: int) -> None:
        pending = self._pending.get(watch_id)
        if pending is not None:
            self._answer(watch_id, self._unseen_events(pending, self._notified_revision))

    def _answer(self, watch_id: int, answer: Done | Compacted) -> None:
        self._remove(watch_id).reply(answer)

    def _remove(self, watch_id: int) -> _PendingWatch:
        """Remove a pending watch from all tables, cancel its timer, and return it."""
        pending = self._pending.pop(watch_id)
        id_set = self._id_set_of(pending.watch)
        del id_set[watch_id]
        if not id_set and pending.watch.end is None:
            del self._by_key[pending.watch.key]
        if pending.timer is not None:
            pending.timer.cancel()
        return pending

    def _id_set_of(self, watch: Watch) -> dict[int, None]:
        """Return the ordered set of serial numbers in which this watch is listed."""
        return self._by_key.setdefault(watch.key, {}) if watch.end is None else self._on_ranges


def _covers_any(watch: Watch, ordered_keys: Sequence[str]) -> bool:
    """Whether one of the keys is in the range of a watch."""
    position = bisect_left(ordered_keys, watch.key)
    return position < len(ordered_keys) and (not watch.end or ordered_keys[position] < watch.end)


def _is_ready(answer: Done | Compacted) -> bool:
    """Whether a response must be sent at once: it has events, or reports their compaction."""
    return isinstance(answer, Compacted) or bool(answer.value["events"])
