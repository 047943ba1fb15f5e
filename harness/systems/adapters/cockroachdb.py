"""CockroachDB: registers, sets and transactions in SQL."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.definition.drivers.contract import Node
from splitbrain.harness.systems.adapters.sql import Db, Sql, open_connection

#: Runs beside the first node, whose address is `$0`, until the cluster is initialized; a file records that for later
#: starts.
INIT = """
for try in $(seq 60); do
  [ ! -e initialized ] || break
  output=$(cockroach init --insecure --host="$0" 2>&1) && touch initialized
  echo "$output"
  case $output in *"already been initialized"*) touch initialized; esac
  [ -e initialized ] || sleep 1
done
exec sleep infinity
"""
STORE = "--store=path=data,ballast-size=0"  # by default, each node reserves up to 1 GiB


class CockroachDB(Sql):
    """Every node accepts requests. Update checks, diagnostics and crash reports are switched off."""

    port = 26257
    takes_payloads = True
    atomic_scans = True  # one statement reads one snapshot
    sweep_workloads: Sequence[str] = ("register", "bank")
    survives: Sequence[str] = ("power-loss", "disk-error")
    serves_with_majority = False  # a range has three replicas, however many nodes there are
    bypasses_libc = True
    clock_exit_message = "clock synchronization error"
    environment = {  # noqa: RUF012 - a constant
        "COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING": "true",
        "COCKROACH_SKIP_UPDATE_CHECK": "true",
        "COCKROACH_CRASH_REPORTS": "",
    }
    role = "root"
    database = "defaultdb"  # libpq would ask for one with the name of the role, which does not exist

    def start(self, node: Node) -> list[list[str]]:
        joins = ",".join(f"{address}:26257" for address in node.nodes.values())
        node_flags = [f"--listen-addr={node.address}:26257", f"--http-addr={node.address}:8080", STORE]
        server = ["cockroach", "start", "--insecure", f"--join={joins}", *node_flags]
        # `node.first` is the address of the first node.
        return [server, ["sh", "-c", INIT, node.address]] if node.address == node.first else [server]

    def leads(self, node: Node) -> bool:
        """Return True once the node answers a query, and raise before that.

        The harness uses `leads` as its readiness check too. CockroachDB has no single leader, so any ready node counts.
        """
        with self.connect(node, self.status_timeout_s) as db:
            return bool(db.execute("select 1").fetchone())

    def server_version(self, node: Node) -> str:
        with self.connect(node, self.status_timeout_s) as db:
            return str(db.info.parameter_status("crdb_version"))

    def connect(self, node: Node, timeout_s: float) -> Db:
        return open_connection(
            node.address, self.port, timeout_s, "serializable", user=self.role, database=self.database
        )
