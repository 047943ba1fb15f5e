"""Fills in what a file of events leaves out, where that is unambiguous.

    the file lacks          it gets
    all processes           one for each operation, if each completion fits only one pending invocation
    all invocations         one after the previous completion of the same process
    the name ``txn``        that name, if every invocation is a transaction

The *lines* are the events (`Op`) of the history. A *place* is the position of an event in that list, counted from 0.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from splitbrain.checkers.history import READS, WRITES, History, HistoryError, Op, is_transaction
from splitbrain.checkers.history.values import freeze

#: The placeholder for a missing process, which `complete` replaces.
NO_PROCESS = ""
#: The note on a history that has only completions.
NO_INVOCATIONS_NOTE = (
    "the history has no invoke events, so start times are unknown. Each operation is assumed to begin "
    "when its process finished the previous one. The check will miss most violations of real-time order"
)

_NO_INVOCATIONS_OF_TRANSACTIONS_NOTE = f"{NO_INVOCATIONS_NOTE}; transactions are checked with that limitation"
#: Names that some tests give to a transaction with only one kind of step.
_STEP_NAMES = frozenset({"r", "read", "w", "write", "append"})


def is_client(op: Op) -> bool:
    """Whether the event is a client's; its process may be missing."""
    return type(op.process) is int or op.process == NO_PROCESS


def complete(history: History) -> tuple[Sequence[Op], tuple[str, ...]]:
    """Fill in missing invocations or processes; return the events and notes.

    Raises:
        HistoryError: more than one reading is possible.
    """
    lines = history.lines
    # "Nameless" events are those without a process.
    nameless = [op for op in lines if op.process == NO_PROCESS]
    clients = [op for op in lines if op.process == NO_PROCESS or type(op.process) is int]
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
        msgspec.structs.replace(op, process=place) if op.process == NO_PROCESS else op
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
        if op.process != NO_PROCESS:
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
