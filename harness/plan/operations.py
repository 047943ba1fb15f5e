"""What a plan is made of, beside faults: operations with their times, and what is to be shown of liveness."""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.nemesis.plan.schedule import FaultEvent


class PlannedOp(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """An operation to perform: not before `at_us`, by a worker, as soon as that worker is free.

    Attributes:
        at_us: microseconds since the cluster was ready.
        worker: which of the concurrent clients.
        f, key, value: what to ask.
    """

    at_us: int
    worker: int
    f: str
    key: Any = None
    value: Any = None

    @property
    def is_read(self) -> bool:
        """Whether the operation only reads."""
        return self.f == "read" or (self.f == "txn" and all(step[0] == "r" for step in _steps(self.value)))


def keys_of(f: str, key: Any, value: Any) -> set[str]:
    """Return the keys that an operation touches, as text; a transaction without a key names them in its value.

    >>> keys_of("read", "k1", None), keys_of("txn", None, [["r", "k2", None]])
    ({'k1'}, {'k2'})
    """
    if key is not None:
        return {str(key)}
    return {str(step[1]) for step in _steps(value) if len(step) > 1} if f == "txn" else set()


def _steps(value: Any) -> list[Any]:
    steps = value if isinstance(value, list | tuple) else ()
    return [step if isinstance(step, list | tuple) and step else ("",) for step in steps]


class LivenessPlan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What is to be shown after load and faults; see `harness.plan.liveness`.

    Attributes:
        core: the nodes that are healthy from then on, a majority.
        outside: what stays wrong with the others.
        ops: for the clients of the core, in the order in which they are asked.
        needed: how many operations each of these clients must get answered.
        bound_ms: within what time.
        by_kind: whether every kind of operation that they ask for must be answered; older plans want any answers.
    """

    core: tuple[str, ...]
    outside: tuple[FaultEvent, ...]
    ops: tuple[PlannedOp, ...]
    needed: int
    bound_ms: int
    by_kind: bool = False
