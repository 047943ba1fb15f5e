"""Mixins that derive most workloads from two requests: a versioned read, and a conditional write.

With single-key requests, they provide registers, sets, queues, counters, unique IDs and locks:

    class MyDb(OneKey, splitbrain.System):
        def find(self, db, key): ...                       # (value or None, version)
        def put_at(self, db, key, value, version): ...     # whether the key still had this version
        def write(self, db, key, value): ...               # optional

With atomic multi-key requests, they also provide transactions and bank transfers:

    class MyDb(Guarded, splitbrain.System):
        def look(self, db, keys): ...                      # {key: (value or None, version)}
        def put_if(self, db, writes, versions): ...        # whether all keys still had these versions

An update is an optimistic read-modify-write, done by `change`. Each operation gives it a function, `make`, from the
current values to a pair: the writes (None for none), and the operation's result. If the read fails, or the update loses
the race `TRIES` times, it has certainly had no effect, so it raises `Refused`. A key is deleted by writing None, which
reads as absent.
"""

from __future__ import annotations

import uuid
import weakref
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar

from splitbrain.harness.definition.drivers.contract import Refused, offered_if, operation_effects

TRIES = 30
Values = dict[str, Any]


def has_conditional_write(system: Any) -> bool:
    """Return whether an adapter, or its class, defines what updates are derived from."""
    methods = ((getattr(system, name), getattr(OneKey, name)) for name in ("put_at", "put_if", "change"))
    return any(getattr(method, "__func__", method) is not default for method, default in methods)


def _later_write(system: Any) -> Any:
    """Return the `write` of a base class that follows `OneKey`; None if there is none."""
    return getattr(super(OneKey, system), "write", None)


_update = offered_if(has_conditional_write)


class OneKey:
    """A mixin that derives registers, sets, queues, counters, unique IDs and locks from versioned single-key requests.

    Define `find` (a versioned read) and `put_at` (a conditional write). An update that loses a
    race is tried up to 30 times, and then raises `Refused`. Writing None must make a key read as absent.
    """

    # For each connection, the name under which it holds locks.
    _owners: ClassVar[weakref.WeakKeyDictionary[Any, str]] = weakref.WeakKeyDictionary()

    def find(self, db: Any, key: str) -> tuple[Any, Any]:
        """Return the key's value (None if it is absent) and its version."""
        raise NotImplementedError

    def put_at(self, db: Any, key: str, value: Any, version: Any) -> bool:
        """Write the value if the key still has this version, and return whether it did."""
        raise NotImplementedError

    def look(self, db: Any, keys: Sequence[str]) -> Mapping[str, tuple[Any, Any]]:
        """Atomically read the keys, and return `{key: (value, version)}`. The default supports only one key."""
        (key,) = keys
        return {key: self.find(db, key)}

    def put_if(self, db: Any, writes: Mapping[str, Any], versions: Mapping[str, Any]) -> bool:
        """Atomically apply `writes` if each key in `versions` still has its version, and return whether all did.

        The default supports only one key.
        """
        ((key, value),) = writes.items()
        return self.put_at(db, key, value, versions[key])

    def change(
        self, db: Any, keys: Sequence[str], make: Callable[[Values], tuple[Values | None, Any]]
    ) -> Any:
        """Read the keys, pass their values to `make`, and apply its writes conditionally, retrying after a conflict.

        `make` returns `(writes, result)`, and this method returns `result`. If `writes` is None, nothing is written.
        """
        for _ in range(TRIES):
            snapshot = self._read_for_update(db, keys)
            writes, result = make({key: value for key, (value, _) in snapshot.items()})
            if not writes or self.put_if(
                db, writes, {key: version for key, (_, version) in snapshot.items()}
            ):
                return result
        raise Refused(f"others were faster {TRIES} times")

    def _read_for_update(self, db: Any, keys: Sequence[str]) -> Mapping[str, tuple[Any, Any]]:
        """Read the keys before an update. Nothing is written yet, so any error is a definite failure."""
        try:
            snapshot = self.look(db, list(dict.fromkeys(keys)))
        except Exception as error:
            raise Refused(f"nothing was seen: {type(error).__name__}: {error}") from error
        if operation_effects().is_only_accepted:
            raise Refused("nothing was seen: the body of a 202 may not be the value")
        return snapshot

    # -- registers --------------------------------------------------------------------------------------------------

    def read(self, db: Any, key: str) -> Any:
        return self.look(db, [key])[key][0]  # the value, without its version

    @offered_if(lambda system: has_conditional_write(system) or _later_write(system))
    def write(self, db: Any, key: str, value: Any) -> Any:
        """Write at the key's current version. Override this if the system has an unconditional write."""
        if (write := _later_write(self)) is not None:
            return write(db, key, value)
        return self.change(db, [key], lambda _values: ({key: value}, None))

    @_update
    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        return bool(
            self.change(db, [key], lambda values: ({key: new}, True) if values[key] == old else (None, False))
        )

    # -- collections and numbers --------------------------------------------------------------------------------------

    @_update
    def add(self, db: Any, key: str, element: Any) -> None:
        self.change(db, [key], lambda values: ({key: [*(values[key] or []), element]}, None))

    def elements(self, db: Any, key: str) -> list[Any]:
        return self.look(db, [key])[key][0] or []

    enqueue = add

    @_update
    def dequeue(self, db: Any, key: str) -> Any:
        def make(values: Values) -> tuple[Values | None, Any]:
            queue = values[key]
            return ({key: queue[1:]}, queue[0]) if queue else (None, None)

        return self.change(db, [key], make)

    @_update
    def drain(self, db: Any, key: str) -> Any:
        return self.change(db, [key], lambda values: ({key: []}, values[key] or []))

    @_update
    def increase(self, db: Any, key: str, number: int) -> None:
        self.change(db, [key], lambda values: ({key: (values[key] or 0) + number}, None))

    def count(self, db: Any, key: str) -> int:
        return self.look(db, [key])[key][0] or 0

    @_update
    def next_id(self, db: Any, key: str) -> Any:
        counter_key = f"{key}/ids" if getattr(self, "external_prefix", "") else f"ids/{key}"

        def make(values: Values) -> tuple[Values, int]:
            new_id = (values[counter_key] or 0) + 1
            return {counter_key: new_id}, new_id

        return self.change(db, [counter_key], make)

    # -- locks ------------------------------------------------------------------------------------------------------

    def _owner(self, db: Any) -> str:
        """Return the random name under which this connection holds locks."""
        return self._owners.setdefault(db, uuid.uuid4().hex)

    @_update
    def acquire(self, db: Any, key: str) -> bool:
        """Acquire the lock for this connection; return False if it is already held."""
        owner = self._owner(db)
        return bool(
            self.change(db, [key], lambda values: (None, False) if values[key] else ({key: owner}, True))
        )

    @_update
    def release(self, db: Any, key: str) -> bool:
        """Release the lock; return False if this connection does not hold it."""
        owner = self._owner(db)
        return bool(
            self.change(
                db, [key], lambda values: ({key: None}, True) if values[key] == owner else (None, False)
            )
        )


class Guarded(OneKey):
    """A mixin that adds transactions and bank transfers to `OneKey`, for a system with atomic multi-key requests.

    Define `look` (a versioned read of several keys) and `put_if` (a conditional write of several keys).
    """

    # -- transactions -----------------------------------------------------------------------------------------------

    def txn(self, db: Any, _key: Any, operations: Sequence[Any]) -> list[Any]:
        """Run a transaction of `[f, key, value]` steps, where `f` is "r", "w" or "append"; fill in the values read."""

        def make(values: Values) -> tuple[Values, list[Any]]:
            writes: Values = {}
            results = []
            for f, name, value in operations:
                current = writes.get(str(name), values[str(name)])
                if f != "r":
                    writes[str(name)] = [*(current or []), value] if f == "append" else value
                results.append([f, name, current if f == "r" else value])
            return writes, results

        results: list[Any] = self.change(db, [str(name) for _, name, _ in operations], make)
        return results

    def group_txn(self, db: Any, group: str, operations: Sequence[Any]) -> list[Any]:
        """Run a transaction on the keys of one group, which are stored under the prefix `group/`."""
        results = self.txn(db, None, [[f, f"{group}/{name}", value] for f, name, value in operations])
        return [[f, name.removeprefix(f"{group}/"), value] for f, name, value in results]

    def transfer(self, db: Any, bank: str, payer: int, payee: int, amount: int, first: int) -> bool:
        """Move an amount between two accounts; one that was never written has the balance `first`."""
        source, target = f"{bank}/{payer}", f"{bank}/{payee}"

        def make(values: Values) -> tuple[Values | None, bool]:
            source_balance, target_balance = (
                first if values[name] is None else values[name] for name in (source, target)
            )
            return (
                ({source: source_balance - amount, target: target_balance + amount}, True)
                if source_balance >= amount
                else (None, False)
            )

        return bool(self.change(db, [source, target], make))

    def balances(self, db: Any, bank: str, accounts: int, first: int) -> list[int]:
        """Read all balances atomically; an account that was never written has the initial balance `first`."""
        names = [f"{bank}/{number}" for number in range(accounts)]
        snapshot = self.look(db, names)
        return [first if snapshot[name][0] is None else snapshot[name][0] for name in names]

    def insert_alone(self, db: Any, group: str, row: str) -> bool:
        """Insert one of a group's two rows, unless either exists; this is the workload `g2`."""
        rows = [f"{group}/a", f"{group}/b"]

        def make(values: Values) -> tuple[Values | None, bool]:
            return (None, False) if any(values.values()) else ({f"{group}/{row}": 1}, True)

        return bool(self.change(db, rows, make))
