"""Operations out of maps from names to values: JSON objects, EDN maps and rows of a table alike.

Rules of this module
    1. Names count without a colon and case, and with a blank or a hyphen for an underscore; those that are not of
       `checkers.history.Op` are for `checkers.interpret.extras`.
    2. Whole numbers may be written as programs for tables do: ``1.0``, ``"1"``.
    3. What is left out is put in where only one reading is possible: the ``f`` of transactions, the process where
       each completion fits one invocation only, and all invocations where there are completions alone.
       Everything else is an error that says what to add.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

import msgspec

from splitbrain.checkers.formats.positions import Position
from splitbrain.checkers.history import (
    READS,
    WRITES,
    History,
    HistoryError,
    NoHistoryError,
    Op,
    OpType,
    is_transaction,
)
from splitbrain.checkers.history.values import freeze, show

TYPES: dict[str, OpType] = {"invoke": "invoke", "ok": "ok", "fail": "fail", "info": "info"}
#: How an operation ended, in the words of other programs; after an error nobody knows.
OUTCOMES: dict[str, OpType] = {
    **TYPES,
    **dict.fromkeys(
        (
            "okay",
            "committed",
            "applied",
            "acknowledged",
            "acked",
            "success",
            "successful",
            "succeeded",
            "succeed",
            "done",
            "complete",
            "completed",
            "finished",
            "true",
        ),
        "ok",
    ),
    **dict.fromkeys(
        ("failed", "failure", "rejected", "refused", "denied", "aborted", "abort", "conflict", "false"),
        "fail",
    ),
    **dict.fromkeys(
        (
            "error",
            "timeout",
            "timed_out",
            "time_out",
            "timedout",
            "unknown",
            "indeterminate",
            "indeterminable",
            "ambiguous",
            "pending",
            "crashed",
            "crash",
            "cancelled",
            "canceled",
            "lost",
            "maybe",
            "exception",
        ),
        "info",
    ),
}
FIELDS = frozenset((*Op.__struct_fields__, "time"))
_WHOLE = ("index", "time_ns", "revision")
#: The process of an operation of which nobody said whose it is, until `with_processes` has looked at all of them.
_NOBODY = ""
ALONE = (
    "the history has no invoke events, so start times are unknown. Each operation is assumed to begin "
    "when its process finished the previous one. The check will miss most violations of real-time order"
)

TRANSACTIONS_ALONE = f"{ALONE}; transactions are checked with that limitation"
_SINGLE = frozenset({"r", "read", "w", "write", "append"})

#: Operations that put a value somewhere.
TAKE_VALUES = frozenset({"write", "put", "append", "add", "enqueue", "offer", "push"})

Record = Mapping[Any, Any]


def field_of(name: Any) -> str:
    """The name by rule 1."""
    return _normalize_name(name) if isinstance(name, str) else ""


@lru_cache(1 << 10)
def _normalize_name(name: str) -> str:
    plainly = name.strip().removeprefix(":").lower()
    return plainly if plainly.isalpha() else plainly.replace(" ", "_").replace("-", "_")


def plain(record: Record) -> dict[str, Any]:
    """The values of a record by their names in `Op`, by rule 1; what is written just so goes before."""
    fields = {name: value for name, value in record.items() if name in FIELDS}
    for name, value in record.items():
        if name not in FIELDS:
            fields.setdefault(field_of(name), value)
    return fields


def operation(fields: dict[str, Any], place: int, where: Position | str) -> Op:
    """The operation that the fields tell; its process may be missing (see `complete`).

    Args:
        fields: by their names in `Op`.
        place: its index where it has none.
        where: for messages, such as ``h.edn: line 3``.

    Raises:
        HistoryError: a field that is needed is missing, or is not what it should be.
    """
    kind = word_of(fields.get("type"))
    value, f, process = fields.get("value"), fields.get("f"), fields.get("process")
    if fields.get("result") is not None:
        value = _answered(fields, kind, where)
    if f is None and is_transaction(value):
        f = "txn"
    if kind is None or f is None:
        missing = "type" if kind is None else "f"
        what = NoHistoryError if place == 0 else HistoryError  # results of Jepsen are maps, too
        raise what(f"{where} has no :{missing}: each operation needs :process, :type and :f")
    if kind not in TYPES:
        kind = kind.lower()
    if kind not in TYPES:
        raise HistoryError(f"{where} has the type {kind!r}: use one of {', '.join(TYPES)}")
    whole = {name: _whole(fields.get(name), name, where) for name in _WHOLE}
    time = fields.get("time")
    error = fields.get("error")
    return Op(
        index=place if whole["index"] is None else whole["index"],
        time_ns=whole["time_ns"] or (time if type(time) is int else 0),
        process=_NOBODY if process is None else process_of(process),
        type=TYPES[kind],
        f=str(word_of(f)),
        key=fields.get("key"),
        value=value,
        error=None if error is None else str(error).removeprefix(":"),
        node=None if fields.get("node") is None else str(word_of(fields["node"])),
        revision=whole["revision"],
        final=fields.get("final") is True,
    )


def _answered(fields: dict[str, Any], kind: str | None, where: Position | str) -> Any:
    """The value of an operation that has a ``result``: that is the answer of a completion whose value has none.

    Raises:
        HistoryError: what is written stands there.
    """
    value, result, f = fields.get("value"), fields["result"], word_of(fields.get("f"))
    if str(result).strip().lower() in {"ok", "success"} and ("value" in fields or f not in READS):
        return value  # it says how it ended
    kind = "" if kind is None else kind.lower()
    if kind == "invoke" and f in TAKE_VALUES and "value" not in fields:
        raise HistoryError(
            f"{where} is a write with the result {show(freeze(result), 40)} but no value; store the "
            "written value in a field named value"
        )
    if kind != "ok" or f == "cas" or f in TAKE_VALUES or (isinstance(result, bool) and f not in READS):
        return value
    if is_transaction(value) and is_transaction(result):
        return result
    if f in READS and isinstance(value, list | tuple) and len(value) == 2 and value[1] is None:
        return [value[0], result]  # a key and its value
    return result if value is None else value


def word_of(value: Any) -> str | None:
    """A keyword, or a word of a table, which may have blanks around it."""
    return None if value is None else str(value).strip(" \t").removeprefix(":")


def _whole(value: Any, name: str, where: Position | str) -> int | None:
    """A whole number, by rule 2; None where there is none."""
    if value is None or type(value) is int:
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, str) and value.strip().removeprefix("-").isdecimal():
        return int(value)
    if name != "revision" and says_nothing(value):
        return None
    raise HistoryError(f"{where} has the {name} {show(freeze(value), 40)}: give an integer")


def says_nothing(value: Any) -> bool:
    """Whether there is no number where one should be: null, or a word such as ``n/a``."""
    if value is None or type(value) is int or isinstance(value, float):
        return value is None
    return not any(map(str.isdigit, str(value)))


def process_of(value: Any) -> int | str:
    """A number for a client, a name for anybody else."""
    if type(value) is int:
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    name = str(word_of(value))
    return int(name) if name.isdecimal() and name.isascii() else name


def is_client(op: Op) -> bool:
    """Whether the line is of a client, whose process may have been left out."""
    return type(op.process) is int or op.process == _NOBODY


def complete(history: History) -> tuple[Sequence[Op], tuple[str, ...]]:
    """The lines with what was left out of them by rule 3, and notes.

    Raises:
        HistoryError: more than one reading is possible.
    """
    lines = history.lines
    nameless = [op for op in lines if op.process == _NOBODY]
    clients = [op for op in lines if op.process == _NOBODY or type(op.process) is int]
    alone = all(op.type != "invoke" for op in clients) and (
        len(clients) > 1 or (len(clients) == 1 and is_transaction(clients[0].value))
    )
    if nameless and len(nameless) < len(clients):
        raise HistoryError(
            f"{history.where(nameless[0].index, nameless[0].type)} has no process, but other lines do: give each "
            "line its process"
        )
    if alone:
        only = all(is_transaction(op.value) for op in clients)
        return _invoked(lines), (TRANSACTIONS_ALONE if only else ALONE,)
    return (_matched(history) if nameless else lines), ()


def named_txn(lines: Sequence[Op]) -> Sequence[Op]:
    """The lines with ``txn`` for what they do, where all that clients ask for are transactions.

    Some tests call a transaction that only reads ``read``, which elsewhere is the read of one key.
    """
    for op in lines:
        if op.type == "invoke" and type(op.process) is int and not is_transaction(op.value):
            return lines
    if not any(op.type == "invoke" and op.f in _SINGLE for op in lines):
        return lines
    return [
        msgspec.structs.replace(op, f="txn") if op.f in _SINGLE and type(op.process) is int else op
        for op in lines
    ]


def _invoked(lines: Sequence[Op]) -> list[Op]:
    """Each completion gets an invocation: after the last one of its process, which is at the begin for the first."""
    own = [
        msgspec.structs.replace(op, process=place) if op.process == _NOBODY else op
        for place, op in enumerate(lines)
    ]
    following: dict[int, int] = {}  # by place: that of the next one of the same process
    last: dict[int | str, int] = {}
    first: list[int] = []
    for place, op in enumerate(own):
        if type(op.process) is int:
            if op.process in last:
                following[last[op.process]] = place
            else:
                first.append(place)
            last[op.process] = place
    keyed = all(_is_pair(op.value) for op in own if type(op.process) is int and op.f in READS | WRITES)
    made = [_asked(own[place], own[0].time_ns, keyed=keyed) for place in first]
    for place, op in enumerate(own):
        made.append(op)
        if place in following:
            made.append(_asked(own[following[place]], op.time_ns, keyed=keyed))
    return made


def _asked(answer: Op, time_ns: int, *, keyed: bool) -> Op:
    """The invocation of an answer; a read asks for nothing, or for nothing of its key."""
    value = answer.value
    if answer.f in READS and not is_transaction(value):
        value = [value[0], None] if keyed else None
    return msgspec.structs.replace(
        answer, type="invoke", time_ns=time_ns, value=value, error=None, revision=None
    )


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2


def _matched(history: History) -> list[Op]:
    """Each completion goes to the only open invocation that it can be of: of its f, and if need be of its value."""
    made: list[Op] = []
    open_: dict[int, Op] = {}
    free: list[int] = []
    just_freed: list[int] = []  # reusing one at the same time would invent an order between two clients
    time_ns = 0
    count = 0
    for op in history.lines:
        if op.process != _NOBODY:
            made.append(op)
            continue
        if op.time_ns != time_ns or not history.timed:
            free += just_freed
            just_freed, time_ns = [], op.time_ns
        if op.type == "invoke":
            process = free.pop() if free else count
            count = max(count, process + 1)
            open_[process] = op
        else:
            fits = [process for process, asked in open_.items() if asked.f == op.f]
            if len(fits) > 1:
                fits = [
                    process for process in fits if freeze(open_[process].value) == freeze(op.value)
                ] or fits
            if len(fits) != 1:
                what = "more than one pending invocation" if fits else "no pending invocation"
                raise HistoryError(
                    f"{history.where(op.index, op.type)}: this completion of {op.f} matches {what}, "
                    "and the history has no process field to pair events by; add a process to each "
                    "line"
                )
            process = fits[0]
            del open_[process]
            if op.type != "info":
                just_freed.append(process)
        made.append(msgspec.structs.replace(op, process=process))
    return made
