"""MongoDB: registers, sets and transactions in a replica set, with majority writes and linearizable reads.

Each key is a document `{"_id": key, "v": value}` in the collection `keys` of the database `splitbrain`.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any

from pymongo import MongoClient, timeout
from pymongo.client_session import ClientSession
from pymongo.collection import Collection
from pymongo.errors import (
    DuplicateKeyError,
    OperationFailure,
    PyMongoError,
    ServerSelectionTimeoutError,
)
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from splitbrain.harness.definition.drivers.contract import PANICS, Aborted, Node, Refused, System
from splitbrain.harness.systems.adapters.http import open_socket, url_host

Client = MongoClient[Any]

CONFIG_PORT = 27019
SHARD_PORTS = {"shard1": 27018, "shard2": 27020}
SETUP_TIMEOUT_S = 10.0
COMMIT_RETRY_S = 20.0  # how long a commit with an unknown outcome is retried
COMMIT_ATTEMPT_S = 1.0  # the timeout of one attempt
COMMIT_PAUSE_S = 0.1  # between two attempts
TRANSACTION_ATTEMPTS = 3
CHANGE_TIMEOUT_S = 5.0
STEP_DOWN_S = 2  # for so long, the old primary and the frozen secondaries start no election
MEMBER_IDS = 256
PRIMARY, SECONDARY = 1, 2  # values of `myState` in a member's status


class MongoDB(System):
    """A replica set. A client stays with a node while it claims to be the primary, so deposed primaries get requests.

    Attributes:
        reads: the read concern outside transactions.
        writes: the write concern: "majority", or a number of nodes.
        election_timeout_ms: MongoDB's own default is 10000, which only makes runs longer.
        role, password, auth_database: the login on an external cluster.
        database: the database of an external cluster that gets the run's collection.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
    """

    port = 27017
    takes_payloads = True
    sweep_workloads: Sequence[str] = ("register", "append", "set")
    survives: Sequence[str] = ("power-loss",)
    has_unique_terms = True
    log_patterns = (*PANICS, r"Invariant failure", r"Fatal [aA]ssertion")
    refusals = (ServerSelectionTimeoutError,)  # the node was not reached, so nothing was sent
    workload_defaults = {  # noqa: RUF012 - a constant
        "append": {"model": "snapshot-isolation"},
        "wr": {"model": "snapshot-isolation"},
    }
    removed_node_needs_wipe = True
    snapshot_patterns: Sequence[str] = (r"Starting initial sync",)
    snapshot_end_patterns: Sequence[str] = (r"(?i)initial sync done",)
    reads = "linearizable"
    writes = "majority"
    election_timeout_ms = 1000
    role = ""
    password = ""
    auth_database = "admin"
    database = "test"
    tls_ca_file = ""
    _external_data = "the collection {prefix}keys"
    _external_removal = "db.{prefix}keys.drop()"

    def files(self, _node: Node) -> dict[str, str]:
        return {"rs/.keep": ""}  # creates the data directory, which `mongod` needs to exist

    def start(self, node: Node) -> Sequence[str] | Sequence[Sequence[str]]:
        return self._mongod(node, "rs", self.port)

    def _mongod(self, node: Node, replica_set: str, port: int) -> list[str]:
        """Return the command line of a member. Cloud monitoring is off unless a client enables it, and none does."""
        return [
            "mongod",
            f"--replSet={replica_set}",
            f"--dbpath={replica_set}",
            f"--bind_ip={node.address}",
            f"--port={port}",
            "--nounixsocket",
            "--wiredTigerCacheSizeGB=0.25",
            "--setParameter=diagnosticDataCollectionEnabled=false",
        ]

    def form(self, node: Node) -> None:
        """Join the started nodes into a replica set, and create the collection."""
        self._initiate("rs", list(node.nodes.values()), self.port)
        seeds = [f"{address}:{self.port}" for address in node.nodes.values()]
        with Client(seeds, replicaSet="rs", timeoutMS=int(SETUP_TIMEOUT_S * 1000)) as db:
            # Before 4.4 a transaction cannot create its collection.
            db.splitbrain.keys.replace_one({"_id": ""}, {}, upsert=True)

    def form_external(self, node: Node) -> None:
        """Create the run's own collection."""
        open_socket(node.address, self.port, SETUP_TIMEOUT_S, self.tls_ca_file).close()
        with self._client(node, SETUP_TIMEOUT_S) as db:
            self._keys(db).replace_one({"_id": ""}, {}, upsert=True)

    def _client(self, node: Node, timeout_s: float) -> Client:
        login: dict[str, Any] = {}
        if self.external_prefix and self.role:
            login = {"username": self.role, "password": self.password, "authSource": self.auth_database}
        if self.external_prefix and self.tls_ca_file:
            login |= {"tls": True, "tlsCAFile": self.tls_ca_file}
        return _connect_directly(node.address, self.port, timeout_s, **login)

    def _keys(self, db: Client) -> Collection[Any]:
        return (
            db[self.database][f"{self.external_prefix}keys"] if self.external_prefix else db.splitbrain.keys
        )

    def _initiate(self, replica_set: str, addresses: Sequence[str], port: int, **config: Any) -> None:
        members = [{"_id": number, "host": f"{address}:{port}"} for number, address in enumerate(addresses)]
        settings = {
            "electionTimeoutMillis": self.election_timeout_ms,
            "heartbeatIntervalMillis": self.election_timeout_ms // 5,
        }
        with _connect_directly(addresses[0], port, SETUP_TIMEOUT_S) as db:
            if not db.admin.command("ismaster").get("setName"):
                config |= {"_id": replica_set, "members": members, "settings": settings}
                db.admin.command("replSetInitiate", config)

    def leads(self, node: Node) -> int | bool:
        """Return the term if the node is the primary, and False if it is a secondary; raise in any other state."""
        if self.external_prefix:  # this needs no privilege, and a router answers it too
            with self._client(node, self.status_timeout_s) as db:
                return bool(db.admin.command("ismaster")["ismaster"])
        return self._term_of_primary(node.address, self.port)

    def _term_of_primary(self, address: str, port: int) -> int | bool:
        with _connect_directly(address, port, self.status_timeout_s) as db:
            status = db.admin.command("replSetGetStatus")
        if status["myState"] not in (PRIMARY, SECONDARY):
            raise Refused(f"it is neither primary nor secondary, but in state {status['myState']}")
        return int(status["term"]) if status["myState"] == PRIMARY else False

    def server_version(self, node: Node) -> str:
        with self._client(node, self.status_timeout_s) as db:
            return str(db.server_info()["version"])

    def voters(self, node: Node) -> list[str]:
        """Read the stored configuration, which alone shows that a new member has no vote yet."""
        with _connect_directly(node.address, self.port, self.status_timeout_s) as db:
            members = (db.local.system.replset.find_one() or {}).get("members", ())
        hosts = {member["host"] for member in members if member["votes"] and not member.get("newlyAdded")}
        return [name for name, address in node.nodes.items() if f"{address}:{self.port}" in hosts]

    def add_member(self, node: Node, via: Node) -> None:
        host = f"{node.address}:{self.port}"
        with _connect_directly(via.address, self.port, CHANGE_TIMEOUT_S) as db:
            config = _next_config(db)
            if all(member["host"] != host for member in config["members"]):
                config["members"].append(
                    {"_id": (len(node.nodes) + config["version"]) % MEMBER_IDS, "host": host}
                )
                db.admin.command("replSetReconfig", config)

    def remove_member(self, node: Node, via: Node) -> None:
        """A primary cannot remove itself, so it steps down, and its successor gets the next request."""
        host = f"{node.address}:{self.port}"
        with _connect_directly(via.address, self.port, CHANGE_TIMEOUT_S) as db:
            config = _next_config(db)
            if node.name == via.name:
                _step_down(db)
                raise Refused("the primary has stepped down first")
            config["members"] = [member for member in config["members"] if member["host"] != host]
            db.admin.command("replSetReconfig", config)

    def transfer_leadership(self, node: Node, via: Node) -> None:
        """Keep all other secondaries from running for election, and make the primary step down."""
        for name, address in node.nodes.items():
            if name not in (node.name, via.name):
                with _connect_directly(address, self.port, self.status_timeout_s) as db:
                    db.admin.command("replSetFreeze", STEP_DOWN_S)
        with _connect_directly(via.address, self.port, CHANGE_TIMEOUT_S) as db:
            _step_down(db)

    def connect(self, node: Node, timeout_s: float) -> Client:
        db = self._client(node, timeout_s)
        try:
            # Leave time for the other nodes, unless a login may need it.
            with timeout(timeout_s if self.external_prefix else timeout_s / 4):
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

    def _collection(self, db: Client) -> Collection[Any]:
        return self._keys(db).with_options(
            write_concern=self._write_concern(), read_concern=ReadConcern(self.reads)
        )

    def read(self, db: Client, key: str) -> Any:
        return (self._collection(db).find_one({"_id": key}) or {}).get("v")

    def write(self, db: Client, key: str, value: Any) -> None:
        """Replace the document. Without `_id` in the replacement, that is replicated even if the value stays."""
        self._collection(db).replace_one({"_id": key}, {"v": value}, upsert=True)

    def delete(self, db: Client, key: str) -> None:
        """Delete a document. There is no `scan`, because only a read of one document is linearizable."""
        is_deleted = self._collection(db).delete_one({"_id": key}).deleted_count
        if not is_deleted and self._read_unchanged(db, key) is not None:
            raise Aborted("nothing matched, but a later read did")

    def cas(self, db: Client, key: str, old: Any, new: Any) -> bool:
        if old == new:
            return bool(self._read_unchanged(db, key) == old)
        if self._update_if(db, key, old, new):
            return True
        if self._read_unchanged(db, key) == old:
            raise Aborted("nothing matched, but a later read did")
        return False

    def _read_unchanged(self, db: Client, key: str) -> Any:
        """Read for an update that changes nothing. That is not replicated, so a deposed primary would confirm it."""
        try:
            return self.read(db, key)
        except PyMongoError as error:
            raise Aborted(f"nothing was changed, and the value could not be read: {error}") from None

    def _update_if(self, db: Client, key: str, old: Any, new: Any) -> bool:
        if old is not None:
            return bool(
                self._collection(db).update_one({"_id": key, "v": old}, {"$set": {"v": new}}).matched_count
            )
        try:
            self._collection(db).insert_one({"_id": key, "v": new})
        except DuplicateKeyError:
            return False
        return True

    def add(self, db: Client, key: str, element: Any) -> None:
        self._collection(db).update_one({"_id": key}, {"$push": {"v": element}}, upsert=True)

    def elements(self, db: Client, key: str) -> Any:
        return self.read(db, key)

    def txn(self, db: Client, _key: None, operations: Sequence[tuple[str, str, Any]]) -> list[Any]:
        """Run a transaction with read concern "snapshot", which promises snapshot isolation.

        If the commit fails with a transient error, the whole transaction is run again, as MongoDB's manual advises.
        """
        with db.start_session() as session:
            for _ in range(TRANSACTION_ATTEMPTS):
                session.start_transaction(ReadConcern("snapshot"), self._write_concern())
                try:
                    results = [
                        [f, key, _step(self._keys(db), session, f, key, value)]
                        for f, key, value in operations
                    ]
                except PyMongoError as error:
                    # No commit was sent, so the transaction has failed. `Refused` also moves the client to
                    # another node, which it needs if this one is down, deposed or wiped.
                    failure_class = Aborted if isinstance(error, OperationFailure) else Refused
                    raise failure_class(f"{type(error).__name__}: {error}") from None
                if _commit(session):
                    return results
        raise Aborted(f"{TRANSACTION_ATTEMPTS} commits failed with a transient error")


class OneCopy(MongoDB):
    """The default write concern before 5.0: the primary alone acknowledges a write, which may be rolled back."""

    writes = "1"
    survives = ()
    sweep_workloads = ()


class Sharded(MongoDB):
    """A config server, three nodes that each run a member of two shards, and a `mongos` router on every node.

    Faults that target the leader hit the primary of the first shard, which is often that of the second one too.
    """

    roles = ("config", "shards", "shards", "shards")
    is_application = False
    _why_not_external = "it describes a layout of nodes; give --system mongodb, with the routers as nodes"
    inapplicable_faults = dict.fromkeys(("membership", "transfer"), "its nodes are in several replica sets")
    serves_with_majority = False  # it needs the config server, and a majority of each shard
    # The failover time of a shard. Measuring it would add the 30 s that an old `mongos` waits for a silent node.
    failover_s = 2.0
    ready_timeout_s = 180.0

    def files(self, _node: Node) -> dict[str, str]:
        return {f"{name}/.keep": "" for name in ("config-rs", *SHARD_PORTS)}

    def start(self, node: Node) -> list[list[str]]:
        router = [
            "mongos",
            f"--configdb=config-rs/{node.first}:{CONFIG_PORT}",
            f"--bind_ip={node.address}",
            f"--port={self.port}",
            "--nounixsocket",
        ]
        if self.role_of(node) == "config":
            return [[*self._mongod(node, "config-rs", CONFIG_PORT), "--configsvr"], router]
        return [
            *([*self._mongod(node, name, port), "--shardsvr"] for name, port in SHARD_PORTS.items()),
            router,
        ]

    def form(self, node: Node) -> None:
        """Join the started nodes into their replica sets, register the shards, and shard the collection."""
        members = self.addresses_of("shards", node)
        self._initiate("config-rs", self.addresses_of("config", node), CONFIG_PORT, configsvr=True)
        for name, port in SHARD_PORTS.items():
            self._initiate(name, members, port)
        with _connect_directly(node.address, self.port, SETUP_TIMEOUT_S) as db:
            for name, port in SHARD_PORTS.items():
                db.admin.command("addShard", f"{name}/{members[0]}:{port}")
            db.admin.command("enableSharding", "splitbrain")
            db.admin.command("shardCollection", "splitbrain.keys", key={"_id": "hashed"})

    def leads(self, node: Node) -> int | bool:
        """Return the term if the node is the primary of the first shard, and otherwise False."""
        # Raises until the router is ready. `connect` gives its check only a quarter of the timeout.
        self.connect(node, 4 * self.status_timeout_s).close()
        if self.role_of(node) == "config":
            return False
        return self._term_of_primary(node.address, SHARD_PORTS["shard1"])


def _commit(session: ClientSession) -> bool:
    """Commit, and retry while the outcome is unknown; return False if MongoDB says that the transaction was aborted."""
    deadline_s = time.monotonic() + COMMIT_RETRY_S
    while True:
        try:
            with timeout(COMMIT_ATTEMPT_S):
                session.commit_transaction()
        except PyMongoError as error:
            is_unknown = error.has_error_label("UnknownTransactionCommitResult")
            if not is_unknown and error.has_error_label("TransientTransactionError"):
                return False
            if not is_unknown or time.monotonic() >= deadline_s:
                # The driver's error may be one of `refusals`, but it describes only the last attempt.
                raise PyMongoError(
                    f"the commit may have succeeded: {type(error).__name__}: {error}"
                ) from error
            time.sleep(COMMIT_PAUSE_S)
        else:
            return True


def _next_config(db: Client) -> dict[str, Any]:
    """Return the primary's configuration with the next version."""
    try:
        response = db.admin.command("replSetGetConfig", commitmentStatus=True)
    except PyMongoError as error:
        raise Refused(str(error)) from None
    if "commitmentStatus" not in response:
        raise Refused("before 4.4, MongoDB does not wait for a configuration to be committed")
    return {**response["config"], "version": response["config"]["version"] + 1}


def _step_down(db: Client) -> None:
    db.admin.command("replSetStepDown", STEP_DOWN_S, secondaryCatchUpPeriodSecs=1)


def _connect_directly(address: str, port: int, timeout_s: float, **login: Any) -> Client:
    return MongoClient(
        url_host(address),
        port,
        directConnection=True,
        retryWrites=False,
        retryReads=False,
        timeoutMS=int(timeout_s * 1000),
        **login,
    )


def _step(keys: Collection[Any], session: ClientSession, f: str, key: str, value: Any) -> Any:
    """Perform one step of a transaction ("r", "w" or "append"), and return the value read or written."""
    if f == "r":
        return (keys.find_one({"_id": key}, session=session) or {}).get("v")
    change = {"$push" if f == "append" else "$set": {"v": value}}
    keys.update_one({"_id": key}, change, upsert=True, session=session)
    return value
