"""The requests that a client may send to a node, and their responses.

Definite and indefinite responses
    A history checker must distinguish "it did not happen" from "it may have happened", so every response says which:

    response     the request ...
    Done         took effect, exactly once
    Mismatch     was decided, and changed nothing: the condition did not hold
    Expired      was decided, and changed nothing: the lease or session that it names has ended or never existed
    OverLimit    was decided, and changed nothing: it exceeds a limit (`raft.limits`), and would again if repeated
    Compacted    reads events that the store no longer has
    NotLeader    did not and never will take effect through this attempt: it was not appended to the log, or
                 its entry was replaced by a committed entry of another leader
    Refused      did not and never will take effect through this attempt: overload, or a full table
    Unknown      may have taken effect, may yet do so, or may never: the node stopped being the leader after
                 it had appended the entry, and cannot know whether a later leader has it

    A response describes one attempt. A client that retries a request (same `client`, same `seq`) knows that it never
    happened only if that is true of every attempt.

Retries
    `client` and `seq` make writes exactly-once (thesis 6.3): a write repeated with the same pair takes effect
    once, and later attempts get the response of the first. A client has one request in flight at a time, and its
    `seq` increases. If the first response was large and is no longer cached (`raft.sessions`), the retry gets Unknown,
    and still does not take effect again.

    Every client gets an implicit session with its first write. It is evicted only when too many other clients have
    written since. `OpenSession` creates a session with a time to live, whose name begins with "@". Once that has
    expired, every request in it gets Expired, so a late retry is never mistaken for a new request.

Revisions
    The store counts the entries that changed a key. That count is the `revision` in a response, and orders all
    changes. A key records the revision that created it, the last one that changed it, and how many changed it
    (`version`). `Watch` returns the changes after a revision. For a command on one key, `mod_revision` in the response
    is the change that it made or saw (0: the key is absent).

Time
    Leases and sessions expire by the cluster's clock, which is part of the log (`raft.clock`). It never runs faster
    than the leader's monotonic clock, and stops while there is no leader. So a lease expires no earlier than `ttl_ms`
    after the last successful Grant or KeepAlive was sent, and may expire later.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal, TypeAlias

import msgspec

Json: TypeAlias = Any  # None, bool, int, float, str, or a list or dict of such

TTL_MS_MAX = 366 * 24 * 3_600_000
_DEPTH_MAX = 8  # of nested `If` commands
_TARGETS = ("value", "create", "mod", "version", "lease")
_RELATIONS = ("=", "!=", "<", ">", "<=", ">=")


# -- reads and writes of keys --------------------------------------------------------------------------------


class Get(msgspec.Struct, frozen=True, array_like=True, tag="get"):
    """A linearizable read of a key's value, or with `detail` of its record (see `Range`); None if it is absent."""

    key: str
    detail: bool = False


class Put(msgspec.Struct, frozen=True, array_like=True, tag="put"):
    """A write of a key. With a lease, the key is deleted when the lease ends."""

    key: str
    value: Json
    lease: str = ""


class Cas(msgspec.Struct, frozen=True, array_like=True, tag="cas"):
    """A compare-and-set: it sets a key to `new` if the key holds `expected`; an absent key holds None.

    Values are compared by their JSON text, so that `true`, `1` and `1.0` are three values. The key keeps its
    lease.
    """

    key: str
    expected: Json
    new: Json


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """A deletion of a key, which need not exist, or with `end` of the range from `key` up to but excluding `end`.

    With `end`, the response is the number of keys deleted. An `end` of "" means no upper bound.
    """

    key: str
    end: str | None = None


class Range(msgspec.Struct, frozen=True, array_like=True, tag="range"):
    """A linearizable read of the keys from `start` up to but excluding `end`, in order.

    The response is `[[key, value], ...]`, with at most `limit` pairs. With `detail` it is `{"records": [...], "more":
    whether there are others}`, where a record is `{"key", "value", "create_revision", "mod_revision", "version",
    "lease"}`. `prefix_end` computes the `end` for a prefix; None and "" mean no upper bound.
    """

    start: str = ""
    end: str | None = None
    limit: int = 1_000
    detail: bool = False


class Txn(msgspec.Struct, frozen=True, array_like=True, tag="txn"):
    """An atomic list of reads and writes.

    Each of `ops` is `["r", key, null]`, `["w", key, value]` or `["append", key, value]`; the response is the
    same list with the reads filled in. Each of `guards` is `[key, expected]`: if one does not hold, nothing
    happens, and the response is Mismatch with that key's value.
    """

    ops: tuple[tuple[str, str, Json], ...]
    guards: tuple[tuple[str, Json], ...] = ()

    def __post_init__(self) -> None:
        """Reject operations that no replica could apply, before they reach a log."""
        for kind, _, _ in self.ops:
            if kind not in ("r", "w", "append"):
                raise ValueError(f'{kind!r} is not an operation of a transaction; use "r", "w" and "append"')


class Compare(msgspec.Struct, frozen=True, array_like=True):
    """A condition: the key's `target` stands in `relation` to `operand`.

    The target is "value" (None for an absent key), "create", "mod" or "version" (numbers, 0 for an absent key), or
    "lease" (a name, "" for none). Values and leases support only = and !=.

    >>> Compare("x", "create", "=", 0)  # the key is absent
    Compare(key='x', target='create', relation='=', operand=0)
    """

    key: str
    target: str
    relation: str
    operand: Json

    def __post_init__(self) -> None:
        """Reject conditions that no replica could evaluate."""
        if self.target not in _TARGETS:
            raise ValueError(f"{self.target!r} is not a field of a key; use {', '.join(_TARGETS)}")
        if self.target in ("value", "lease"):
            if self.relation not in ("=", "!="):
                raise ValueError(f"{self.relation!r} cannot compare a {self.target}; use = or !=")
        elif self.relation not in _RELATIONS:
            raise ValueError(f"{self.relation!r} is not a relation; use {', '.join(_RELATIONS)}")
        elif type(self.operand) is not int:
            raise ValueError(f"a {self.target} is compared with a whole number, not {self.operand!r}")


class If(msgspec.Struct, frozen=True, array_like=True, tag="if"):
    """An etcd-style transaction: atomically run `then` if all conditions in `compare` hold, else `otherwise`.

    The response is `{"succeeded": bool, "results": [...]}`. The results are the values that the commands of the chosen
    branch would return alone. If one command is impossible (a Put with an expired lease), none takes effect.
    """

    compare: tuple[Compare, ...] = ()
    then: tuple[Branch, ...] = ()
    otherwise: tuple[Branch, ...] = ()

    def __post_init__(self) -> None:
        if self.depth > _DEPTH_MAX:
            raise ValueError(f"conditions are nested {self.depth} deep; at most {_DEPTH_MAX} are allowed")

    @property
    def depth(self) -> int:
        """The nesting depth: 1 if no branch contains an `If`."""
        inner = (c.depth for branch in (self.then, self.otherwise) for c in branch if isinstance(c, If))
        return 1 + max(inner, default=0)


Branch: TypeAlias = Get | Put | Delete | Range | If


class Watch(msgspec.Struct, frozen=True, array_like=True, tag="watch"):
    """A request for the changes after a revision, to one key or to the range from `key` to `end` ("": unbounded).

    With `after` None, it starts at the current revision. The response is `{"revision": r, "events": [...]}`: every
    change with a revision in (after, r], in order. Repeat it with `after=r` to continue. An event is
    `{"type": "put", ...}` with the fields of a record, or `{"type": "delete", "key", "mod_revision"}`. If there is no
    event yet, the response comes with the first one, or empty after `wait_ms`. If the store has discarded the events,
    the response is Compacted.

    Any node serves watches from its applied state. Events are in order and without gaps. A node that has long been
    out of contact with its cluster responds Refused.
    """

    key: str
    end: str | None = None
    after: int | None = None
    wait_ms: int = 0
    limit: int = 1_000


# -- leases and sessions -----------------------------------------------------------------------------------


class Grant(msgspec.Struct, frozen=True, array_like=True, tag="grant"):
    """A request for a new lease. The response is `{"lease": name, "ttl_ms"}`, or Mismatch if the name is taken."""

    ttl_ms: int
    lease: str = ""  # the store generates a name if this is empty

    def __post_init__(self) -> None:
        _check_ttl(self.ttl_ms)


class KeepAlive(msgspec.Struct, frozen=True, array_like=True, tag="keep-alive"):
    """A renewal of a lease for another `ttl_ms`, answered like Grant. Without a lease, it renews the session."""

    lease: str = ""


class Revoke(msgspec.Struct, frozen=True, array_like=True, tag="revoke"):
    """A request to end a lease and delete its keys. The response is the number of keys."""

    lease: str


class LeaseInfo(msgspec.Struct, frozen=True, array_like=True, tag="lease"):
    """A linearizable read of a lease's `{"lease", "ttl_ms", "left_ms", "keys"}`; `left_ms` is a lower bound."""

    lease: str


class Leases(msgspec.Struct, frozen=True, array_like=True, tag="leases"):
    """A read of the names of all leases."""


class OpenSession(msgspec.Struct, frozen=True, array_like=True, tag="open-session"):
    """A request for a new session. The response is `{"session": name, "ttl_ms"}`; use the name as `Request.client`.

    Every write in the session renews it for `ttl_ms`. `KeepAlive()` is a write that does nothing else.
    """

    ttl_ms: int

    def __post_init__(self) -> None:
        _check_ttl(self.ttl_ms)


class CloseSession(msgspec.Struct, frozen=True, array_like=True, tag="close-session"):
    """A request to end the session in which it is sent."""


def _check_ttl(ttl_ms: int) -> None:
    if not 0 < ttl_ms <= TTL_MS_MAX:
        raise ValueError(f"ttl_ms is {ttl_ms}; it must be from 1 to {TTL_MS_MAX} milliseconds")


Query: TypeAlias = Get | Range | LeaseInfo | Leases
Command: TypeAlias = (
    Query | Put | Cas | Delete | Txn | If | Watch | Grant | KeepAlive | Revoke | OpenSession | CloseSession
)
READS = (Get, Range, LeaseInfo, Leases)  # need no entry in the log


class Request(msgspec.Struct, frozen=True, array_like=True):
    """One attempt of a client's request."""

    client: str
    seq: int
    command: Command


def prefix_end(prefix: str) -> str:
    """Return the exclusive end of the range of keys that begin with `prefix`; "" if the range is unbounded.

    >>> prefix_end("jobs/"), prefix_end("")
    ('jobs0', '')
    """
    for position in range(len(prefix) - 1, -1, -1):
        successor = ord(prefix[position]) + 1
        if successor == 0xD800:
            successor = 0xE000  # skip the surrogates, which valid text cannot contain
        if successor <= 0x10FFFF:
            return prefix[:position] + chr(successor)
    return ""


# -- responses -----------------------------------------------------------------------------------------------


class Done(msgspec.Struct, frozen=True, array_like=True, tag="done", repr_omit_defaults=True):
    """Success. `value` is the result of a read (None for an absent key), and None for plain writes."""

    value: Json = None
    mod_revision: int = 0  # for a command on one key: the change that it made or saw
    revision: int = 0  # of the store, after the command


class Mismatch(msgspec.Struct, frozen=True, array_like=True, tag="mismatch", repr_omit_defaults=True):
    """A condition found `current` instead of what it expected, and nothing was changed."""

    current: Json
    mod_revision: int = 0
    revision: int = 0


class Expired(msgspec.Struct, frozen=True, array_like=True, tag="expired"):
    """Definite: nothing happened, because the lease or session has ended or never existed."""

    what: Literal["lease", "session"]
    name: str


class Compacted(msgspec.Struct, frozen=True, array_like=True, tag="compacted"):
    """The events up to and including `revision` were discarded: read the keys, and watch from there."""

    revision: int


class OverLimit(msgspec.Struct, frozen=True, array_like=True, tag="over-limit"):
    """Definite: nothing happened, because the request exceeds the limit that `reason` names."""

    reason: str


class NotLeader(msgspec.Struct, frozen=True, array_like=True, tag="not-leader"):
    """Definite: nothing happened through this attempt. `leader` is the current leader, if this node knows it."""

    leader: str | None


class Unknown(msgspec.Struct, frozen=True, array_like=True, tag="unknown"):
    """Indefinite: the request may have taken effect, or may still do so."""

    reason: str


class Refused(msgspec.Struct, frozen=True, array_like=True, tag="refused"):
    """Definite: this node rejected the request."""

    reason: str


Response: TypeAlias = Done | Mismatch | Expired | OverLimit | Compacted | NotLeader | Unknown | Refused
Reply: TypeAlias = Callable[[Response], None]


class BadSnapshot(ValueError):
    """The data of a snapshot are not a state of the store."""
