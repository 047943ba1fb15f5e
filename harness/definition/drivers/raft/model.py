"""A sequential model of the store's API, against which the replies of the nodes are checked.

Comparing replicas cannot reveal a bug that all of them share, and a history shows only the commands of its workload.
The model is a second implementation of `raft.api`, without indexes, counters or snapshots. It applies each entry when
the first node does, and a node that has applied as much must answer reads and watches as the model does.

The API follows etcd's. Each command that changes keys gets the next *revision* of the store. A client whose name begins
with "@" has an *explicit* session, which it opened and which can expire. Any other client has an *implicit* session,
which only remembers its last reply. A `Clock` entry carries no command, and only advances the time.

The messages of replies such as `api.Unknown` and `api.Refused` are not modelled, and are "" here.

The fixed limits of `raft.limits`, `raft.keys` and `raft.sessions` are not modelled: a run needs megabytes to reach one.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec

from splitbrain.raft import api
from splitbrain.raft.api import Done, Expired, Json, Mismatch, Response
from splitbrain.raft.core import Options
from splitbrain.raft.kv import RANGE_MAX, Clock
from splitbrain.raft.limits import KEY_OVERHEAD_BYTES

US_PER_MS = 1_000
RELATIONS: dict[str, Callable[[Any, Any], bool]] = {
    "=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt, "<=": operator.le, ">=": operator.ge,
}  # fmt: skip

to_json = msgspec.json.Encoder(order="deterministic").encode


class LogEntry(msgspec.Struct, frozen=True, array_like=True):
    """The data of an entry that carries a command."""

    client: str
    seq: int
    command: api.Command | Clock
    clock_us: int = 0
    quota_bytes: int = 0


decode_entry = msgspec.json.Decoder(LogEntry).decode


class _Record(NamedTuple):
    value: Json = None
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    lease: str = ""


class _Lifetime(NamedTuple):
    ends_us: int
    ttl_ms: int


class _Branch(NamedTuple):
    """An `If` whose conditions are decided."""

    succeeded: bool
    commands: list[Any]


_ABSENT = _Record()


class StoreModel:
    """The state of the store after a prefix of the log.

    >>> model = StoreModel(Options())
    >>> model.apply(LogEntry("c1", 1, api.Put("x", 1))), model.query(api.Range())
    (Done(mod_revision=1, revision=1), Done(value=[['x', 1]], revision=1))
    """

    def __init__(self, options: Options) -> None:
        self._options = options
        self._records: dict[str, _Record] = {}
        self._changed: dict[str, None] = {}  # the keys changed since the last revision
        self._revision = 0
        self._compacted = 0  # the revision of the last event that was discarded
        self._events: list[tuple[dict[str, Json], int]] = []  # for watches, each with the size of its value
        self._clock_us = 0
        self._leases: dict[str, _Lifetime] = {}
        self._sessions: dict[str, _Lifetime] = {}
        # Each client's last sequence number and reply, to recognize retries; the least recent writer comes first.
        self._replies: dict[str, tuple[int, Response]] = {}
        self._name_count = 0  # the number in the latest generated name of a lease or a session

    @property
    def next_end_us(self) -> int | None:
        """When the next lease or session expires."""
        return min(
            (lifetime.ends_us for lifetime in (*self._leases.values(), *self._sessions.values())),
            default=None,
        )

    @property
    def used_bytes(self) -> int:
        """The size of the state as the quota counts it."""
        return sum(
            KEY_OVERHEAD_BYTES + _name_bytes(key) + _name_bytes(record.lease) + len(to_json(record.value))
            for key, record in self._records.items()
        )

    # -- entries -----------------------------------------------------------------------------------

    def apply(self, entry: LogEntry) -> Response:
        """Apply the next entry, and return its reply."""
        self._advance(entry.clock_us)
        client = entry.client
        if isinstance(entry.command, Clock):
            return Done()
        if client.startswith("@") and client not in self._sessions:
            return Expired("session", client)
        if client in self._replies and entry.seq <= self._replies[client][0]:
            # A retry, which is not applied again.
            seq, reply = self._replies[client]
            return reply if seq == entry.seq else api.Unknown("")  # older replies are forgotten
        if client in self._sessions:
            self._sessions[client] = self._lifetime(self._sessions[client].ttl_ms)
        # A command that exceeds the quota is rolled back. A store that is already over it may still shrink.
        records_before = dict(self._records)
        # A quota of 0 means that there is no limit.
        bytes_max = max(entry.quota_bytes, self.used_bytes) if entry.quota_bytes else 0
        reply = self._execute(entry.command, client)
        if entry.quota_bytes and self.used_bytes > bytes_max:
            self._records, self._changed, reply = records_before, {}, api.OverLimit("")
        self._commit()
        if isinstance(reply, api.Refused):  # a retry may find room
            return reply
        # Make the client the most recent writer, and evict the least recent implicit session if there are too many.
        self._replies.pop(client, None)
        self._replies[client] = (entry.seq, reply)
        implicit = [name for name in self._replies if not name.startswith("@")]
        if len(implicit) > self._options.sessions_max:
            del self._replies[implicit[0]]
        return reply

    def _advance(self, clock_us: int) -> None:
        """Advance the clock, and end the sessions and leases that have expired."""
        now_us = self._clock_us = max(self._clock_us, clock_us)
        self._sessions = {
            name: lifetime for name, lifetime in self._sessions.items() if lifetime.ends_us > now_us
        }
        for ends_us, name in sorted((lifetime.ends_us, name) for name, lifetime in self._leases.items()):
            if ends_us <= now_us:
                self._revoke(name)

    def _execute(self, command: api.Command, client: str) -> Response:
        match command:
            case api.Put(key, value, lease) if not lease or lease in self._leases:
                self._put(key, value, lease)
            case api.Put(lease=lease):
                return Expired("lease", lease)
            case api.Cas(key, expected, new) if to_json(self._get(key).value) == to_json(expected):
                self._put(key, new, self._get(key).lease)
            case api.Cas(key):
                return self._mismatch(key)
            case api.Delete(key, None):
                was_present = self._delete(key, None)
                return self._done(None, self._revision + 1 if was_present else 0)
            case api.Delete(key, end):
                return self._done(self._delete(key, end))
            case api.Txn():
                return self._transact(command)
            case api.If():
                return self._branch(command)
            case api.OpenSession() | api.CloseSession() | api.KeepAlive(""):
                # Without a lease, it renews the session.
                return self._on_session(command, client)
            case _:
                return self._on_lease(command)
        return self._done(None, self._revision + 1)

    def _done(self, value: Json, mod_revision: int = 0) -> Done:
        """Return a successful reply, with the revision that the store has once the pending changes are committed."""
        return Done(value, mod_revision, self._revision + 1 if self._changed else self._revision)

    def _commit(self) -> None:
        """Make the changes one revision, and discard the oldest events beyond the limits."""
        if self._changed:
            self._revision += 1
        for key in self._changed:
            if key in self._records:
                self._events.append(
                    ({"type": "put", **self._detail(key)}, len(to_json(self._get(key).value)))
                )
            else:
                self._events.append(({"type": "delete", "key": key, "mod_revision": self._revision}, 0))
        self._changed = {}
        while (
            len(self._events) > self._options.watch_events_max
            or sum(size for _, size in self._events) > self._options.watch_events_bytes_max
        ):
            oldest_event, _size = self._events.pop(0)
            self._compacted = oldest_event["mod_revision"]

    # -- keys --------------------------------------------------------------------------------------

    def _get(self, key: str) -> _Record:
        return self._records.get(key, _ABSENT)

    def _detail(self, key: str) -> Json:
        return {"key": key, **self._records[key]._asdict()} if key in self._records else None

    def _mismatch(self, key: str) -> Mismatch:
        return Mismatch(self._get(key).value, self._get(key).mod_revision, self._revision)

    def _put(self, key: str, value: Json, lease: str) -> None:
        old, revision = self._get(key), self._revision + 1
        version = old.version + (old.mod_revision < revision)  # several writes in one revision count once
        self._records[key] = _Record(value, old.create_revision or revision, revision, version, lease)
        self._changed[key] = None

    def _delete(self, start: str, end: str | None) -> int:
        keys = sorted(key for key in self._records if _selects(start, end, key))
        for key in keys:
            del self._records[key]
            self._changed[key] = None
        return len(keys)

    def _transact(self, txn: api.Txn) -> Response:
        for key, expected in txn.guards:
            if to_json(self._get(key).value) != to_json(expected):
                return self._mismatch(key)
        results = []
        for kind, key, value in txn.ops:
            old = self._get(key)
            if kind == "w":
                self._put(key, value, "")
            elif kind == "append":
                self._put(key, [*old.value, value] if isinstance(old.value, list) else [value], old.lease)
            results.append([kind, key, old.value if kind == "r" else value])
        return self._done(results)

    def _branch(self, command: api.If) -> Response:
        branch = self._decide(command)
        for put in _puts(branch):
            if put.lease and put.lease not in self._leases:
                return Expired("lease", put.lease)
        return self._done(self._perform(branch))

    def _decide(self, command: api.If) -> _Branch:
        """Evaluate the conditions of an `If` and of all nested ones, before any of their commands runs."""
        succeeded = all(map(self._holds, command.compare))
        chosen = command.then if succeeded else command.otherwise
        return _Branch(succeeded, [self._decide(op) if isinstance(op, api.If) else op for op in chosen])

    def _holds(self, compare: api.Compare) -> bool:
        record, relation = self._get(compare.key), RELATIONS[compare.relation]
        if compare.target == "value":
            return relation(to_json(record.value), to_json(compare.operand))
        field = {"create": "create_revision", "mod": "mod_revision"}.get(compare.target, compare.target)
        return relation(getattr(record, field), compare.operand)

    def _perform(self, command: Any) -> Json:
        """Run a decided `If` or one of its commands, and return the result. What no case matches is a `Range`."""
        match command:
            case _Branch(succeeded, commands):
                return {"succeeded": succeeded, "results": [self._perform(op) for op in commands]}
            case api.Put(key, value, lease):
                self._put(key, value, lease)
                return None
            case api.Delete(key, end):
                return self._delete(key, end)
            case api.Get(key, detail):
                return self._detail(key) if detail else self._get(key).value
        keys = sorted(key for key in self._records if _selects(command.start, command.end or "", key))
        page = keys[: max(0, min(command.limit, RANGE_MAX))]
        if command.detail:
            return {"records": [self._detail(key) for key in page], "more": page != keys}
        return [[key, self._get(key).value] for key in page]

    # -- leases and sessions -----------------------------------------------------------------------

    def _lifetime(self, ttl_ms: int) -> _Lifetime:
        return _Lifetime(self._clock_us + ttl_ms * US_PER_MS, ttl_ms)

    def _new_name(self, prefix: str) -> str:
        self._name_count += 1
        while f"{prefix}{self._name_count}" in self._leases:
            self._name_count += 1
        return f"{prefix}{self._name_count}"

    def _on_session(self, command: api.Command, client: str) -> Response:
        if isinstance(command, api.CloseSession):
            self._sessions.pop(client, None)
        elif isinstance(command, api.OpenSession):
            if len(self._sessions) >= self._options.sessions_max:
                return api.Refused("")
            client = self._new_name("@")
            self._sessions[client] = self._lifetime(command.ttl_ms)
        lifetime = self._sessions.get(client)
        return self._done(None if lifetime is None else {"session": client, "ttl_ms": lifetime.ttl_ms})

    def _on_lease(self, command: Any) -> Response:
        name = command.lease
        if isinstance(command, api.Grant):
            if name in self._leases:
                return Mismatch(self._lease_info(name, 0), revision=self._revision)
            if len(self._leases) >= self._options.leases_max:
                return api.Refused("")
            name, ttl_ms = name or self._new_name("lease-"), command.ttl_ms
        elif name not in self._leases:
            return Expired("lease", name)
        elif isinstance(command, api.Revoke):
            return self._done(self._revoke(name))
        else:  # `KeepAlive`
            ttl_ms = self._leases[name].ttl_ms
        self._leases[name] = self._lifetime(ttl_ms)
        return self._done({"lease": name, "ttl_ms": ttl_ms})

    def _keys_of(self, lease: str) -> list[str]:
        return sorted(key for key, record in self._records.items() if record.lease == lease)

    def _revoke(self, lease: str) -> int:
        del self._leases[lease]
        count = sum(self._delete(key, None) for key in self._keys_of(lease))
        self._commit()
        return count

    def _lease_info(self, lease: str, clock_us: int) -> Json:
        ends_us, ttl_ms = self._leases[lease]
        left_ms = max(0, ends_us - max(clock_us, self._clock_us)) // US_PER_MS
        return {"lease": lease, "ttl_ms": ttl_ms, "left_ms": left_ms, "keys": self._keys_of(lease)}

    # -- reads -------------------------------------------------------------------------------------

    def query(self, command: api.Query, clock_us: int = 0) -> Response:
        """Answer a read at this time of the cluster."""
        match command:
            case api.Leases():
                return self._done(sorted(self._leases))
            case api.LeaseInfo(lease) if lease in self._leases:
                return self._done(self._lease_info(lease, clock_us))
            case api.LeaseInfo(lease):
                return Expired("lease", lease)
            case api.Get(key):
                return self._done(self._perform(command), self._get(key).mod_revision)
        return self._done(self._perform(command))

    def events(self, watch: api.Watch, after: int) -> Response:
        """Answer a watch with the events after a revision; a limit never splits a revision."""
        if after < self._compacted:
            return api.Compacted(self._compacted)
        events = [
            event
            for event, _ in self._events
            if event["mod_revision"] > after and _selects(watch.key, watch.end, event["key"])
        ]
        limit = max(1, min(watch.limit, RANGE_MAX))
        last_revision = (
            events[limit - 1]["mod_revision"] if len(events) > limit else max(self._revision, after)
        )
        return self._done(
            {"revision": last_revision, "events": [e for e in events if e["mod_revision"] <= last_revision]}
        )


def _selects(start: str, end: str | None, key: str) -> bool:
    """Whether a key is in a range. An end of None selects only `start`, and "" is unbounded."""
    return key == start if end is None else start <= key and (not end or key < end)


def _name_bytes(name: str) -> int:
    return len(to_json(name)) - len('""')


def _puts(branch: _Branch) -> Iterator[api.Put]:
    for command in branch.commands:
        if isinstance(command, _Branch):
            yield from _puts(command)
        elif isinstance(command, api.Put):
            yield command
