"""A sequential model of etcd's key space and leases, whose changes can be undone.

A *revision* is etcd's counter of changes to the store. A *lease* is a handle whose revocation deletes the keys that are
attached to it. Every change is written to a journal, from which `Store.undo` reverts it.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator
from typing import NamedTuple

from splitbrain.checkers.etcd.schema import Condition, Content, Put, Range

#: As the end of a range, this means "no upper bound".
_NO_END = "\0"


class Entry(NamedTuple):
    """The state of a key that exists."""

    content: Content
    mod_revision: int  # the revision of the key's last change
    version: int  # the number of puts since the key was created
    lease: int  # 0 for none


class Change(NamedTuple):
    """The change of a key in one revision; None means that the key does not exist."""

    key: str
    before: Entry | None
    after: Entry | None


class Store:
    """Keys and leases. `mark` and `undo` let a search backtrack."""

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}
        self.leases: set[int] = set()
        self._sorted_keys: list[str] = []
        self._keys_by_lease: dict[int, set[str]] = {}
        self._journal: list[Change | int] = []  # an integer is a lease that was granted or revoked

    def mark(self) -> int:
        """Return a position to which `undo` can go back."""
        return len(self._journal)

    def undo(self, mark: int) -> None:
        """Revert everything since `mark`."""
        while len(self._journal) > mark:
            record = self._journal.pop()
            if isinstance(record, int):
                self.leases ^= {record}  # undo a grant by removing the lease, and a revocation by adding it
            else:
                self._set(record.key, record.before)

    def changes_since(self, mark: int) -> list[Change]:
        """Return the changes of keys since `mark`."""
        return [record for record in self._journal[mark:] if not isinstance(record, int)]

    def holds(self, condition: Condition) -> bool:
        """Evaluate a condition of a transaction."""
        entry = self.entries.get(condition.key)
        if condition.expected_version > 0:
            return entry is not None and entry.version == condition.expected_version
        return (entry.mod_revision if entry else 0) == condition.expected_revision

    def read(self, read: Range) -> tuple[list[str], int]:
        """Return the keys in a read's range, up to its limit, and their number without the limit."""
        if not read.end:
            return ([read.start], 1) if read.start in self.entries else ([], 0)
        low = bisect_left(self._sorted_keys, read.start)
        high = max(
            low, len(self._sorted_keys) if read.end == _NO_END else bisect_left(self._sorted_keys, read.end)
        )
        return self._sorted_keys[low : min(high, low + read.limit) if read.limit > 0 else high], high - low

    def put(self, put: Put, revision: int) -> None:
        """Write a key at that revision."""
        before = self.entries.get(put.key)
        self._set_with_journal(
            put.key, Entry(put.value.content, revision, before.version + 1 if before else 1, put.lease)
        )

    def delete(self, key: str) -> int:
        """Delete a key, and return how many keys that removed."""
        if key not in self.entries:
            return 0
        self._set_with_journal(key, None)
        return 1

    def attached(self, lease: int) -> Iterator[str]:
        """Yield the keys of a lease in their order."""
        yield from sorted(self._keys_by_lease.get(lease, ()))

    def grant(self, lease: int) -> None:
        """Create a lease."""
        if lease not in self.leases:
            self.leases.add(lease)
            self._journal.append(lease)

    def revoke(self, lease: int) -> None:
        """Remove a lease and its keys."""
        for key in self.attached(lease):
            self.delete(key)
        if lease in self.leases:
            self.leases.remove(lease)
            self._journal.append(lease)

    def _set_with_journal(self, key: str, entry: Entry | None) -> None:
        self._journal.append(Change(key, self.entries.get(key), entry))
        self._set(key, entry)

    def _set(self, key: str, entry: Entry | None) -> None:
        """Set or delete a key and update the indexes, without writing to the journal."""
        before = self.entries.pop(key, None)
        if before is not None and before.lease:
            self._keys_by_lease[before.lease].remove(key)
        if entry is None:
            del self._sorted_keys[bisect_left(self._sorted_keys, key)]
            return
        if before is None:
            insort(self._sorted_keys, key)
        self.entries[key] = entry
        if entry.lease:
            self._keys_by_lease.setdefault(entry.lease, set()).add(key)
