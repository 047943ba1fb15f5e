"""MariaDB with Galera: registers, sets and transactions in a cluster whose nodes all accept writes."""

from __future__ import annotations

import contextlib
import shlex
import time
from typing import Any

import pymysql
from pymysql.constants import ER

from splitbrain.harness.definition.drivers.contract import Aborted, Node, Refused
from splitbrain.harness.systems.adapters.mysql import MariaDB, execute
from splitbrain.harness.systems.adapters.sql_table import StatementResult

#: The start script, modelled on Galera's own service file. On a restart, it first runs InnoDB's recovery to learn the
#: node's position in the cluster's history. Only the very first start of the first node bootstraps a new cluster.
#: If the server exits while the file `hold` exists, the script publishes its position and waits for the operator.
#: A server aborts by design if its donor leaves during a state transfer, and the service file then restarts it. So does
#: `serve`, which returns only if the server must start again. `rsync_sst.conf` exists while a node receives a transfer.
START = """\
serve() {
  rm -f db/rsync_sst.conf
  trap : TERM
  sh -c 'echo $$ > server.pid; exec "$@"' sh "$@"
  status=$?
  trap - TERM
  rm -f server.pid
  [ ! -e hold ] || return
  if [ $status -gt 128 ]; then
    [ "$(kill -l $status)" = ABRT ] && [ -e db/rsync_sst.conf ] && return
    kill -$((status - 128)) $$
  fi
  exit $status
}
if [ ! -e started ]; then
  touch started
  serve "$@" $FIRST_START
fi
rm -f hold position bootstrap server.pid
while :; do
  rm -f recovery.log
  "$@" --wsrep-recover --log-error="$PWD/recovery.log"
  position=$(sed -n 's/.*Recovered position: *//p' recovery.log | tail -n 1)
  echo "$position" > position
  while [ -e hold ]; do sleep 0.2; done
  new_cluster=
  if [ -e bootstrap ]; then
    sed -i 's/^safe_to_bootstrap:.*/safe_to_bootstrap: 1/' db/grastate.dat
    new_cluster=--wsrep-new-cluster
  fi
  rm -f position bootstrap
  serve "$@" $new_cluster ${position:+--wsrep-start-position=$position}
done
"""
#: Stops the server of a restarted node, makes it forget its last primary component, and prints its position.
HOLD = """\
touch hold
until [ -s position ]; do
  [ ! -s server.pid ] || kill -9 "$(cat server.pid)"
  sleep 0.2
done
rm -f bootstrap db/gvwstate.dat
cat position
"""
HOLD_TIMEOUT_S = 60.0
#: Nodes that all crashed in the same primary component restore it by themselves, within this time.
SELF_RECOVERY_S, POLL_S = 20.0, 0.5
PROVIDER_OPTIONS = "gcache.size=32M; pc.wait_prim_timeout=PT600S"


def _hold(node: Node) -> int:
    """Stop a node's server, and return its sequence number. A position is `UUID:NUMBER`, and may end with `,GTID`."""
    position = node.run("sh", "-c", HOLD, timeout_s=HOLD_TIMEOUT_S)
    return int(position.partition(":")[2].partition(",")[0])


class Galera(MariaDB):
    """Repeatable read with `innodb_snapshot_isolation`, which gives snapshot isolation on a single node.

    So an anomaly that appears only with several nodes is Galera's, not InnoDB's.

    Attributes:
        snapshot_isolation: the value of `innodb_snapshot_isolation`. It is off by default before MariaDB 11.6, which
            allows lost updates.
    """

    packages = ("mariadb-server", "galera-4", "rsync", "lsof")
    survives = ()  # its state files are not known to survive a power loss
    serves_with_majority = False  # a quorum is a majority of the last primary component, not of all nodes
    atomic_scans = False  # not promised across nodes
    node_count = 0  # any number
    isolation = "repeatable read"
    snapshot_isolation = True
    provider = "/usr/lib/galera/libgalera_smm.so"
    workload_defaults = {  # noqa: RUF012 - a constant
        "append": {"model": "snapshot-isolation"},
        "wr": {"model": "snapshot-isolation"},
    }

    def files(self, node: Node) -> dict[str, str]:
        first_start = "--wsrep-new-cluster" if node.number == 1 else ""
        return super().files(node) | {"start.sh": f"FIRST_START={shlex.quote(first_start)}\n{START}"}

    def start(self, node: Node) -> list[str]:
        return [
            "sh",
            "start.sh",
            *super().start(node),
            "--binlog-format=ROW",
            "--innodb-autoinc-lock-mode=2",
            f"--innodb-snapshot-isolation={'ON' if self.snapshot_isolation else 'OFF'}",
            "--wsrep-on=ON",
            f"--wsrep-provider={self.provider}",
            f"--wsrep-provider-options={PROVIDER_OPTIONS}",
            f"--wsrep-cluster-address=gcomm://{','.join(node.nodes.values())}",
            f"--wsrep-node-address={node.address}",
            f"--wsrep-node-name={node.name}",
            "--wsrep-sst-method=rsync",
            "--wsrep-retry-autocommit=0",
            "--wsrep-sync-wait=7",  # a statement waits until its node has applied all earlier commits
        ]

    def form(self, node: Node) -> None:
        """Finish setting up the new cluster: create the table once every node has joined.

        A write during a node's first state transfer can break that transfer.
        """
        for name, address in node.nodes.items():
            self.leads(node._replace(name=name, address=address))  # raises until that node is synced
        super().form(node)

    def recover_from_total_outage(self, node: Node) -> None:
        """Unless the cluster returns by itself, stop all servers, and bootstrap the one with the highest position."""
        nodes = [node._replace(name=name, address=address) for name, address in node.nodes.items()]
        if not self._wait_for_synced_node(nodes):
            max(nodes, key=_hold).run("touch", "bootstrap")
        for member in nodes:
            member.run("rm", "-f", "hold")

    def _wait_for_synced_node(self, nodes: list[Node]) -> bool:
        deadline_s = time.monotonic() + SELF_RECOVERY_S
        while time.monotonic() < deadline_s:
            for node in nodes:
                with contextlib.suppress(pymysql.MySQLError, Refused):
                    return self.leads(node)
            time.sleep(POLL_S)
        return False

    def leads(self, node: Node) -> bool:
        """Return True once the node is synced with the cluster, and raise before that.

        The harness uses `leads` as its readiness check too. Galera has no leader, so every synced node counts.
        """
        with self.connect(node, self.status_timeout_s) as db:
            state = execute(db, "show status like 'wsrep_local_state_comment'").fetchone()[1]
        if state != "Synced":
            raise Refused(f"its state is {state}")
        return True

    def connect(self, node: Node, timeout_s: float) -> Any:
        """On an external cluster, give the session those settings of `start` on which the guarantees rest."""
        db = super().connect(node, timeout_s)
        if self.external_prefix:
            isolation = ", innodb_snapshot_isolation = ON" if self.snapshot_isolation else ""
            execute(db, f"set session wsrep_sync_wait = 7, wsrep_retry_autocommit = 0{isolation}")
        return db

    def is_refusal(self, error: BaseException) -> bool:
        # A node without a quorum rejects statements with this code, which is the error's first argument.
        is_without_quorum = isinstance(error, pymysql.MySQLError) and error.args[:1] == (
            ER.UNKNOWN_COM_ERROR,
        )
        return is_without_quorum or super().is_refusal(error)

    def _run_sql(self, db: Any, statement: str, *values: Any) -> StatementResult:
        """Trust a reported rollback only if the node still has a quorum, which a read shows.

        A commit that meets a conflict and loses its quorum also gets the error of a deadlock. Its changes may have
        reached the other nodes by then, which decide without this one.
        """
        try:
            return super()._run_sql(db, statement, *values)
        except Aborted as rollback:
            try:
                super()._run_sql(db, self.select_sql, "")
            except (Aborted, pymysql.MySQLError) as error:
                raise ConnectionError(f"a rollback could not be confirmed: {error}") from rollback
            raise

    def cas(self, db: Any, key: str, old: Any, new: Any) -> bool:
        """Compare with a read first, which waits until the node has applied all earlier commits.

        Galera does not check an update that matches no row against the other nodes, so its mismatch could be stale.
        """
        if self.read(db, key) != old:
            return False
        if not super().cas(db, key, old, new):
            raise Refused("the value changed after it was read")
        return True
