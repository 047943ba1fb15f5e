"""One node of CouchDB 3 over HTTP: splitbrain verify couchdb_http.py:CouchDb."""

from typing import Any

from splitbrain import Node
from splitbrain.adapters import Http, HttpSystem

SETTINGS = """
[couchdb]
database_dir = {0.data}
view_index_dir = {0.data}
[couchdb_engines]
couch = couch_bt_engine
[smoosh]
state_dir = {0.data}
[chttpd]
bind_address = {0.address}
[admins]
admin = {1}
"""


class CouchDb(HttpSystem):
    port, node_count, http_user, http_password = 5984, 1, "admin", "only-for-tests"

    def files(self, node: Node) -> dict[str, str]:
        return {"couch.ini": SETTINGS.format(node, self.http_password)}

    def start(self, node: Node) -> list[str]:
        return ["couchdb", "-couch_ini", f"{node.data}/couch.ini"]

    def form(self, node: Node) -> None:
        self.connect(node, 5).done("PUT", "/kv")

    def find(self, db: Http, key: str) -> tuple[Any, Any]:
        return (doc["v"], doc["_rev"]) if (doc := db.find(f"/kv/{key}")) else (None, None)

    def put_at(self, db: Http, key: str, value: Any, version: Any) -> bool:
        return db.done("PUT", f"/kv/{key}", {"v": value} | ({"_rev": version} if version else {}))
