"""PostgreSQL: one server (`--nodes 1`), or a primary with standbys and no failover."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.contract import PANICS, Node
from splitbrain.harness.systems.adapters.sql import Db, Sql, open_connection

DEBIAN_BIN_DIRECTORIES = tuple(f"/usr/lib/postgresql/{version}/bin" for version in range(20, 11, -1))


class PostgreSQL(Sql):
    """The first node is the primary, and serves the clients. A commit waits for one standby, if there are any.

    Attributes:
        isolation: the isolation level, as SQL names it.
        servers: the servers that clients accept, as libpq's `target_session_attrs`; "read-write" is the primary.
        role, database: the login on an external cluster. libpq reads a password and TLS settings from its variables.
        max_wal_mb: for one server, the size of the log that triggers a checkpoint, at least 2; 0 for the default.
    """

    port = 5432
    takes_payloads = True
    atomic_scans = True  # one statement reads one snapshot
    sweep_workloads: Sequence[str] = ("register", "append", "bank")
    survives: Sequence[str] = ("power-loss", "disk-error")
    log_patterns = (*PANICS, r"\bPANIC: ", r"^TRAP: ", r"was terminated by signal (?:6|11)\b")
    remove_if_empty = ("db/postmaster.pid",)
    user = "nobody"
    packages = ("postgresql",)
    search_path = DEBIAN_BIN_DIRECTORIES
    failover_s = 0.0
    serves_with_majority = False  # it needs the primary
    isolation = "serializable"
    servers = "read-write"
    role = "postgres"
    database = "postgres"
    max_wal_mb = 0
    option_values: Mapping[str, Sequence[Any]] = {"max_wal_mb": (0, 2)}

    def files(self, _node: Node) -> dict[str, str]:
        return {"hba.conf": "host all all all trust\nhost replication all all trust\n"}

    def prepare(self, node: Node) -> list[list[str]]:
        if node.address == node.first:
            segments = ["--wal-segsize=1"] if self.max_wal_mb and len(node.nodes) == 1 else []
            return [
                ["initdb", "--pgdata=db", "--username=postgres", "--encoding=UTF8", "--locale=C", *segments]
            ]
        source = f"--dbname=host={node.first} user=postgres application_name={node.name}"
        return [["pg_basebackup", "--pgdata=db", "--write-recovery-conf", "--checkpoint=fast", source]]

    def start(self, node: Node) -> list[str]:
        standbys = ",".join(name for name, address in node.nodes.items() if address != node.first)
        # By default a standby waits 5 s before it reconnects, and no commit succeeds in that time.
        flags = ["--hba_file=hba.conf", "--unix_socket_directories=", "--wal_retrieve_retry_interval=500"]
        # A standby could not catch up once its part of the log is removed.
        if self.max_wal_mb and not standbys:
            flags += [f"--max_wal_size={self.max_wal_mb}MB", "--min_wal_size=2MB"]
        commit_quorum = f"ANY 1 ({standbys})" if standbys else ""
        synchronous_standbys = f"--synchronous_standby_names={commit_quorum}"
        return ["postgres", "-D", "db", *flags, f"--listen_addresses={node.address}", synchronous_standbys]

    def leads(self, node: Node) -> bool:
        """Return whether the node is the primary; a standby is always "in recovery"."""
        with self._open_connection(node, self.status_timeout_s) as db:
            return db.execute("select pg_is_in_recovery()").fetchone() == (False,)

    def server_version(self, node: Node) -> str:
        with self._open_connection(node, self.status_timeout_s) as db:
            return str(db.info.parameter_status("server_version"))

    def connect(self, node: Node, timeout_s: float) -> Db:
        return self._open_connection(node, timeout_s, self.isolation, self.servers)

    def _open_connection(self, node: Node, timeout_s: float, isolation: str = "", servers: str = "any") -> Db:
        # A cluster that we start has only the defaults, and a subclass may use these names for something else.
        login = (self.role, self.database) if self.external_prefix else ()
        return open_connection(node.address, self.port, timeout_s, isolation, servers, *login)


class RepeatableRead(PostgreSQL):
    """The level "repeatable read", which in PostgreSQL is snapshot isolation."""

    isolation = "repeatable read"
    sweep_workloads = ()


class ReadCommitted(PostgreSQL):
    """PostgreSQL's default isolation level."""

    isolation = "read committed"
    sweep_workloads = ()


class StandbyReads(RepeatableRead):
    """Clients also read from standbys, which lag behind."""

    servers = "any"
