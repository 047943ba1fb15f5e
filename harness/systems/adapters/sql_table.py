"""The operations of an SQL store, on one table with a row for each key: `SqlTable`, and `SqlSystem` for a server.

The SQLSTATEs in `ROLLBACK_STATES`, a deadlock of MySQL and a busy SQLite count as rollbacks. Transactions keep the
isolation level of the driver or the session, unless `begin` has options of its own. On PostgreSQL, MySQL and servers
with their dialects, `splitbrain verify` reads the level back, and fails if it is weaker than the one that was set:
in `begin`, in the driver, or in an attribute `isolation`.
"""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from splitbrain.harness.definition.drivers.contract import Aborted, Node, System, client_state, time_left_s
from splitbrain.harness.systems.adapters import db_api
from splitbrain.harness.systems.adapters.guarded import TRIES
from splitbrain.harness.systems.adapters.transactions import Transactions

_AFTER_ALL_KEYS = "zzzz"  # in any collation, since a prefix is followed by digits
_IN_TRANSACTION = "is_in_transaction"  # a key of `client_state`
_COMMITTED = "committed_connection"  # another, for the last connection whose setup was committed
#: How PostgreSQL, MySQL and older versions of MariaDB report the isolation level.
_LEVEL_QUERIES = ("SHOW transaction_isolation", "SELECT @@transaction_isolation", "SELECT @@tx_isolation")
ROLLBACK_STATES = ("40001", "40P01")  # a serialization failure, and a deadlock
SETUP_TIMEOUT_S = 10.0
#: The table's name in a statement. On an external cluster it gets the prefix of the run.
TABLE = re.compile(r"\b(?:kv\.)?kv\b", re.IGNORECASE)


class StatementResult(NamedTuple):
    """The rows that a statement has returned, and the number that it has changed."""

    rows: list[Any]
    changed_rows: int


class SqlTable(Transactions):
    """A mixin with registers, sets, transactions and bank transfers, for an embedded store with a DB-API driver.

    A session must be in autocommit mode. A cas reads and writes in one transaction, so those must not lose updates.
    In each statement, `?` stands for a value, whatever the driver's own placeholder is.

    Attributes:
        begin: the statement that starts a transaction; "" if the driver starts one by itself.
        create_sql: creates the table, unless it exists.
        select_sql: returns the value of a key.
        upsert_sql: inserts or replaces a row, given its key and its value.
        delete_sql: deletes the row of a key.
    """

    begin = "BEGIN"
    create_sql = "CREATE TABLE IF NOT EXISTS kv (k TEXT PRIMARY KEY, v TEXT)"
    select_sql = "SELECT v FROM kv WHERE k = ?"
    upsert_sql = "INSERT INTO kv VALUES (?, ?) ON CONFLICT (k) DO UPDATE SET v = excluded.v"
    delete_sql = "DELETE FROM kv WHERE k = ?"
    _external_data = "the table {prefix}kv"
    _external_removal = "DROP TABLE {prefix}kv"

    def create_table(self, db: Any) -> Any:
        """Create the table unless it exists, and return `db`."""
        self._run_sql(db, self.create_sql)
        return db

    def is_conflict(self, error: Exception) -> bool:
        """Return whether an error guarantees that its transaction has not committed. By default none does."""
        del error
        return False

    @contextlib.contextmanager
    def transaction(self, db: Any) -> Iterator[None]:
        """Run a block in a transaction, or as part of the current one."""
        state = client_state()
        if state.get(_IN_TRANSACTION):
            yield
            return
        state[_IN_TRANSACTION] = True
        try:
            self._begin_transaction(db)
            yield
            self._end_transaction(db, "COMMIT")
        except Exception as error:
            with contextlib.suppress(Exception):  # the store may have rolled back by itself
                self._end_transaction(db, "ROLLBACK")
            if not isinstance(error, Aborted) and self.is_conflict(error):
                raise Aborted(str(error)) from error
            raise
        finally:
            state[_IN_TRANSACTION] = False

    def read(self, db: Any, key: str) -> Any:
        """Return the value. Anything but one row of JSON is returned as it is, so that the checker sees it."""
        return self._value_in_rows(self._run_sql(db, self.select_sql, str(key)).rows)

    def scan(self, db: Any, prefix: str) -> dict[str, Any]:
        """Return the keys with a prefix, and their values."""
        statement = "SELECT k, v FROM kv WHERE k >= ? AND k < ?"
        return self._values_by_key(self._run_sql(db, statement, prefix, prefix + _AFTER_ALL_KEYS).rows)

    def delete(self, db: Any, key: str) -> None:
        self._change_rows(db, self.delete_sql, str(key))

    def write(self, db: Any, key: str, value: Any) -> None:
        self._change_rows(db, self.upsert_sql, str(key), self._column_value(value))

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        with self.transaction(db):
            if self.read(db, key) != old:
                return False
            self.write(db, key, new)
            return True

    def add(self, db: Any, key: str, element: Any) -> None:
        with self.transaction(db):
            self.write(db, key, [*(self.read(db, key) or ()), element])

    def _run_sql(self, db: Any, statement: str, *values: Any) -> StatementResult:
        is_embedded = hasattr(self, "session")
        cursor = db_api.execute(db, self._on_own_table(statement), values, is_embedded=is_embedded)
        # An embedded driver may run a statement only when its rows are fetched.
        return StatementResult(
            list(cursor.fetchall()) if is_embedded else db_api.rows_of(cursor, statement), -1
        )

    def _change_rows(self, db: Any, statement: str, *values: Any) -> None:
        with self.transaction(db):
            self._run_sql(db, statement, *values)

    def _begin_statement(self, db: Any) -> str:
        return self.begin if hasattr(self, "session") else db_api.begin_statement(db, self.begin)

    def _begin_transaction(self, db: Any) -> None:
        if not hasattr(self, "session") and db_api.begins_by_itself(db):
            self._end_transaction(db, "COMMIT")  # an earlier statement may have left one open
        if statement := self._begin_statement(db):
            self._run_sql(db, statement)

    def _ends_by_statement(self, db: Any) -> bool:
        return bool(self._begin_statement(db)) and (
            hasattr(self, "session") or not db_api.begins_by_itself(db)
        )

    def _end_transaction(self, db: Any, statement: str) -> None:
        if self._ends_by_statement(db):
            self._run_sql(db, statement)
        else:
            getattr(db, statement.lower())()

    def _on_own_table(self, statement: str) -> str:
        prefix = getattr(self, "external_prefix", "")
        return TABLE.sub(f"{prefix}kv", statement) if prefix else statement

    def _column_value(self, value: Any) -> Any:
        return json.dumps(value)

    def _value_in_rows(self, rows: list[Any]) -> Any:
        with contextlib.suppress(ValueError, TypeError):
            ((text,),) = map(db_api.columns_of, rows or [["null"]])
            return json.loads(text)
        return f"{len(rows)} rows: {rows!r:.60}"

    def _values_by_key(self, rows: list[Any]) -> dict[str, Any]:
        rows = list(map(db_api.columns_of, rows))
        return {
            key: self._value_in_rows([(text,) for other, text in rows if other == key]) for key, _ in rows
        }


class SqlSystem(SqlTable, System):
    """The base class of adapters for an SQL server. Define `start`, and `connect` with any DB-API driver.

    It has registers, sets, transactions and bank transfers. An operation on one key is one statement, so it is atomic
    at any isolation level. If the connection is not in autocommit mode, each is followed by a commit. If it has a
    `fileno`, as psycopg's has, it is cut when the operation times out; give any other driver the timeout yourself.

    The statements are those of `SqlTable` and the following. Usually only `upsert_sql` depends on the server.

    Attributes:
        insert_sql: inserts a row, given its key and its value. If the key exists, it fails or changes no row.
        cas_sql: changes a row, given the new value, the key and the old value.
        scan_sql: returns the keys that match a pattern of LIKE, and their values.
        append_sql: appends a JSON list to that of a key, given both; "" to do that with a read and a cas.
    """

    create_sql = "CREATE TABLE IF NOT EXISTS kv (k VARCHAR(200) PRIMARY KEY, v TEXT)"
    insert_sql = "INSERT INTO kv VALUES (?, ?)"
    cas_sql = "UPDATE kv SET v = ? WHERE k = ? AND v = ?"
    scan_sql = "SELECT k, v FROM kv WHERE k LIKE ?"
    append_sql = ""
    # A known driver has its own timeouts, and counts a row that an update leaves as it is.
    _has_known_driver = False
    _counts_rows = False  # whether the driver has reported a changed row; its -1 then means none

    def form(self, node: Node) -> Any:
        """Create the table."""
        with contextlib.closing(self.connect(node, SETUP_TIMEOUT_S)) as db:
            self._run_sql(db, self.create_sql)

    def form_external(self, node: Node) -> Any:
        """Create the run's own table."""
        SqlSystem.form(self, node)  # a subclass's `form` may set up the whole cluster

    def query(self, db: Any, statement: str, *values: Any) -> list[Any]:
        """Run a statement of your own, with `?` for each value, and return its rows."""
        return self._run_sql(db, statement, *values).rows

    def is_conflict(self, error: Exception) -> bool:
        """Return whether an error guarantees a rollback. By default, serialization failures and deadlocks do."""
        return db_api.sqlstate(error) in ROLLBACK_STATES or db_api.is_lock_conflict(error)

    def scan(self, db: Any, prefix: str) -> dict[str, Any]:
        """Return the keys with a prefix, and their values."""
        return self._values_by_key(self._run_sql(db, self.scan_sql, f"{prefix}%").rows)

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return self._insert_row(db, str(key), new)
        if old == new and not self._has_known_driver:  # MySQL would count no row
            return bool(self.read(db, key) == old)
        return self._changes_row(db, self.cas_sql, self._column_value(new), str(key), self._column_value(old))

    def add(self, db: Any, key: str, element: Any) -> None:
        if self.append_sql:
            self._run_sql(db, self.append_sql, str(key), self._column_value([element]))
            return
        for _ in range(TRIES):
            old = self.read(db, key)
            if self.cas(db, key, old, [*(old or ()), element]):
                return
            if client_state().get(_IN_TRANSACTION):  # its snapshot would not change
                break
        raise Aborted("another client changed the list first")

    def _isolation_levels(self, db: Any, _key: str) -> list[str]:
        """For `verify`: return the level that was set, or "", and those of two transactions if the server can tell."""

        def reported(query: str) -> str:
            with self.transaction(db):
                return db_api.level_in(self._run_sql(db, query).rows)

        option = getattr(self, "isolation", "")
        requested = db_api.level_in(self.begin) or db_api.level_of(db) or db_api.level_in(option)
        for query in _LEVEL_QUERIES:
            with contextlib.suppress(Exception):  # it belongs to another dialect
                if all(levels := [reported(query), reported(query)]):
                    return [requested, *levels]
        return [requested]

    def _insert_row(self, db: Any, key: str, value: Any) -> bool:
        try:
            return self._changes_row(db, self.insert_sql, key, self._column_value(value))
        except Exception as error:
            if not db_api.is_duplicate_key(error):
                raise
            return False

    def _changes_row(self, db: Any, statement: str, *values: Any) -> bool:
        count = self._run_sql(db, statement, *values).changed_rows
        if count not in (0, 1) and not (count == -1 and self._counts_rows):
            raise RuntimeError(f"the driver's rowcount is {count!r} after a change of one key; define `cas`")
        return count == 1

    def _run_sql(self, db: Any, statement: str, *values: Any) -> StatementResult:
        must_commit = not (
            client_state().get(_IN_TRANSACTION) or self._has_known_driver or db_api.is_autocommit(db)
        )
        with self._time_limit(db):
            try:
                if must_commit and db_api.begins_by_itself(db) and client_state().get(_COMMITTED) is not db:
                    db.commit()  # a rollback must not undo what `connect` has set
                    client_state()[_COMMITTED] = db
                cursor = db_api.execute(db, self._on_own_table(statement), values)
                result = StatementResult(db_api.rows_of(cursor, statement), cursor.rowcount)
                self._counts_rows |= result == ([], 1)
                if must_commit:
                    db.commit()
            except Exception as error:
                if must_commit:
                    with contextlib.suppress(Exception):
                        db.rollback()
                if self.is_conflict(error):
                    raise Aborted(str(error)) from error
                raise
        return result

    def _change_rows(self, db: Any, statement: str, *values: Any) -> None:
        self._run_sql(db, statement, *values)

    def _end_transaction(self, db: Any, statement: str) -> None:
        with contextlib.nullcontext() if self._ends_by_statement(db) else self._time_limit(db):
            super()._end_transaction(db, statement)

    def _time_limit(self, db: Any) -> contextlib.AbstractContextManager[None]:
        if self._has_known_driver:
            return contextlib.nullcontext()
        return db_api.cut_after(db, min(time_left_s(), self.ready_timeout_s))
