"""Translates alternative names and result conventions into those that a model or checker expects."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, History
from splitbrain.checkers.history.calls import calls_of, completed_steps

#: Operations whose result only reports whether they took effect.
ACKNOWLEDGED = WRITES | {"cas", "enqueue", "enq", "offer", "push", "release", "unlock"}
#: Operations for which the result ``false`` means that they did not take effect.
REFUSABLE = ACKNOWLEDGED | {"append", "acquire", "lock", "txn"}
#: Operations that take an element out of a queue or stack, and those that remove a key or a given element.
TAKES = frozenset({"dequeue", "deq", "poll", "take", "pop"})
REMOVALS = frozenset({"delete", "del", "remove"})
#: Names that mean the same to every model.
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
#: For a name that a model lacks, the names that it may have for that operation.
_SYNONYMS = {
    **{name: (usual,) for name, usual in SPELLINGS.items()},
    **dict.fromkeys(("poll", "take"), ("dequeue",)),
    "get": ("read",),
    "read": ("get",),
    "put": ("write", "enqueue"),
    "set": ("write",),
    "add": ("enqueue",),
    "insert": ("add",),
    "delete": ("remove",),
    "remove": ("delete",),
}
FINAL_READ = "final-read"


def synonym_in(known: Collection[str], f: str) -> str | None:
    """Return the name in `known` for the operation `f`, or None if there is none.

    >>> synonym_in({"get", "put", "delete"}, "remove"), synonym_in({"enqueue", "dequeue"}, "put")
    ('delete', 'enqueue')
    """
    if f == "insert" and f not in known and "remove" not in known:  # a counter's add is no insertion
        return None
    return next((name for name in (f, *_SYNONYMS.get(f, ())) if name in known), None)


def in_terms_of(history: History, known: Collection[str], fs: Collection[str]) -> History:
    """Rename the operations `fs` of a history to the names in `known`, and mark final reads if those are known."""
    names = {f: name for f in fs if f not in known and (name := synonym_in(known, f))}
    if FINAL_READ in known and any(op.final for op in history.samples):
        return _with_final_reads(in_terms_of(history, set(known) - {FINAL_READ}, fs))
    if not names:
        return history
    return history.with_lines([replace(op, f=names[op.f]) if op.f in names else op for op in history.lines])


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
    completed = {
        call.complete.index: steps
        for call in calls_of(history)
        if call.status == "ok" and (steps := completed_steps(call)) is not call.result
    }
    if not completed:
        return history
    return history.with_lines(
        [
            replace(op, value=completed[op.index]) if op.type == "ok" and op.index in completed else op
            for op in history.lines
        ]
    )


def empty_as_absent(history: History) -> History:
    """Read ``""`` as an absent key, as Go returns it, if it is never written and no read returns null."""
    reads = [op.value for op in history.samples if op.type == "ok" and op.f in READS]
    if "" not in reads or None in reads or history.initial is not None:
        return history
    writes = (op.value for op in history.lines if op.type == "invoke" and op.f in {"put", "write", "cas"})
    if any(value == "" or (isinstance(value, list) and "" in value) for value in writes):
        return history
    lines = [replace(op, value=None) if op.f in READS and op.value == "" else op for op in history.lines]
    other = history.with_lines(lines)
    other.notes = (
        *history.notes,
        (
            "a read of the empty string was taken to mean that the key is absent, because no operation "
            "writes an empty string"
        ),
    )
    return other
