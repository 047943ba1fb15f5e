"""Check the revisions of a store with one global revision counter, such as etcd, against real time.

Every change increments the revision, and each response carries one, so operations on different keys can be compared. A
lost write shows as soon as anything else is written, because its revision is reused. Two simultaneous leaders also give
one revision to different changes. The anomalies are:

    repeated     two changes have the same revision
    backwards    an operation began after another had ended, and got a lower revision; or the same one, although it made
                 a change

A read reports either the store's revision or that of its key's last change (`mod_revision` in etcd). Only the former
can be compared across keys. So by default a read is compared only within its key, and with `reads=store` with all keys.
A scan is a read of each key that it lists.

A response without a revision is ignored. An operation that may have changed nothing, such as a dequeue from an empty
queue, counts as a read.

>>> from splitbrain.checkers import History, Op
>>> lines = [Op(i, i, 0, ("invoke", "ok")[i % 2], "add", value=i // 2, revision=(None, 7)[i % 2]) for i in range(2, 6)]
>>> check_revisions(History.of(lines)).evidence[0]
'repeated (1): operation [4..5] of process 0 created revision 7, and so did operation [2..3] of process 0'
"""

from __future__ import annotations

from array import array
from collections.abc import Hashable, Iterator
from heapq import heappop, heappush
from typing import Any

from splitbrain.checkers.compiled.pairing import READ, WRITE
from splitbrain.checkers.compiled.revision_order import revisions_rise
from splitbrain.checkers.history import READS, SCAN, CheckerCallError, History, HistoryError
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.history.events import Events, pairs_of
from splitbrain.checkers.history.scans import as_scans, parse_scan
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings

NAME = "revisions"
ALL = ()  # stands for all keys in `_with_highest_predecessor`, where the 1-tuple (key,) stands for one key
#: Operations that change something whenever they succeed, unless they write null or add 0.
CHANGING = frozenset({
    "write", "put", "cas", "add", "append", "insert", "enqueue", "transfer", "generate", "acquire", "release",
})  # fmt: skip
#: Operations that change something only if they return an element.
TAKING = frozenset({"dequeue", "drain"})
#: Operations after which a key may be absent again, and so report the revision 0.
DELETING = frozenset({*REMOVALS, "txn"})


def check_revisions(history: History, *, reads: str = "key") -> Verdict:
    """Check that revisions are unique, and increase in real-time order.

    Args:
        history: the history to check.
        reads: `store` if a read reports the revision of the whole store, `key` if it may report that of its key.

    Raises:
        HistoryError: the history is malformed.
        CheckerCallError: `reads` is something else.
    """
    if reads not in ("key", "store"):
        raise CheckerCallError(f"option reads of checker {NAME} is {reads!r}; give key or store")
    if verdict := _pass_on_columns(history, by_key=reads == "key"):
        return verdict
    calls = calls_of(as_scans(history))
    with_revision = [call for call in calls if call.status == "ok" and call.complete.revision is not None]
    if reads == "key" and any(call.f in DELETING for call in calls):
        with_revision = [call for call in with_revision if not _finds_absent_key(call)] or with_revision
    findings = Findings()
    created_by: dict[int, Call] = {}
    for call, predecessor in _with_highest_predecessor(with_revision, by_key=reads == "key"):
        revision, is_change = _revision(call), _is_change(call)
        if is_change and created_by.setdefault(revision, call) is not call:
            message = (
                f"{_describe(call)} created revision {revision}, and so did {_describe(created_by[revision])}"
            )
            findings.add("repeated", call.complete.index, message, proof=[created_by[revision]])
        # A change must be higher by at least 1.
        elif predecessor and revision < _revision(predecessor) + (1 if is_change else 0):
            verb = "created" if is_change else "saw"
            predecessor_text = (
                f"{_describe(predecessor)} had already returned revision {_revision(predecessor)}"
            )
            message = f"{_describe(call)} {verb} revision {revision}, after {predecessor_text}"
            findings.add("backwards", call.complete.index, message, proof=[predecessor])
    cause = "" if with_revision else "no response has a revision: there is nothing to check"
    return findings.verdict(NAME, len(calls), len({hashable(call.key) for call in calls}), cause)


def _pass_on_columns(history: History, *, by_key: bool) -> Verdict | None:
    """Return the pass of a history of registers whose events are in columns; None if the full check is needed."""
    lines = history.lines
    pairs = (
        pairs_of(history, needs_indexes=False) if isinstance(lines, Events) and lines.has_all_fields else None
    )
    if pairs is None:
        return None
    form_by_name = dict.fromkeys(CHANGING, WRITE) | dict.fromkeys(READS | REMOVALS, READ)
    words = pairs.table.words
    forms = array("q", (form_by_name.get(words.text(word), -1) for word in range(words.starts.size - 1)))
    if not revisions_rise(pairs, forms, by_key, by_key and not DELETING.isdisjoint(history.client_fs())):
        return None
    return Findings().verdict(NAME, pairs.invocation.size, len(pairs.key_codes()), "")


def _with_highest_predecessor(calls: list[Call], *, by_key: bool) -> Iterator[tuple[Call, Call | None]]:
    """Yield each operation with the one that has the highest revision among those that ended before it began.

    Args:
        calls: successful operations, in order of invocation.
        by_key: whether a read is compared only with operations on its own key.
    """
    # A heap of (completion time, index) of the calls not yet counted in `highest`.
    pending: list[tuple[int, int]] = []
    # For each key and for `ALL`, the completed call with the highest revision.
    highest: dict[Hashable, Call] = {}
    for index, call in enumerate(calls):
        while pending and pending[0][0] < call.call:
            completed = calls[heappop(pending)[1]]
            # A scan may report the store's revision, which says nothing about that of a key.
            for scope in (ALL,) if completed.f == SCAN else (ALL, (hashable(completed.key),)):
                if scope not in highest or _revision(completed) > _revision(highest[scope]):
                    highest[scope] = completed
        scopes = [(key,) for key in _keys_read(call)] if by_key and not _is_change(call) else [ALL]
        yield call, max((highest[scope] for scope in scopes if scope in highest), key=_revision, default=None)
        assert call.ret is not None, "it has been answered"
        heappush(pending, (call.ret, index))


def _keys_read(call: Call) -> list[Hashable]:
    if call.f != SCAN:
        return [hashable(call.key)]
    try:
        listed = parse_scan(call.invoke, call.complete).listed
    except HistoryError:  # a user's workload may have scans of its own
        return []
    return [key for key, value in listed.items() if value is not None]


def _revision(call: Call) -> int:
    revision = call.complete.revision
    assert revision is not None, "only those that tell one are compared"
    return revision


def _finds_absent_key(call: Call) -> bool:
    return _revision(call) == 0 and not call.result and not _is_change(call)


def _is_change(call: Call) -> bool:
    """Whether the operation certainly changed the store."""
    if call.f in TAKING:
        return bool(call.result)
    if call.f == "txn" and isinstance(call.argument, list | tuple):
        return any(_is_write_step(step) for step in call.argument)
    return call.f in CHANGING and (call.f not in ("write", "put", "add") or call.argument not in (None, 0))


def _is_write_step(micro_operation: Any) -> bool:
    return (
        isinstance(micro_operation, list | tuple)
        and len(micro_operation) == 3
        and micro_operation[0] in ("w", "append")
        and micro_operation[2] is not None
    )


def _describe(call: Call) -> str:
    return f"operation {call.span} of process {call.process}"
