"""The parts of a plan other than faults: timed operations and the liveness phase."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from splitbrain.checkers import Op
from splitbrain.nemesis.plan.schedule import FaultEvent

#: Writes whose success does not depend on the state, unlike a cas or the acquisition of a lock.
UNCONDITIONAL = ("write", "add", "append", "enqueue", "send", "txn")

#: The number of the first key that stands in for another (`harness.run.rereading_load`).
#: It is far above the planned keys, and independent of them, so that a plan that is cut short has the same stand-ins.
FIRST_STAND_IN = 900_001


class PlannedOp(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An operation that a worker performs at `at_us`, or as soon after that as the worker is idle.

    Attributes:
        at_us: microseconds since the cluster became ready.
        worker: the index of the client.
        f, key, value: the operation's name, key and argument.
    """

    at_us: int
    worker: int
    f: str
    key: Any = None
    value: Any = None

    @property
    def is_read(self) -> bool:
        """Whether the operation only reads."""
        return self.f in ("read", "scan") or (
            self.f == "txn" and all(step[0] == "r" for step in _steps(self.value))
        )

    @property
    def is_unconditional_write(self) -> bool:
        """Whether the operation changes the state, and a healthy system accepts it in any state."""
        return self.f in UNCONDITIONAL and not self.is_read

    @property
    def updated_keys(self) -> list[str]:
        """The keys that the operation may change."""
        if self.is_read:
            return []
        if self.key is not None:
            return [self.key]
        return [key for f, key, _ in self.value if f != "r"]

    def with_keys(self, rename: Callable[[str], str]) -> PlannedOp:
        """Return the operation on other keys.

        >>> PlannedOp(0, 0, "txn", None, [["w", "k1", 7]]).with_keys(str.upper).value
        [['w', 'K1', 7]]
        """
        if self.key is not None:
            return msgspec.structs.replace(self, key=rename(self.key))
        return msgspec.structs.replace(self, value=[[f, rename(key), value] for f, key, value in self.value])


def keys_of(f: str, key: Any, value: Any) -> set[str]:
    """Return the keys that an operation touches, as text; a transaction without a key names them in its value.

    >>> keys_of("read", "k1", None), keys_of("txn", None, [["r", "k2", None]])
    ({'k1'}, {'k2'})
    """
    if key is not None:
        return {str(key)}
    return {str(step[1]) for step in _steps(value) if len(step) > 1} if f == "txn" else set()


def is_stand_in(key: str) -> bool:
    return key[1:].isdecimal() and int(key[1:]) >= FIRST_STAND_IN


def _steps(value: Any) -> list[Any]:
    """Return the [f, key, value] micro-operations of a transaction, with a placeholder for each malformed one."""
    steps = value if isinstance(value, list | tuple) else ()
    return [step if isinstance(step, list | tuple) and step else ("",) for step in steps]


class LivenessPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The phase after the load, in which a healed majority must make progress; see `harness.definition.plan.liveness`.

    Attributes:
        core: the majority of nodes that is healed.
        outside: the faults that remain on the other nodes.
        ops: the operations of the core's clients, in order.
        needed: the number of operations that each of these clients must complete.
        bound_ms: the time limit for that.
        by_kind: whether every kind of operation must complete. Otherwise any operations count.
    """

    core: tuple[str, ...]
    outside: tuple[FaultEvent, ...]
    ops: tuple[PlannedOp, ...]
    needed: int
    bound_ms: int
    by_kind: bool = False


def is_read(op: Op) -> bool:
    """Return whether an invocation changes nothing."""
    # The `PlannedOp` is built only to classify the operation, so its first two fields are placeholders.
    return op.f in ("look", "watch", "poll", "assign") or PlannedOp(0, 0, op.f, op.key, op.value).is_read
