"""MongoDB: registers in a replica set, with majority writes and linearizable reads."""

from __future__ import annotations

from typing import Any

from pymongo import MongoClient
from pymongo.errors import DuplicateKeyError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from splitbrain.harness.systems.contract import Node, System


class MongoDB(System):
    port, reads = 27017, "linearizable"
    refusals = (ServerSelectionTimeoutError,)  # there was no primary, so nothing was sent

    def files(self, _node: Node) -> dict[str, str]:
        return {"db/.keep": ""}

    def start(self, node: Node) -> list[str]:
        return ["mongod", "--replSet=rs", "--dbpath=db", f"--bind_ip={node.address}", "--port=27017"]

    def form(self, node: Node) -> None:
        members = [{"_id": i, "host": f"{one}:27017"} for i, one in enumerate(node.nodes.values())]
        with self._alone(node, 5.0) as db:
            if not db.admin.command("hello").get("setName"):
                db.admin.command("replSetInitiate", {"_id": "rs", "members": members})

    def leads(self, node: Node) -> bool:
        with self._alone(node, self.look_timeout_s) as db:
            said = db.admin.command("hello")
        return {(True, False): True, (False, True): False}[said["isWritablePrimary"], said["secondary"]]

    def server_version(self, node: Node) -> str:
        with self._alone(node, self.look_timeout_s) as db:
            return str(db.server_info()["version"])

    def _alone(self, node: Node, timeout_s: float) -> MongoClient[Any]:
        return MongoClient(node.address, self.port, directConnection=True, timeoutMS=int(timeout_s * 1000))

    def connect(self, node: Node, timeout_s: float) -> MongoClient[Any]:
        return MongoClient(node.address, self.port, replicaSet="rs", retryWrites=False, retryReads=False,
                           timeoutMS=int(timeout_s * 1000))  # fmt: skip

    def _keys(self, db: MongoClient[Any]) -> Any:
        return db.splitbrain.get_collection(
            "keys", write_concern=WriteConcern("majority"), read_concern=ReadConcern(self.reads)
        )

    def read(self, db: MongoClient[Any], key: str) -> Any:
        return (self._keys(db).find_one({"_id": key}) or {"v": None})["v"]

    def write(self, db: MongoClient[Any], key: str, value: Any) -> None:
        self._keys(db).replace_one({"_id": key}, {"v": value}, upsert=True)

    def cas(self, db: MongoClient[Any], key: str, old: Any, new: Any) -> bool:
        if old is not None:
            return bool(self._keys(db).update_one({"_id": key, "v": old}, {"$set": {"v": new}}).matched_count)
        try:
            return bool(self._keys(db).insert_one({"_id": key, "v": new}).acknowledged)
        except DuplicateKeyError:
            return False
