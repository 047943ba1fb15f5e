"""The monotonic checker, for values that only grow, such as counters and timestamps.

Observations are the nodes of a graph. Each key orders them by their values, each process by its operations, and real
time by their intervals. A cycle is a violation. Auxiliary nodes between consecutive values, and between consecutive
completions, keep the number of edges linear.

Input rules
    1. An ``ok`` operation observes a number, a map from keys to numbers, or a pair ``[timestamp, value]`` in which both
       grow. Null is below every number. A row such as ``{"sts": 7, "val": 3}`` is such a pair.
    2. A list of rows holds observations from the past, which are compared only by their values.
    3. An operation that is not a read, and returns a single value, has created that value. So it precedes the reads of
       the value, and no other operation may create it again.
    4. Additions observe nothing if all of them return their own amount.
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
    """The values that an operation saw, keyed by their names in messages. `created` names the one that it created."""

    call: Call
    values: dict[str, Any]
    created: str = ""
    is_past: bool = False

    def rank(self, name: str) -> tuple[Any, bool]:
        """Return the sort key for one value; the operation that created it sorts before those that read it."""
        value = self.values[name]
        return -math.inf if value is None else value, name != self.created


def check_monotonic(history: History, *, order: str = "realtime", unique: bool = True) -> Verdict:
    """Check that the observed values never decrease.

    Args:
        history: operations that return such values.
        order: the order of operations to respect in addition to their values; one of `ORDERS`.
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
    observations = [
        observation
        for call in answered
        if call.f in observers
        for observation in _observations(call, unique=unique)
    ]
    findings = Findings()
    graph: dict[int, list[int]] = {node: [] for node in range(len(observations))}
    by_name: dict[str, list[int]] = {}
    for node, observation in enumerate(observations):
        for name in observation.values:
            by_name.setdefault(name, []).append(node)
    for name, nodes in by_name.items():
        _order_by_value(graph, observations, name, nodes, findings)
    if order != "none":
        _order_by_time(graph, observations, real_time=order == "realtime")
    for component in cyclic_components(graph):
        members = set(component)
        nodes = find_cycle({node: [n for n in graph[node] if n in members] for node in component})
        cycle = [observations[node] for node in nodes if node < len(observations)]
        steps = [_reason(*pair) for pair in pairwise([*cycle, cycle[0]])]
        more = f"; and {len(steps) - _STEPS_SHOWN} more steps" if len(steps) > _STEPS_SHOWN else ""
        message = f"each operation must precede the next, in a cycle: {'; '.join(steps[:_STEPS_SHOWN])}{more}"
        findings.add(
            "nonmonotonic",
            max(observation.call.complete.index for observation in cycle),
            message,
            proof=(observation.call for observation in cycle),
        )
    is_compared = any(
        sum(observations[n].values[name] is not None for n in nodes) and len(nodes) > 1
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
    graph: dict[int, list[int]],
    observations: Sequence[_Observation],
    name: str,
    nodes: list[int],
    findings: Findings,
) -> None:
    """Add edges from lower to higher values of `name`, and report a value that was created twice."""
    ranks = {node: observations[node].rank(name) for node in nodes}
    levels = [list(equal) for _, equal in groupby(sorted(nodes, key=ranks.__getitem__), ranks.__getitem__)]
    for lower, higher in pairwise(levels):
        for node in lower:
            graph[node].append(len(graph))
        graph[len(graph)] = higher
    for first, second in (
        (observations[level[0]], observations[level[1]]) for level in levels if len(level) > 1
    ):
        if first.created == name:
            findings.add(
                "duplicate-value",
                max(first.call.complete.index, second.call.complete.index),
                f"operations {first.call.span} and {second.call.span} both raised {name} to "
                f"{show(first.values[name])}; if that is allowed, pass --checker {NAME}:unique=false",
                proof=[first.call, second.call],
            )


def _order_by_time(
    graph: dict[int, list[int]], observations: Sequence[_Observation], *, real_time: bool
) -> None:
    """Add the edges of process order and, with `real_time`, from each completion to later invocations."""
    calls = {
        node: observation.call for node, observation in enumerate(observations) if not observation.is_past
    }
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


def _reason(earlier: _Observation, later: _Observation) -> str:
    first, second = earlier.call.span, later.call.span
    for name in earlier.values:
        if name in later.values and earlier.rank(name) < later.rank(name):
            verb = "raised {} to" if earlier.created == name else "saw {} at"
            return (
                f"{first} {verb.format(name)} {show(earlier.values[name])}, "
                f"and {second} saw {show(later.values[name])}"
            )
    return f"{first} ended before {second} began"
