"""An adapter for a database that is not built in: dqlite (SQLite replicated by Raft), run by its demo program.

apt-get install go-dqlite
pip install dqlite-dbapi  # needs Python 3.13
splitbrain run --system examples/dqlite.py:Dqlite --cluster local --nodes 3
"""

from typing import Any

import dqliteclient
import dqlitedbapi

import splitbrain


class Dqlite(splitbrain.System):
    port = 9001
    packages = ("go-dqlite",)
    serves_with_majority = False  # only three nodes vote

    def start(self, node: splitbrain.Node) -> list[str]:
        join = [] if node.number == 1 else [f"--join={node.first}:9001"]
        places = [f"--api={node.address}:8001", f"--db={node.address}:9001", f"--dir={node.data}"]
        return ["dqlite-demo", *places, *join]

    def form(self, node: splitbrain.Node) -> None:
        _ask(self.connect(node, 5), "create table if not exists kv (k text primary key, v integer)")

    # The driver follows redirects to the leader, so a successful query does not identify the leader.
    async def leads(self, node: splitbrain.Node) -> bool:
        place = f"{node.address}:9001"
        cluster = dqliteclient.ClusterClient.from_addresses([place], timeout=self.status_timeout_s)
        return bool(await cluster.find_leader() == place)

    def connect(self, node: splitbrain.Node, timeout_s: float) -> Any:
        return dqlitedbapi.connect(f"{node.address}:9001", database="demo", timeout=timeout_s)

    def read(self, db: Any, key: str) -> Any:
        row = _ask(db, "select v from kv where k = ?", key).fetchone()
        return row and row[0]

    def write(self, db: Any, key: str, value: int) -> None:
        _ask(db, "insert or replace into kv values (?, ?)", key, value)

    def delete(self, db: Any, key: str) -> None:
        _ask(db, "delete from kv where k = ?", key)

    def cas(self, db: Any, key: str, old: int | None, new: int) -> bool:
        if old is None:
            return bool(_ask(db, "insert or ignore into kv values (?, ?)", key, new).rowcount == 1)
        return bool(_ask(db, "update kv set v = ? where k = ? and v = ?", new, key, old).rowcount == 1)


def _ask(db: Any, statement: str, *values: Any) -> Any:
    cursor = db.cursor()
    cursor.execute(statement, values)
    return cursor
