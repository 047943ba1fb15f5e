"""The connections between servers, which carry frames of Raft messages.

Theory of operation
    Each server dials every other one. It only sends on the connections that it dialled, and only receives on those that
    it accepted. A connection starts with a `Hello` that names the cluster and the sender, so that two misconfigured
    clusters do not mix. All messages for a peer from one batch of the node's work go in one frame and one system
    call. Messages are pipelined; the protocol core limits how many are unacknowledged.

    A server may have missed the entry with a peer's address, and must still answer that peer to get it. So the `Hello`
    also gives the sender's own address. If several addresses of a peer are known, they are dialled in turn.

    With TLS both sides present a certificate (`raft.security`). The sender of each message must be the member that the
    `Hello` and the certificate name.

    A connection whose data stays unacknowledged is closed and dialled again, because after a partition TCP's
    retransmission backoff would delay recovery.

    The queue for a slow or unreachable peer is bounded, and further messages are dropped. Raft tolerates lost messages.

A peer's addresses are tried in this order: the one with which it was added, that of our own ``--member`` flag, and the
one that it announces. A connection is closed if a frame exceeds a limit below. If unfinished frames together exceed
theirs, the oldest connection with one is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import cast

import msgspec

from splitbrain.raft import logs
from splitbrain.raft.core import Message
from splitbrain.raft.framing import BadFrame, Unframer, frame
from splitbrain.raft.security import wrong_identity
from splitbrain.raft.settings import Address, Member, SettingsError, parse_member

_FRAME_BYTES_MAX = 64 << 20
_HELLO_BYTES_MAX = 64 << 10
_UNFINISHED_BYTES_MAX = 128 << 20  # of the frames that all peers are still sending
_FRAME_BYTES_USUAL_MAX = 8 << 20  # a larger batch of messages is split into several frames
_QUEUE_MESSAGES_MAX = 4_096  # also the limit of one frame
_REDIAL_S_MIN = 0.02
_REDIAL_S_MAX = 1.0
_ACCEPTED_S_MIN = 0.1  # a connection that closes sooner counts as rejected
_DIAL_S_MAX = 2.0
_INBOUND_MAX = 64  # incoming connections that have sent their `Hello`; as many again may not have sent it yet
_UNACKNOWLEDGED_MS_MAX = 2_000  # TCP_USER_TIMEOUT
_VERSION = 2
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(list[Message]).decode


class Hello(msgspec.Struct, frozen=True, array_like=True):
    """The first frame of a connection between peers."""

    cluster: str
    name: str
    version: int = _VERSION
    address: str = ""  # the sender's, as in a `--member` flag; servers up to 0.11.0 omit and ignore it


_decode_hello = msgspec.msgpack.Decoder(Hello).decode


class Peer(asyncio.Protocol):
    """The outgoing connection to one server, which is redialled with backoff until `task` is cancelled."""

    def __init__(
        self,
        hello: Hello,
        name: str,
        address: Address,
        tls: ssl.SSLContext | None = None,
        *,
        identified: bool = False,
    ) -> None:
        self.name = name
        self.address = address  # the one in use, or the next to try
        self.addresses: Sequence[Address] = (address,)  # all that are known, the likeliest first
        self.sent = self.dropped = 0
        self._last_tls_error = ""
        self._verifies_identity = identified  # whether its certificate must name it
        self._identity_error: str | None = None  # set if its certificate does not
        self._hello = frame(_encode(hello))
        self._tls = tls
        self._queue: list[bytes] = []
        self._transport: asyncio.Transport | None = None
        self._paused = False
        self._lost = asyncio.Event()
        self._peer_is_up = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self.task = self._loop.create_task(self._dial(), name=f"to {name}")

    @property
    def connected(self) -> bool:
        """Whether there is a connection."""
        return self._transport is not None

    def dial_now(self) -> None:
        """Skip the backoff, because the peer is known to be up."""
        self._peer_is_up.set()

    def send(self, message: Message) -> None:
        """Queue a message for the next `flush`; drop it if there is no connection or the queue is full."""
        if self._transport is None or len(self._queue) >= _QUEUE_MESSAGES_MAX:
            self.dropped += 1  # it would be stale by the time it could be sent
            return
        self._queue.append(_encode(message))

    def flush(self) -> None:
        """Send the queued messages, normally in one frame."""
        transport, queue = self._transport, self._queue
        if transport is None or self._paused or not queue:
            return
        self.sent += len(queue)
        transport.write(_pack_frames(queue))
        queue.clear()

    async def _dial(self) -> None:
        """Keep the connection open: dial, wait for its loss, and redial with jittered exponential backoff."""
        wait_s = _REDIAL_S_MIN
        while True:
            self._lost.clear()
            try:
                async with asyncio.timeout(_DIAL_S_MAX):
                    await self._loop.create_connection(
                        lambda: self, self.address.host, self.address.port, ssl=self._tls
                    )
                if self._identity_error is not None:
                    raise ssl.SSLCertVerificationError(self._identity_error)
            except (OSError, TimeoutError, ValueError) as error:  # ValueError: a malformed host name
                self._log_tls_error(error)
            else:
                began_s = self._loop.time()
                try:
                    await self._lost.wait()
                finally:
                    self._close()
                # The loss of a connection that the peer had accepted resets the backoff, and is redialled at once.
                if self._loop.time() - began_s > _ACCEPTED_S_MIN:
                    wait_s, self._last_tls_error = _REDIAL_S_MIN, ""
                    continue
            # The attempt failed or was rejected: back off, unless `dial_now` ends the wait.
            self._choose_next_address()
            self._peer_is_up.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(wait_s * (0.5 + random.random() / 2)):
                    await self._peer_is_up.wait()
            wait_s = min(2 * wait_s, _REDIAL_S_MAX)

    def _choose_next_address(self) -> None:
        position = self.addresses.index(self.address) + 1 if self.address in self.addresses else 0
        self.address = self.addresses[position % len(self.addresses)]

    def _log_tls_error(self, error: Exception) -> None:
        """Log each new TLS error once. Other connection errors are routine."""
        if isinstance(error, ssl.SSLError) and str(error) != self._last_tls_error:
            self._last_tls_error = str(error)
            logs.event("peer refused", level=logging.WARNING, peer=self.name, reason=self._last_tls_error)

    def _close(self) -> None:
        transport, self._transport = self._transport, None
        self._queue.clear()
        if transport is not None:
            transport.close()

    # -- transport callbacks -----------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Verify the peer's identity, and send the `Hello`."""
        if self._verifies_identity:
            self._identity_error = wrong_identity(transport.get_extra_info("peercert"), self.name)
            if self._identity_error is not None:
                transport.close()
                return
        self._transport = cast("asyncio.Transport", transport)
        self._paused = False
        sock = transport.get_extra_info("socket")
        if sock is not None and hasattr(socket, "TCP_USER_TIMEOUT"):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS_MAX)
        self._transport.write(self._hello)

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop the queued messages, and wake the task that redials."""
        del exc
        self._transport = None
        self._queue.clear()
        self._lost.set()

    def pause_writing(self) -> None:
        """Stop flushing while the transport's buffer is full."""
        self._paused = True

    def resume_writing(self) -> None:
        """Flush the messages that were queued during the pause."""
        self._paused = False
        self.flush()


def _pack_frames(messages: list[bytes]) -> bytes:
    """Pack encoded messages into a few frames, each of which holds a list."""
    if sum(map(len, messages)) <= _FRAME_BYTES_USUAL_MAX:
        # 0xdd and a count start a list in msgpack.
        return frame(b"".join((b"\xdd", len(messages).to_bytes(4), *messages)))
    half = len(messages) // 2
    if not half:
        return frame(b"\xdd\0\0\0\1" + messages[0])  # a list of one message, which cannot be split
    return _pack_frames(messages[:half]) + _pack_frames(messages[half:])


def _decode_messages(body: bytes) -> list[Message]:
    """Decode a frame. Its messages are counted first: small ones take ten times their size in memory."""
    # A message takes at least one byte, so a shorter body cannot hold too many.
    if len(body) > _QUEUE_MESSAGES_MAX:
        # In msgpack, a long list starts with 0xdc and a two-byte count, or with 0xdd and a four-byte count.
        count_bytes = {0xDC: 2, 0xDD: 4}.get(body[0], 0)
        if (count := int.from_bytes(body[1 : 1 + count_bytes])) > _QUEUE_MESSAGES_MAX:
            raise BadFrame(f"a frame of {count} messages; at most {_QUEUE_MESSAGES_MAX} are allowed")
    return _decode(body)


class InboundConnections:
    """The bounded set of incoming connections.

    A peer's new connection replaces its old one, which after a partition could stay half-open forever. A connection is
    *unidentified* until its `Hello` arrives. These and the others each have a limit, beyond which the oldest is closed.
    """

    def __init__(self, connections_max: int = _INBOUND_MAX) -> None:
        self._max = connections_max  # of each kind
        self._unidentified: dict[Inbound, None] = {}
        self._by_peer_name: dict[str, Inbound] = {}

    def __len__(self) -> int:
        return len(self._unidentified) + len(self._by_peer_name)

    def add(self, inbound: Inbound) -> None:
        """Register a new, unidentified connection."""
        self._unidentified[inbound] = None
        if len(self._unidentified) > self._max:
            next(iter(self._unidentified)).disconnect()

    def on_hello(self, inbound: Inbound, name: str) -> None:
        """Register a connection under the name in its `Hello`."""
        self._unidentified.pop(inbound, None)
        former = self._by_peer_name.pop(name, None)
        self._by_peer_name[name] = inbound
        if former is not None:
            former.disconnect()
        if len(self._by_peer_name) > self._max:
            next(iter(self._by_peer_name.values())).disconnect()

    def announced(self) -> list[Member]:
        """Return the connected peers that have given their addresses."""
        return [inbound.member for inbound in self._by_peer_name.values() if inbound.member is not None]

    def limit_unfinished(self) -> None:
        """Close the oldest connections with a large unfinished frame until the rest fit `_UNFINISHED_BYTES_MAX`."""
        large = [
            inbound for inbound in self._by_peer_name.values() if inbound.unfinished_bytes > _HELLO_BYTES_MAX
        ]
        while sum(inbound.unfinished_bytes for inbound in large) > _UNFINISHED_BYTES_MAX:
            reason = f"unfinished frames of more than {_UNFINISHED_BYTES_MAX} bytes"
            logs.event("peer's connection ended", level=logging.WARNING, reason=reason)
            large.pop(0).disconnect()

    def remove(self, inbound: Inbound, name: str | None) -> None:
        """Unregister a closed connection."""
        self._unidentified.pop(inbound, None)
        if name is not None and self._by_peer_name.get(name) is inbound:
            del self._by_peer_name[name]


class Inbound(asyncio.Protocol):
    """The incoming side: a connection that another server has dialled."""

    def __init__(
        self,
        cluster: str,
        deliver: Callable[[list[Message]], None],
        on_hello: Callable[[str], None],
        connections: InboundConnections,
        *,
        me: str,
        identified: bool = False,
    ) -> None:
        self._connections = connections
        self._own_name = me
        self._cluster = cluster
        self._on_hello = on_hello
        self._deliver = deliver
        self._verifies_identity = identified  # whether the peer's certificate must name it
        self._name: str | None = None  # the peer's name, after its `Hello`
        self.member: Member | None = None  # the peer's addresses, if its `Hello` gives them
        self._unframer = Unframer(_FRAME_BYTES_MAX, first_bytes_max=_HELLO_BYTES_MAX)
        self._transport: asyncio.BaseTransport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection."""
        self._transport = transport
        self._connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """Unregister the connection."""
        del exc
        self._connections.remove(self, self._name)

    @property
    def unfinished_bytes(self) -> int:
        """How much of the next frame has arrived."""
        return self._unframer.unfinished_bytes

    def disconnect(self) -> None:
        """Unregister and close the connection."""
        self._connections.remove(self, self._name)
        self._transport.close()

    def data_received(self, data: bytes) -> None:
        """Decode and deliver complete frames; close the connection if one is malformed."""
        try:
            for body in self._unframer.feed(data):
                if self._name is not None:
                    self._deliver(self._validated(_decode_messages(body)))
                else:
                    self._check_hello(_decode_hello(body))
        except (BadFrame, SettingsError, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            logs.event("peer's connection ended", level=logging.WARNING, reason=str(error))
            self._transport.close()
        if self.unfinished_bytes > _HELLO_BYTES_MAX:
            self._connections.limit_unfinished()

    def _check_hello(self, hello: Hello) -> None:
        if hello.cluster != self._cluster or hello.version != _VERSION:
            raise BadFrame(f"it is {hello.name} of cluster {hello.cluster!r}, version {hello.version}")
        if self._verifies_identity:
            identity_error = wrong_identity(self._transport.get_extra_info("peercert"), hello.name)
            if identity_error is not None:
                raise BadFrame(identity_error)
        if hello.address:
            self.member = parse_member(f"{hello.name}={hello.address}")
        self._connections.on_hello(self, hello.name)
        self._name = hello.name
        self._on_hello(hello.name)

    def _validated(self, messages: list[Message]) -> list[Message]:
        """Return the messages, or raise `BadFrame` if one has another sender or recipient."""
        for message in messages:
            if message.src != self._name:
                raise BadFrame(f"{self._name} speaks for {message.src}")
            if message.dst != self._own_name:
                raise BadFrame(
                    f"{self._name} takes this server, {self._own_name}, for {message.dst}: compare their --member lines"
                )
        return messages
