"""Check the revisions of a store with one global revision counter, such as etcd, against real time.

Every change increments the revision, and each response carries one, so operations on different keys can be compared. A
lost write shows as soon as anything else is written, because its revision is reused. Two simultaneous leaders also give
one revision to different changes. The anomalies are:

    repeated     two changes have the same revision
    backwards    an operation began after another had ended, and got a lower revision; or the same one, although it made
                 a change

A read reports either the store's revision or that of its key's last change (`mod_revision` in etcd). Only the former
can be compared across keys, which `reads=store` enables.

A response without a revision is ignored. An operation that may have changed nothing, such as a dequeue from an empty
queue, counts as a read.

>>> from splitbrain.checkers import History, Op
>>> lines = [Op(i, i, 0, ("invoke", "ok")[i % 2], "add", value=i // 2, revision=(None, 7)[i % 2]) for i in range(2, 6)]
>>> check_revisions(History.of(lines)).evidence[0]
'repeated (1): operation [4..5] of process 0 created revision 7, and so did operation [2..3] of process 0'
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from heapq import heappop, heappush
from typing import Any

from splitbrain.checkers.history import CheckerCallError, History
from splitbrain.checkers.history.calls import Call, calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings

NAME = "revisions"
ALL = ()  # the scope of all keys; the scope of one key is a 1-tuple
#: Operations that change something whenever they succeed, unless they write null or add 0.
CHANGING = frozenset({
    "write", "put", "cas", "add", "append", "insert", "enqueue", "transfer", "generate", "acquire", "release",
})  # fmt: skip
TAKING = frozenset({"dequeue", "drain"})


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
    calls = calls_of(history)
    with_revision = [call for call in calls if call.status == "ok" and call.complete.revision is not None]
    findings = Findings()
    created_by: dict[int, Call] = {}
    for call, before in _with_highest_predecessor(with_revision, by_key=reads == "key"):
        revision, changes = _revision(call), _changes(call)
        if changes and created_by.setdefault(revision, call) is not call:
            message = (
                f"{_describe(call)} created revision {revision}, and so did {_describe(created_by[revision])}"
            )
            findings.add("repeated", call.complete.index, message, proof=[created_by[revision]])
        elif before and revision < _revision(before) + changes:
            verb = "created" if changes else "saw"
            known = f"{_describe(before)} had already returned revision {_revision(before)}"
            message = f"{_describe(call)} {verb} revision {revision}, after {known}"
            findings.add("backwards", call.complete.index, message, proof=[before])
    cause = "" if with_revision else "no response has a revision: there is nothing to check"
    return findings.verdict(NAME, len(calls), len({hashable(call.key) for call in calls}), cause)


def _with_highest_predecessor(calls: list[Call], *, by_key: bool) -> Iterator[tuple[Call, Call | None]]:
    """Yield each operation with the one that has the highest revision among those that ended before it began.

    Args:
        calls: successful operations, in order of invocation.
        by_key: whether a read is compared only with operations on its own key.
    """
    ended: list[tuple[int, int]] = []
    highest: dict[Hashable, Call] = {}
    for index, call in enumerate(calls):
        while ended and ended[0][0] < call.call:
            last = calls[heappop(ended)[1]]
            for scope in (ALL, (hashable(last.key),)):
                if scope not in highest or _revision(last) > _revision(highest[scope]):
                    highest[scope] = last
        yield call, highest.get((hashable(call.key),) if by_key and not _changes(call) else ALL)
        assert call.ret is not None, "it has been answered"
        heappush(ended, (call.ret, index))


def _revision(call: Call) -> int:
    revision = call.complete.revision
    assert revision is not None, "only those that tell one are compared"
    return revision


def _changes(call: Call) -> bool:
    """Whether the operation certainly changed the store."""
    if call.f in TAKING:
        return bool(call.result)
    if call.f == "txn" and isinstance(call.argument, list | tuple):
        return any(_writes(step) for step in call.argument)
    return call.f in CHANGING and (call.f not in ("write", "put", "add") or call.argument not in (None, 0))


def _writes(micro: Any) -> bool:
    return (
        isinstance(micro, list | tuple)
        and len(micro) == 3
        and micro[0] in ("w", "append")
        and micro[2] is not None
    )


def _describe(call: Call) -> str:
    return f"operation {call.span} of process {call.process}"
