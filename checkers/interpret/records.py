"""Turns records (JSON objects, EDN maps and table rows) into events.

The *lines* are the events (`Op`) of the history. A *place* is the position of an event or record in its list, counted
from 0.

Rules of this module
    1. Field names ignore case and a leading colon, and may have a blank or hyphen for an underscore. Fields that
       `checkers.history.Op` lacks are left to `checkers.interpret.fields.extras`.
    2. Integers may be written as spreadsheets export them: ``1.0``, ``"1"``.
    3. An omission is filled in only if it is unambiguous: the ``f`` of transactions, the process if each completion
       fits one invocation, and all invocations if there are none. Any other omission is an error.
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
#: Other programs' words for outcomes. An error leaves the outcome unknown.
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
_INTEGER_FIELDS = ("index", "time_ns", "revision")
#: The placeholder for a missing process, which `complete` replaces.
_NO_PROCESS = ""
#: The note on a history that has only completions.
NO_INVOCATIONS_NOTE = (
    "the history has no invoke events, so start times are unknown. Each operation is assumed to begin "
    "when its process finished the previous one. The check will miss most violations of real-time order"
)

_NO_INVOCATIONS_OF_TRANSACTIONS_NOTE = f"{NO_INVOCATIONS_NOTE}; transactions are checked with that limitation"
#: Names that some tests give to a transaction with only one kind of step.
_STEP_NAMES = frozenset({"r", "read", "w", "write", "append"})

#: Operations that store their argument.
VALUE_STORING = frozenset({"write", "put", "append", "add", "enqueue", "offer", "push"})

Record = Mapping[Any, Any]


def field_of(name: Any) -> str:
    """Return the normalized name of a field (rule 1); "" if it is not a string."""
    return _normalize_name(name) if isinstance(name, str) else ""


@lru_cache(1 << 10)
def _normalize_name(name: str) -> str:
    lowered = name.strip().removeprefix(":").lower()
    return lowered if lowered.isalpha() else lowered.replace(" ", "_").replace("-", "_")


def with_normal_names(record: Record) -> dict[str, Any]:
    """Return the record with normalized names. A field that is spelled exactly as in `Op` takes precedence."""
    fields = {name: value for name, value in record.items() if name in FIELDS}
    for name, value in record.items():
        if name not in FIELDS:
            fields.setdefault(field_of(name), value)
    return fields


def operation(fields: dict[str, Any], place: int, where: Position | str) -> Op:
    """Build an event from normalized fields; its process may be missing (see `complete`).

    Args:
        fields: by their names in `Op`.
        place: its index where it has none.
        where: for messages, such as ``h.edn: line 3``.

    Raises:
        HistoryError: a required field is missing or malformed.
    """
    kind = word_of(fields.get("type"))
    value, f, process = fields.get("value"), fields.get("f"), fields.get("process")
    if f is None and is_transaction(value):
        f = "txn"
    if kind is None or f is None:
        missing = "type" if kind is None else "f"
        error_type = NoHistoryError if place == 0 else HistoryError  # results of Jepsen are maps, too
        raise error_type(f"{where} has no field `{missing}`: each operation needs `process`, `type` and `f`")
    if kind not in TYPES:
        kind = kind.lower()
    if kind not in TYPES:
        raise HistoryError(f"{where} has the type {kind!r}: use one of {', '.join(TYPES)}")
    integers = {name: _integer(fields.get(name), name, where) for name in _INTEGER_FIELDS}
    time = fields.get("time")
    error = fields.get("error")
    return Op(
        index=place if integers["index"] is None else integers["index"],
        time_ns=integers["time_ns"] or (time if type(time) is int else 0),
        process=_NO_PROCESS if process is None else process_of(process),
        type=TYPES[kind],
        f=str(word_of(f)),
        key=fields.get("key"),
        value=value,
        error=None if error is None else str(error).removeprefix(":"),
        node=None if fields.get("node") is None else str(word_of(fields["node"])),
        revision=integers["revision"],
        final=fields.get("final") is True,
    )


def word_of(value: Any) -> str | None:
    """Return a value as text, without surrounding blanks or the colon of a keyword."""
    return None if value is None else str(value).strip(" \t").removeprefix(":")


def _integer(value: Any, name: str, where: Position | str) -> int | None:
    """Parse an optional integer (rule 2)."""
    if value is None or type(value) is int:
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, str) and value.strip().removeprefix("-").isdecimal():
        return int(value)
    if name != "revision" and is_blank(value):
        return None
    raise HistoryError(f"{where} has the {name} {show(freeze(value), 40)}: give an integer")


def is_blank(value: Any) -> bool:
    """Whether a numeric field is empty: null, or a text without digits such as ``n/a``."""
    if value is None or type(value) is int or isinstance(value, float):
        return value is None
    return not any(map(str.isdigit, str(value)))


def process_of(value: Any) -> int | str:
    """Return a process as an integer if it spells one, and else as a name."""
    if type(value) is int:
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    name = str(word_of(value))
    return int(name) if name.isdecimal() and name.isascii() else name


def is_client(op: Op) -> bool:
    """Whether the event is a client's; its process may be missing."""
    return type(op.process) is int or op.process == _NO_PROCESS


def complete(history: History) -> tuple[Sequence[Op], tuple[str, ...]]:
    """Fill in missing invocations or processes (rule 3); return the events and notes.

    Raises:
        HistoryError: more than one reading is possible.
    """
    lines = history.lines
    # "Nameless" events are those without a process.
    nameless = [op for op in lines if op.process == _NO_PROCESS]
    clients = [op for op in lines if op.process == _NO_PROCESS or type(op.process) is int]
    # A single completion is not evidence enough that invocations were left out, unless it is a transaction.
    lacks_invocations = all(op.type != "invoke" for op in clients) and (
        len(clients) > 1 or (len(clients) == 1 and is_transaction(clients[0].value))
    )
    if nameless and len(nameless) < len(clients):
        raise HistoryError(
            f"{history.where(nameless[0].index, nameless[0].type)} has no process, but other lines do: give each "
            "line its process"
        )
    if lacks_invocations:
        has_only_transactions = all(is_transaction(op.value) for op in clients)
        return _with_invocations(lines), (
            _NO_INVOCATIONS_OF_TRANSACTIONS_NOTE if has_only_transactions else NO_INVOCATIONS_NOTE,
        )
    return (_with_processes(history) if nameless else lines), ()


def named_txn(lines: Sequence[Op]) -> Sequence[Op]:
    """Rename operations such as ``read`` to ``txn``, if every invocation is a transaction.

    Some tests call a transaction that only reads ``read``, which elsewhere is the read of one key.
    """
    for op in lines:
        if op.type == "invoke" and type(op.process) is int and not is_transaction(op.value):
            return lines
    if not any(op.type == "invoke" and op.f in _STEP_NAMES for op in lines):
        return lines
    return [
        msgspec.structs.replace(op, f="txn") if op.f in _STEP_NAMES and type(op.process) is int else op
        for op in lines
    ]


def _with_invocations(lines: Sequence[Op]) -> list[Op]:
    """Insert each completion's invocation after its process's previous completion, or at the start."""
    # Without a process, each operation gets one of its own.
    completions = [
        msgspec.structs.replace(op, process=place) if op.process == _NO_PROCESS else op
        for place, op in enumerate(lines)
    ]
    next_completion: dict[int, int] = {}  # the position of the same process's next completion
    latest_by_process: dict[int | str, int] = {}
    first_completions: list[int] = []
    for place, op in enumerate(completions):
        if type(op.process) is int:
            if op.process in latest_by_process:
                next_completion[latest_by_process[op.process]] = place
            else:
                first_completions.append(place)
            latest_by_process[op.process] = place
    # Whether all reads and writes have the value [key, value]; then the invocation of a read keeps the key.
    keyed = all(
        _is_pair(op.value) for op in completions if type(op.process) is int and op.f in READS | WRITES
    )
    events = [
        _invocation_of(completions[place], completions[0].time_ns, keyed=keyed) for place in first_completions
    ]
    for place, op in enumerate(completions):
        events.append(op)
        if place in next_completion:
            events.append(_invocation_of(completions[next_completion[place]], op.time_ns, keyed=keyed))
    return events


def _invocation_of(completion: Op, time_ns: int, *, keyed: bool) -> Op:
    """Build the invocation of a completion, without the result of a read."""
    value = completion.value
    if completion.f in READS and not is_transaction(value):
        value = [value[0], None] if keyed else None
    return msgspec.structs.replace(
        completion, type="invoke", time_ns=time_ns, value=value, error=None, revision=None
    )


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == 2


def _with_processes(history: History) -> list[Op]:
    """Assign processes, by matching each completion with the only pending invocation of its ``f`` and value."""
    events: list[Op] = []
    pending: dict[int, Op] = {}
    free: list[int] = []
    just_freed: list[int] = []  # reusing one at the same time would invent an order between two clients
    time_ns = 0
    process_count = 0
    for op in history.lines:
        if op.process != _NO_PROCESS:
            events.append(op)
            continue
        if op.time_ns != time_ns or not history.timed:
            free += just_freed
            just_freed, time_ns = [], op.time_ns
        if op.type == "invoke":
            process = free.pop() if free else process_count
            process_count = max(process_count, process + 1)
            pending[process] = op
        else:
            # Match by name, and break a tie by value.
            candidates = [process for process, invocation in pending.items() if invocation.f == op.f]
            if len(candidates) > 1:
                candidates = [
                    process for process in candidates if freeze(pending[process].value) == freeze(op.value)
                ] or candidates
            if len(candidates) != 1:
                matched = "more than one pending invocation" if candidates else "no pending invocation"
                raise HistoryError(
                    f"{history.where(op.index, op.type)}: this completion of {op.f} matches {matched}, "
                    "and the history has no process field to pair events by; add a process to each "
                    "line"
                )
            process = candidates[0]
            del pending[process]
            # After an unknown outcome the operation may still be running, so its process is never reused.
            if op.type != "info":
                just_freed.append(process)
        events.append(msgspec.structs.replace(op, process=process))
    return events
