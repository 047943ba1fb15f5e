"""Seeded bugs in transactions: unchecked guards, and writes that are not atomic. `raft.bugs.catalogue` lists them.

Both are subclasses of the state machine, `KeyValue`. A `Txn` has `guards`, which are keys with the values that they
must have, and `ops`, which are triples (kind, key, value). The kind is "r" for a read; all other kinds write.
"""

from __future__ import annotations

from splitbrain.raft.api import Json, Response, Txn
from splitbrain.raft.keys import canonical
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.limits import TableLimits


class GuardsUnchecked(KeyValue):
    """A transaction is applied whether its guards hold or not."""

    __slots__ = ()

    def _on_txn(self, txn: Txn, client: str) -> Response:
        return super()._on_txn(Txn(txn.ops), client)


class TxnInTwoParts(KeyValue):
    """A transaction's writes, except to its first key, take effect only after the next entry of the log."""

    __slots__ = ("_postponed_writes",)

    def __init__(self, own_limits: TableLimits) -> None:
        super().__init__(own_limits)
        self._postponed_writes: list[tuple[str, Json]] = []

    def apply(self, data: bytes) -> Response:
        """Apply an entry, and then the postponed writes of the previous one."""
        due_writes, self._postponed_writes = self._postponed_writes, []
        response = super().apply(data)
        for key, value in due_writes:
            self._put(key, canonical(value), lease="")  # `canonical` encodes the value as JSON
        self.keys.commit()  # the postponed writes form a revision of their own
        return response

    def _on_txn(self, txn: Txn, client: str) -> Response:
        """Run the whole transaction, then undo and postpone its writes to all keys but the first."""
        written_keys = [key for kind, key, _ in txn.ops if kind != "r"]
        old_values = {key: self.value_of(key) for key in written_keys[1:] if key != written_keys[0]}
        response = super()._on_txn(txn, client)
        for key, old in old_values.items():
            new = self.value_of(key)
            if new != old:
                self._postponed_writes.append((key, new))
                self._put(key, canonical(old), lease="")
        return response
