"""Limits on the cost of one request to the replicated store, which all replicas must enforce alike.

Theory of operation
    The size of a request is known when it arrives, so `oversized` rejects it before it reaches the log. But how much
    the request reads or deletes depends on the state when its log entry is applied. So the state machine counts that
    in a `Cost`, and rolls the entry back at a limit. The count depends only on the state and the entry, so every
    replica reaches the same decision.

    The *quota* is the limit on the size of the state. The leader writes it into an entry, and only an entry that
    carries a quota can be rejected. The reason is compatibility: earlier versions wrote no quota, and may have
    acknowledged entries beyond the limits, whose writes must survive a replay of the log. Such an entry is applied
    whole, but its reads stop at the limit and its reply is dropped.

    The sizes of the tables (`TableLimits`) are settings of each server, but replicas must reject and evict alike. So
    a leader writes its own into the first request of its term, and they become part of the replicated state. Only
    entries of versions up to 0.12, which logged none, are applied under the server's own.

    A leader omits the quota where `may_exceed` proves that no limit is in reach. So the log of a small store keeps
    the format that earlier versions can read.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from splitbrain.raft.api import Branch, Cas, Command, Grant, If, Json, Put, Request, Txn
from splitbrain.raft.core import Options

OPERATIONS_MAX = 10_000  # conditions and operations of a transaction
KEY_BYTES_MAX = 16 << 10  # of a key that is written
NAME_BYTES_MAX = 1 << 10  # of a client or a new lease
SEQ_MAX = 2**64 - 1
READ_BYTES_MAX = 16 << 20  # keys and values that one request reads or appends to
# Keys that one request reads or deletes. It also bounds all keys with leases, which may expire together.
KEYS_MAX = 250_000
KEY_OVERHEAD_BYTES = 256  # counted against the quota for each key, beside its name and value
PARSED_BYTES_MAX = 1 << 20  # of one reply: parsed JSON takes up to 45 times the memory of its text
_ENTRY_BYTES_PER_KEY_MIN = 10  # no command that creates a key is shorter

_encode = msgspec.json.Encoder().encode
_parse = msgspec.json.Decoder().decode


class TableLimits(msgspec.Struct, frozen=True, array_like=True):
    """The limits on the tables of the state machine; see the options of the same names."""

    sessions_max: int = 10_000
    leases_max: int = 10_000
    watch_events_max: int = 10_000
    watch_events_bytes_max: int = 64 << 20

    @classmethod
    def of(cls, options: Options) -> TableLimits:
        """Return the limits among a server's options."""
        return cls(
            options.sessions_max, options.leases_max, options.watch_events_max, options.watch_events_bytes_max
        )


class LimitExceeded(Exception):
    """The entry that is being applied must be rolled back; the message is for the client."""


def name_bytes(name: str) -> int:
    r"""Measure a key or name as JSON, without its quotes.

    >>> name_bytes("ab"), name_bytes("\N{EURO SIGN}"), name_bytes("\0")
    (2, 3, 6)
    """
    return len(_encode(name)) - 2


def operation_count(command: Command | Branch) -> int:
    """Count the conditions and operations of a command; an empty nested transaction counts as one."""
    if isinstance(command, Txn):
        return len(command.ops) + len(command.guards)
    if isinstance(command, If):
        inner = (*command.then, *command.otherwise)
        return len(command.compare) + sum(max(1, operation_count(op)) for op in inner)
    return 1


def oversized(request: Request) -> str | None:
    """Return the error message for a request that is too large whatever the state is, or None."""
    command = request.command
    if (count := operation_count(command)) > OPERATIONS_MAX:
        return f"a transaction of {count} conditions and operations; at most {OPERATIONS_MAX} are allowed"
    if abs(request.seq) > SEQ_MAX:
        return f"the sequence number is above {SEQ_MAX}; use a new client name and start again at 1"
    names = [("client name", request.client, NAME_BYTES_MAX)]
    if isinstance(command, Grant):
        names.append(("lease name", command.lease, NAME_BYTES_MAX))
    names += [("key", key, KEY_BYTES_MAX) for key in _written_keys(command)]
    for label, name, limit in names:
        if (size := name_bytes(name)) > limit:
            return f"the {label} {name[:20]!r}... has {size} bytes; use one of at most {limit}"
    return None


def _written_keys(command: Command) -> Iterator[str]:
    if isinstance(command, Put | Cas):
        yield command.key
    elif isinstance(command, Txn):
        yield from (key for kind, key, _ in command.ops if kind != "r")
    elif isinstance(command, If):
        for op in (*command.then, *command.otherwise):
            yield from _written_keys(op)


def may_exceed(
    command: Command, key_count: int, state_bytes: int, pending_bytes: int, quota_bytes: int
) -> bool:
    """Decide whether a command could reach a limit when it is applied; False is a proof that it cannot.

    Args:
        command: the command to be proposed.
        key_count: keys in the applied state.
        state_bytes: the size of those keys, their values and the names of their leases.
        pending_bytes: the size of the entries that are not applied yet, this one included. No entry adds more than its
            own length to the state.
        quota_bytes: the limit on the state.
    """
    key_count += pending_bytes // _ENTRY_BYTES_PER_KEY_MIN
    state_bytes += pending_bytes
    operations = max(1, operation_count(command))
    return (
        state_bytes + KEY_OVERHEAD_BYTES * key_count > quota_bytes
        or operations * state_bytes > READ_BYTES_MAX
        or operations * key_count > KEYS_MAX
    )


class Cost:
    """The bytes and keys that one request has touched so far.

    Attributes:
        enforced: a limit raises `LimitExceeded`. Otherwise it only sets `exceeded`.
        exceeded: the error message of the limit that was reached; no more may be read then.
    """

    __slots__ = ("_bytes", "_keys", "_parsed_bytes", "_raw", "enforced", "exceeded")

    def __init__(self, *, enforced: bool = False, raw: bool = False) -> None:
        self.enforced = enforced
        self.exceeded = ""
        self._raw = raw
        self._bytes = self._keys = self._parsed_bytes = 0

    def charge(self, size_bytes: int, keys: int = 1) -> bool:
        """Count a read, and return whether it is within the limits."""
        self._bytes += size_bytes
        self._keys += keys
        if self._bytes > READ_BYTES_MAX:
            self.exceeded = (
                f"the request reads or appends to more than {READ_BYTES_MAX} bytes of keys and values; "
                "split it into smaller requests"
            )
        elif self._keys > KEYS_MAX:
            self.exceeded = (
                f"the request reads or deletes more than {KEYS_MAX} keys; split it into smaller ranges"
            )
        if self.exceeded and self.enforced:
            raise LimitExceeded(self.exceeded)
        return not self.exceeded

    def load(self, text: bytes) -> Json:
        """Parse a stored JSON value for the reply.

        If this `Cost` was created with `raw`, values beyond the first `PARSED_BYTES_MAX` bytes stay JSON text, to save
        memory.
        """
        self._parsed_bytes += len(text)
        return msgspec.Raw(text) if self._raw and self._parsed_bytes > PARSED_BYTES_MAX else _parse(text)
