"""MariaDB with Galera, whose nodes all take writes: a database that splitbrain does not know.

apt-get install mariadb-server rsync
pip install pymysql
splitbrain run --system examples/galera.py:Galera --cluster local --nodes 3 --op-timeout 3000
"""

from typing import Any

import pymysql
from pymysql.constants import CLIENT

import splitbrain


class Galera(splitbrain.System):
    port = 3306
    packages = ("mariadb-server",)
    user = "mysql"
    ready_timeout_s = 180

    def prepare(self, node: splitbrain.Node) -> list[list[str]]:
        return [["mariadb-install-db", "--no-defaults", f"--datadir={node.data}/db", "--skip-test-db"]]

    def start(self, node: splitbrain.Node) -> list[str]:
        peers = ",".join(node.nodes.values())
        server = (
            f"mariadbd --no-defaults --datadir={node.data}/db --socket={node.data}/sock --skip-grant-tables "
            f"--bind-address={node.address} --binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON "
            f"--wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm://{peers} "
            f"--wsrep-node-address={node.address} --wsrep-sst-method=rsync --skip-name-resolve"
        )
        first = "test -e begun || new=--wsrep-new-cluster; touch begun; " if node.number == 1 else ""
        return ["sh", "-c", f"{first}exec {server} $new"]

    def form(self, node: splitbrain.Node) -> None:
        with pymysql.connect(host=node.address, autocommit=True) as db, db.cursor() as cursor:
            cursor.execute("create database if not exists kv")
            cursor.execute(
                "create table if not exists kv.kv (k varchar(50) primary key, v int) engine=InnoDB"
            )

    def leads(self, node: splitbrain.Node) -> bool:
        with pymysql.connect(host=node.address, connect_timeout=1, read_timeout=1) as db:
            if _ask(db, "show status like 'wsrep_local_state_comment'")[1] != "Synced":
                raise RuntimeError("not synced")
        return True

    # A statement waits until its node has applied what was committed before it: else reads may be behind.
    def connect(self, node: splitbrain.Node, timeout_s: float) -> Any:
        times = dict.fromkeys(("connect_timeout", "read_timeout", "write_timeout"), max(1, int(timeout_s)))
        return pymysql.connect(
            host=node.address,
            database="kv",
            autocommit=True,
            client_flag=CLIENT.FOUND_ROWS,
            init_command="set session wsrep_sync_wait=7",
            **times,
        )

    def is_refusal(self, error: BaseException) -> bool:
        return isinstance(error, pymysql.MySQLError) and error.args[0] in (
            1047,
            1213,
        )  # no quorum; rolled back

    def read(self, db: Any, key: str) -> Any:
        found = _ask(db, "select v from kv where k = %s", key)
        return found and found[0]

    def write(self, db: Any, key: str, value: int) -> None:
        _do(db, "insert into kv values (%s, %s) on duplicate key update v = values(v)", key, value)

    def cas(self, db: Any, key: str, old: int | None, new: int) -> bool:
        if old is None:
            return _do(db, "insert ignore into kv values (%s, %s)", key, new) == 1
        return _do(db, "update kv set v = %s where k = %s and v = %s", new, key, old) == 1


def _ask(db: Any, query: str, *values: Any) -> Any:
    with db.cursor() as cursor:
        cursor.execute(query, values)
        return cursor.fetchone()


def _do(db: Any, query: str, *values: Any) -> int:
    with db.cursor() as cursor:
        return cursor.execute(query, values)
