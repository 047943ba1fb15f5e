"""The invariant monitor for snapshots: a snapshot holds the whole state, and a restore leaves nothing of the old one.

Theory of operation
    State that a snapshot omits is missed only after a restart, or by a follower that is far behind. State that a
    restore leaves over shows only on a node that had some. The monitor finds both at once: it restores a new state
    machine from the same bytes, and the two must have the same digest. They must also answer a query alike, because an
    index or cache must not outlive the state that it was built from.

    This costs as much as the snapshot itself, so it is done for the first ones of a run, and then periodically.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import count

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.raft.api import Range
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node

# An expensive check runs on the first six occasions, and then on every sixteenth.
ALWAYS_CHECKED_COUNT, CHECK_INTERVAL = 6, 16
READ_ALL_KEYS = Range("", "")


def with_snapshot_checks(
    machine_class: type[KeyValue], report: Callable[[InvariantViolation], None]
) -> type[KeyValue]:
    """Return a subclass of the state machine that checks its snapshots, and calls `report` with each violation.

    The attribute `node` of an instance must be set before it is used.
    """
    unchecked_snapshot, unchecked_restore = machine_class.snapshot, machine_class.restore
    snapshot_numbers, restore_numbers = count(1), count(1)

    class SnapshotChecked(machine_class):  # type: ignore[valid-type, misc]
        __slots__ = ("node",)
        node: Node

        def snapshot(self, step_bytes: int) -> Iterator[bytes]:
            pieces = unchecked_snapshot(self, step_bytes)
            return self._checked(pieces, self.digest()) if is_due(next(snapshot_numbers)) else pieces

        def _checked(self, pieces: Iterator[bytes], digest: str) -> Iterator[bytes]:
            """Pass the pieces on, and compare them with the state as it was when the snapshot began."""
            seen = []
            for piece in pieces:
                seen.append(piece)
                yield piece
            loaded = KeyValue(self.own_limits)
            for _ in loaded.load(b"".join(seen), KeyValue()):
                pass
            if self._restore_fresh(loaded).digest() != digest:
                report(
                    InvariantViolation(
                        "Whole Snapshots", f"{self.node.name} took a snapshot that lacks part of its state"
                    )
                )

        def restore(self, loaded: KeyValue) -> None:
            if not is_due(next(restore_numbers)):
                unchecked_restore(self, loaded)
                return
            _read_all(self)  # builds any index or cache of the old state
            fresh = self._restore_fresh(loaded)
            # The two machines share what `loaded` holds, so look at the fresh one first.
            digest, answer = fresh.digest(), _read_all(fresh)
            unchecked_restore(self, loaded)
            if digest != self.digest():
                report(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but kept state that is not in the snapshot",
                    )
                )
            elif answer != _read_all(self):
                report(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but its answers to queries "
                        "do not match the snapshot",
                    )
                )

        def _restore_fresh(self, loaded: KeyValue) -> KeyValue:
            machine = machine_class(self.own_limits)
            unchecked_restore(machine, loaded)
            return machine

    return SnapshotChecked


def _read_all(machine: KeyValue) -> object:
    """Return the response to a read of all keys, or the type of the lookup error that it raises."""
    try:
        return machine.query(READ_ALL_KEYS)
    except LookupError as error:
        return type(error)


def is_due(number: int) -> bool:
    """Whether to run an expensive check on the occasion with this number, counted from 1."""
    return number <= ALWAYS_CHECKED_COUNT or not number % CHECK_INTERVAL
