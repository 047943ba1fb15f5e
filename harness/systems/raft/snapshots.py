"""The invariant monitor for snapshots: a snapshot holds the whole state, and a restore leaves nothing of the old one.

Theory of operation
    State that a snapshot omits is missed only after a restart, or by a follower that is far behind. State that a
    restore leaves over shows only on a node that had some. The monitor finds both at once: it restores a new state
    machine from the same bytes, and the two must have the same digest. They must also answer a query alike, because an
    index or cache must not outlive the state that it was built from.

    This costs as much as the snapshot itself, so it is done for the first ones of a run, and then periodically.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from splitbrain.harness.systems.invariants import InvariantViolation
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

        def snapshot(self) -> bytes:
            data = unchecked_snapshot(self)
            if is_due(next(snapshot_numbers)) and self._restore_fresh(data).digest() != self.digest():
                report(
                    InvariantViolation(
                        "Whole Snapshots", f"{self.node.name} took a snapshot that lacks part of its state"
                    )
                )
            return data

        def restore(self, data: bytes) -> None:
            due = is_due(next(restore_numbers))
            if due:
                _read_all(self)  # builds any index or cache of the old state
            unchecked_restore(self, data)
            if not due:
                return
            fresh = self._restore_fresh(data)
            if fresh.digest() != self.digest():
                report(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but kept state that is not in the snapshot",
                    )
                )
            elif _read_all(fresh) != _read_all(self):
                report(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but its answers to queries "
                        "do not match the snapshot",
                    )
                )

        def _restore_fresh(self, data: bytes) -> KeyValue:
            options = self.node.options
            machine = machine_class(
                options.sessions_max,
                options.leases_max,
                options.watch_events_max,
                options.watch_events_bytes_max,
            )
            unchecked_restore(machine, data)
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
