"""The replicated state machine: string keys, JSON values, revisions, leases, client sessions (thesis 6.3).

Rules of this module
    1. `apply` depends only on the state and the bytes of the entry, never on a clock, a setting, or the order of a
       set. So all nodes that apply the same log have the same state, and the same `digest`.
    2. Entries that need the time carry their leader's timestamp (`raft.clock`). Leases and sessions that are due by
       then expire before the entry's command runs.
    3. Everything is bounded. Leases and opened sessions are rejected at their limit. Implicit sessions and watch events
       are evicted, oldest in the log first. `raft.limits` bounds the cost of one entry.
    4. An entry changes the keys atomically, as one revision: `keys.commit` ends it, and `keys.rollback` undoes it.

Terms
    `raft.api` defines the commands and responses. Values are stored as *canonical* JSON text, with sorted members.
    A *session* caches the response to a client's last write, so that a retry is not applied twice. Every client has an
    *implicit* one, unless it has *opened* one with a time to live.
    The *quota* is the limit on the size of the state. `Cost` counts the bytes and keys that one request touches:
    `charge` adds to the count, and `load` parses a stored value for the response.
"""

from __future__ import annotations

import hashlib
import operator
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Any

import msgspec

from splitbrain.raft import limits
from splitbrain.raft.api import (
    READS,
    BadSnapshot,
    Cas,
    CloseSession,
    Command,
    Compacted,
    Compare,
    Delete,
    Done,
    Expired,
    Get,
    Grant,
    If,
    Json,
    KeepAlive,
    LeaseInfo,
    Leases,
    Mismatch,
    OpenSession,
    OverLimit,
    Put,
    Query,
    Range,
    Refused,
    Request,
    Response,
    Revoke,
    Txn,
    Unknown,
    Watch,
)
from splitbrain.raft.keys import (
    NULL,
    Keys,
    Record,
    StoredKeys,
    StoredRecord,
    as_json,
    canonical,
    page_of,
    parse,
    record_bytes,
)
from splitbrain.raft.leases import LeaseTable, StoredLease
from splitbrain.raft.limits import Cost, LimitExceeded, TableLimits
from splitbrain.raft.sessions import Sessions, StoredSessions, is_opened

RANGE_MAX = 10_000  # records of a range, or events of a watch, in one reply
_US_PER_MS = 1_000
_BETWEEN_LISTS = b"],["  # the line of a snapshot that ends the records, and begins the events


class Clock(msgspec.Struct, frozen=True, array_like=True, tag="clock"):
    """A command that only carries the time. The leader proposes it when a lease or session is due to expire."""


class _Logged(msgspec.Struct, frozen=True, array_like=True):
    """A request in the log. `clock_us` is 0 unless the request needs the time."""

    client: str
    seq: int
    command: Command | Clock
    clock_us: int = 0


class _Limited(_Logged, frozen=True, array_like=True):
    """A logged request with limits. Every entry is decoded as this type, so an entry without a quota has 0.

    Limits can reject only an entry that has a quota; `raft.limits` explains why.
    """

    quota_bytes: int = 0
    table_limits: TableLimits | None = None


class _State(msgspec.Struct):
    """The contents of a snapshot. `named` is the counter for generated names."""

    keys: StoredKeys
    sessions: StoredSessions
    leases: list[StoredLease]
    clock_us: int
    named: int
    table_limits: TableLimits | None = None


_encode = msgspec.json.Encoder().encode
_decode_logged = msgspec.json.Decoder(_Limited).decode
_decode_state = msgspec.json.Decoder(_State).decode
_decode_batch = msgspec.json.Decoder(list[StoredRecord]).decode


def encode_command(
    request: Request, clock_us: int = 0, quota_bytes: int = 0, table_limits: TableLimits | None = None
) -> bytes:
    """Encode a request as the data of a log entry, with the cluster's time and the limits if these are given.

    >>> encode_command(Request("c1", 7, Cas("x", 1, 2)))
    b'["c1",7,["cas","x",1,2]]'
    """
    if quota_bytes or table_limits is not None:
        return canonical(
            _Limited(request.client, request.seq, request.command, clock_us, quota_bytes, table_limits)
        )
    if clock_us:
        return canonical(_Logged(request.client, request.seq, request.command, clock_us))
    return canonical(request)


def request_of(data: bytes) -> tuple[str, int]:
    """Return the client and sequence number of an entry's request; ("", 0) for an entry that only carries the time.

    >>> request_of(encode_command(Request("c1", 7, Cas("x", 1, 2))))
    ('c1', 7)
    """
    logged = _decode_logged(data)
    return logged.client, logged.seq


def encode_clock(clock_us: int) -> bytes:
    """Encode an entry that only carries the time.

    >>> encode_clock(9)
    b'["",0,["clock"],9]'
    """
    return canonical(_Logged("", 0, Clock(), clock_us))


def needs_clock(request: Request) -> bool:
    """Whether the entry of a request needs a timestamp."""
    return isinstance(request.command, (Grant, KeepAlive, OpenSession)) or is_opened(request.client)


class KeyValue:
    """The state machine of one node.

    >>> store = KeyValue()
    >>> store.apply(encode_command(Request("c1", 1, Put("x", 1))))
    Done(mod_revision=1, revision=1)
    >>> store.apply(encode_command(Request("c1", 2, Cas("x", True, 2))))
    Mismatch(current=1, mod_revision=1, revision=1)
    >>> store.query(Get("x"))
    Done(value=1, mod_revision=1, revision=1)

    Attributes:
        own_limits: the server's settings, which apply until the log has given `table_limits`.
        has_used_own_limits: a request was applied under `own_limits` since the last snapshot.
        raw_replies: large replies hold values as `msgspec.Raw`; for a host that only encodes them.
    """

    __slots__ = (
        "_cost", "_named", "clock_us", "has_used_own_limits", "keys", "leases", "own_limits", "raw_replies",
        "sessions", "table_limits",
    )  # fmt: skip

    def __init__(self, own_limits: TableLimits = TableLimits()) -> None:  # noqa: B008 - it is immutable
        self.own_limits = own_limits
        self.table_limits: TableLimits | None = None
        self.has_used_own_limits = False
        self.keys = Keys(own_limits.watch_events_max, own_limits.watch_events_bytes_max)
        self.sessions = Sessions(own_limits.sessions_max)
        self.leases = LeaseTable()
        self.clock_us = 0
        self._named = 0  # how many names of leases and sessions have been generated
        self.raw_replies = False
        self._cost = Cost()  # of the current request

    # -- the log -----------------------------------------------------------------------------------

    def apply(self, data: bytes) -> Response:
        """Apply one entry and return the client's response. A duplicate request gets the cached response instead."""
        logged: Any = _decode_logged(data)
        if logged.table_limits is not None:
            self._adopt_limits(logged.table_limits)
        if logged.clock_us:
            self.advance(logged.clock_us)
        if type(logged.command) is Clock:
            return Done()
        if self.table_limits is None:
            self.has_used_own_limits = True
        answer = self._answered(logged)
        if answer is None:
            if is_opened(logged.client):
                self.sessions.touch(logged.client, self.clock_us)
            answer = self._execute_within_limits(logged)
            self.keys.commit()
            # A full table may have room at the retry. Versions that logged no limits cached the rejection too.
            if type(answer) is not Refused or self.table_limits is None:
                self.sessions.remember(logged, answer)
        return answer

    def _adopt_limits(self, table_limits: TableLimits) -> None:
        self.table_limits = table_limits
        self.sessions.limit(table_limits.sessions_max)
        self.keys.limit_events(table_limits.watch_events_max, table_limits.watch_events_bytes_max)

    def _execute_within_limits(self, logged: Any) -> Response:
        """Execute a request. At a limit, roll it back; if it has no quota, keep its writes but drop the reply."""
        cost = self._cost = Cost(enforced=logged.quota_bytes > 0, raw=self.raw_replies)
        try:
            if cost.enforced:
                used_bytes, leased = self.used_bytes, self.leases.key_count
                answer = self._execute(logged)
                self._check_growth(used_bytes, leased, logged.quota_bytes)
            else:
                answer = self._execute(logged)
        except LimitExceeded as error:
            # Give each key back to the lease that it had before the request; "" means no lease.
            for key, discarded, restored in self.keys.rollback():
                self.leases.move(
                    key, discarded.lease if discarded else "", restored.lease if restored else ""
                )
            return OverLimit(str(error))
        if not cost.exceeded:
            return answer
        if self.keys.has_changes:
            return Unknown(f"the writes were applied, but there is no reply: {cost.exceeded}")
        return OverLimit(cost.exceeded)

    def _check_growth(self, used_bytes: int, leased: int, quota_bytes: int) -> None:
        """Reject growth beyond a limit. A state that is already beyond it may still shrink.

        `used_bytes` and `leased` (the number of keys with a lease) are the values from before the request.
        """
        if self.used_bytes > max(used_bytes, quota_bytes):
            raise LimitExceeded(
                f"the store would hold {self.used_bytes} bytes, and its quota is {quota_bytes}; "
                "delete keys, or give the servers more memory or a higher state_bytes_max"
            )
        if self.leases.key_count > max(leased, limits.KEYS_MAX):
            raise LimitExceeded(
                f"more than {limits.KEYS_MAX} keys would have leases; delete some, or revoke a lease"
            )

    @property
    def used_bytes(self) -> int:
        """The size of the state as the quota counts it."""
        return self.keys.size_bytes + limits.KEY_OVERHEAD_BYTES * len(self.keys.records)

    def advance(self, clock_us: int) -> None:
        """Advance the clock to an entry's timestamp, and expire the sessions and leases that are due."""
        self.clock_us = max(self.clock_us, clock_us)
        self._expire_sessions(self.clock_us)
        self._expire_leases(self.clock_us)

    def _expire_sessions(self, clock_us: int) -> None:
        self.sessions.expire(clock_us)

    def _expire_leases(self, clock_us: int) -> None:
        deleted = 0
        for lease in self.leases.deadlines.due(clock_us):
            deleted += self._end_lease(lease)
            self.keys.expect(deleted)  # only a hint, which makes many deletions faster

    @property
    def next_end_us(self) -> int | None:
        """The cluster's time at which the next lease or session expires, unless it is renewed."""
        if not self.leases.leases and not self.sessions.opened:
            return None
        lease_us, session_us = self.leases.deadlines.next_us, self.sessions.deadlines.next_us
        if lease_us is None or session_us is None:
            return lease_us if session_us is None else session_us
        return min(lease_us, session_us)

    def _answered(self, request: Request) -> Response | None:
        """Return the cached response to a request, or None if the request is new (thesis 6.3)."""
        return self.sessions.answered(request, raw=self.raw_replies)

    def _execute(self, request: Request) -> Response:
        command = request.command
        # Put and Cas are the most frequent writes, so they bypass the table of handlers.
        if type(command) is Put:
            return self._on_put(command)
        if type(command) is Cas:
            return self._on_cas(command)
        handler = _HANDLERS.get(type(command))
        if handler is None:
            return (
                self._query(command, 0) if isinstance(command, READS) else Refused("this is not for the log")
            )
        answer: Response = getattr(self, handler)(command, request.client)
        return answer

    # -- keys --------------------------------------------------------------------------------------

    def _on_put(self, command: Put) -> Response:
        if command.lease and command.lease not in self.leases.leases:
            return Expired("lease", command.lease)
        revision = self._put(command.key, canonical(command.value), command.lease)
        return Done(None, revision, revision)

    def _on_cas(self, command: Cas) -> Response:
        record = self.keys.get(command.key)
        if (NULL if record is None else record.value) != canonical(command.expected):
            return self._mismatch(command.key)
        revision = self._put(command.key, canonical(command.new), record.lease if record else "")
        return Done(None, revision, revision)

    def _on_delete(self, command: Delete, _client: str) -> Response:
        count = self._delete(command.key, command.end)
        # `apply` commits later, so add the revision that this entry will get if it has changed a key.
        revision = self.keys.revision + (count > 0)
        if command.end is not None:
            return Done(count, revision=revision)
        return Done(None, revision if count else 0, revision)

    def _put(self, key: str, value: bytes, lease: str) -> int:
        if self.leases.leases:
            old = self.keys.get(key)
            self.leases.move(key, old.lease if old else "", lease)
        return self.keys.put(key, value, lease)

    def _delete(self, key: str, end: str | None = None) -> int:
        """Delete a key, or the range up to `end`, and return the number of keys deleted."""
        if end is None:
            old = self.keys.delete(key)
            removed = [] if old is None else [(key, old)]
        else:
            if self._cost.enforced:
                self._cost.charge(0, self.keys.count_between(key, end))
            removed = self.keys.delete_between(key, end)
        for name, record in removed:
            self.leases.move(name, record.lease, "")
        return len(removed)

    def _mismatch(self, key: str) -> Mismatch:
        record = self.keys.get(key)
        return Mismatch(
            self._cost.load(self.keys.text(key)), record.mod_revision if record else 0, self.keys.revision
        )

    def _on_txn(self, txn: Txn, _client: str) -> Response:
        """Check the guards, then run the operations in order. Their kinds are "r" (read), "w" (write) and "append"."""
        for key, expected in txn.guards:
            if self.keys.text(key) != canonical(expected):
                return self._mismatch(key)
        cost = self._cost
        results: list[list[Json]] = []
        # The first append to a key is applied at once. Further appends collect here until the key is read or the
        # transaction ends, so that a long list is not copied for each of them.
        deferred: dict[str, list[bytes]] = {}
        for kind, key, value in txn.ops:
            if kind == "r":
                results.append([kind, key, None if cost.exceeded else self._read_appended(key, deferred)])
                continue
            text = canonical(value)
            if kind == "w":
                deferred.pop(key, None)
                self._put(key, text, "")
            else:
                if cost.enforced:
                    cost.charge(len(text) + 1 + (0 if key in deferred else len(self.keys.text(key))), 0)
                if key in deferred:
                    deferred[key].append(text)
                else:
                    self._append(key, [text])
                    deferred[key] = []
            results.append([kind, key, value])
        for key, values in deferred.items():
            self._append(key, values)
        # A transaction that writes gets the next revision.
        return Done(results, revision=self.keys.revision + any(kind != "r" for kind, _, _ in txn.ops))

    def _read_appended(self, key: str, deferred: dict[str, list[bytes]]) -> Json:
        """Apply the deferred appends to a key, and read it."""
        if deferred.get(key):
            self._append(key, deferred[key])
            deferred[key] = []
        return self._read(Get(key))[0]

    def _append(self, key: str, values: list[bytes]) -> None:
        if values:
            record = self.keys.get(key)
            self._put(key, _appended(self.keys.text(key), values), record.lease if record else "")

    # -- etcd-style transactions -------------------------------------------------------------------

    def _on_if(self, command: If, _client: str) -> Response:
        """Evaluate all conditions, nested ones too, against the initial state; then run the chosen branches."""
        decided = self._decide(command)
        missing = next((lease for lease in _leases_of(decided) if lease not in self.leases.leases), None)
        if missing is not None:
            return Expired("lease", missing)
        before = self.keys.revision
        value, changed = self._run(decided)
        # A transaction that changed a key gets the next revision.
        return Done(value, revision=before + changed)

    def _decide(self, command: If) -> _Decided:
        """Evaluate the conditions, and choose the branch of this `If` and of those nested in that branch."""
        succeeded = all(self._holds(compare) for compare in command.compare)
        commands = command.then if succeeded else command.otherwise
        return succeeded, [self._decide(step) if isinstance(step, If) else step for step in commands]

    def _run(self, decided: _Decided) -> tuple[Json, bool]:
        """Run the commands of a chosen branch; return the result, and whether any key changed."""
        succeeded, commands = decided
        results: list[Json] = []
        changed = False
        for command in commands:
            match command:
                case Put(key, value, lease):
                    self._put(key, canonical(value), lease)
                    result, changes = None, True
                case Delete(key, end):
                    result = self._delete(key, end)
                    changes = result > 0
                case Get() | Range():
                    result, changes = self._read(command)[0], False
                case _:
                    result, changes = self._run(command)
            results.append(result)
            changed = changed or changes
        return {"succeeded": succeeded, "results": results}, changed

    def _holds(self, compare: Compare) -> bool:
        record = self.keys.get(compare.key)
        actual: Any
        match compare.target:
            case "value":
                actual, operand = self.keys.text(compare.key), canonical(compare.operand)
            case "lease":
                actual, operand = record.lease if record else "", compare.operand
            case "version":
                actual, operand = record.version if record else 0, compare.operand
            case "create":
                actual, operand = record.create_revision if record else 0, compare.operand
            case _:
                actual, operand = record.mod_revision if record else 0, compare.operand
        return _related(actual, compare.relation, operand)

    # -- leases ------------------------------------------------------------------------------------

    def _on_grant(self, command: Grant, _client: str) -> Response:
        leases, lease = self.leases.leases, command.lease
        if lease in leases:
            return Mismatch(self._lease_as_json(lease, self.clock_us), revision=self.keys.revision)
        if len(leases) >= (self.table_limits or self.own_limits).leases_max:
            return Refused("there are too many leases")
        name = lease or self._name("lease-")
        self.leases.grant(name, command.ttl_ms * _US_PER_MS, self.clock_us)
        return Done({"lease": name, "ttl_ms": command.ttl_ms}, revision=self.keys.revision)

    def _on_keep_alive(self, command: KeepAlive, client: str) -> Response:
        lease = command.lease
        if not lease:
            # Without a lease, the command renews the client's own session.
            ttl_us = self.sessions.touch(client, self.clock_us)
            value = None if ttl_us is None else {"session": client, "ttl_ms": ttl_us // _US_PER_MS}
            return Done(value, revision=self.keys.revision)
        if lease not in self.leases.leases:
            return Expired("lease", lease)
        ttl_us = self.leases.keep_alive(lease, self.clock_us)
        return Done({"lease": lease, "ttl_ms": ttl_us // _US_PER_MS}, revision=self.keys.revision)

    def _on_revoke(self, command: Revoke, _client: str) -> Response:
        if command.lease not in self.leases.leases:
            return Expired("lease", command.lease)
        return Done(self._end_lease(command.lease), revision=self.keys.revision)

    def _on_open_session(self, command: OpenSession, _client: str) -> Response:
        if self.sessions.full:
            return Refused("too many sessions are open")
        # The prefix distinguishes an opened session from a client's own name.
        name = self._name("@")
        self.sessions.open(name, command.ttl_ms * _US_PER_MS, self.clock_us)
        return Done({"session": name, "ttl_ms": command.ttl_ms}, revision=self.keys.revision)

    def _on_close_session(self, _command: CloseSession, client: str) -> Response:
        self.sessions.close(client)
        return Done(revision=self.keys.revision)

    def _end_lease(self, lease: str) -> int:
        """Remove a lease and its keys as one revision, and return the number of keys."""
        keys = self.leases.end(lease)
        self.keys.expect(len(keys))
        for key in keys:
            self.keys.delete(key)
        self.keys.commit()
        return len(keys)

    def _name(self, prefix: str) -> str:
        """Generate a name for a lease or session."""
        while True:
            self._named += 1
            name = f"{prefix}{self._named}"
            if name not in self.leases.leases:  # a client may have chosen this name
                return name

    def _lease_as_json(self, lease: str, clock_us: int) -> Json:
        state = self.leases.leases[lease]
        if not self._cost.charge(sum(map(len, state.keys)), len(state.keys)):
            return None
        left_us = max(0, self.leases.deadlines.at_us(lease) - clock_us)
        return {
            "lease": lease,
            "ttl_ms": state.ttl_us // _US_PER_MS,
            "left_ms": left_us // _US_PER_MS,
            "keys": sorted(state.keys),
        }

    # -- reads -------------------------------------------------------------------------------------

    def query(self, command: Query, clock_us: int = 0) -> Response:
        """Read the current state. The caller must ensure that this state is recent enough."""
        cost = self._cost = Cost(raw=self.raw_replies)
        answer = self._query(command, clock_us)
        return OverLimit(cost.exceeded) if cost.exceeded else answer

    def _query(self, command: Query, clock_us: int) -> Response:
        match command:
            case Get() | Range():
                # A single key is always served, and a range with `detail` is cut to a bounded size (a *page*). So only
                # a plain range is charged against the limits.
                value, mod_revision = self._read(
                    command, charged=isinstance(command, Range) and not command.detail
                )
                return Done(value, mod_revision, self.keys.revision)
            case LeaseInfo(lease):
                if lease not in self.leases.leases:
                    return Expired("lease", lease)
                value = self._lease_as_json(lease, max(self.clock_us, clock_us))
                return Done(value, revision=self.keys.revision)
            case Leases():
                return Done(sorted(self.leases.leases), revision=self.keys.revision)

    def _read(self, command: Get | Range, *, charged: bool = True) -> tuple[Json, int]:
        """Return the value of a read, and the key's `mod_revision` (0 for a range or an absent key).

        If `charged`, the read counts against the request's limits. Beyond a limit the value is None.
        """
        cost = self._cost
        if cost.exceeded:
            return None, 0
        if isinstance(command, Get):
            record = self.keys.get(command.key)
            if record is None or (charged and not cost.charge(_read_bytes(command.key, record))):
                return None, 0
            value = as_json(command.key, record, cost.load) if command.detail else cost.load(record.value)
            return value, record.mod_revision
        in_range = islice(
            self.keys.between(command.start, command.end), max(0, min(command.limit, RANGE_MAX))
        )
        page = page_of(in_range) if command.detail else list(in_range)
        if charged and not all(cost.charge(_read_bytes(key, record)) for key, record in page):
            return None, 0
        if not command.detail:
            return [[key, cost.load(record.value)] for key, record in page], 0
        records = [as_json(key, record, cost.load) for key, record in page]
        return {
            "records": records,
            "more": self.keys.count_between(command.start, command.end) > len(page),
        }, 0

    def events(self, watch: Watch, after: int) -> Done | Compacted:
        """Return a watch's events after a revision, and the revision up to which they are complete."""
        if after < self.keys.compacted:
            return Compacted(self.keys.compacted)
        load = Cost(raw=self.raw_replies).load
        events, complete_to = self.keys.events(
            watch.key, watch.end, after, max(1, min(watch.limit, RANGE_MAX)), load
        )
        return Done({"revision": complete_to, "events": events}, revision=self.keys.revision)

    def value_of(self, key: str) -> Json:
        """Return the value of a key, or None if it is absent; for tests and inspection."""
        return parse(self.keys.text(key))

    # -- snapshots and digests ---------------------------------------------------------------------

    def snapshot(self, step_bytes: int) -> Iterator[bytes]:
        """Return the `pieces` of a snapshot that replaces the log so far."""
        self.has_used_own_limits = False
        return self.pieces(step_bytes)

    def pieces(self, step_bytes: int) -> Iterator[bytes]:
        """Capture the whole state, and return its JSON in pieces of about `step_bytes`, which are encoded on demand.

        Without the sessions, a retry after a restore would be applied twice. A large state has a line for each batch
        of records or events, so that `load` can find them without parsing:

            {"keys":[9,0,[
            ["a",1,1,1,1,""],["b",2,2,2,1,""]
            ,["c",3,3,3,1,""]
            ],[
            ["c",3,3,3,1,""]
            ]],"sessions":...}
        """
        if self.keys.fits_one_step(step_bytes):
            return iter([_encode(self._stored(self.keys.stored()))])
        outline = _encode(self._stored(StoredKeys(self.keys.revision, self.keys.compacted, [], [])))
        head, _, tail = outline.partition(_BETWEEN_LISTS)
        records, events = self.keys.batches(step_bytes)
        return chain([head], _lines(records), [b"\n" + _BETWEEN_LISTS], _lines(events), [b"\n" + tail])

    def _stored(self, keys: StoredKeys) -> _State:
        sessions, leases = self.sessions.stored(), self.leases.stored()
        return _State(keys, sessions, leases, self.clock_us, self._named, self.table_limits)

    def load(self, data: bytes, previous: KeyValue) -> Iterator[None]:
        """Fill this new state machine from a snapshot, and yield after each batch. It is to replace `previous`.

        Raises:
            BadSnapshot: the data cannot be decoded.
        """
        head_end, tail_start = data.find(b"\n"), data.rfind(b"\n")
        outline = data if head_end < 0 else data[:head_end] + _BETWEEN_LISTS + data[tail_start:]
        state: _State = _decoded(_decode_state, outline)
        if state.table_limits is not None:
            self._adopt_limits(state.table_limits)
        self.keys.revision, self.keys.compacted = state.keys.revision, state.keys.compacted
        self.sessions.restore(state.sessions)
        self.leases.restore(state.leases)
        self.clock_us, self._named = state.clock_us, state.named
        self._load_records(state.keys.records, previous)
        self.keys.load_events(state.keys.events)
        has_passed_records = False
        end = head_end
        while end < tail_start:
            start, end = end + 1, data.find(b"\n", end + 1)
            line = data[start:end].removeprefix(b",")
            if line == _BETWEEN_LISTS:
                has_passed_records = True
            elif has_passed_records:
                self.keys.load_events(_decoded(_decode_batch, b"[%b]" % line))
            else:
                self._load_records(_decoded(_decode_batch, b"[%b]" % line), previous)
            yield

    def _load_records(self, batch: list[StoredRecord], previous: KeyValue) -> None:
        self.keys.load_records(batch, previous.keys)
        for record in batch:  # a stored lease does not list its keys
            if record.lease:
                self.leases.move(record.key, "", record.lease)

    def restore(self, loaded: KeyValue) -> None:
        """Replace the state with that of a machine that has loaded a snapshot."""
        self.keys, self.sessions, self.leases = loaded.keys, loaded.sessions, loaded.leases
        self.clock_us, self._named, self.table_limits = loaded.clock_us, loaded._named, loaded.table_limits

    def start_new_history(self, revision: int) -> None:
        """Continue with a revision above any that the lost part of the old history can have had.

        A watch from before is then told that it has missed changes. Generated names do not repeat either.
        """
        self.keys.forget_events()
        self.keys.revision = self.keys.compacted = self._named = revision

    def parts(self) -> dict[str, Any]:
        """Return the whole state as named parts, which are equal on nodes that have applied the same log."""
        keys = self.keys.stored()
        return {
            "keys": sorted(keys.records, key=lambda record: record.key),
            "changes kept for watches": [keys.revision, keys.compacted, keys.events],
            "sessions": self.sessions.fingerprint(),
            "leases": sorted(self.leases.stored(), key=lambda lease: lease.name),
            "clock": self.clock_us,
            "names given out": self._named,
        }

    def digest(self) -> str:
        """Return a hash of the whole state."""
        return hashlib.blake2b(canonical(self.parts()), digest_size=16).hexdigest()


_HANDLERS: Mapping[type, str] = {
    Delete: "_on_delete",
    Txn: "_on_txn",
    If: "_on_if",
    Grant: "_on_grant",
    KeepAlive: "_on_keep_alive",
    Revoke: "_on_revoke",
    OpenSession: "_on_open_session",
    CloseSession: "_on_close_session",
}

#: Whether the conditions of an `If` held, and the commands of the chosen branch. A nested `If` is a `_Decided` too.
_Decided = tuple[bool, list[Any]]


def _lines(batches: Iterator[list[StoredRecord]]) -> Iterator[bytes]:
    """Encode the members of a JSON array, without its brackets, with a line for each batch."""
    start = b"\n"
    for batch in batches:
        yield start + memoryview(_encode(batch))[1:-1]
        start = b"\n,"


def _decoded(decode: Callable[[bytes], Any], text: bytes) -> Any:
    try:
        return decode(text)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadSnapshot(f"the snapshot holds no state of the store ({error})") from None


def _read_bytes(key: str, record: Record) -> int:
    return limits.name_bytes(key) + record_bytes(record)


def _appended(current: bytes, values: list[bytes]) -> bytes:
    """Append to a JSON list without parsing it; any other value counts as an empty list.

    >>> _appended(b"[1]", [b"2", b"3"]), _appended(b"[]", [b"2"]), _appended(b"7", [b"2"])
    (b'[1,2,3]', b'[2]', b'[2]')
    """
    if current.startswith(b"[") and current != b"[]":
        return b"".join((memoryview(current)[:-1], b",", b",".join(values), b"]"))
    return b"[%b]" % b",".join(values)


def _leases_of(decided: _Decided) -> Iterable[str]:
    for command in decided[1]:
        if isinstance(command, tuple):
            yield from _leases_of(command)
        elif isinstance(command, Put) and command.lease:
            yield command.lease


def _related(actual: Any, relation: str, operand: Any) -> bool:
    return bool(_RELATIONS[relation](actual, operand))


_RELATIONS: Mapping[str, Any] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
    "<=": operator.le,
    ">=": operator.ge,
}
