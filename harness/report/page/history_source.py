"""Builds a `Source`, the data of the HTML report, for a history that `splitbrain check` read without a run directory.

Any tool may have recorded the history. If it has no usable times, its events are spaced `EVENT_US` apart. The process
of a client is an int; other lines belong to the nemesis. A verdict of several checkers has a part for each.
"""

from __future__ import annotations

import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.etcd import schema as etcd
from splitbrain.checkers.etcd.operations import Operation, Watch, operations_of
from splitbrain.checkers.history import History, Op, order_numbers
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.files import encode_op
from splitbrain.checkers.linear.explain.text import call_text
from splitbrain.checkers.linear.linearization import linearizations
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.descriptions import described, describes_states, states_after
from splitbrain.checkers.models.validation import ModelError, interrupting_hung_calls
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.text import printable
from splitbrain.harness.report.page import operations
from splitbrain.harness.report.page.nemesis import bands_in
from splitbrain.harness.report.page.source import EVENT_US, Source

_NS_PER_US = 1000
#: The time allowed for each step in getting a user-defined model's descriptions of operations and states.
_DESCRIPTION_BUDGET = Budget(seconds=10)


def source_of(
    path: Path, history: History, verdict: Verdict, notes: Sequence[str] = (), model: Model | None = None
) -> Source:
    """Gather what the page of a history shows; `notes` say how it was read and checked."""
    times_ns = _real_times(history)
    is_timed = times_ns is not None
    if times_ns is None:
        times_ns = [EVENT_US * _NS_PER_US * number for number in order_numbers(history)]
    length_us = max(times_ns, default=0) // _NS_PER_US
    failure_us = _failure_us(history, verdict, times_ns)
    client_lines = Counter(op.type for op in history.lines if type(op.process) is int)
    total = client_lines["invoke"]
    # The reader of the table takes a file, so write the lines as they are to be displayed.
    with tempfile.TemporaryFile() as file:
        file.writelines(map(_encoded, _displayed(history, times_ns, model)))
        file.seek(0)
        table = operations.read_lines(file, total, middle_us=failure_us, length_us=length_us)
    parts = _named_parts(verdict)
    bands = bands_in(zip(history.lines, times_ns, strict=True), length_us / 1e6)
    results: dict[str, Any] = {
        "valid": verdict.to_json()["valid"],
        "checks": {
            name: {"valid": part.to_json()["valid"], "lines": part.lines()} for name, part in parts.items()
        },
        "ops": total,
        "ok": client_lines["ok"],
        "fail": client_lines["fail"],
        "info": total - client_lines["ok"] - client_lines["fail"],
        "sim_seconds": round(length_us / 1e6, 3),
    }
    verdict_text = "\n".join(verdict.lines())
    return Source(
        path=path,
        title=f"history {path}",
        results=results | ({"faults": len(bands)} if bands else {}),
        operations=table,
        bands=bands,
        commands=(),
        figures={name: part.figure for name, part in parts.items() if part.figure is not None},
        notes=[note for note in notes if note and note not in verdict_text],
        failure_us=failure_us,
        is_timed=is_timed,
    )


def _real_times(history: History) -> list[int] | None:
    """Return the time of each line since the first; None if the times are absent, out of order or mere counters."""
    times = [op.time_ns for op in history.lines]
    client_times = [op.time_ns for op in history.lines if type(op.process) is int]
    if not client_times or client_times != sorted(client_times):
        return None
    if client_times[-1] - client_times[0] < _NS_PER_US * len(client_times):  # under 1 us per line: a counter
        return None
    return [max(0, time - client_times[0]) for time in times]


def _leaves(verdict: Verdict) -> Iterator[Verdict]:
    if not verdict.parts:
        yield verdict
    for part in verdict.parts:
        yield from _leaves(part)


def _named_parts(verdict: Verdict) -> dict[str, Verdict]:
    """Return the verdict of each check by its name; a checker that ran twice gets a number."""
    parts: dict[str, Verdict] = {}
    for number, part in enumerate(_leaves(verdict), 1):
        parts[f"{part.checker} ({number})" if part.checker in parts else part.checker] = part
    return parts


def _failure_us(history: History, verdict: Verdict, times_ns: Sequence[int]) -> int | None:
    """Return when the drawn counterexample was complete, or else when the first violation showed."""
    if (figure := verdict.figure) is not None and figure.boxes:
        in_cycle = {
            index for arrow in figure.arrows if arrow.in_circle for index in (arrow.before, arrow.after)
        }
        invocations = in_cycle or {box.index for box in figure.boxes}
        # Find the last event of these operations. Only a completion that is `ok` counts.
        processes, last_ns = set(), None
        for op, time_ns in zip(history.lines, times_ns, strict=True):
            if op.type == "invoke" and op.index in invocations:
                processes.add(op.process)
                last_ns = time_ns
            elif op.process in processes:
                processes.remove(op.process)
                last_ns = time_ns if op.type == "ok" else last_ns
        return None if last_ns is None else last_ns // _NS_PER_US
    # `at` holds the index of each completion that reveals a violation.
    first = min((index for part in _leaves(verdict) for index in part.at), default=None)
    times = [time for op, time in zip(history.lines, times_ns, strict=True) if op.index == first]
    return times[-1] // _NS_PER_US if times else None


def _descriptions(history: History, model: Model) -> dict[int, str]:
    """Return the model's description of each operation, by the index of its invocation.

    If the model also describes states, an operation of a linearization is followed by the state that it leads to.
    """
    texts: dict[int, str] = {}
    with suppress(ModelError):  # the verdict reports it
        with interrupting_hung_calls(model, _DESCRIPTION_BUDGET.seconds):
            texts = {
                operation.invoke_index: call_text(described(operation, model))
                for operation in history.operations
            }
        orders = linearizations(history, model, budget=_DESCRIPTION_BUDGET) if describes_states(model) else {}
        with interrupting_hung_calls(model, _DESCRIPTION_BUDGET.seconds):
            for order in orders.values():
                for operation, state in zip(order, states_after(order, model), strict=True):
                    texts[operation.invoke_index] += state
    return texts


def _displayed(history: History, times_ns: Sequence[int], model: Model | None) -> Iterator[Op]:
    """Yield the lines of clients with the page's times, and with descriptions for etcd or from a user-defined model."""
    overrides: dict[int, dict[str, Any]] = {}  # the fields to replace, by the index of the line
    if model is not None and (describes_states(model) or hasattr(model, "describe_operation")):
        # `operations.read_lines` takes the value of a line with an empty `f` as a finished description.
        overrides = {index: {"f": "", "value": text} for index, text in _descriptions(history, model).items()}
        # A completion gets the description of its invocation.
        completions = ((operation.complete_index, operation.invoke_index) for operation in history.operations)
        overrides |= {
            end: overrides[start] for end, start in completions if end is not None and start in overrides
        }
    if any(call.name == etcd.CHECKER for call in history.checkers):
        # Show the text of an etcd request as `f`, and the text of its response as the result.
        requests, watches = operations_of(history)
        records: list[Operation | Watch] = [*requests, *watches]
        for operation in records:
            f = operation.request_text()[: operations.TEXT_CHARS]
            overrides[operation.call.complete.index] = {"f": f, "value": operation.response_text()}
            overrides[operation.call.invoke.index] = {"f": f, "value": None}
    for op, time_ns in zip(history.lines, times_ns, strict=True):
        if type(op.process) is int:
            yield msgspec.structs.replace(op, time_ns=time_ns, **overrides.get(op.index, {}))


def _encoded(op: Op) -> bytes:
    """Encode a line; a key or value that JSON cannot hold becomes its description."""
    try:
        return encode_op(op)
    except (TypeError, ValueError, OverflowError):
        key, value = (
            None if field is None else printable(show(freeze(field), operations.TEXT_CHARS))
            for field in (op.key, op.value)
        )
        return encode_op(Op(op.index, op.time_ns, op.process, op.type, printable(op.f), key, value))
