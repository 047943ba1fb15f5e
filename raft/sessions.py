"""Client sessions, which cache replies so that a retried request is applied only once (thesis 6.3).

Rules of this module
    1. A session holds the sequence number of its client's last applied request, and the reply.
    2. A client gets an *implicit* session with its first write. Their number is bounded, and the one whose last write
       is oldest in the log is evicted first.
    3. Opened sessions (`api.OpenSession`; their names begin with "@") end only when they are closed or expire by the
       cluster's clock. At the bound, no more can be opened.
    4. Replies are cached as JSON text. A reply above `SMALL_REPLY_BYTES` is *large*. If all large replies together
       exceed `REPLIES_BYTES_MAX`, the one with the oldest store revision is replaced by the response Unknown. Its
       sequence number stays, so a retry is still not applied again.
"""

from __future__ import annotations

from typing import Any

import msgspec

from splitbrain.raft.api import Done, Expired, Mismatch, Request, Response, Unknown
from splitbrain.raft.keys import NULL, canonical, exact, parse
from splitbrain.raft.leases import Deadlines
from splitbrain.raft.limits import PARSED_BYTES_MAX

SMALL_REPLY_BYTES = 1 << 10
REPLIES_BYTES_MAX = 32 << 20

_encode = msgspec.json.Encoder().encode
_decode_reply = msgspec.json.Decoder(Response | None).decode
_decode_fields = msgspec.json.Decoder(list[msgspec.Raw]).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
# The responses that carry a value, by the tag with which their JSON array begins.
_WITH_VALUE: dict[bytes, type[Done | Mismatch]] = {b'"done"': Done, b'"mismatch"': Mismatch}
_NO_REPLY = msgspec.Raw(NULL)
_EVICTED = msgspec.Raw(
    _encode(
        Unknown("this request was decided before and is not applied again, but its reply is no longer cached")
    )
)


class OpenedSession(msgspec.Struct, array_like=True):
    """A session that a client opened, with a time to live."""

    ttl_us: int
    ends_us: int
    seq: int = -1
    answer: msgspec.Raw = _NO_REPLY


class StoredSessions(msgspec.Struct, array_like=True):
    """The sessions in a snapshot."""

    implicit: dict[str, tuple[int, msgspec.Raw]]
    opened: dict[str, OpenedSession]


class Sessions:
    """The implicit and opened sessions of a state machine."""

    __slots__ = ("_implicit", "_large", "_large_bytes", "_max", "_opened", "deadlines")

    def __init__(self, sessions_max: int) -> None:
        # client -> (seq, answer); the order of insertion is the order of the sessions' last writes.
        self._implicit: dict[str, tuple[int, msgspec.Raw]] = {}
        # client -> (revision, client, bytes) of a large reply; the tuples sort in the order of eviction.
        self._large: dict[str, tuple[int, str, int]] = {}
        self._large_bytes = 0
        self._opened: dict[str, OpenedSession] = {}
        self._max = sessions_max
        self.deadlines = Deadlines()

    @property
    def opened(self) -> int:
        """The number of opened sessions."""
        return len(self._opened)

    @property
    def full(self) -> bool:
        """Whether the limit on opened sessions is reached."""
        return len(self._opened) >= self._max

    def answered(self, request: Request, *, raw: bool = False) -> Response | None:
        """Return the cached response to a request, or None if the request is new.

        With `raw`, the values in a large response stay JSON text, which saves the memory for parsing them.
        """
        client = request.client
        last = self._implicit.get(client)
        if last is None:
            if not is_opened(client):
                return None
            session = self._opened.get(client)
            if session is None:
                return Expired("session", client)
            last = (session.seq, session.answer)
        # `last` is the sequence number of the client's last applied request, and the reply to it.
        if last[0] < request.seq:
            return None
        if last[0] == request.seq:
            return _reply_of(last[1], raw=raw)
        return Unknown(f"request {request.seq} of this client came after its request {last[0]}")

    def remember(self, request: Request, answer: Response) -> None:
        """Cache the reply to a client's newest request."""
        client = request.client
        sessions = self._implicit
        reply = msgspec.Raw(exact(_encode(answer)))
        # An opened session is updated in place. An implicit one is removed here, and inserted again below.
        if sessions.pop(client, None) is None and is_opened(client):
            session = self._opened.get(client)
            if session is None:
                return
            session.seq, session.answer = request.seq, reply
        else:
            # Reinsertion moves the client to the end of the eviction order.
            sessions[client] = (request.seq, reply)
            if len(sessions) > self._max:
                self._drop_oldest()
        # Replace the client's previous reply in the count of large replies, unless there are none.
        if self._large or len(reply) > SMALL_REPLY_BYTES:
            self._uncount(client)
            self._count(client, reply)
            self._evict(keep=client)

    def limit(self, sessions_max: int) -> None:
        """Change the limit on the sessions of each kind. Opened sessions beyond it stay until they end."""
        self._max = sessions_max
        while len(self._implicit) > sessions_max:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        oldest = next(iter(self._implicit))
        del self._implicit[oldest]
        self._uncount(oldest)

    def _count(self, client: str, reply: msgspec.Raw) -> None:
        """Count a large reply towards `REPLIES_BYTES_MAX`. Its revision is its last field, which is read unparsed."""
        if len(reply) > SMALL_REPLY_BYTES:
            # A reply is a JSON array such as `["done",value,7,9]`; take the digits after its last comma.
            last_field = bytes(memoryview(reply)[-32:]).rpartition(b",")[2].removesuffix(b"]")
            revision = int(last_field) if last_field.isdigit() else 0
            self._large[client] = (revision, client, len(reply))
            self._large_bytes += len(reply)

    def _uncount(self, client: str) -> None:
        """Stop counting a client's cached reply towards `REPLIES_BYTES_MAX`."""
        if client in self._large:
            self._large_bytes -= self._large.pop(client)[2]

    def _evict(self, keep: str | None = None) -> None:
        """Drop large replies by rule 4. The order is derived from the replies, so a snapshot preserves it."""
        if self._large_bytes <= REPLIES_BYTES_MAX:
            return
        # The reply of the client `keep` sorts last, so it is dropped only if it exceeds the limit by itself.
        for _, client, _ in sorted(self._large.values(), key=lambda large: (large[1] == keep, large)):
            self._uncount(client)
            if client in self._implicit:
                self._implicit[client] = (self._implicit[client][0], _EVICTED)
            else:
                self._opened[client].answer = _EVICTED
            if self._large_bytes <= REPLIES_BYTES_MAX:
                return

    def open(self, name: str, ttl_us: int, clock_us: int) -> None:
        self._opened[name] = OpenedSession(ttl_us, clock_us + ttl_us)
        self.deadlines.set(name, clock_us + ttl_us)

    def touch(self, client: str, clock_us: int) -> int | None:
        """Renew an opened session, and return its time to live; None if there is no such session."""
        session = self._opened.get(client)
        if session is None:
            return None
        session.ends_us = clock_us + session.ttl_us
        self.deadlines.set(client, session.ends_us)
        return session.ttl_us

    def close(self, client: str) -> None:
        """Remove an opened session, if it exists."""
        self._opened.pop(client, None)
        self._uncount(client)
        self.deadlines.drop(client)

    def expire(self, clock_us: int) -> None:
        """Remove the opened sessions that are due by `clock_us`."""
        for name in self.deadlines.due(clock_us):
            del self._opened[name]
            self._uncount(name)

    def stored(self) -> StoredSessions:
        """Return all sessions for a snapshot."""
        return StoredSessions(self._implicit, self._opened)

    def restore(self, stored: StoredSessions) -> None:
        """Replace the sessions with those of a snapshot."""
        # Copied, because a decoded raw value holds on to the whole snapshot.
        self._implicit = {client: (seq, reply.copy()) for client, (seq, reply) in stored.implicit.items()}
        self._opened = dict(stored.opened)
        self.deadlines = Deadlines()
        for name, session in self._opened.items():
            self.deadlines.set(name, session.ends_us)
            session.answer = session.answer.copy()
        self._large, self._large_bytes = {}, 0
        for client, (_, reply) in self._implicit.items():
            self._count(client, reply)
        for client, session in self._opened.items():
            self._count(client, session.answer)
        self._evict()

    def fingerprint(self) -> list[Any]:
        """Return the state that must be equal on nodes that have applied the same log."""
        return [
            [(client, (seq, _sorted(reply))) for client, (seq, reply) in self._implicit.items()],
            [
                (client, msgspec.structs.replace(session, answer=_sorted(session.answer)))
                for client, session in self._opened.items()
            ],
        ]


def _reply_of(text: msgspec.Raw, *, raw: bool) -> Response | None:
    """Decode a cached reply; with `raw`, the value of a large one only as far as its outermost object."""
    if raw and len(text) > PARSED_BYTES_MAX:
        tag, value, *revisions = _decode_fields(text)
        if (kind := _WITH_VALUE.get(bytes(tag))) is not None:
            is_object = memoryview(value)[0] == ord("{")
            return kind(_decode_members(value) if is_object else value, *map(parse, revisions))
    reply: Response | None = _decode_reply(text)
    return reply


def _sorted(reply: msgspec.Raw) -> msgspec.Raw:
    """Sort the members of a reply's objects for a digest. A large reply is not worth parsing, and stays as it is."""
    return reply if len(reply) > PARSED_BYTES_MAX else msgspec.Raw(canonical(parse(reply)))


def is_opened(client: str) -> bool:
    """Whether a client's name is that of an opened session."""
    return client[:1] == "@"
