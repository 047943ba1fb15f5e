"""MySQL and MariaDB: registers, sets and transactions on one server with InnoDB."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Sequence
from typing import Any

import pymysql
from pymysql.constants import CLIENT, ER

from splitbrain.harness.systems.adapters.transactions import Transactions
from splitbrain.harness.systems.contract import PANICS, Aborted, Node, System
from splitbrain.harness.systems.damaged_values import decode_value

#: To be completed with an expression for the new value, in which `v` is the stored value and `values(v)` the given one.
UPSERT = "insert into kv.kv values (%s, %s) on duplicate key update v = "
SETUP_TIMEOUT_S = 10.0
#: After these errors InnoDB has rolled back the transaction, or just the statement; `transaction` rolls back the rest.
ROLLED_BACK = (ER.LOCK_DEADLOCK, ER.LOCK_WAIT_TIMEOUT, ER.CHECKREAD)


class MySQL(Transactions, System):
    """One server whose commits are durable: the redo log is synced for each, as it is by default.

    The mixin `Transactions` builds multi-key operations from `transaction` and the single-key operations.

    Attributes:
        isolation: the isolation level, as SQL names it.
    """

    port = 3306
    takes_payloads = True
    sweep_workloads: Sequence[str] = ("register", "append", "bank")
    payload_bytes_max = 48 << 10  # a column of the type text holds 64 KiB
    survives: Sequence[str] = ("power-loss",)
    log_patterns = (*PANICS, r"Assertion failure", r"got signal (?:6|11)\b")
    user = "nobody"
    node_count = 1
    ready_timeout_s = 180.0
    isolation = "serializable"

    def prepare(self, node: Node) -> list[list[str]]:
        return [["mysqld", *self._storage_flags(node), "--initialize-insecure"]]

    def start(self, node: Node) -> list[str]:
        return [
            "mysqld",
            *self._storage_flags(node),
            *self._network_flags(node),
            "--mysqlx=OFF",
            "--skip-log-bin",
        ]

    def files(self, _node: Node) -> dict[str, str]:
        # Create a user without a password. The simpler --skip-grant-tables would also switch off the network.
        return {"init.sql": "create user if not exists test@'%';\ngrant all on *.* to test@'%';\n"}

    def _storage_flags(self, node: Node) -> list[str]:
        # Each node needs its own tmpdir: a starting server removes all temporary tables that it finds there.
        directories = [f"--datadir={node.data}/db", f"--tmpdir={node.data}"]
        return ["--no-defaults", *directories, "--innodb-buffer-pool-size=64M"]

    def _network_flags(self, node: Node) -> list[str]:
        return [
            f"--bind-address={node.address}",
            "--socket=socket",
            "--skip-name-resolve",
            f"--init-file={node.data}/init.sql",
            "--max-connect-errors=1000000",
        ]

    def form(self, node: Node) -> None:
        """Finish setting up the new server by creating the table. The harness retries this until it succeeds."""
        with self.connect(node, SETUP_TIMEOUT_S) as db:
            execute(db, "create database if not exists kv")
            execute(db, "create table if not exists kv.kv (k varchar(100) primary key, v text) engine=InnoDB")

    def leads(self, node: Node) -> bool:
        """Return True once the server accepts connections, and raise before that: a single server is its own leader."""
        self.connect(node, self.status_timeout_s).close()
        return True

    def server_version(self, node: Node) -> str:
        with self.connect(node, self.status_timeout_s) as db:
            return str(execute(db, "select version()").fetchone()[0])

    def connect(self, node: Node, timeout_s: float) -> Any:
        return pymysql.connect(
            host=node.address,
            port=self.port,
            user="test",
            autocommit=True,
            client_flag=CLIENT.FOUND_ROWS,  # a cas that writes the value it found has matched
            init_command=f"set session transaction isolation level {self.isolation}",
            ssl_disabled=True,
            connect_timeout=timeout_s,
            read_timeout=timeout_s,
            write_timeout=timeout_s,
        )

    @contextlib.contextmanager
    def transaction(self, db: Any) -> Iterator[None]:
        execute(db, "begin")
        try:
            yield
        except Aborted:
            execute(db, "rollback")
            raise
        execute(db, "commit")

    def read(self, db: Any, key: str) -> Any:
        row = execute(db, "select v from kv.kv where k = %s", [key]).fetchone()
        return decode_value(row[0]) if row else None

    def write(self, db: Any, key: str, value: Any) -> None:
        execute(db, UPSERT + "values(v)", [key, json.dumps(value)])

    def delete(self, db: Any, key: str) -> None:
        execute(db, "delete from kv.kv where k = %s", [key])

    def scan(self, db: Any, prefix: str) -> dict[str, Any]:
        rows = execute(db, "select k, v from kv.kv where k like %s", [f"{prefix}%"]).fetchall()
        return {key: decode_value(value) for key, value in rows}

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        if old is None:
            changed = execute(db, "insert ignore into kv.kv values (%s, %s)", [key, json.dumps(new)])
        else:
            update = "update kv.kv set v = %s where k = %s and v = %s"
            changed = execute(db, update, [json.dumps(new), key, json.dumps(old)])
        return bool(changed.rowcount)

    def add(self, db: Any, key: str, element: Any) -> None:
        execute(db, UPSERT + "json_merge_preserve(v, values(v))", [key, json.dumps([element])])


class RepeatableRead(MySQL):
    """MySQL's default isolation level."""

    isolation = "repeatable read"
    sweep_workloads = ()


class MariaDB(MySQL):
    """The fork of MySQL, with the same protocol."""

    packages: Sequence[str] = ("mariadb-server",)
    search_path = ("/usr/sbin",)

    def prepare(self, node: Node) -> list[list[str]]:
        return [["mariadb-install-db", *self._storage_flags(node), "--skip-test-db", "--skip-name-resolve"]]

    def start(self, node: Node) -> list[str]:
        return ["mariadbd", *self._storage_flags(node), *self._network_flags(node)]


def execute(db: Any, statement: str, values: Sequence[Any] | None = None) -> Any:
    """Run a statement and return its cursor; raise `Aborted` if the server rolled it back."""
    cursor = db.cursor()
    try:
        cursor.execute(statement, values)
    except pymysql.MySQLError as error:
        if error.args and error.args[0] in ROLLED_BACK:
            raise Aborted(str(error)) from None
        raise
    return cursor
