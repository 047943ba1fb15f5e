"""MongoDB: registers, sets and transactions in a replica set, with majority writes and linearizable reads."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pymongo import MongoClient, timeout
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.errors import DuplicateKeyError, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from splitbrain.harness.systems.contract import PANICS, Aborted, Node, Refused, System

Client = MongoClient[Any]

MEMBER_PORT = 27018  # in a sharded cluster
FORM_TIMEOUT_S = 10.0


class MongoDB(System):
    """Each client talks to one node for as long as that claims to be the primary, so a deposed one is asked too.

    Attributes:
        reads: the read concern outside transactions.
        writes: the write concern: "majority", or a number of nodes.
        election_timeout_ms: MongoDB's own default is 10000, which only makes runs longer.
    """

    port = 27017
    log_patterns = (*PANICS, r"Invariant failure", r"Fatal [aA]ssertion")
    refusals = (ServerSelectionTimeoutError,)  # the node was not reached, so nothing was sent
    workload_defaults = {  # noqa: RUF012 - a constant
        "append": {"model": "snapshot-isolation"},
        "wr": {"model": "snapshot-isolation"},
    }
    reads = "linearizable"
    writes = "majority"
    election_timeout_ms = 1000

    def files(self, _node: Node) -> dict[str, str]:
        return {"db/.keep": ""}

    def start(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        return self._mongod(node, "rs", self.port)

    def _mongod(self, node: Node, replica_set: str, port: int) -> list[str]:
        """Return the command line of a member. Cloud monitoring is off unless a client enables it, and none does."""
        return [
            "mongod",
            f"--replSet={replica_set}",
            "--dbpath=db",
            f"--bind_ip={node.address}",
            f"--port={port}",
            "--nounixsocket",
            "--wiredTigerCacheSizeGB=0.25",
            "--setParameter=diagnosticDataCollectionEnabled=false",
        ]

    def form(self, node: Node) -> None:
        self._initiate("rs", list(node.nodes.values()), self.port)
        seeds = [f"{address}:{self.port}" for address in node.nodes.values()]
        with Client(seeds, replicaSet="rs", timeoutMS=int(FORM_TIMEOUT_S * 1000)) as db:
            # Before 4.4 a transaction cannot create its collection.
            db.splitbrain.keys.replace_one({"_id": ""}, {}, upsert=True)

    def _initiate(self, replica_set: str, addresses: Sequence[str], port: int, **config: Any) -> None:
        members = [{"_id": number, "host": f"{address}:{port}"} for number, address in enumerate(addresses)]
        settings = {
            "electionTimeoutMillis": self.election_timeout_ms,
            "heartbeatIntervalMillis": self.election_timeout_ms // 5,
        }
        with _direct(addresses[0], port, FORM_TIMEOUT_S) as db:
            if not db.admin.command("ismaster").get("setName"):
                config |= {"_id": replica_set, "members": members, "settings": settings}
                db.admin.command("replSetInitiate", config)

    def leads(self, node: Node) -> int | bool:
        return self._term_of_primary(node.address, self.port)

    def _term_of_primary(self, address: str, port: int) -> int | bool:
        with _direct(address, port, self.look_timeout_s) as db:
            status = db.admin.command("replSetGetStatus")
        if status["myState"] not in (1, 2):
            raise Refused(f"it is neither primary nor secondary, but in state {status['myState']}")
        return int(status["term"]) if status["myState"] == 1 else False

    def server_version(self, node: Node) -> str:
        with _direct(node.address, self.port, self.look_timeout_s) as db:
            return str(db.server_info()["version"])

    def connect(self, node: Node, timeout_s: float) -> Client:
        db = _direct(node.address, self.port, timeout_s)
        try:
            with timeout(timeout_s / 4):  # leaves time for the other nodes
                is_primary = db.admin.command("ismaster")["ismaster"]
        except PyMongoError:
            db.close()
            raise
        if not is_primary:
            db.close()
            raise Refused("it is not the primary")
        return db

    def _write_concern(self) -> WriteConcern:
        return WriteConcern(int(self.writes) if self.writes.isdigit() else self.writes)

    def _keys(self, db: Client) -> Collection[Any]:
        return db.splitbrain.get_collection(
            "keys", write_concern=self._write_concern(), read_concern=ReadConcern(self.reads)
        )

    def read(self, db: Client, key: str) -> Any:
        return (self._keys(db).find_one({"_id": key}) or {}).get("v")

    def write(self, db: Client, key: str, value: Any) -> None:
        self._keys(db).replace_one({"_id": key}, {"v": value}, upsert=True)

    def cas(self, db: Client, key: str, old: Any, new: Any) -> bool:
        if self._update_if(db, key, old, new):
            return True
        # An update that matches nothing is not replicated, so it may have seen the stale data of a deposed primary.
        try:
            current = self.read(db, key)
        except PyMongoError as error:
            raise Aborted(f"nothing matched, and that could not be confirmed: {error}") from None
        if current == old:
            raise Aborted("nothing matched, but a later read did")
        return False

    def _update_if(self, db: Client, key: str, old: Any, new: Any) -> bool:
        if old is not None:
            return bool(self._keys(db).update_one({"_id": key, "v": old}, {"$set": {"v": new}}).matched_count)
        try:
            self._keys(db).insert_one({"_id": key, "v": new})
        except DuplicateKeyError:
            return False
        return True

    def add(self, db: Client, key: str, element: Any) -> None:
        self._keys(db).update_one({"_id": key}, {"$push": {"v": element}}, upsert=True)

    def elements(self, db: Client, key: str) -> Any:
        return self.read(db, key)

    def txn(self, db: Client, _key: None, operations: Sequence[tuple[str, str, Any]]) -> list[Any]:
        """Run a transaction with read concern "snapshot", which promises snapshot isolation."""
        with db.start_session() as session:
            session.start_transaction(ReadConcern("snapshot"), self._write_concern())
            try:
                done = [[f, key, _step(db, session, f, key, value)] for f, key, value in operations]
            except PyMongoError as error:
                if not error.has_error_label("TransientTransactionError"):
                    raise
                raise Aborted(str(error)) from None
            try:
                session.commit_transaction()
            except PyMongoError as error:
                # The documented meaning of this label: the transaction did not commit, and may be run again.
                if not error.has_error_label("TransientTransactionError"):
                    raise
                raise Aborted(str(error)) from None
            return done


class OneCopy(MongoDB):
    """The default write concern before 5.0: the primary alone acknowledges a write, which may be rolled back."""

    writes = "1"


class Sharded(MongoDB):
    """Two shards of three nodes each, a config server, and a `mongos` router on every node.

    Faults that target the leader hit the primary of the first shard.
    """

    roles = ("config", "shard1", "shard1", "shard1", "shard2", "shard2", "shard2")
    ready_timeout_s = 180.0

    def start(self, node: Node) -> list[list[str]]:
        role = self.role_of(node)
        kind = "--configsvr" if role == "config" else "--shardsvr"
        router = [
            "mongos",
            f"--configdb=config-rs/{node.first}:{MEMBER_PORT}",
            f"--bind_ip={node.address}",
            f"--port={self.port}",
            "--nounixsocket",
        ]
        return [[*self._mongod(node, f"{role}-rs", MEMBER_PORT), kind], router]

    def form(self, node: Node) -> None:
        members = {role: self.addresses_of(role, node) for role in self.roles}
        self._initiate("config-rs", members.pop("config"), MEMBER_PORT, configsvr=True)
        for role, addresses in members.items():
            self._initiate(f"{role}-rs", addresses, MEMBER_PORT)
        with _direct(node.address, self.port, FORM_TIMEOUT_S) as db:
            for role, addresses in members.items():
                db.admin.command("addShard", f"{role}-rs/{addresses[0]}:{MEMBER_PORT}")
            db.admin.command("enableSharding", "splitbrain")
            db.admin.command("shardCollection", "splitbrain.keys", key={"_id": "hashed"})

    def leads(self, node: Node) -> int | bool:
        term = self._term_of_primary(node.address, MEMBER_PORT)
        self.connect(node, 4 * self.look_timeout_s).close()
        return term if self.role_of(node) == "shard1" else False


def _direct(address: str, port: int, timeout_s: float) -> Client:
    return MongoClient(
        address,
        port,
        directConnection=True,
        retryWrites=False,
        retryReads=False,
        timeoutMS=int(timeout_s * 1000),
    )


def _step(db: Client, session: ClientSession, f: str, key: str, value: Any) -> Any:
    keys = db.splitbrain.keys
    if f == "r":
        return (keys.find_one({"_id": key}, session=session) or {}).get("v")
    change = {"$push" if f == "append" else "$set": {"v": value}}
    keys.update_one({"_id": key}, change, upsert=True, session=session)
    return value
