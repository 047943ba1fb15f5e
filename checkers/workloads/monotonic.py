"""Values that only grow, such as counters and timestamps: no order of the operations may show one decreasing.

Rules of this module
    1. An ``ok`` operation observes a number, a map from keys to numbers, or a pair ``[timestamp, value]`` of two things
       that grow. Null is below every number. A row such as ``{"sts": 7, "val": 3}`` is such a pair.
    2. A list of rows holds observations from the past, which are compared only by their values.
    3. An operation that is not a read, and returns a single value, has created that value. So it precedes the reads of
       the value, and no other operation creates it again.
    4. Additions observe nothing if all of them return their own amount.

Theory of operation
    Observations are the nodes of a graph. Each key orders them by its values, each process by its operations, and real
    time by their intervals. A cycle is a violation. Auxiliary nodes between consecutive values, and between consecutive
    completions, keep the number of edges linear.
"""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Any, NamedTuple

from splitbrain.checkers.history import WRITES, CheckerCallError, History
from splitbrain.checkers.history.amounts import is_amount
from splitbrain.checkers.history.calls import Call, calls_of, hashable, unknown_form
from splitbrain.checkers.history.synonyms import SPELLINGS
from splitbrain.checkers.history.values import show
from splitbrain.checkers.transactions.graph import cyclic_components, find_cycle
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings

NAME = "monotonic"
ORDERS = ("realtime", "process", "none")
_TIMESTAMP, _VALUE = "the timestamp", "the value"
_ROW_FIELDS = (("sts", "ts", "timestamp"), ("val", "value"))
_STEPS_SHOWN = 6


class _Observation(NamedTuple):
    """The values that an operation saw, by their names in messages; `created` is the name of the one that it made."""

    call: Call
    values: dict[str, Any]
    created: str = ""
    is_past: bool = False

    def rank(self, name: str) -> tuple[Any, bool]:
        value = self.values[name]
        return -math.inf if value is None else value, name != self.created


def check_monotonic(history: History, *, order: str = "realtime", unique: bool = True) -> Verdict:
    """Whether the values never decrease.

    Args:
        history: of operations that return such values.
        order: what orders operations besides their values; one of `ORDERS`.
        unique: whether rule 3 applies.

    Raises:
        CheckerCallError: the order is unknown.
        HistoryError: the history is malformed, or a result has none of the forms of rules 1 and 2.
    """
    if order not in ORDERS:
        raise CheckerCallError(f"option order of checker {NAME} is {order!r}; give {', '.join(ORDERS)}")
    calls = calls_of(history)
    answered = [call for call in calls if call.status == "ok"]
    observers = {call.f for call in answered if not _may_acknowledge(call)}
    seen = [one for call in answered if call.f in observers for one in _observations(call, unique=unique)]
    findings = Findings()
    graph: dict[int, list[int]] = {node: [] for node in range(len(seen))}
    by_name: dict[str, list[int]] = {}
    for node, one in enumerate(seen):
        for name in one.values:
            by_name.setdefault(name, []).append(node)
    for name, nodes in by_name.items():
        _order_by_value(graph, seen, name, nodes, findings)
    if order != "none":
        _order_by_time(graph, seen, real_time=order == "realtime")
    for component in cyclic_components(graph):
        inside = set(component)
        nodes = find_cycle({node: [n for n in graph[node] if n in inside] for node in component})
        cycle = [seen[node] for node in nodes if node < len(seen)]
        steps = [_reason(*pair) for pair in pairwise([*cycle, cycle[0]])]
        more = f"; and {len(steps) - _STEPS_SHOWN} more steps" if len(steps) > _STEPS_SHOWN else ""
        sentence = (
            f"each operation must precede the next, in a cycle: {'; '.join(steps[:_STEPS_SHOWN])}{more}"
        )
        findings.add("nonmonotonic", max(one.call.complete.index for one in cycle), sentence)
    is_compared = any(
        sum(seen[n].values[name] is not None for n in nodes) and len(nodes) > 1
        for name, nodes in by_name.items()
    )
    cause = "" if is_compared else "no value was observed twice: there is nothing to check"
    return findings.verdict(NAME, len(calls), len(by_name), cause)


def _is_read(call: Call) -> bool:
    return "read" in call.f or call.f in ("get", "r")


def _may_acknowledge(call: Call) -> bool:
    """Whether the result may only repeat the argument, by rule 4."""
    if _is_read(call) or call.f in WRITES or call.result not in (None, call.argument):
        return False
    is_addition = SPELLINGS.get(call.f, call.f) == "add" or call.result == 1
    return is_addition or call.f == "cas" or isinstance(call.result, str | None)


def _observations(call: Call, *, unique: bool) -> Iterator[_Observation]:
    result, is_read = call.result, _is_read(call)
    if isinstance(result, list | tuple) and all(isinstance(row, dict | list | tuple) for row in result):
        yield from (_Observation(call, _values(call, row), is_past=True) for row in result)
    elif is_read:
        yield _Observation(call, _values(call, result))
    elif result is not None:
        values = _values(call, result)
        names = [name for name in values if name != _TIMESTAMP]
        yield _Observation(call, values, names[0] if unique and len(names) == 1 else "")


def _values(call: Call, result: Any) -> dict[str, Any]:
    if isinstance(result, dict):
        fields = {str(name).removeprefix(":"): value for name, value in result.items()}
        row = [[fields[name] for name in names if name in fields] for names in _ROW_FIELDS]
        result = [found[0] for found in row] if all(row) else result
    values = {}
    if isinstance(result, list | tuple) and len(result) == 2:
        values[_TIMESTAMP], result = result
    scope = "" if call.key is None else f" of key {show(hashable(call.key))}"
    if isinstance(result, dict):
        values |= {f"key {show(hashable(key))}{scope}": value for key, value in result.items()}
    else:
        values[_VALUE + scope] = result
    if not all(value is None or is_amount(value) for value in values.values()):
        raise unknown_form(call, "a number, a map from keys to numbers, or [timestamp, value]")
    return values


def _order_by_value(
    graph: dict[int, list[int]], seen: Sequence[_Observation], name: str, nodes: list[int], findings: Findings
) -> None:
    ranks = {node: seen[node].rank(name) for node in nodes}
    levels = [list(equal) for _, equal in groupby(sorted(nodes, key=ranks.__getitem__), ranks.__getitem__)]
    for lower, higher in pairwise(levels):
        for node in lower:
            graph[node].append(len(graph))
        graph[len(graph)] = higher
    for one, other in ((seen[level[0]], seen[level[1]]) for level in levels if len(level) > 1):
        if one.created == name:
            findings.add(
                "duplicate-value",
                max(one.call.complete.index, other.call.complete.index),
                f"operations {one.call.span} and {other.call.span} both raised {name} to {show(one.values[name])}; "
                f"if that is allowed, pass --checker {NAME}:unique=false",
            )


def _order_by_time(graph: dict[int, list[int]], seen: Sequence[_Observation], *, real_time: bool) -> None:
    calls = {node: one.call for node, one in enumerate(seen) if not one.is_past}
    last: dict[int, int] = {}
    for node, call in calls.items():
        if call.process in last:
            graph[last[call.process]].append(node)
        last[call.process] = node
    ends = sorted((call.ret or 0, node) for node, call in calls.items()) if real_time else []
    first = len(graph)
    for number, (_, node) in enumerate(ends):
        graph[node].append(first + number)
        graph[first + number] = [first + number + 1] if number + 1 < len(ends) else []
    for node, call in calls.items():
        if ended := bisect_left(ends, (call.call, 0)):
            graph[first + ended - 1].append(node)


def _reason(one: _Observation, other: _Observation) -> str:
    first, second = one.call.span, other.call.span
    for name in one.values:
        if name in other.values and one.rank(name) < other.rank(name):
            verb = "raised {} to" if one.created == name else "saw {} at"
            return f"{first} {verb.format(name)} {show(one.values[name])}, and {second} saw {show(other.values[name])}"
    return f"{first} ended before {second} began"
