"""The client of a database that speaks PostgreSQL's protocol. It uses one table, with a row for each key."""

from __future__ import annotations

import re
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from psycopg import Connection, IsolationLevel, errors
from psycopg.pq import TransactionStatus
from psycopg.types.json import Jsonb

from splitbrain.harness.systems.adapters.db_api import LEVELS, level_in
from splitbrain.harness.systems.adapters.sql_table import SqlSystem, StatementResult

CREATE_TABLE = "create table if not exists kv (key text primary key, value jsonb)"
INSERT = "insert into kv (key, value) values (?, ?) on conflict "
#: Matches a statement for which the isolation level matters. Some others, such as VACUUM, cannot be in a transaction.
_USES_ROWS = re.compile(r"(?i)\s*(select|insert|update|delete|merge|with)\b")


class Db(Connection[Any]):
    """A connection that waits at most `timeout_s` for a response; by default the driver waits for ever."""

    timeout_s = 60.0

    def wait(self, gen: Any, interval: float = 0.1, timeout: float | None = None) -> Any:
        return super().wait(gen, interval, self.timeout_s if timeout is None else timeout)


def open_connection(
    address: str,
    port: int,
    timeout_s: float,
    isolation: str = "",
    servers: str = "any",
    user: str = "postgres",
    database: str = "postgres",
) -> Db:
    """Open a connection in autocommit mode; `servers` is libpq's `target_session_attrs`.

    The session gets no state, neither a default level nor prepared statements. A pooler such as PgBouncer would drop
    that, or pass it on to its other clients. So each BEGIN names the level.
    """
    level = level_in(isolation)
    if isolation and not level:
        raise ValueError(f"the isolation level {isolation!r} is none of: {', '.join(LEVELS)}")
    conninfo = f"host={address} port={port} user={user} dbname={database} target_session_attrs={servers}"
    db = Db.connect(
        f"{conninfo} connect_timeout={max(2, round(timeout_s))}", autocommit=True, prepare_threshold=None
    )
    db.timeout_s = timeout_s
    db.isolation_level = IsolationLevel[level.upper().replace(" ", "_")] if level else None
    return db


class Sql(SqlSystem):
    """The statements and errors of PostgreSQL, with values of the type `jsonb`."""

    create_sql = CREATE_TABLE
    select_sql = "select value from kv where key = ?"
    upsert_sql = INSERT + "(key) do update set value = excluded.value"
    delete_sql = "delete from kv where key = ?"
    insert_sql = INSERT + "do nothing"
    cas_sql = "update kv set value = ? where key = ? and value = ?"
    scan_sql = "select key, value from kv where key like ?"
    append_sql = INSERT + "(key) do update set value = kv.value || excluded.value"
    _has_known_driver = True

    #: These errors guarantee a rollback. A broken connection does not.
    refusals: tuple[type[BaseException], ...] = (
        errors.SerializationFailure,
        errors.DeadlockDetected,
        errors.ReadOnlySqlTransaction,
    )
    #: After these two the client stays with its node; `aborts` takes precedence over `refusals`.
    aborts: tuple[type[BaseException], ...] = (errors.SerializationFailure, errors.DeadlockDetected)

    def is_conflict(self, _error: Exception) -> bool:
        return False  # `aborts` decides

    def transaction(self, db: Db) -> AbstractContextManager[Any]:  # type: ignore[override]
        return db.transaction()

    def _run_sql(self, db: Db, statement: str, *values: Any) -> StatementResult:
        """Give a single statement a transaction of its own, since it would run at the server's default level."""
        is_single = db.info.transaction_status == TransactionStatus.IDLE
        needs_level = is_single and db.isolation_level and _USES_ROWS.match(statement)
        with db.transaction() if needs_level else nullcontext():
            return super()._run_sql(db, statement, *values)

    def _column_value(self, value: Any) -> Jsonb:
        return Jsonb(value)

    def _value_in_rows(self, rows: list[Any]) -> Any:
        return rows[0][0] if rows else None
