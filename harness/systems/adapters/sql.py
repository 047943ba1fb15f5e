"""The client of a database that speaks PostgreSQL's protocol. It uses one table, with a row for each key."""

from __future__ import annotations

import re
from contextlib import AbstractContextManager
from typing import Any

from psycopg import Connection, errors
from psycopg.types.json import Jsonb

from splitbrain.harness.systems.adapters.transactions import Transactions

CREATE_TABLE = "create table if not exists kv (key text primary key, value jsonb)"
INSERT = "insert into kv (key, value) values (%s, %s) on conflict "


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
    """Open a connection in autocommit mode; `servers` is libpq's `target_session_attrs`."""
    conninfo = f"host={address} port={port} user={user} dbname={database} target_session_attrs={servers}"
    escaped = re.sub(r"\\? ", r"\\ ", isolation)  # in libpq's `options`, a space needs a backslash
    isolation_option = f"-c default_transaction_isolation={escaped}" if isolation else None
    db = Db.connect(
        f"{conninfo} connect_timeout={max(2, round(timeout_s))}", autocommit=True, options=isolation_option
    )
    db.timeout_s = timeout_s
    return db


class Sql(Transactions):
    """A mixin with the operations of registers, sets, transactions and bank transfers."""

    #: These errors guarantee a rollback. A broken connection does not.
    refusals: tuple[type[BaseException], ...] = (
        errors.SerializationFailure,
        errors.DeadlockDetected,
        errors.ReadOnlySqlTransaction,
    )
    #: After these two the client stays with its node; `aborts` takes precedence over `refusals`.
    aborts: tuple[type[BaseException], ...] = (errors.SerializationFailure, errors.DeadlockDetected)

    def read(self, db: Db, key: str) -> Any:
        row = db.execute("select value from kv where key = %s", [key]).fetchone()
        return row[0] if row else None

    def write(self, db: Db, key: str, value: Any) -> None:
        db.execute(INSERT + "(key) do update set value = excluded.value", [key, Jsonb(value)])

    def delete(self, db: Db, key: str) -> None:
        db.execute("delete from kv where key = %s", [key])

    def scan(self, db: Db, prefix: str) -> dict[str, Any]:
        return dict(db.execute("select key, value from kv where key like %s", [f"{prefix}%"]).fetchall())

    def cas(self, db: Db, key: str, old: Any, new: Any) -> bool:
        if old is None:
            return db.execute(INSERT + "do nothing", [key, Jsonb(new)]).rowcount == 1
        change = "update kv set value = %s where key = %s and value = %s"
        return db.execute(change, [Jsonb(new), key, Jsonb(old)]).rowcount == 1

    def add(self, db: Db, key: str, element: Any) -> None:
        db.execute(INSERT + "(key) do update set value = kv.value || excluded.value", [key, Jsonb([element])])

    def transaction(self, db: Db) -> AbstractContextManager[Any]:
        return db.transaction()
