"""Seeded bugs in transactions: unchecked guards, and writes that are not atomic."""

from __future__ import annotations

from splitbrain.raft.api import Json, Response, Txn
from splitbrain.raft.keys import canonical
from splitbrain.raft.kv import KeyValue


class GuardsUnchecked(KeyValue):
    """A transaction is applied whether its guards hold or not."""

    __slots__ = ()

    def _on_txn(self, txn: Txn, client: str) -> Response:
        return super()._on_txn(Txn(txn.ops), client)


class TxnInTwoParts(KeyValue):
    """A transaction's writes, except to its first key, take effect only after the next entry of the log."""

    __slots__ = ("_rest",)

    def __init__(self, *bounds: int) -> None:
        super().__init__(*bounds)
        self._rest: list[tuple[str, Json]] = []

    def apply(self, data: bytes) -> Response:
        """Apply an entry, and then the postponed writes of the previous one."""
        rest, self._rest = self._rest, []
        answer = super().apply(data)
        for key, value in rest:
            self._put(key, canonical(value), "")
        self.keys.commit()
        return answer

    def _on_txn(self, txn: Txn, client: str) -> Response:
        written = [key for kind, key, _ in txn.ops if kind != "r"]
        before = {key: self.value_of(key) for key in written[1:] if key != written[0]}
        answer = super()._on_txn(txn, client)
        for key, old in before.items():
            new = self.value_of(key)
            if new != old:
                self._rest.append((key, new))
                self._put(key, canonical(old), "")
        return answer
