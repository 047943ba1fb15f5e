"""A snapshot holds the whole state, and a state that is restored is that of the snapshot and nothing else.

Theory of operation
    What a snapshot leaves out is missed only where a node has to live on it: after a restart, or far behind the others.
    What a restore leaves over shows only where something was there before. Both can be seen at once: another machine is
    restored from the same bytes, and the two must tell the same digest. They must also answer alike: what a machine
    keeps beside its state, to find things sooner, must not outlive the state that it was made of.

    That takes as long as the snapshot itself, so it is done for the first ones of a run, and then now and again.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.raft.api import Range
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node

FIRST, EVERY = 6, 16
EVERYTHING = Range("", "")


def compared(machine_class: type[KeyValue], broken: Callable[[InvariantViolation], None]) -> type[KeyValue]:
    """The same state machine, whose snapshots are looked at; `broken` is called with each violation.

    Its `node` is to be set before it is used.
    """
    snapshot, restore = machine_class.snapshot, machine_class.restore
    taken, restored = count(1), count(1)

    class Compared(machine_class):  # type: ignore[valid-type, misc]
        __slots__ = ("node",)
        node: Node

        def snapshot(self) -> bytes:
            data = snapshot(self)
            if is_due(next(taken)) and self._again(data).digest() != self.digest():
                broken(
                    InvariantViolation(
                        "Whole Snapshots", f"{self.node.name} took a snapshot that lacks part of its state"
                    )
                )
            return data

        def restore(self, data: bytes) -> None:
            due = is_due(next(restored))
            if due:
                _answer(self)  # now it has whatever it keeps to find things sooner
            restore(self, data)
            if not due:
                return
            again = self._again(data)
            if again.digest() != self.digest():
                broken(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but kept state that is not in the snapshot",
                    )
                )
            elif _answer(again) != _answer(self):
                broken(
                    InvariantViolation(
                        "Whole Snapshots",
                        f"{self.node.name} installed a snapshot, but its answers to queries "
                        "do not match the snapshot",
                    )
                )

        def _again(self, data: bytes) -> KeyValue:
            options = self.node.options
            machine = machine_class(
                options.sessions_max,
                options.leases_max,
                options.watch_events_max,
                options.watch_events_bytes_max,
            )
            restore(machine, data)
            return machine

    return Compared


def _answer(machine: KeyValue) -> object:
    """What a read of everything gives; an error is an answer, too."""
    try:
        return machine.query(EVERYTHING)
    except LookupError as error:
        return type(error)


def is_due(number: int) -> bool:
    """Whether to look at the one with this number, counted from 1."""
    return number <= FIRST or not number % EVERY
