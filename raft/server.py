"""The asyncio host: the same `Node` that runs in the simulator, on sockets, files and the real clock.

A `Node` (`raft.node`) is one member of the Raft cluster. Its *host* supplies the clock, timers, network and disk. After
each event the node runs a *turn*, in which it sends, writes and applies what the event has produced.

Theory of operation
    All calls into the node happen in the event loop's thread, one callback at a time. Only disk syncs run in another
    thread, one at a time, and they report back through a callback.

    A storage error ends the process: see `raft.wal`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import random
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from splitbrain.raft import logs, security
from splitbrain.raft.api import BadSnapshot
from splitbrain.raft.bugs.catalogue import assemble
from splitbrain.raft.core import Entry, Message
from splitbrain.raft.digests import Digests
from splitbrain.raft.disk import FileDisk, unusable
from splitbrain.raft.file_storage import DiskThread, FileStorage, OpenDisk, Worker
from splitbrain.raft.http import HttpFront
from splitbrain.raft.http1 import CONNECTIONS_MAX
from splitbrain.raft.node import Node
from splitbrain.raft.peers import Hello, Inbound, InboundConnections, Peer
from splitbrain.raft.settings import Address, Member, Settings, SettingsError, parse_member
from splitbrain.raft.wal import REMEDY, CorruptLog, Wal


class Broken(Exception):
    """The node raised an unexpected exception, so the server stopped."""


def _with_batched_turns(node_class: type[Node]) -> type[Node]:
    """Return a node class that handles all arrived events in one turn, and stops the server on an unexpected exception.

    Requests that arrive together share one message to each follower, one write and one sync. An exception in the middle
    of an event leaves the node in an unknown state. If the loop only logged it and continued, the node could skip
    entries or forget its promises. So each handler runs inside `Server.guard`; the node's `host` is the `Server`.
    """

    class BatchingNode(node_class):  # type: ignore[valid-type, misc]
        _turn_is_due = False

        def on_message(self, message: Message) -> None:
            self.host.guard(node_class.on_message, self, message)

        def _on_synced(self, written: int) -> None:
            self.host.guard(super()._on_synced, written)

        def _on_timer(self) -> None:
            self.host.guard(super()._on_timer)

        def _on_expiry_timer(self) -> None:
            self.host.guard(super()._on_expiry_timer)

        def _on_snapshot_timer(self) -> None:
            self.host.guard(super()._on_snapshot_timer)

        def _run_turn(self) -> None:
            if not self._turn_is_due:
                self._turn_is_due = True
                self.host.loop.call_soon(self._run_deferred_turn)

        def _run_deferred_turn(self) -> None:
            self._turn_is_due = False
            if not self.stopped:
                self.host.guard(super()._run_turn)
                self.host.flush()

    return BatchingNode


def _with_digests(node_class: type[Node]) -> type[Node]:
    """Return a node class that hashes its state at agreed log indexes, to compare replicas (`raft.digests`)."""

    class DigestingNode(node_class):  # type: ignore[valid-type, misc]
        def _apply(self, entries: Sequence[Entry]) -> None:
            for batch in self.host.digests.split(entries):
                super()._apply(batch)
                self.host.digests.applied(batch[-1].index, self.machine)

    return DigestingNode


class Server:
    """One process of the cluster, and its node's `Host`. `run` returns after `stop`, and raises if the disk failed.

    The simulator supplies its own `disk`, a monitored `wal`, and a `worker` in place of the thread. `observer` receives
    the node's events (see `raft.node`).
    """

    def __init__(
        self,
        settings: Settings,
        *,
        disk: OpenDisk | None = None,
        worker: Callable[[], Worker] = DiskThread,
        wal: Callable[[OpenDisk], Wal] = Wal,
        observer: Callable[..., None] | None = None,
        connections_max: int = CONNECTIONS_MAX,
    ) -> None:
        self.settings = settings
        self.connections_max = connections_max
        self._disk = disk
        self._make_worker = worker
        self._make_wal = wal
        self._observer = observer
        self.tls = security.contexts(settings.peer_tls, settings.client_tls)
        self._verifies_identity = bool(settings.peer_tls.cert) and settings.peer_identity == "name"
        self.received = 0  # messages from peers; this and the next two counters are for the metrics
        self.leader_changes = self.elections = 0
        self.peers: dict[str, Peer] = {}
        self.inbound_connections = InboundConnections()
        self.digests = Digests()
        self._addresses: dict[str, list[Member]] = {}  # of each server, the likeliest first
        self.storage: FileStorage
        self.node: Node
        self._random = random.Random()
        self._stopping = asyncio.Event()
        self._failure: BaseException | None = None
        self._last_leader: str | None = None

    # -- the host of the node ----------------------------------------------------------------------

    @functools.cached_property
    def loop(self) -> asyncio.AbstractEventLoop:
        """The running event loop, cached because asking asyncio costs a system call each time."""
        return asyncio.get_running_loop()

    def now_us(self) -> int:
        return time.monotonic_ns() // 1000

    def random(self) -> float:
        return self._random.random()

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> asyncio.TimerHandle:
        return self.loop.call_later(delay_us / 1e6, callback, *args)

    def send(self, dst: str, message: Message) -> None:
        """Queue a message for a peer. Every turn of the node ends with `flush`."""
        peer = self.peers.get(dst)
        if peer is not None:
            peer.send(message)

    def flush(self) -> None:
        """Send the queued messages."""
        for peer in self.peers.values():
            peer.flush()

    # -- lifecycle ---------------------------------------------------------------------------------

    async def run(self) -> None:
        """Serve until `stop` is called."""
        settings = self.settings
        with self._disk_errors():
            disk = self._disk or _open_disk(settings)
        self.storage = FileStorage(
            self._make_wal(disk),
            self._on_disk_failure,
            self._make_worker(),
            at_once=settings.unsafe_no_sync,
            quick=self._disk is None,  # on a real disk, small batches may be synced in the event loop
        )
        names = [] if settings.join else [member.name for member in settings.members]
        # `assemble` returns `Node`, or a subclass with the deliberate defects that the settings name.
        node_class = _with_batched_turns(_with_digests(assemble(settings.bugs)))
        self.node = node_class(
            settings.name, names, self, settings.options, self._observe, joining=settings.join
        )
        self.node.machine.raw_replies = True  # large values stay JSON text, since they are only sent on
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(disk.close)
            stack.callback(self.storage.close)
            stack.callback(self._disconnect_peers)
            # Dial the members in the settings first; those in the saved configuration are known only after `start`.
            self._update_peers(())
            with self._disk_errors():
                self.node.start()
            self._update_peers(self.node.core.config.addresses)
            if awaited := self.node.waits_for():
                logs.event(f"is blank, and waits for {awaited}")
            stack.callback(self.node.stop, "the server stops")
            await self._listen(stack)
            await self._stopping.wait()
            await self._hand_over()
        if self._failure is not None:
            raise self._failure

    def member(self, name: str | None) -> Member | None:
        """Return a server's addresses: those that this one is connected to, or else the likeliest."""
        known = self._addresses.get(name or "", [])
        peer = self.peers.get(name or "")
        if peer is not None and peer.connected:
            known = [member for member in known if member.peers == peer.address] or known
        return known[0] if known else None

    def has_address(self, name: str) -> bool:
        """Whether the settings or the cluster's configuration give a server's address."""
        return name in dict(self.node.core.config.addresses) or self.settings.member(name) is not None

    def _update_peers(self, addresses: Sequence[tuple[str, str]]) -> None:
        """Keep a connection to each server whose address is known.

        The likeliest address is that of the cluster's configuration. Next comes that of the settings, and then the one
        that the server itself has announced.
        """
        configured = [parse_member(f"{name}={address}") for name, address in addresses]
        self._addresses = {}
        for member in dict.fromkeys(
            [*configured, *self.settings.members, *self.inbound_connections.announced()]
        ):
            self._addresses.setdefault(member.name, []).append(member)
        for name, peer in list(self.peers.items()):
            if name not in self._addresses or self._addresses[name][0].peers != peer.addresses[0]:
                self.peers.pop(name).task.cancel()
        hello = Hello(self.settings.cluster, self.settings.name, address=self.settings.me.address)
        for name, known in self._addresses.items():
            if name == self.settings.name:
                continue
            if name not in self.peers:
                self.peers[name] = Peer(
                    hello, name, known[0].peers, self.tls.dial_peers, identified=self._verifies_identity
                )
            self.peers[name].addresses = list(dict.fromkeys(member.peers for member in known))

    def _disconnect_peers(self) -> None:
        for peer in self.peers.values():
            peer.task.cancel()

    async def _listen(self, stack: contextlib.AsyncExitStack) -> None:
        settings, loop = self.settings, asyncio.get_running_loop()
        address = settings.listen_peers or settings.me.peers
        with _listen_errors("peers", address):
            peer_listener = await loop.create_server(
                self._new_inbound, address.host, address.port, ssl=self.tls.accept_peers
            )
        stack.callback(peer_listener.close)
        front = HttpFront(self)
        address = settings.listen_clients or settings.me.clients
        with _listen_errors("clients", address):
            client_listener = await loop.create_server(
                front.http1.connection, address.host, address.port, ssl=self.tls.accept_clients
            )
        stack.callback(front.close)
        stack.callback(client_listener.close)
        host, port = _bound_address(client_listener)
        logs.event("listens to clients", host=host, port=port, tls=self.tls.accept_clients is not None)
        for warning in settings.exposed:
            logs.event(warning, level=logging.WARNING)

    def reload(self) -> None:
        """Reload the certificates. On an error, log it and keep the old ones."""
        try:
            security.reload(self.tls, self.settings.peer_tls, self.settings.client_tls)
        except SettingsError as error:
            logs.event("certificates not reloaded", level=logging.ERROR, reason=str(error))
        else:
            logs.event("certificates reloaded")

    def stop(self) -> None:
        """Make `run` return, after a leadership transfer if this server leads."""
        self._stopping.set()

    async def _hand_over(self) -> None:
        """Transfer leadership before stopping, which saves the cluster an election timeout (thesis 3.10)."""
        if self._failure is None and self.node.transfer():
            deadline = time.monotonic() + self.settings.options.election_timeout_us_max / 1e6
            # The node is independent of asyncio and has no event to wait for, so poll it.
            while self.node.status().role == "leader" and time.monotonic() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(0.005)

    def _explain_disk_error(self, error: BaseException) -> BaseException:
        """Add the directory and a remedy to a disk error. Errors of a caller-supplied disk stay unchanged."""
        if self._disk is None and isinstance(error, OSError):
            return unusable(self.settings.data_dir, error)
        return error

    @contextlib.contextmanager
    def _disk_errors(self) -> Iterator[None]:
        """Translate storage errors into messages that name the data directory."""
        try:
            yield
        except BadSnapshot as error:
            raise CorruptLog(f"data_dir {self.settings.data_dir}: {error}. {REMEDY}") from None
        except OSError as error:
            if (explained := self._explain_disk_error(error)) is error:
                raise
            raise explained from error

    def _on_disk_failure(self, error: BaseException) -> None:
        error = self._explain_disk_error(error)
        logs.event("the disk failed, so this server stops", level=logging.CRITICAL, reason=str(error))
        self._failure = error
        self.node.stop("the disk failed")
        self.stop()

    def guard(self, event: Callable[..., None], *args: Any) -> None:
        """Call an event handler of the node, and stop the server if it raises."""
        try:
            event(*args)
        except OSError as error:  # with `unsafe_no_sync`, the disk is written inside the event
            self._on_disk_failure(error)
        except Exception as error:  # noqa: BLE001 - after any exception, the node's state cannot be trusted
            self._on_node_error(error)

    def _on_node_error(self, error: Exception) -> None:
        reason = f"{type(error).__name__}: {error}"
        fields = {"fields": {"reason": reason}}
        logs.log.critical("the node broke, so this server stops", exc_info=error, extra=fields)
        self._failure = self._failure or Broken(f"the node broke, so this server stops: {reason}")
        self.node.stop("it broke")
        self.stop()

    def _observe(self, event: str, **fields: Any) -> None:
        if self._observer is not None:
            self._observer(event, **fields)
        # Commits are too frequent to log.
        if event == "committed":
            return
        if event == "configured":
            self._update_peers(self.node.core.config.addresses)
        self.elections += event == "candidate"
        leader = self.settings.name if event == "leader" else fields.get("leader")
        if leader is not None and leader != self._last_leader:
            self._last_leader = leader
            self.leader_changes += 1
        logs.event(event, **fields)

    def _on_messages(self, messages: list[Message]) -> None:
        """Pass a peer's messages to the node."""
        self.received += len(messages)
        for message in messages:
            self.node.on_message(message)

    def _new_inbound(self) -> Inbound:
        return Inbound(
            self.settings.cluster,
            self._on_messages,
            self._on_peer_hello,
            self.inbound_connections,
            me=self.settings.name,
            identified=self._verifies_identity,
        )

    def _on_peer_hello(self, name: str) -> None:
        """Learn a peer's address, and redial it at once, because its incoming connection shows that it is up."""
        if not self.node.stopped:
            self._update_peers(self.node.core.config.addresses)
        peer = self.peers.get(name)
        if peer is not None:
            peer.dial_now()


def _open_disk(settings: Settings) -> FileDisk:
    """Open the data directory, unless another server owns it: with another's log, this one could vote twice."""
    disk = FileDisk(settings.data_dir, unsafe_no_sync=settings.unsafe_no_sync)
    owner, name = disk.owner(), settings.name
    if owner is None:
        disk.claim(name)
    elif owner != name:
        disk.close()
        raise SettingsError(
            f"data_dir {settings.data_dir} is the directory of {owner}, and the name of this server is {name}; "
            f"give {name} a directory of its own, or set name to {owner}"
        )
    return disk


@contextlib.contextmanager
def _listen_errors(audience: str, address: Address) -> Iterator[None]:
    """Add the address to the error of a failed attempt to listen."""
    try:
        yield
    except OSError as error:
        raise OSError(
            f"cannot listen to {audience} on {address.host}:{address.port}: {error.strerror or error}"
        ) from error


def _bound_address(server: asyncio.Server) -> tuple[str, int]:
    host, port = server.sockets[0].getsockname()[:2]
    return str(host), int(port)
