"""MySQL and MariaDB: registers, sets and transactions on one server with InnoDB."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pymysql
from pymysql.constants import CLIENT, ER

from splitbrain.harness.definition.drivers.contract import PANICS, Aborted, Node
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.sql_table import SETUP_TIMEOUT_S, SqlSystem

#: To be completed with an expression for the new value, in which `v` is the stored value and `values(v)` the given one.
UPSERT = "insert into kv.kv values (?, ?) on duplicate key update v = "
#: After these errors InnoDB has rolled back the transaction, or just the statement; `transaction` rolls back the rest.
ROLLED_BACK = (ER.LOCK_DEADLOCK, ER.LOCK_WAIT_TIMEOUT, ER.CHECKREAD)


class MySQL(SqlSystem):
    """One server whose commits are durable: the redo log is synced for each, as it is by default.

    Attributes:
        isolation: the isolation level, as SQL names it.
        role, password, database: the login on an external cluster. The run's table is created in that database.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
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
    role = "test"
    password = ""
    database = "test"
    tls_ca_file = ""
    create_sql = "create table if not exists kv.kv (k varchar(100) primary key, v text) engine=InnoDB"
    select_sql = "select v from kv.kv where k = ?"
    upsert_sql = UPSERT + "values(v)"
    delete_sql = "delete from kv.kv where k = ?"
    insert_sql = "insert ignore into kv.kv values (?, ?)"
    cas_sql = "update kv.kv set v = ? where k = ? and v = ?"
    scan_sql = "select k, v from kv.kv where k like ?"
    append_sql = UPSERT + "json_merge_preserve(v, values(v))"
    _has_known_driver = True

    @derived
    def atomic_scans(self) -> bool:
        """At any other level, one statement reads one snapshot."""
        return "uncommitted" not in self.isolation.lower()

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
            execute(db, self.create_sql)

    def leads(self, node: Node) -> bool:
        """Return True once the server accepts connections, and raise before that: a single server is its own leader."""
        self.connect(node, self.status_timeout_s).close()
        return True

    def server_version(self, node: Node) -> str:
        with self.connect(node, self.status_timeout_s) as db:
            return str(execute(db, "select version()").fetchone()[0])

    def connect(self, node: Node, timeout_s: float) -> Any:
        login: dict[str, Any] = {"user": "test", "ssl_disabled": True}
        if self.external_prefix:
            login = {"user": self.role, "password": self.password, "database": self.database}
            if self.tls_ca_file:
                login |= {"ssl_ca": self.tls_ca_file, "ssl_verify_cert": True, "ssl_verify_identity": True}
        return pymysql.connect(
            host=node.address,
            port=self.port,
            autocommit=True,
            client_flag=CLIENT.FOUND_ROWS,  # a cas that writes the value it found has matched
            init_command=f"set session transaction isolation level {self.isolation}",
            connect_timeout=timeout_s,
            read_timeout=timeout_s,
            write_timeout=timeout_s,
            **login,
        )

    def is_conflict(self, error: Exception) -> bool:
        return _is_rolled_back(error)

    def _value_in_rows(self, rows: list[Any]) -> Any:
        return decode_value(rows[0][0]) if rows else None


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
        if _is_rolled_back(error):
            raise Aborted(str(error)) from None
        raise
    return cursor


def _is_rolled_back(error: Exception) -> bool:
    return isinstance(error, pymysql.MySQLError) and bool(error.args) and error.args[0] in ROLLED_BACK
