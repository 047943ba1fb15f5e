"""The H2 server, in memory, through psycopg: splitbrain verify h2_sql.py:H2."""

from typing import Any

import psycopg

from splitbrain import Node
from splitbrain.adapters import SqlSystem


class H2(SqlSystem):
    port, node_count, packages = 5435, 1, ("libh2-java", "default-jre-headless")
    persists_data = False
    upsert_sql = "MERGE INTO kv KEY (k) VALUES (?, ?)"

    def start(self, _node: Node) -> list[str]:
        server = ["java", "-cp", "/usr/share/java/h2.jar", "org.h2.tools.Server"]
        return [*server, "-pg", "-pgAllowOthers", "-ifNotExists"]

    def connect(self, node: Node, timeout_s: float) -> Any:
        login = f"host={node.address} port={self.port} user=sa password=sa dbname=mem:kv;DB_CLOSE_DELAY=-1"
        return psycopg.connect(login, connect_timeout=round(timeout_s), autocommit=True)
