"""NATS JetStream: registers in a key-value bucket, and logs in a stream, with up to five replicas."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import nats
from nats.aio.client import Client
from nats.js import JetStreamContext
from nats.js.errors import BucketNotFoundError, KeyNotFoundError, KeyWrongLastSequenceError, NotFoundError
from nats.js.kv import KeyValue

from splitbrain.harness.definition.drivers.contract import Node, Refused, System, client_state
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.derived import derived
from splitbrain.harness.systems.adapters.http import Http, tls_context_of, url_host

ROUTE_PORT, MONITORING_PORT = 6222, 8222
BUCKET, STREAM = "kv", "log"
REPLICAS_MAX = 5  # so that a minority of the nodes is a minority of the replicas
POLLED_MAX = 5  # the most messages of one key that a poll returns
WHOLE_LOG_MAX = 10_000  # the same limit for the final polls, which read each key from the beginning
POLL_LIMIT = "most"  # the key in a client's state that overrides `POLLED_MAX`
NO_MESSAGE, NO_STREAM = 10037, 10059  # JetStream's error codes


class Connection(NamedTuple):
    """A connection to one server."""

    client: Client
    jetstream: JetStreamContext
    bucket: KeyValue
    replicas: int


class Nats(System):
    """A cluster with NATS's default bucket settings, in which any replica answers reads.

    The bucket serves the workload `register`. The stream serves the Kafka-style workload `log`, with one subject for
    each key; its operations are `send`, `assign` and `poll`.

    Attributes:
        direct: whether replicas answer reads of the bucket.
        sync_interval: how often JetStream syncs its files; `always` is on every write, and "" is NATS's default.
        is_encrypted: whether JetStream encrypts its files, with a fixed test key.
        is_verbose: whether the server logs debug messages, which include the decisions of Raft.
        role, password, token: the login on an external cluster.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
    """

    port = 4222
    takes_payloads = True
    sweep_workloads: Sequence[str] = ("register", "log")
    packages = ("nats-server",)
    search_path = ("/usr/sbin",)
    bypasses_libc = True
    refusals = (KeyWrongLastSequenceError,)  # the key changed between the read and the update
    workload_defaults = {"log": {"txn_length": 0}}  # noqa: RUF012 - JetStream has no transactions
    # A snapshot of a stream holds no messages; a follower that gets one fetches them in a "catchup", whose end the
    # leader logs. A server takes a snapshot every two to three minutes, and when it stops.
    snapshot_patterns = snapshot_end_patterns = (r"Catchup for stream .* complete",)
    direct = True
    sync_interval = ""
    is_encrypted = False
    is_verbose = False
    role = ""
    password = ""
    token = ""
    tls_ca_file = ""
    _external_data = "the bucket {prefix}kv and the stream {prefix}log"

    @derived
    def survives(self) -> Sequence[str]:
        return ("power-loss",) if self.sync_interval == "always" else ()

    def files(self, _node: Node) -> dict[str, str]:
        settings = []
        if self.sync_interval:
            settings.append(f"sync_interval: {json.dumps(self.sync_interval)}")
        if self.is_encrypted:
            settings.append('key: "splitbrain"')
        return {"nats.conf": f"jetstream {{ {', '.join(settings)} }}\n"} if settings else {}

    def start(self, node: Node) -> list[str]:
        server = [
            "nats-server",
            *(["-c=nats.conf"] if self.sync_interval or self.is_encrypted else []),
            *(["-D"] if self.is_verbose else []),
            "-js",
            "-sd=js",
            f"-n={node.name}",
            f"-a={node.address}",
            f"-m={MONITORING_PORT}",
        ]
        if len(node.nodes) == 1:
            return server
        routes = ",".join(f"nats://{address}:{ROUTE_PORT}" for address in node.nodes.values())
        return [
            *server,
            "--cluster_name=kv",
            f"--cluster=nats://{node.address}:{ROUTE_PORT}",
            f"--routes={routes}",
        ]

    async def form(self, node: Node) -> None:
        """Finish setting up the new cluster by creating the bucket and the stream."""
        async with await nats.connect(f"nats://{node.address}", allow_reconnect=False) as client:
            await self._declare(client.jetstream(), _replicas(node))

    async def form_external(self, node: Node) -> None:
        """Create the run's own bucket and stream."""
        async with await self._client(node, self.status_timeout_s) as client:
            await self._declare(client.jetstream(), _replicas(node))

    async def _client(self, node: Node, timeout_s: float) -> Client:
        login: dict[str, Any] = {}
        if self.external_prefix:
            login = {"user": self.role, "password": self.password, "token": self.token}
            login["tls"] = tls_context_of(self.tls_ca_file)
        host = url_host(node.address)
        return await nats.connect(
            f"{'tls' if login.get('tls') else 'nats'}://{host}:{self.port}", allow_reconnect=False,
            connect_timeout=timeout_s, max_reconnect_attempts=1, reconnect_time_wait=0,
            **{name: value for name, value in login.items() if value},
        )  # fmt: skip

    async def _external_status(self, node: Node) -> tuple[str, bool]:
        """Return the results of `server_version` and `leads`, without the monitoring port."""
        async with await self._client(node, self.status_timeout_s) as client:
            server = client._server_info  # noqa: SLF001 - the driver has no public way to the name
            jetstream = client.jetstream(timeout=self.status_timeout_s)
            used = await jetstream.stream_info(self._stream)
            if not used.state.messages:
                used = await jetstream.stream_info(f"KV_{self._bucket}")
        leaders = (server["server_name"], server["server_id"])
        return server["version"], used.cluster is None or used.cluster.leader in leaders

    @property
    def _bucket(self) -> str:
        return self.external_prefix + BUCKET

    @property
    def _stream(self) -> str:
        return self.external_prefix + STREAM

    async def _declare(self, jetstream: JetStreamContext, replicas: int) -> None:
        """Create the bucket and the stream unless they exist.

        Clients repeat this if the server finds none, as applications do. So a stream that has vanished shows as lost
        writes, rather than as an outage.
        """
        await jetstream.create_key_value(bucket=self._bucket, replicas=replicas, direct=self.direct)
        await jetstream.add_stream(name=self._stream, subjects=[f"{self._stream}.>"], num_replicas=replicas)

    def server_version(self, node: Node) -> str:
        if self.external_prefix:
            return asyncio.run(self._external_status(node))[0]
        return str(self._monitoring(node, "/varz")["version"])

    def leads(self, node: Node) -> bool:
        """Return whether the server leads the data that the workload uses.

        That is the log's stream if it has messages, and otherwise the bucket, which JetStream also stores as a stream.
        """
        if self.external_prefix:
            return asyncio.run(self._external_status(node))[1]
        streams = self._streams(node)
        logs = [stream for stream in streams if stream["name"] == STREAM and stream["state"]["messages"]]
        used = logs or [stream for stream in streams if stream["name"] != STREAM]
        return len(node.nodes) == 1 or any(stream["cluster"].get("leader") == node.name for stream in used)

    def _streams(self, node: Node) -> list[Any]:
        accounts = self._monitoring(node, "/jsz?accounts=1&streams=1").get("account_details") or ()
        return [stream for account in accounts for stream in account.get("stream_detail") or ()]

    def _monitoring(self, node: Node, path: str) -> Any:
        return Http(node.address, MONITORING_PORT, self.status_timeout_s).ask("GET", path)

    async def connect(self, node: Node, timeout_s: float) -> Connection:
        client = await self._client(node, timeout_s)
        try:
            jetstream = client.jetstream(timeout=timeout_s)
            try:
                bucket = await jetstream.key_value(self._bucket)
            except BucketNotFoundError:
                await self._declare(jetstream, _replicas(node))
                raise
            return Connection(client, jetstream, bucket, _replicas(node))
        except BaseException:
            await client.close()
            raise

    async def close(self, db: Connection) -> None:
        await db.client.close()

    async def read(self, db: Connection, key: str) -> Any:
        value, _revision = await _entry(db, key)
        return value

    async def write(self, db: Connection, key: str, value: Any) -> None:
        await db.bucket.put(key, json.dumps(value).encode())

    async def delete(self, db: Connection, key: str) -> None:
        await db.bucket.delete(key)

    async def cas(self, db: Connection, key: str, old: Any, new: Any) -> bool:
        try:
            value, revision = await _entry(db, key)
        except nats.errors.Error as error:
            raise Refused(f"the read before the update failed: {error}") from error
        # `update` returns the new revision, or raises one of `refusals` if the key has changed since the read.
        return value == old and bool(await db.bucket.update(key, json.dumps(new).encode(), revision))

    async def send(self, db: Connection, key: str, value: Any) -> int:
        """Publish to the key's subject; the offset is the sequence number in the stream."""
        return (await db.jetstream.publish(f"{self._stream}.{key}", json.dumps(value).encode())).seq

    async def assign(self, _db: Connection, _key: None, keys: Sequence[str] | Mapping[str, Any]) -> None:
        """Poll these keys from now on; for `{"keys": [...]}`, completely and from the beginning."""
        if isinstance(keys, Mapping):
            client_state().update({"assigned": keys["keys"], "positions": {}, POLL_LIMIT: WHOLE_LOG_MAX})
        else:
            client_state()["assigned"] = keys

    async def poll(self, db: Connection, _key: None, keys: Sequence[str]) -> dict[str, list[list[Any]]]:
        """Return the next messages of each assigned key as `[offset, value]`; without an assignment, assign `keys`."""
        state = client_state()
        # For each key, the next sequence number to read; a stream counts from 1.
        positions = state.setdefault("positions", {})
        polled = {}
        for key in state.setdefault("assigned", keys):
            try:
                messages = await _messages(
                    db, self._stream, key, positions.get(key, 1), state.get(POLL_LIMIT, POLLED_MAX)
                )
            except NotFoundError as error:
                if error.err_code == NO_STREAM:
                    await self._declare(db.jetstream, db.replicas)
                raise
            if messages:
                polled[key] = messages
        positions.update((key, messages[-1][0] + 1) for key, messages in polled.items())
        return polled


class LeaderReads(Nats):
    """Only the leader of the bucket answers reads."""

    direct = False


class Durable(Nats):
    """Every write is synced, and the replicas of each stream are compared. Needs NATS 2.10 or later."""

    sync_interval = "always"
    takes_payloads = True
    survives: Sequence[str] = ("power-loss",)

    def digests(self, node: Node) -> dict[str, str]:
        """Return the time of each stream's last message. The leader assigns it, so it identifies the message."""
        return {
            f"{stream['name']} {state['last_seq']}": state["last_ts"]
            for stream in self._streams(node)
            if (state := stream["state"])["messages"]
        }


class Encrypted(Nats):
    """Streams are encrypted at rest."""

    is_encrypted = True


def _replicas(node: Node) -> int:
    return min(REPLICAS_MAX, len(node.nodes))


async def _entry(db: Connection, key: str) -> tuple[Any, int]:
    """Return the value and the revision of a key in the bucket; a deleted key has the revision of its marker."""
    try:
        entry = await db.bucket.get(key)
    except KeyNotFoundError as error:
        # The driver reports every 404 in this way, also "stream not found".
        if getattr(error.__context__, "err_code", None) not in (None, NO_MESSAGE):
            raise
        return None, error.entry.revision if error.entry else 0
    return decode_value(entry.value or "null"), entry.revision or 0


async def _messages(db: Connection, stream: str, key: str, sequence: int, limit: int) -> list[list[Any]]:
    """Return up to `limit` messages of a key from this sequence number on, as `[offset, value]`."""
    messages: list[list[Any]] = []
    while len(messages) < limit:
        try:
            message = await db.jetstream.get_msg(stream, sequence, f"{stream}.{key}", next=True)
        except NotFoundError as error:
            if error.err_code != NO_MESSAGE:
                raise
            break
        messages.append([message.seq, decode_value(message.data or "null")])
        sequence = (message.seq or sequence) + 1
    return messages
