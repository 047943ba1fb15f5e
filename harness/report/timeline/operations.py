"""Describes the invocations and completions of a history as events of a timeline."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from splitbrain.checkers.history import Op
from splitbrain.checkers.history.values import show
from splitbrain.harness.report.timeline.text import truncate
from splitbrain.harness.store.events import Event, Kind

READS = ("read", "dequeue", "look")  # for these, an empty result is shown
VIOLATION_MARK = "   <== violation"


def operation_events(
    ops: Iterable[Op], violations: Collection[int] = (), proof: Collection[int] = ()
) -> Iterator[Event]:
    """Yield an event for each invocation and completion.

    Those whose index is in `violations` are marked. A long timeline keeps the operations that `proof` names.
    """
    arguments: dict[int | str, Any] = {}
    kinds: dict[int | str, Kind] = {}
    for op in ops:
        if op.type == "invoke":
            arguments[op.process] = op.value
            kinds[op.process] = Kind.CLUE if op.index in proof else Kind.OPERATION
            text = f"invoke: {describe_call(op, op.value)}"
        else:
            text = describe_completion(op, arguments.pop(op.process, None))
        if op.index in violations:
            yield Event(op.time_ns, process_name(op.process), text + VIOLATION_MARK)
        else:
            yield Event(op.time_ns, process_name(op.process), text, kinds.get(op.process, Kind.OPERATION))


def paired(ops: Iterable[Op]) -> list[tuple[Op, Op | None]]:
    """Pair each client's invocation with its completion, if it has one."""
    calls: list[tuple[Op, Op | None]] = []
    pending: dict[int | str, int] = {}
    for op in ops:
        if op.type == "invoke" and isinstance(op.process, int):
            pending[op.process] = len(calls)
            calls.append((op, None))
        elif (index := pending.pop(op.process, None)) is not None:
            calls[index] = (calls[index][0], op)
    return calls


def keys_of(invocation: Op) -> list[str]:
    """Return the key of an operation, or those of a transaction's micro-operations."""
    if invocation.key is not None:
        return [str(invocation.key)]
    if invocation.f == "txn" and _micro_operations(invocation.value):
        return [str(key) for _, key, _ in invocation.value]
    return []


def process_name(process: int | str) -> str:
    """Name a client's process as the history, the checkers and the page do."""
    return f"process {process}"


def describe_call(op: Op, value: Any) -> str:
    """Describe an operation with its argument.

    >>> describe_call(Op(0, 0, 0, "invoke", "txn"), [["r", "k1", None], ["append", "k2", 5]])
    'txn: read k1, append 5 to k2'
    >>> describe_call(Op(0, 0, 0, "invoke", "cas", key="k1"), [1, "1"])
    'cas k1 from 1 to "1"'
    """
    key = f" {op.key}" if op.key is not None else ""
    if op.f == "cas" and isinstance(value, list | tuple):
        return f"cas{key} from {show(value[0])} to {show(value[1])}"
    steps = _micro_operations(value) if op.f == "txn" else None
    if steps is not None:
        return f"txn: {', '.join(steps)}"
    if op.f in ("add", "append", "enqueue") and key and value is not None:
        return f"{op.f} {show(value)} to{key}"
    return f"{op.f}{key}" + (f"{' =' if key else ''} {show(value)}" if value is not None else "")


def _micro_operations(value: Any, *, with_results: bool = False) -> list[str] | None:
    """Describe the micro-operations of a transaction; None if the value has another shape."""
    if not isinstance(value, list | tuple):
        return None
    steps = []
    for part in value:
        match part:
            case ["r", key, value_read]:
                steps.append(f"read {key}" + (f" -> {show(value_read)}" if with_results else ""))
            case ["w", key, new]:
                steps.append(f"write {key} = {show(new)}")
            case ["append", key, new]:
                steps.append(f"append {show(new)} to {key}")
            case _:
                return None
    return steps


def describe_completion(op: Op, argument: Any, value_chars: int = sys.maxsize, role: str = "") -> str:
    """Describe the outcome of an operation. Its node is the one that the client used, which may have forwarded it.

    >>> describe_completion(Op(1, 0, 0, "ok", "read", key="k1", node="n2"), None)
    'ok:   read k1 -> null (via n2)'
    >>> describe_completion(Op(1, 0, 0, "ok", "acquire", key="k1"), None)
    'ok:   acquire k1'
    """
    steps = _micro_operations(op.value, with_results=True) if op.f == "txn" and op.type == "ok" else None
    call_text = describe_call(op, argument) if steps is None else f"txn: {', '.join(steps)}"
    call_text = truncate(call_text, 2 * value_chars)
    node = f" (via {op.node}{role and ', which '}{role})" if op.node else ""
    if op.type == "ok":
        # Show a result only for an operation without an argument, and an empty one only for a read.
        result = (
            ""
            if argument is not None or (op.value is None and op.f not in READS)
            else f" -> {truncate(show(op.value), value_chars)}"
        )
        return f"ok:   {call_text}{result}{node}"
    if op.type == "invoke":
        return f"invoke: {call_text}; never completed"
    effect = "; outcome unknown" if op.type == "info" else "; no effect"
    error = "" if op.error in (None, "unknown") else f": {op.error}"
    return f"{op.type}: {call_text}{error}{effect}{node}"
