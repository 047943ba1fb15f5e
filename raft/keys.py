"""The key space of the replicated store: keys with etcd-style revisions, and a history of changes for watchers.

Rules of this module
    1. All changes between two calls of `commit` form one revision. Revisions are numbered from 1.
    2. Values are canonical JSON text. Equality is equality of that text.
    3. An *event* is one change of one key. The last `events_max` events are kept, as long as their values have no more
       than `events_bytes_max` bytes and their keys no more than `EVENT_NAMES_BYTES_MAX`. `compacted` is the newest
       revision of which an event was dropped.
    4. The events are part of a snapshot, so a node that was restored from one answers a watcher as any other does.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec

from splitbrain.raft.api import Json
from splitbrain.raft.limits import name_bytes

_encode_sorted = msgspec.json.Encoder(order="deterministic").encode
parse = msgspec.json.Decoder().decode
NULL = b"null"
PAGE_BYTES_MAX = 2 << 20  # of the records or events in one response
EVENT_NAMES_BYTES_MAX = 16 << 20  # of the keys and lease names in all kept events
_BULK_DELETIONS = 100  # see `Keys.expect`
_LARGE_BYTES = 64 << 10
_WORK_BYTES_PER_RECORD = 100  # in a snapshot, a record takes as much time as so many more bytes

Load = Callable[[bytes], Json]  # turns a stored value into part of a reply


def canonical(value: Any) -> bytes:
    """Encode a value as JSON with sorted members."""
    return exact(_encode_sorted(value))


def exact(encoded: bytes) -> bytes:
    """Copy large output of msgspec into a buffer of its exact size, because msgspec over-allocates by half."""
    return encoded if len(encoded) < _LARGE_BYTES else bytes(memoryview(encoded))


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The value of a key. `version` counts the revisions that wrote it since its creation; `lease` is "" for none."""

    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: str


class StoredRecord(msgspec.Struct, frozen=True, array_like=True):
    """A record or a change in a snapshot; version 0 marks a deletion."""

    key: str
    value: msgspec.Raw
    create_revision: int
    mod_revision: int
    version: int
    lease: str


class StoredKeys(msgspec.Struct, frozen=True, array_like=True):
    """The key space in a snapshot."""

    revision: int
    compacted: int
    records: list[StoredRecord]
    events: list[StoredRecord]


class Keys:
    """The key space, and a bounded history of its changes for watches.

    >>> keys = Keys(events_max=100)
    >>> keys.put("x", b"1")
    1
    >>> keys.put("y", b"2")
    1
    >>> keys.commit()
    >>> keys.put("x", b"3")
    2
    >>> keys.commit()
    >>> keys.get("x")
    Record(value=b'3', create_revision=1, mod_revision=2, version=2, lease='')
    """

    __slots__ = (
        "_before", "_event_names_bytes", "_events", "_events_bytes_max", "_events_max", "_order",
        "compacted", "events_bytes", "records", "revision", "size_bytes",
    )  # fmt: skip

    def __init__(self, events_max: int, events_bytes_max: int = 64 << 20) -> None:
        self.records: dict[str, Record] = {}
        self.revision = 0
        self.compacted = 0
        self.size_bytes = 0  # of all keys, their values and the names of their leases
        # The keys changed since `commit`, with their previous records.
        self._before: dict[str, Record | None] = {}
        self._events: deque[StoredRecord] = deque()  # in snapshot form, which keeps snapshots cheap
        self._events_max = events_max
        self.events_bytes = self._event_names_bytes = 0
        self._events_bytes_max = events_bytes_max
        self._order: list[str] | None = None  # the sorted keys, built by the first range query

    # -- changes -----------------------------------------------------------------------------------

    def put(self, key: str, value: bytes, lease: str = "") -> int:
        """Set a key, and return the revision that the next `commit` gives this change."""
        revision = self.revision + 1
        old = self.records.get(key)
        if old is None:
            record = Record(value, revision, revision, 1, lease)
        else:
            # Several puts within one revision count as one new version.
            version = old.version + (old.mod_revision != revision)
            record = Record(value, old.create_revision, revision, version, lease)
        self._before.setdefault(key, old)
        self._replace(key, old, record)
        return revision

    def delete(self, key: str) -> Record | None:
        """Remove a key, and return its record or None."""
        old = self.records.get(key)
        if old is not None:
            self._before.setdefault(key, old)
            self._replace(key, old, None)
        return old

    def delete_between(self, start: str, end: str) -> list[tuple[str, Record]]:
        """Remove the keys of a range, and return them with their records."""
        removed = list(self.between(start, end))
        order, self._order = self._order, None  # one slice is cheaper than a removal for each key
        for key, _ in removed:
            self.delete(key)
        assert order is not None
        first = bisect_left(order, start)
        del order[first : first + len(removed)]
        self._order = order
        return removed

    def _replace(self, key: str, old: Record | None, new: Record | None) -> None:
        """Replace a key's record, where None means absent, and update the size and the sorted keys."""
        if old is not None:
            self.size_bytes -= record_bytes(old)
        elif new is not None:
            self.size_bytes += name_bytes(key)
            if self._order is not None:
                insort(self._order, key)
        if new is not None:
            self.size_bytes += record_bytes(new)
            self.records[key] = new
        elif old is not None:
            self.size_bytes -= name_bytes(key)
            del self.records[key]
            if self._order is not None:
                del self._order[bisect_left(self._order, key)]

    @property
    def has_changes(self) -> bool:
        """Whether a key was changed since the last `commit`."""
        return bool(self._before)

    def rollback(self) -> list[tuple[str, Record | None, Record | None]]:
        """Undo the changes since the last `commit`; return each key with its discarded and its restored record."""
        undone = [(key, self.records.get(key), old) for key, old in self._before.items()]
        self._before.clear()
        self.expect(len(undone))
        for key, discarded, restored in undone:
            self._replace(key, discarded, restored)
        return undone

    def expect(self, deletions: int) -> None:
        """Prepare for this many deletions. For many, one later sort is cheaper than keeping the keys sorted."""
        if deletions > _BULK_DELETIONS:
            self._order = None

    def commit(self) -> None:
        """Turn the pending changes into one revision."""
        if not self._before:
            return
        self.revision += 1
        changed: Iterable[str] = self._before
        if (excess := len(self._before) - self._events_max) > 0:  # these events would be dropped at once
            self.forget_events()
            self.compacted = self.revision
            changed = itertools.islice(changed, excess, None)
        for key in changed:
            event = _stored_event(self.revision, key, self.records.get(key))
            self._events.append(event)
            self.events_bytes += _size(event)
            self._event_names_bytes += _names_bytes(event)
        self._before.clear()
        self._trim_events()

    def limit_events(self, events_max: int, events_bytes_max: int) -> None:
        """Change the limits on the changes that are kept."""
        self._events_max, self._events_bytes_max = events_max, events_bytes_max
        self._trim_events()

    def _trim_events(self) -> None:
        events = self._events
        while (
            len(events) > self._events_max
            or self.events_bytes > self._events_bytes_max
            or self._event_names_bytes > EVENT_NAMES_BYTES_MAX
        ):
            forgotten = events.popleft()
            self.compacted = forgotten.mod_revision
            self.events_bytes -= _size(forgotten)
            self._event_names_bytes -= _names_bytes(forgotten)

    # -- reads -------------------------------------------------------------------------------------

    def get(self, key: str) -> Record | None:
        """Return the record of a key, or None."""
        return self.records.get(key)

    def text(self, key: str) -> bytes:
        """Return the JSON text of a key's value; null if the key is absent."""
        record = self.records.get(key)
        return NULL if record is None else record.value

    def between(self, start: str, end: str | None) -> Iterator[tuple[str, Record]]:
        """Yield the keys from `start` up to but excluding `end`, in order, with their records."""
        order, positions = self._span(start, end)
        for position in positions:
            yield order[position], self.records[order[position]]

    def count_between(self, start: str, end: str | None) -> int:
        """Count the keys of a range without visiting them."""
        return len(self._span(start, end)[1])

    def _span(self, start: str, end: str | None) -> tuple[list[str], range]:
        """Return the sorted keys, and the positions of a range among them."""
        if self._order is None:
            self._order = sorted(self.records)
        order = self._order
        return order, range(bisect_left(order, start), bisect_left(order, end) if end else len(order))

    def changes_since(self, revision: int) -> list[StoredRecord]:
        """List the changes after a revision that are still kept, the newest first."""
        return list(itertools.takewhile(lambda event: event.mod_revision > revision, reversed(self._events)))

    def events(
        self, key: str, end: str | None, after: int, limit: int, load: Load = parse
    ) -> tuple[list[Json], int]:
        """Return the events after the revision `after`, in order, and the revision up to which that list is complete.

        With `end` None, only events of `key` count. Otherwise those from `key` up to `end` do, where "" means no upper
        bound. A revision is never split, so the last one may take the list beyond `limit` and `PAGE_BYTES_MAX`.
        """
        matching: list[StoredRecord] = []
        for event in reversed(self._events):
            if event.mod_revision <= after:
                break
            # Match the single key if `end` is None, and otherwise the range.
            if event.key == key if end is None else key <= event.key and (not end or event.key < end):
                matching.append(event)
        matching.reverse()
        complete_to = max(self.revision, after)
        # Lower `limit` so that the list ends with the event that exceeds `PAGE_BYTES_MAX`.
        sizes = itertools.accumulate(len(event.key) + len(event.value) for event in matching[:limit])
        limit = next((count for count, size in enumerate(sizes, 1) if size > PAGE_BYTES_MAX), limit)
        # Cut the list after the revision of the last event within the limit.
        if len(matching) > limit:
            complete_to = matching[limit - 1].mod_revision
            matching = [event for event in matching if event.mod_revision <= complete_to]
        return [_as_event(event, load) for event in matching], complete_to

    def forget_events(self) -> None:
        """Drop the changes that are kept."""
        self._events.clear()
        self.events_bytes = self._event_names_bytes = 0

    # -- snapshots ---------------------------------------------------------------------------------

    def stored(self) -> StoredKeys:
        """Return the state for a snapshot."""
        records = [_stored(key, record) for key, record in self.records.items()]
        return StoredKeys(self.revision, self.compacted, records, list(self._events))

    def fits_one_step(self, step_bytes: int) -> bool:
        """Whether all records and events together are a single batch."""
        size_bytes = self.size_bytes + self.events_bytes + self._event_names_bytes
        # Events are kept in snapshot form, so only their size counts.
        return size_bytes + _WORK_BYTES_PER_RECORD * len(self.records) <= step_bytes

    def batches(self, step_bytes: int) -> tuple[Iterator[list[StoredRecord]], Iterator[list[StoredRecord]]]:
        """Return the present records and events in batches, which later changes do not affect.

        Records are immutable, so this copies only references. The garbage collector would visit a list of them, which
        costs as much again each time; up to Python 3.13 it skips this dictionary.
        """
        records = _draining(self.records.copy())
        return _batched(records, step_bytes), _batched(list(self._events), step_bytes)

    def load_records(self, batch: list[StoredRecord], previous: Keys) -> None:
        """Add records of a snapshot. Those that are equal in the `previous` state share its memory."""
        for stored in batch:
            record, known = _restored(stored), previous.records.get(stored.key)
            self._replace(stored.key, None, known if known == record else record)

    def load_events(self, batch: list[StoredRecord]) -> None:
        """Add events of a snapshot."""
        self._events.extend(map(_copied, batch))  # a decoded raw value holds on to the whole snapshot
        self.events_bytes += sum(map(_size, batch))
        self._event_names_bytes += sum(map(_names_bytes, batch))
        self._trim_events()


def _draining(records: dict[str, Any]) -> Iterator[StoredRecord]:
    """Yield the records in order, and drop each, so that no later step has to free them all."""
    for key, record in records.items():
        records[key] = None
        yield _stored(key, record)


def _batched(records: Iterable[StoredRecord], step_bytes: int) -> Iterator[list[StoredRecord]]:
    batch: list[StoredRecord] = []
    size = 0
    for record in records:
        batch.append(record)
        size += len(record.key) + len(record.value) + len(record.lease) + _WORK_BYTES_PER_RECORD
        if size >= step_bytes:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def release(records: dict[str, Record], step_bytes: int) -> Iterator[None]:
    """Free the records of a replaced state, and yield after each batch but the last."""
    count = 1 + step_bytes // _WORK_BYTES_PER_RECORD
    while len(records) > count:
        for _ in range(count):
            records.popitem()
        yield


def page_of(found: Iterable[tuple[str, Record]]) -> list[tuple[str, Record]]:
    """Return the first records that fit into `PAGE_BYTES_MAX`, and at least one."""
    page: list[tuple[str, Record]] = []
    size = 0
    for key, record in found:
        size += len(key) + len(record.value)
        if size > PAGE_BYTES_MAX and page:
            break
        page.append((key, record))
    return page


def as_json(key: str, record: Record, load: Load = parse) -> Json:
    """Convert a record to the JSON object that clients receive."""
    return {
        "key": key,
        "value": load(record.value),
        "create_revision": record.create_revision,
        "mod_revision": record.mod_revision,
        "version": record.version,
        "lease": record.lease,
    }


def _as_event(event: StoredRecord, load: Load) -> Json:
    if not event.version:
        return {"type": "delete", "key": event.key, "mod_revision": event.mod_revision}
    return {"type": "put", **as_json(event.key, _restored(event), load)}


def record_bytes(record: Record) -> int:
    """Measure the value and the lease name of a record."""
    return len(record.value) + (name_bytes(record.lease) if record.lease else 0)


def _names_bytes(event: StoredRecord) -> int:
    return name_bytes(event.key) + (name_bytes(event.lease) if event.lease else 0)


def _size(event: StoredRecord) -> int:
    """Return the size of an event's value; 0 for a deletion."""
    return len(event.value) if event.version else 0


def _stored(key: str, record: Record) -> StoredRecord:
    value = msgspec.Raw(record.value)
    return StoredRecord(key, value, record.create_revision, record.mod_revision, record.version, record.lease)


def _stored_event(revision: int, key: str, record: Record | None) -> StoredRecord:
    if record is None:
        return StoredRecord(key, msgspec.Raw(NULL), 0, revision, 0, "")
    return _stored(key, record)


def _copied(event: StoredRecord) -> StoredRecord:
    return _stored(event.key, _restored(event))


def _restored(stored: StoredRecord) -> Record:
    return Record(
        bytes(stored.value), stored.create_revision, stored.mod_revision, stored.version, stored.lease
    )
