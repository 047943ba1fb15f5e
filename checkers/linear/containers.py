"""Decides linearizability in polynomial time for queues, stacks, priority queues, sets and lists with unique values.

Contract
    1. The input is the operations of one object that starts empty and receives no value twice. Any other input gives
       None (undecided), and is left to the general search.
    2. A violation names values whose operations suffice to show it (`Found.values`); `smallest` minimizes that set.
    3. A positive result has no linearization to verify. It rests on the arguments below, and on tests that compare it
       with brute force.
    4. `unwritten` has none of these limits: it takes any built-in collection, with any initial and repeated values.

Theory of operation
    A value has a *put* (enqueue, push) and, if it was removed, a *take* (dequeue, pop). Its *gap* is the open interval
    from the return of the put to the call of the take, or to infinity if it was never taken. During its gap the value
    is certainly in the container. A moment in no gap is *free*. Everything follows from two facts:

    *Projection.* Removing a value's put and take from a legal sequence leaves a legal sequence. So if a history is
    linearizable, so is its restriction to any set of values.

    *Clamping.* Take a linearizable set of values, and a moment t that is free for them. Each value is *early* (both
    operations were called by t) or *late* (neither returned before t): otherwise t is in its gap, or its take returned
    before its put was called. Move the linearization points of early values that lie after t, and those of late values
    that lie before t, to t. Each group keeps its order and the early values are all taken, so the early sequence
    followed by the late one is legal, and the container is empty in between.

    *All containers.* A take must not return before its put is called, and must not return a value that was never put
    or was already taken. A take that found the container empty needs a free moment in its interval; by clamping, that
    is sufficient.

    *Unordered queue.* There is no further condition.

    *Priority queue.* By induction from the smallest value: x can be taken iff no smaller value is in the queue at some
    moment of its take after the call of its put, that is, iff such a moment is free for the smaller values (clamping).
    Larger values are irrelevant to x.

    *FIFO queue.* In addition, there must be no x and y such that, in real time, x was put before y and y was taken
    before x. Henzinger, Sezgin and Vafeiadis (2013) show that a queue has no other violations.

    *Stack.* A value without a gap can be pushed and popped at one moment, regardless of the others, so it is dropped.
    The others form components of overlapping gaps. There are free moments between components, so each is checked alone.
    The stack is never empty within a component, so one value x lies at its bottom: pushed before all others of the
    component and popped after them. Any x for which real time allows this will do: in an order with another bottom,
    move the put of x to the front and its take to the end. Remove x and check the rest in the same way.

    *Set without removes.* The reads must be ordered by inclusion, and each element is added just before the first read
    that contains it. The operations between two different reads commute. Apart from that the order is forced, and it is
    a linearization iff no operation returns before an earlier one in that order is called.

    *List.* As a set, but each read is a prefix of the longer ones, and so the reads also order the appends.

    *Indeterminate operations* are those with an unknown outcome; the code calls such takes *open*. An indeterminate put
    is dropped if no take returned its value (by projection, along with any indeterminate take that removed it).
    Otherwise it happened, and returns at infinity. Indeterminate takes give three cases:

    1. If the history is valid without its indeterminate takes, it is valid.
    2. If it is invalid even without the *untaken* values, which no take is known to have returned, it is invalid
       (projection).
    3. Otherwise the indeterminate takes are assigned to the untaken values: the value whose put returned first gets the
       take that was called first, and so on. If that history is valid, so is the original. If it is invalid, so is the
       original for FIFO and unordered queues, because no other assignment is better: this one minimizes the union of
       the gaps, and a value whose put returned earlier must leave before at least the same values. For the other
       containers the general search decides.

    Sets with other operations go to `checkers.linear.sets`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import FALSE, TRUE
from splitbrain.checkers.linear import sets
from splitbrain.checkers.linear.chunks import remove_chunks
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.objects import Machine
from splitbrain.checkers.verdict.words import counted

_PUTS, _TAKES = frozenset({"enqueue", "push"}), frozenset({"dequeue", "pop"})
_ADDS = frozenset({"add", "append"})
_OBSERVERS = frozenset({"size", "peek"})
_Interval = tuple[int, int]  # (start, end); for an operation, [0] is its call and [1] is its return


@dataclass(frozen=True, slots=True)
class Found:
    """The result for one object.

    Attributes:
        valid: whether it is linearizable.
        values: for a violation, the values that show it. Their operations have no legal order, once the takes that
            found the container empty are added to them.
        lacks_takes: whether the cause is that more values vanished than indeterminate takes can have removed.
    """

    valid: bool
    values: frozenset[Hashable] = frozenset()
    lacks_takes: bool = False


@dataclass(frozen=True, slots=True)
class _Value:
    """A value with the intervals of its put and its take. The take of an untaken value is at `NEVER`."""

    value: Hashable
    put: _Interval
    take: _Interval

    @property
    def gap(self) -> _Interval:
        return self.put[1], self.take[0]


@dataclass(frozen=True, slots=True)
class _Container:
    """The history of one container, arranged by value."""

    values: dict[Hashable, _Value]
    empties: list[_Interval]  # the intervals of the takes that found the container empty
    open_takes: list[int]  # the calls of the indeterminate takes


#: The ordering condition of one type of container. It returns values that violate it, or the empty set.
_Rule = Callable[[Sequence[_Value]], set[Hashable]]


class Unwritten(NamedTuple):
    """An operation that found an element which the collection can never have held."""

    reader: Operation
    element: Hashable


def unwritten(operations: Sequence[Operation], model: Model) -> Unwritten | None:
    """Find the first operation that saw an element which was neither in the initial state nor added by any operation.

    Elements enter a collection in no other way, so that operation is illegal in every reachable state. Indeterminate
    additions count, and failed ones are not among the operations. A user's subclass may have other steps, and is left
    alone: it arrives as a `UserModel`.
    """
    if not isinstance(model, Machine) or model.elements_of is None:
        return None
    written = set(model.elements_of(model.start))
    written.update(op.argument for op in operations if op.f in _PUTS or op.f in _ADDS)
    for operation in operations:
        seen = _seen_elements(operation, model)
        if not written.issuperset(seen):
            return Unwritten(operation, next(element for element in seen if element not in written))
    return None


def _seen_elements(operation: Operation, model: Machine) -> Sequence[Hashable]:
    """Return the elements that the collection held, according to the result of an operation."""
    f, result = operation.f, operation.result
    if result is None:  # the outcome is unknown, or the collection was empty
        return ()
    if f == "read":
        return result if isinstance(result, tuple) else ()
    if f in _TAKES or f == "peek":
        return (result,)
    tests_membership = f == "contains" or (f == "remove" and model.name == "set-with-results")
    return (operation.argument,) if tests_membership and result is TRUE else ()


def decide(operations: Sequence[Operation], model: Model) -> Found | None:
    """Decide whether the operations of one initially empty object are linearizable; None if this module cannot."""
    if not isinstance(model, Machine) or model.elements_of is None or list(model.elements_of(model.start)):
        return None
    without_observers = [op for op in operations if op.f not in _OBSERVERS]
    if len(without_observers) < len(operations):  # a violation without the observers is also one with them
        result = decide(without_observers, model)
        return None if result is None or result.valid else result
    if model.name in {"set", "set-with-results", "append-list"}:
        result = _decide_growing(operations, model)
        return _search_set(operations) if result is None and model.name == "set" else result
    rule = _RULES.get(model.name)
    if rule is None:
        return None
    paired = _pair_by_value(operations)
    if isinstance(paired, _Container):
        return _by_rule(paired, rule)
    return paired  # a violation that the pairing itself shows, or None for unsupported input


def _by_rule(container: _Container, rule: _Rule) -> Found | None:
    """Decide a container by its ordering rule; see *Indeterminate operations* in the module docstring."""
    culprits = _violation(container, list(container.values.values()), rule)
    if culprits and container.open_takes:
        # An indeterminate take may explain the violation, unless it also shows without the untaken values (case 2).
        taken = [value for value in container.values.values() if value.take[0] < NEVER]
        culprits = _violation(container, taken, rule)
        if not culprits:
            return _assign_open_takes(container, taken, rule)
    return Found(valid=not culprits, values=frozenset(culprits))


def _assign_open_takes(container: _Container, taken: Sequence[_Value], rule: _Rule) -> Found | None:
    """Decide the history in which the earliest indeterminate takes removed the earliest untaken values."""
    untaken = sorted(
        (value for value in container.values.values() if value.take[0] == NEVER), key=lambda value: value.gap
    )
    pairs = zip(untaken, sorted(container.open_takes), strict=False)
    assigned = [_Value(value.value, value.put, (call, NEVER)) for value, call in pairs]
    culprits = _violation(container, [*taken, *assigned, *untaken[len(assigned) :]], rule)
    if not culprits:
        return Found(valid=True)
    if rule not in (_fifo, _unordered):
        return None
    return Found(
        valid=False, values=frozenset(culprits).union(value.value for value in untaken), lacks_takes=True
    )


def _search_set(operations: Sequence[Operation]) -> Found | None:
    culprits = sets.violation(operations)
    return None if culprits is None else Found(valid=not culprits, values=culprits)


def shortage(operations: Sequence[Operation], model: Model, found: Found) -> tuple[list[Operation], str]:
    """Return a counterexample and its summary, for a violation with `Found.lacks_takes`."""
    part, values = smallest(with_open_takes(operations, _project(operations, found.values)), model, found)
    # Of the takes that found the container empty, the first impossible one is enough.
    empties = [op for op in part if op.f in _TAKES and op.result is None]
    others = with_open_takes(operations, [op for op in part if op.f in _PUTS or op.result is not None])
    # Find the fewest empty takes, in order, that make the history invalid. The last of them is the impossible one.
    count = bisect_left(
        range(len(empties)), 1, key=lambda n: decide(others + empties[:n], model) != Found(valid=True)
    )
    impossible_empty = empties[:count][-1:]  # one take, or none if the violation needs none
    part = sorted(others + impossible_empty, key=lambda op: op.call)
    end = max(op.ret for op in part if op.ret is not None)
    missing = len(set(values) - {op.result for op in part if op.f in _TAKES})
    summary = (
        f"{counted(missing, 'value')} vanished from the queue, and too few dequeues with an unknown outcome "
        "began in time to explain that"
    )
    return [op for op in part if op.call < end], summary


def smallest(
    operations: Sequence[Operation], model: Model, found: Found
) -> tuple[list[Operation], list[Hashable]]:
    """Minimize the values of a violation, and return their operations (see `_project`) and the values."""
    values = set(found.values)
    part = _project(operations, values)
    open_takes = with_open_takes(operations, []) if found.lacks_takes else []

    def try_removing(chunk: set[Hashable]) -> bool:
        nonlocal values, part
        candidate = _project(part, values - chunk)
        result = decide(with_open_takes(open_takes, candidate) if open_takes else candidate, model)
        if result is not None and not result.valid:
            values, part = values - chunk, candidate
        return part is candidate

    needed = remove_chunks(sorted(values, key=repr), try_removing)
    return part, needed


def _project(operations: Sequence[Operation], values: Iterable[Hashable]) -> list[Operation]:
    """Project the operations onto these values.

    Takes that found the container empty are kept, and the results of reads are restricted to the values.
    """
    chosen = set(values)
    kept: list[Operation] = []
    for operation in (op for op in operations if op.f not in _OBSERVERS):
        if operation.f == "read":
            elements = operation.result
            if isinstance(elements, tuple):
                elements = tuple(value for value in elements if value in chosen)
            kept.append(msgspec.structs.replace(operation, result=elements))
            continue
        if operation.f in _PUTS or operation.f in _ADDS or operation.f in {"remove", "contains"}:
            is_included = operation.argument in chosen
        else:
            found_nothing = operation.f in _TAKES and operation.result is None
            is_included = operation.status == "ok" and (found_nothing or operation.result in chosen)
        if is_included:
            kept.append(operation)
    return kept


def with_open_takes(operations: Sequence[Operation], part: Sequence[Operation]) -> list[Operation]:
    """Add the indeterminate takes to a part of the operations: each may have removed an untaken value."""
    included = {operation.invoke_index for operation in part}
    takes = [op for op in operations if op.f in _TAKES and op.ret is None and op.invoke_index not in included]
    return sorted([*takes, *part], key=lambda operation: operation.call)


def _pair_by_value(operations: Sequence[Operation]) -> _Container | Found | None:
    """Pair puts with takes. Return a violation if the pairing shows one, and None if the input is unsupported."""
    puts: dict[Hashable, Operation] = {}
    takes: dict[Hashable, Operation] = {}
    twice: set[Hashable] = set()
    empties: list[_Interval] = []
    open_takes: list[int] = []
    for operation in operations:
        if operation.f in _PUTS:
            if operation.argument in puts or operation.argument is None:
                return None
            puts[operation.argument] = operation
        elif operation.f not in _TAKES:
            return None
        elif operation.ret is None:
            open_takes.append(operation.call)
        elif operation.result is None:
            empties.append((operation.call, operation.ret))
        else:
            # Note a value that was taken before. That is a violation only if no value is put twice, so finish the loop.
            twice |= takes.keys() & {operation.result}
            takes[operation.result] = operation
    if twice:
        return Found(valid=False, values=frozenset(twice))
    # Find the values that were never put, or were taken before their put was called.
    culprits = [value for value, take in takes.items() if value not in puts or _ret(take) < puts[value].call]
    if culprits:
        return Found(valid=False, values=frozenset(culprits[:1]))
    paired = (_value(value, put, takes.get(value)) for value, put in puts.items())
    return _Container({value.value: value for value in paired if value is not None}, empties, open_takes)


def _ret(operation: Operation) -> int:
    return NEVER if operation.ret is None else operation.ret


def _value(value: Hashable, put: Operation, take: Operation | None) -> _Value | None:
    """Return the intervals of a value; None if it can be dropped, as an indeterminate put that was never taken."""
    if take is None and put.ret is None:
        return None
    taken = (NEVER, NEVER) if take is None else (take.call, _ret(take))
    return _Value(value, (put.call, _ret(put)), taken)


def _violation(container: _Container, values: Sequence[_Value], rule: _Rule) -> set[Hashable]:
    """Return values that suffice to show a violation, or the empty set if there is none."""
    culprits = rule(values)
    if culprits or not container.empties:
        return culprits
    # A take that found the container empty is impossible if gaps cover its whole interval. Blame their values.
    gaps = _Gaps()
    for value in values:
        gaps.add(*value.gap)
    for start, end in container.empties:
        covering = gaps.covering(start, end)
        if covering is not None:
            return {
                value.value for value in values if value.gap[0] < covering[1] and value.gap[1] > covering[0]
            }
    return set()


class _Gaps:
    """A union of open intervals, stored as sorted disjoint intervals."""

    def __init__(self) -> None:
        self.starts: list[int] = []
        self.ends: list[int] = []

    def add(self, start: int, end: int) -> None:
        """Add an interval, merging it with those that it overlaps."""
        if start >= end:
            return
        first = bisect_right(self.ends, start)
        last = bisect_left(self.starts, end)
        if first < last:
            start, end = min(start, self.starts[first]), max(end, self.ends[last - 1])
        self.starts[first:last] = [start]
        self.ends[first:last] = [end]

    def covering(self, start: int, end: int) -> _Interval | None:
        """Return the interval that contains every moment from `start` to `end`, or None if one of them is free."""
        at = bisect_left(self.starts, start) - 1
        if at >= 0 and end < self.ends[at]:
            return self.starts[at], self.ends[at]
        return None


def _unordered(_values: Sequence[_Value]) -> set[Hashable]:
    return set()


def _fifo(values: Sequence[_Value]) -> set[Hashable]:
    """Find values x and y such that x was put before y, but y was taken before x.

    For each y it is enough to try one x, `latest`: of the values put before y, the one whose take was called last.
    """
    by_return = sorted(values, key=lambda value: value.put[1])
    at = 0
    latest: _Value | None = None
    for y in sorted(values, key=lambda value: value.put[0]):
        while at < len(by_return) and by_return[at].put[1] < y.put[0]:
            if latest is None or by_return[at].take[0] > latest.take[0]:
                latest = by_return[at]
            at += 1
        if latest is not None and y.take[1] < latest.take[0]:
            return {latest.value, y.value}
    return set()


def _priority(values: Sequence[_Value]) -> set[Hashable]:
    """Find a value that was taken while smaller ones were in the queue, and return it with those."""
    gaps = _Gaps()
    ordered = sorted(values, key=lambda value: value.value)  # type: ignore[arg-type,return-value]  # numbers
    for rank, x in enumerate(ordered):
        if x.take[0] < NEVER:
            covering = gaps.covering(max(x.put[0], x.take[0]), x.take[1])
            if covering is not None:
                inside = (y for y in ordered[:rank] if y.gap[0] < covering[1] and y.gap[1] > covering[0])
                return {x.value, *(y.value for y in inside)}
        gaps.add(*x.gap)
    return set()


class _Component(NamedTuple):
    """Values whose gaps overlap: the one whose gap starts first, and the components that remain without it."""

    first: _Value
    end: int
    rest: list[_Component]  # the earliest first


def _stack(values: Sequence[_Value]) -> set[Hashable]:
    """Find a component in which no value can be the bottom, and return its values."""
    components: list[_Component] = []  # the earliest last

    def prepend(value: _Value) -> None:
        end, rest = value.gap[1], []
        while components and components[-1].first.gap[0] < end:
            rest.append(components.pop())
            end = max(end, rest[-1].end)
        components.append(_Component(value, end, rest))

    for value in sorted(values, key=lambda value: value.gap, reverse=True):
        if value.gap[0] < value.gap[1]:
            prepend(value)
    while components:
        # Take the earliest component apart until its bottom is found. Only puts that overlap the bottom's precede it.
        start, end, later_count = components[-1].first.gap[0], components[-1].end, len(components) - 1
        above: list[_Value] = []
        while len(components) > later_count:
            value, _, rest = components.pop()
            components += reversed(rest)
            if value.put[0] < start and value.take[1] >= end:
                break
            above.append(value)
        else:
            return {value.value for value in above}
        for value in reversed(above):
            prepend(value)
    return set()


_RULES: dict[str, _Rule] = {
    "unordered-queue": _unordered,
    "fifo-queue": _fifo,
    "priority-queue": _priority,
    "stack": _stack,
}


def _decide_growing(operations: Sequence[Operation], model: Machine) -> Found | None:
    """Decide a set or a list that has only reads and additions of distinct elements; None for any other."""
    adds: dict[Hashable, Operation] = {}
    reads: list[tuple[tuple[Hashable, ...], Operation]] = []
    for operation in operations:
        if operation.f in _ADDS and operation.argument not in adds:
            adds[operation.argument] = operation
        elif operation.f != "read":
            return None
        elif operation.ret is not None:
            elements = () if operation.result is None else operation.result
            if not isinstance(elements, tuple):
                return None
            reads.append((elements, operation))
    rejected = [value for value, add in adds.items() if add.result is FALSE]
    if rejected and model.name == "set-with-results":
        return Found(valid=False, values=frozenset(rejected[:1]))
    groups = _groups_by_reads(adds, reads, is_ordered=model.name == "append-list")
    latest = -1  # the latest call in all earlier groups
    for group in groups or ():
        if any(_ret(operation) < latest for operation in group):
            groups = None  # real time contradicts the only possible order
            break
        latest = max([latest, *(operation.call for operation in group)])
    if groups is not None:
        return Found(valid=True)
    return Found(valid=False, values=frozenset(adds).union(*(elements for elements, _ in reads)))


def _groups_by_reads(
    adds: dict[Hashable, Operation], reads: list[tuple[tuple[Hashable, ...], Operation]], *, is_ordered: bool
) -> list[list[Operation]] | None:
    """Return the forced order as groups of commuting operations; None if a read does not extend a shorter one."""
    groups: list[list[Operation]] = [[]]
    previous: tuple[Hashable, ...] = ()
    present: set[Hashable] = set()
    for elements, operation in sorted(reads, key=lambda read: len(read[0])):
        added = [value for value in elements if value not in present]
        present.update(added)
        is_extension = len(elements) == len(present) == len(set(elements))
        if not is_extension or (is_ordered and elements[: len(previous)] != previous):
            return None
        if any(value not in adds for value in added):
            return None
        if added:
            groups += [[adds[value]] for value in added] if is_ordered else [[adds[value] for value in added]]
            groups.append([])
        groups[-1].append(operation)
        previous = elements
    return [*groups, [add for value, add in adds.items() if value not in present and add.ret is not None]]
