"""The client of a server that speaks ZooKeeper's protocol, such as ClickHouse Keeper: one znode for each key."""

from __future__ import annotations

import contextlib
import json
import posixpath
import threading
from dataclasses import dataclass
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, NodeExistsError, NoNodeError
from kazoo.protocol.serialization import Connect

from splitbrain.harness.definition.drivers.contract import Node, Refused
from splitbrain.harness.definition.drivers.damaged_values import decode_value
from splitbrain.harness.systems.adapters.guarded import OneKey
from splitbrain.harness.systems.adapters.http import open_socket, url_host
from splitbrain.harness.systems.adapters.leases import Leases

#: A session's timeout is this multiple of the lease's TTL. Followers report their clients' activity to the leader only
#: periodically, so the leader may count the timeout from a time before the last renewal.
SESSION_TTLS = 2
SETUP_TIMEOUT_S = 10.0


class _Client(KazooClient):  # type: ignore[misc]
    """Notes the session timeout that the server grants, which kazoo only logs."""

    granted_ms = 0

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        invoke = self._connection._invoke  # noqa: SLF001 - kazoo has no public way

        def invoke_and_note(timeout_s: float, request: Any, **keywords: Any) -> Any:
            response = invoke(timeout_s, request, **keywords)
            if isinstance(request, Connect):
                self.granted_ms = response[0].time_out
            return response

        self._connection._invoke = invoke_and_note  # noqa: SLF001


@dataclass
class Session:
    """A lease: a session of its own, and the ephemeral znode that it holds."""

    client: KazooClient
    id: int
    timeout_s: float
    key: str = ""

    def end(self) -> None:
        """Close the session, which removes its znode if the server is reachable."""
        self.client.stop()
        self.client.close()


class Znodes(Leases, OneKey):
    """A mixin with the requests from which `OneKey` and `Leases` derive the workloads' operations.

    `OneKey` builds on `find`, `put_at` and `write`. `Leases` builds on `grant`, `put_with` (a write with a lease),
    `keep_alive` and `revoke`, and keeps each connection's current lease in `_held`, as (name, session).

    A member answers reads from its own state, which may be stale. So each read is preceded by a dummy write in the same
    session. ZooKeeper's `sync` is not enough: it needs no quorum, so a deposed leader completes it, as documented.

    Attributes:
        syncs: whether reads are preceded by that write.
        role, password: the digest login on an external cluster.
        parent_znode: an existing znode of an external cluster, under which each run creates its own.
        tls_ca_file: turns on TLS to an external cluster, and has the certificates to trust.
    """

    port = 2181
    refusals: tuple[type[BaseException], ...] = (NodeExistsError,)  # created between the check and the write
    syncs = True
    reuses_versions = True  # each new znode starts at version 0
    role = ""
    password = ""
    parent_znode = "/"
    tls_ca_file = ""
    external_prefix = ""
    _external_data = "the znode {prefix} and its children"

    def form_external(self, node: Node) -> None:
        """Create the znode that the run's clients have as their root, and that gets their dummy writes."""
        open_socket(node.address, self.port, SETUP_TIMEOUT_S, self.tls_ca_file).close()
        zk = self._client(node.address, self.port, SETUP_TIMEOUT_S)
        try:
            with contextlib.suppress(NodeExistsError):
                zk.create("/")
        finally:
            zk.stop()
            zk.close()

    def _client(self, host: str, port: int, timeout_s: float) -> KazooClient:
        address = f"{url_host(host)}:{port}"
        if not self.external_prefix:
            return _start_client(address, timeout_s)
        login: dict[str, Any] = (
            {"auth_data": [("digest", f"{self.role}:{self.password}")]} if self.role else {}
        )
        if self.tls_ca_file:
            login |= {"use_ssl": True, "ca": self.tls_ca_file, "check_hostname": True}
        root = posixpath.join("/", self.parent_znode, self.external_prefix)
        return _start_client(address + root, timeout_s, **login)

    def connect(self, node: Node, timeout_s: float) -> KazooClient:
        return self._client(node.address, self.port, timeout_s)

    def close(self, zk: KazooClient) -> None:
        self._let_lease_expire(zk)
        zk.stop()
        zk.close()

    def find(self, zk: KazooClient, key: str) -> tuple[Any, int | None]:
        """Return the key's value and version; both are None if it is absent."""
        if self.syncs:
            _reach_quorum(zk)
        try:
            value, stat = zk.get(key)
        except NoNodeError:
            return None, None
        return decode_value(value), stat.version

    def put_at(self, zk: KazooClient, key: str, value: Any, version: int | None) -> bool:
        """Write the value if the key still has this version, and return whether it did."""
        data = json.dumps(value).encode()
        try:
            if version is None:
                zk.create(key, data, makepath=True)
            else:
                zk.set(key, data, version)
        except (BadVersionError, NodeExistsError, NoNodeError):
            return False
        return True

    def write(self, zk: KazooClient, key: str, value: Any) -> None:
        data = json.dumps(value).encode()
        try:
            zk.set(key, data)
        except NoNodeError:
            zk.create(key, data, makepath=True)

    def delete(self, zk: KazooClient, key: str) -> None:
        with contextlib.suppress(NoNodeError):
            zk.delete(key)

    def scan(self, zk: KazooClient, prefix: str) -> dict[str, Any]:
        if self.syncs:
            _reach_quorum(zk)
        parent, slash, start = prefix.rpartition("/")
        listed = {}
        for name in zk.get_children(parent) if zk.exists(parent) else ():
            if name.startswith(start):
                with contextlib.suppress(NoNodeError):  # it was deleted meanwhile
                    listed[parent + slash + name] = decode_value(zk.get(parent + slash + name)[0])
        return listed

    def hold(self, zk: KazooClient, key: str, ttl_ms: int) -> str:
        """Take a new lease, and let the connection's previous lease expire."""
        earlier = self._held.get(zk)
        name = super().hold(zk, key, ttl_ms)
        if earlier is not None:
            _, earlier_session = earlier
            _end_later(earlier_session)
        return name

    def grant(self, zk: KazooClient, ttl_ms: int) -> Session:
        timeout_s = SESSION_TTLS * ttl_ms / 1000
        # A second connection to the same server. `hosts` has (host, port) pairs; `client_id` is (session id, password).
        client = self._client(zk.hosts[0][0], zk.hosts[0][1], timeout_s)
        session = Session(client, client.client_id[0], timeout_s)
        if client.granted_ms < int(timeout_s * 1000):  # the lease could end early, and the server be blamed
            session.end()
            raise Refused(
                f"sessions last {client.granted_ms} ms, not {SESSION_TTLS * ttl_ms}; "
                "raise the server's maxSessionTimeout, or lower the option ttl_ms"
            )
        return session

    def put_with(self, _zk: KazooClient, key: str, value: Any, lease: Session) -> None:
        """Replace the key by an ephemeral znode of the lease's session."""
        lease.key = key
        try:
            transaction = lease.client.transaction()
            if lease.client.exists(key):
                transaction.delete(key)
            transaction.create(key, json.dumps(value).encode(), ephemeral=True)
            for result in transaction.commit():
                if isinstance(result, Exception):
                    raise result  # noqa: TRY301 - the session must end in either case
        except Exception:
            _end_later(lease)
            raise
        lease.id = lease.client.client_id[0]  # the driver may have replaced the session since `grant`

    def keep_alive(self, _zk: KazooClient, lease: Session) -> bool:
        """Renew the session, and return whether it still owns its znode: the driver replaces an expired session."""
        _reach_quorum(lease.client, lease.timeout_s)
        stat = lease.client.exists_async(lease.key).get(timeout=lease.timeout_s)
        return bool(stat is not None and stat.ephemeralOwner == lease.id)

    def revoke(self, zk: KazooClient, lease: Session) -> None:
        """Delete the lease's znode, and let its session end.

        Closing the session would delete the znode too, but without an acknowledgement, so a failure would go unnoticed.
        """
        try:
            if self.keep_alive(zk, lease):
                lease.client.delete_async(lease.key).get(timeout=lease.timeout_s)
        finally:
            _end_later(lease)

    def _let_lease_expire(self, zk: KazooClient) -> None:
        if zk in self._held:
            _, session = self._held.pop(zk)
            _end_later(session)


def _reach_quorum(zk: KazooClient, timeout_s: float | None = None) -> None:
    """Make a dummy write. It needs a quorum, and later reads of the session see everything before it."""
    zk.set_async("/", b"").get(timeout=timeout_s)


def _end_later(session: Session) -> None:
    """Let a lease run out. The driver would keep its session alive for ever, and closing it now would end it early."""
    timer = threading.Timer(session.timeout_s, session.end)
    timer.daemon = True
    timer.start()


def _start_client(address: str, timeout_s: float, **login: Any) -> KazooClient:
    zk = _Client(address, timeout_s, **login)
    zk.start(timeout_s)
    return zk
