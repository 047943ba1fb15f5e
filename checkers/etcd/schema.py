"""The records of etcd's robustness reports, with the field names that the reports use.

Every field is declared here, and an undeclared one is an error, so nothing in a report is dropped unnoticed. A field
that older reports lack has a default that means "not recorded".

A *revision* is etcd's counter of changes to the store. A key's *modification revision* is that of its last change, and
its *version* counts its puts since it was created. Revoking a *lease* deletes the keys that are attached to it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Literal

import msgspec

from splitbrain.checkers.history import History

#: The name of the checker, and the name of the model that selects this checker for a report.
CHECKER, MODEL = "etcd", "revision-kv"
#: The name (f) that an operation has in a history, for each type of request.
OPERATIONS = {
    "range": "range",
    "txn": "txn",
    "leaseGrant": "lease-grant",
    "leaseRevoke": "lease-revoke",
    "compact": "compact",
    "defragment": "defragment",
}
WATCH = "watch"
#: The types of a transaction's commands; a range is a read.
PUT, DELETE, RANGE = "put-operation", "delete-operation", "range-operation"
#: An empty store has this revision.
FIRST_REVISION = 1
#: Reports replace a value of this many bytes or more by its 32-bit FNV-1a hash, except in some requests.
_HASHED_BYTES = 20
_FNV_OFFSET, _FNV_PRIME = 0x811C9DC5, 0x01000193

#: A short value, or the hash of a long one.
Content = str | int


class _Record(msgspec.Struct, rename="pascal", forbid_unknown_fields=True, omit_defaults=True, frozen=True):
    """Base of all records."""


class Value(_Record, frozen=True):
    """A value or its hash."""

    value: str = ""
    hash: int = 0

    @property
    def content(self) -> Content:
        """The value as it is compared: the text if it is short, and otherwise its hash, as a report would store it."""
        if self.hash:
            return self.hash
        data = self.value.encode(errors="surrogatepass")
        if len(data) < _HASHED_BYTES:
            return self.value
        digest = _FNV_OFFSET
        for byte in data:
            digest = (digest ^ byte) * _FNV_PRIME & 0xFFFFFFFF
        return digest


class KeyValue(_Record, frozen=True):
    """A key as a read or a watch returned it. A revision or version of 0 was not recorded."""

    key: str = ""
    value: Value = Value()
    mod_revision: int = 0
    version: int = 0


class Range(_Record, frozen=True):
    """A read of the key `start`, or of the keys from `start` up to `end`, at `revision` if that is positive."""

    start: str = ""
    end: str = ""
    limit: int = 0
    keys_only: bool = False
    revision: int = 0


class Put(_Record, frozen=True):
    """A write, which attaches the key to the lease unless that is 0."""

    key: str = ""
    value: Value = Value()
    lease: int = msgspec.field(default=0, name="LeaseID")


class Delete(_Record, frozen=True):
    """A deletion of one key."""

    key: str = ""


class Command(_Record, frozen=True):
    """One step of a transaction; `type` says which of the other fields applies."""

    type: Literal["put-operation", "delete-operation", "range-operation"]
    range: Range = Range()
    put: Put = Put()
    delete: Delete = Delete()


class Condition(_Record, frozen=True):
    """A comparison of a key's version, if one is expected, or else of its modification revision."""

    key: str
    expected_revision: int = 0
    expected_version: int = 0


class Txn(_Record, frozen=True):
    """A transaction. Plain puts and deletes are recorded as transactions too."""

    conditions: list[Condition] | None = None
    operations_on_success: list[Command] | None = None
    operations_on_failure: list[Command] | None = None

    def branch(self, *, is_failure: bool) -> list[Command]:
        """Return the commands that run if the conditions fail, or if they hold."""
        return (self.operations_on_failure if is_failure else self.operations_on_success) or []

    def written_keys(self) -> Iterator[str]:
        """Yield the keys that either branch puts or deletes."""
        for command in (*self.branch(is_failure=False), *self.branch(is_failure=True)):
            if command.type != RANGE:
                yield command.put.key if command.type == PUT else command.delete.key


class Lease(_Record, frozen=True):
    """The lease that is granted or revoked."""

    id: int = msgspec.field(default=0, name="LeaseID")


class Compact(_Record, frozen=True):
    """A compaction, after which earlier revisions cannot be read."""

    revision: int = 0


class Empty(_Record, frozen=True):
    """A request or response without content."""


class Request(_Record, frozen=True):
    """A client's request; `type` says which of the other fields applies."""

    type: Literal["range", "txn", "leaseGrant", "leaseRevoke", "compact", "defragment"]
    range: Range | None = None
    txn: Txn | None = None
    lease_grant: Lease | None = None
    lease_revoke: Lease | None = None
    compact: Compact | None = None
    defragment: Empty | None = None


class Result(_Record, frozen=True):
    """The result of a read or of one command."""

    kvs: list[KeyValue] | None = msgspec.field(default=None, name="KVs")
    count: int | None = None
    deleted: int = 0


class TxnResult(_Record, frozen=True):
    """Which branch of a transaction ran, and its results."""

    failure: bool = False
    results: list[Result] | None = None


class Response(_Record, frozen=True):
    """etcd's response. With `error` the outcome is unknown; `client_error` is a definite rejection."""

    range: Result | None = None
    txn: TxnResult | None = None
    lease_grant: Lease | None = None
    lease_revoke: Empty | None = None
    compact: Empty | None = None
    defragment: Empty | None = None
    revision: int = 0
    error: str = ""
    client_error: str = ""
    partial_response: bool = False
    persisted: bool = False
    persisted_revision: int = 0
    member: str = msgspec.field(default="", name="member-id")


class OperationRecord(_Record, frozen=True):
    """A record of ``operations.json``. `metadata` repeats the output for etcd's own visualization."""

    input: Request
    call: int
    output: Response
    returned: int = msgspec.field(name="Return")
    client_id: int = 0
    metadata: Any = None


class WatchRequest(_Record, frozen=True):
    """A watch on a key or a prefix, from `revision` on, or from the current revision if that is 0."""

    key: str = ""
    revision: int = 0
    with_prefix: bool = False
    with_progress_notify: bool = False
    with_prev_kv: bool = msgspec.field(default=False, name="WithPrevKV")

    def matches(self, key: str) -> bool:
        """Whether the watch covers that key."""
        return key.startswith(self.key) if self.with_prefix else key == self.key


class WatchEvent(_Record, frozen=True):
    """A change as a watch delivered it."""

    type: Literal["put-operation", "delete-operation"]
    key: str
    revision: int
    value: Value = Value()
    is_create: bool | None = None
    prev_value: KeyValue | None = None


class WatchResponse(_Record, frozen=True):
    """A batch of events, a progress notification, or an error."""

    events: list[WatchEvent] | None = None
    is_progress_notify: bool = False
    revision: int = 0
    time: int = 0
    error: str = ""


class WatchRecord(_Record, frozen=True):
    """A record of ``watch.json``."""

    request: WatchRequest
    responses: list[WatchResponse] | None = None


def flaw_of(request: Request, response: Response) -> str | None:
    """Return why an operation cannot be checked, or None if it can."""
    attribute = {"leaseGrant": "lease_grant", "leaseRevoke": "lease_revoke"}.get(request.type, request.type)
    report_field = request.type[0].upper() + request.type[1:]
    if request.type != "defragment" and getattr(request, attribute) is None:
        return f"its Input has the Type {request.type} but no {report_field}"
    parts = (request.range, request.txn, request.lease_grant, request.lease_revoke, request.compact)
    # A request has exactly one of these parts, except a defragmentation, which has none.
    if sum(part is not None for part in parts) > (request.type != "defragment"):
        return f"its Input has the Type {request.type} and parts of another request"
    commands = (
        [*request.txn.branch(is_failure=False), *request.txn.branch(is_failure=True)] if request.txn else []
    )
    if any(command.range.revision > 0 for command in commands):
        return "it reads an old revision inside a transaction"
    return _response_flaw(request, response, report_field)


def _response_flaw(request: Request, response: Response, report_field: str) -> str | None:
    """Return why a response cannot be checked, or None. `report_field` is the request's type, capitalized."""
    if response.partial_response or response.persisted or response.persisted_revision:
        return "its Output is a partial response, which no client receives"
    if response.client_error:
        is_known = is_compacted(response) or "future rev" in response.client_error
        if not is_known or request.type not in {"range", "compact"}:
            return f"its ClientError {response.client_error[:80]!r} is unknown for a {request.type}"
    elif not response.error and request.type not in {"compact", "defragment"}:
        if request.type in {"range", "txn"} and getattr(response, request.type) is None:
            return f"its Output has neither an Error nor a {report_field}"
        if response.revision < FIRST_REVISION:
            return "its Output has neither an Error nor a Revision"
    return None


def is_compacted(response: Response) -> bool:
    """Whether etcd refused the request because the revision was compacted."""
    return "compacted" in response.client_error


def stands_for_checker(model: str, history: History) -> bool:
    """Whether the history is an etcd report and the model is `MODEL`, so that this checker should run instead."""
    return model == MODEL and any(call.name == CHECKER for call in history.checkers)
