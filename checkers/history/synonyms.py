"""Translates alternative names and result conventions into those that a model or checker expects.

Histories from other tools may say ``incr`` where a model says ``add``, or return ``""`` for an absent key. As in
Jepsen, `f` is the name of an operation. A *final read* is a read made at the end of a test, after the system had time
to converge (`Op.final`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from functools import lru_cache

from msgspec.structs import replace

from splitbrain.checkers.history import DELETE_RANGE, READS, SCAN, WRITES, History
from splitbrain.checkers.history.calls import calls_of, completed_steps, with_values
from splitbrain.checkers.history.scans import RANGE_DELETES, SCAN_NAMES

#: Operations whose result only reports whether they took effect.
ACKNOWLEDGED = WRITES | {"cas", "enqueue", "enq", "offer", "push", "release", "unlock"}
#: Operations for which the result ``false`` means that they did not take effect.
REFUSABLE = ACKNOWLEDGED | {"append", "acquire", "lock", "txn"}
#: Operations that take an element out of a queue or stack, and those that remove a key or a given element.
TAKES = frozenset({"dequeue", "deq", "poll", "take", "pop"})
REMOVALS = frozenset({"delete", "del", "remove"})
#: Operations that return a value, or null if there is none.
LOOKUPS = READS | TAKES | {"peek"}
BEGIN, COMMIT, ROLLBACK = CONTROLS = "begin", "commit", "rollback"
#: The operations that may stand in a transaction or beside one, each with the name of its step.
STATEMENTS: Mapping[str, str] = {
    **dict.fromkeys((*READS, "r"), "r"),
    **dict.fromkeys((*WRITES, "w", "set"), "w"),
    **dict.fromkeys(REMOVALS, "delete"),
    **dict.fromkeys(SCAN_NAMES, SCAN),
    **dict.fromkeys(RANGE_DELETES, DELETE_RANGE),
    "append": "append",
    "cas": "cas",
}
#: Alternative names that mean the same to every model, each mapped to the usual name.
SPELLINGS: Mapping[str, str] = {
    "lock": "acquire",
    "unlock": "release",
    **dict.fromkeys(("offer", "enq"), "enqueue"),
    "deq": "dequeue",
    **dict.fromkeys(("len", "length"), "size"),
    "del": "delete",
    "read-init": "read",
    **dict.fromkeys(("increment", "incr", "inc", "incrby"), "add"),
    **dict.fromkeys(("decrement", "decr", "dec", "decrby"), "subtract"),
    "contains?": "contains",
}
#: For a name that a model does not know, the names to try instead, in order.
_SYNONYMS = {
    **{name: (usual,) for name, usual in SPELLINGS.items()},
    **dict.fromkeys(("poll", "take", "pop"), ("dequeue",)),
    "get": ("read", "dequeue"),
    "read": ("get",),
    "put": ("write", "enqueue"),
    "set": ("write",),
    **dict.fromkeys(("add", "push"), ("enqueue",)),
    "insert": ("add",),
    "delete": ("remove",),
    "remove": ("delete",),
}
#: The name that final reads get, for a checker that treats them as an operation of their own.
FINAL_READ = "final-read"


@lru_cache(1 << 10)
def is_locking_read(f: str) -> bool:
    """Whether the name of a statement says that it reads a row and locks it.

    >>> [is_locking_read(f) for f in ("select_for_update", "SELECT FOR SHARE", "getForUpdate", "update")]
    [True, True, True, False]
    """
    letters = re.sub("[^a-z]", "", f.lower())
    lock = "for(?:nokey)?update|forshare|lockinsharemode|(?:with)?(?:upd)?lock(?:ed)?"
    pattern = f"(?:select|read|get)(?:{lock})(?:nowait)?|forupdate|lock(?:ing|ed)(?:select|read|get)"
    return re.fullmatch(pattern, letters) is not None


def synonym_in(known: Collection[str], f: str) -> str | None:
    """Return the name in `known` for the operation `f`, or None if there is none.

    >>> synonym_in({"get", "put", "delete"}, "remove"), synonym_in({"enqueue", "dequeue"}, "put")
    ('delete', 'enqueue')
    """
    # ``insert`` means ``add`` only for a set, which is recognized by its ``remove``. A counter has an ``add`` too.
    if f == "insert" and f not in known and "remove" not in known:
        return None
    return next((name for name in (f, *_SYNONYMS.get(f, ())) if name in known), None)


def in_terms_of(history: History, known: Collection[str], fs: Collection[str]) -> History:
    """Translate a history's operation names `fs` into `known`, the names that a model or checker understands.

    If `known` includes `FINAL_READ`, final reads are also renamed to that.
    """
    new_names = {f: name for f in fs if f not in known and (name := synonym_in(known, f))}
    if FINAL_READ in known and any(op.final for op in history.samples):
        # Translate the other names first, so that a final ``get`` has become a ``read``.
        return _with_final_reads(in_terms_of(history, set(known) - {FINAL_READ}, fs))
    if not new_names:
        return history
    return history.with_lines(
        [replace(op, f=new_names[op.f]) if op.f in new_names else op for op in history.lines]
    )


def _with_final_reads(history: History) -> History:
    """Rename final reads to `FINAL_READ`. The invocation's flag decides, since a completion need not repeat it."""
    is_final: dict[int | str, bool] = {}
    lines = []
    for op in history.lines:
        if op.type == "invoke":
            is_final[op.process] = op.final and op.f == "read"
        lines.append(replace(op, f=FINAL_READ) if op.f == "read" and is_final.get(op.process) else op)
    return history.with_lines(lines)


def with_invoked_writes(history: History) -> History:
    """Add to each ``ok`` transaction the invoked writes that its completion leaves out."""
    # `completed_steps` returns the recorded result itself if nothing is missing.
    values = {
        call.ret: steps
        for call in calls_of(history)
        if call.status == "ok" and (steps := completed_steps(call)) is not call.result
    }
    return with_values(history, values)


def empty_as_absent(history: History) -> History:
    """Read ``""`` as an absent key, as Go returns it, if it is never written and no read returns null."""
    read_values = [op.value for op in history.samples if op.type == "ok" and op.f in READS]
    if "" not in read_values or None in read_values or history.initial is not None:
        return history
    written_values = (
        op.value for op in history.lines if op.type == "invoke" and op.f in {"put", "write", "cas"}
    )
    if any(value == "" or (isinstance(value, list) and "" in value) for value in written_values):
        return history
    lines = [replace(op, value=None) if op.f in READS and op.value == "" else op for op in history.lines]
    translated = history.with_lines(lines)
    translated.notes = (
        *history.notes,
        (
            "a read of the empty string was taken to mean that the key is absent, because no operation "
            "writes an empty string"
        ),
    )
    return translated
