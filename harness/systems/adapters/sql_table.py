"""The operations of an embedded SQL store, on one table with a row for each key."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator
from typing import Any

from splitbrain.harness.systems.adapters.transactions import Transactions
from splitbrain.harness.systems.contract import Aborted, client_state

_AFTER_ALL_KEYS = "zzzz"  # in any collation, since a prefix is followed by digits


class SqlTable(Transactions):
    """A mixin with registers, sets, transactions and bank transfers, for a driver like Python's `sqlite3`.

    A session must be in autocommit mode, and offer `execute(statement, values).fetchall()` with `?` for each value.

    Attributes:
        begin: the statement that starts a transaction.
    """

    begin = "BEGIN"

    def create_table(self, db: Any) -> Any:
        """Create the table unless it exists, and return `db`."""
        _execute(db, "CREATE TABLE IF NOT EXISTS kv (k TEXT PRIMARY KEY, v TEXT)")
        return db

    def is_conflict(self, error: Exception) -> bool:
        """Return whether an error guarantees that its transaction has not committed. By default none does."""
        del error
        return False

    @contextlib.contextmanager
    def transaction(self, db: Any) -> Iterator[None]:
        """Run a block in a transaction, or as part of the current one."""
        state = client_state()
        if state.get("is_in_transaction"):
            yield
            return
        state["is_in_transaction"] = True
        try:
            _execute(db, self.begin)
            yield
            _execute(db, "COMMIT")
        except Exception as error:
            with contextlib.suppress(Exception):  # the store may have rolled back by itself
                _execute(db, "ROLLBACK")
            if self.is_conflict(error):
                raise Aborted(str(error)) from error
            raise
        finally:
            state["is_in_transaction"] = False

    def read(self, db: Any, key: str) -> Any:
        """Return the value. Anything but one row of JSON is returned as it is, so that the checker sees it."""
        return _value_in(_execute(db, "SELECT v FROM kv WHERE k = ?", str(key)))

    def scan(self, db: Any, prefix: str) -> dict[str, Any]:
        """Return the keys with a prefix, and their values."""
        rows = _execute(db, "SELECT k, v FROM kv WHERE k >= ? AND k < ?", prefix, prefix + _AFTER_ALL_KEYS)
        return {key: _value_in([(text,) for other, text in rows if other == key]) for key, _ in rows}

    def delete(self, db: Any, key: str) -> None:
        with self.transaction(db):
            _execute(db, "DELETE FROM kv WHERE k = ?", str(key))

    def write(self, db: Any, key: str, value: Any) -> None:
        upsert = "INSERT INTO kv VALUES (?, ?) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
        with self.transaction(db):
            _execute(db, upsert, str(key), json.dumps(value))

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        with self.transaction(db):
            if self.read(db, key) != old:
                return False
            self.write(db, key, new)
            return True

    def add(self, db: Any, key: str, element: Any) -> None:
        with self.transaction(db):
            self.write(db, key, [*(self.read(db, key) or ()), element])


def _value_in(rows: list[Any]) -> Any:
    with contextlib.suppress(ValueError, TypeError):
        ((text,),) = rows or [["null"]]
        return json.loads(text)
    return f"{len(rows)} rows: {rows!r:.60}"


def _execute(db: Any, statement: str, *values: str) -> list[Any]:
    return list(db.execute(statement, values).fetchall())
