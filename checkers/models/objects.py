"""Models of counters, sets, queues, stacks, locks and lists.

Rules of this module
    1. Each object is a table row: its operations, their effects, and a step of a few lines. `Machine` makes
       the model of it; there is one object per key.
    2. A step sees the state, the argument, the result, and whether the result is known: of an ``info``
       operation it is not, and the step says what happens if it takes effect.
    3. An ``ok`` dequeue or pop of null found nothing there.
    4. A counter is None until its first update. A read may then return null or 0.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.amounts import exact, is_amount, is_between, plus
from splitbrain.checkers.history.values import FALSE, TRUE, Set, freeze, show, show_apart
from splitbrain.checkers.models.effects import Effect, Inconsistent, State, Use
from splitbrain.checkers.verdict.words import counted

_SHOWN = 60

Step = Callable[[Any, Any, Any, bool], State | Inconsistent]


@dataclass(frozen=True, slots=True)
class Machine:
    """A model from a table of steps.

    Attributes:
        name: of the model.
        start: the state before the first operation.
        steps: by ``f``, the effect and ``(state, argument, result, known) -> state | Inconsistent``.
        numeric: whether arguments must be numbers, but where `optional` says that there may be none.
        optional: the operations that may be asked without an argument.
        operation_symmetry: if given, operations for which it returns the same are interchangeable.
    """

    name: str
    start: State
    steps: Mapping[str, tuple[Effect, Step]]
    numeric: bool = False
    by_key: bool = True
    optional: frozenset[str] = frozenset()
    operation_symmetry: Callable[[Operation], Hashable] | None = None

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {f: _USES.get(step, Use.BOTH) for f, (_, step) in self.steps.items()}

    def initial(self) -> State:
        """The state before the first operation."""
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """See `Effect`."""
        return self.steps[operation.f][0] if operation.f in self.steps else Effect.GENERAL

    def misfit(self, operation: Operation) -> str | None:
        """See `checkers.models.misfit`."""
        if operation.f not in self.steps:
            return (
                f"model {self.name} does not support the operation {operation.f!r} (it supports "
                f"{', '.join(self.steps)})"
            )
        asked = operation.argument
        step = self.steps[operation.f][1]
        form = _RESULT_FORMS.get(step)
        is_echo = operation.result == asked and self.effect(operation) is not Effect.PURE
        if form is not None and operation.status == "ok" and not is_echo and not form[1](operation.result):
            return f"{operation.f} must return {form[0]}, not {show(operation.result, _SHOWN)}"
        if step is _swap_number:
            is_pair = type(asked) is tuple and len(asked) == 2 and _is_count(asked[0]) and is_amount(asked[1])
            return None if is_pair else f"cas needs two numbers [old, new], not {show(asked, _SHOWN)}"
        if (
            self.numeric
            and self.effect(operation) is not Effect.PURE
            and not is_amount(asked)
            and not (asked is None and operation.f in self.optional)
        ):
            return f"{operation.f} needs a number, not {show(asked)}"
        return None

    def step(self, state: State, operation: Operation, /) -> State | Inconsistent:
        """See `checkers.models.Model.step`."""
        known = operation.status != "info"
        return self.steps[operation.f][1](state, operation.argument, operation.result, known)


def _saw(result: Hashable, there: Hashable) -> Inconsistent:
    got, held = show_apart(result, there, _SHOWN)
    return Inconsistent(f"returned {got} instead of {held}")


def _not_held(result: Hashable, elements: tuple[Hashable, ...]) -> Inconsistent:
    state = f"held only {show(elements, _SHOWN)}" if elements else "was empty"
    return Inconsistent(f"returned {show(result, _SHOWN)} while the collection {state}")


@dataclass(frozen=True, slots=True)
class Counter(Machine):
    """A number that is added to, and read."""


@dataclass(frozen=True, slots=True)
class GrowingList(Machine):
    """A list that only grows."""

    def reaches(self, state: Any, operation: Operation) -> bool:
        """See rule 3 of `checkers.models`."""
        seen = () if operation.result is None else operation.result
        return operation.f != "read" or (isinstance(seen, tuple) and seen[: len(state)] == state)


def _read(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if (result or ()) == state else _saw(result, state)


def _is_count(value: Any) -> bool:
    return value is None or is_amount(value)


def _shows(result: Any, count: Any) -> bool:
    """Whether a result is the value of a counter."""
    if type(result) is float:
        return is_between(result, count or 0, count or 0)
    return bool(result == count) or (count is None and result == 0)


def _read_number(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if _shows(result, state) else _saw(result, state or 0)


def _write_number(_state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return exact(argument)


def _swap_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    if _shows(argument[0], state):
        return exact(argument[1])
    return Inconsistent(f"expected {show(argument[0])} while the value was {show(state or 0)}")


def _add_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return plus(state or 0, 1 if argument is None else argument)


def _take_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return plus(state or 0, -1 if argument is None else -argument)


def _returning(change: Step, *, is_new: bool) -> Step:
    """A step of a counter that returns its value after the change, or before it."""

    def step(state: Any, argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        after = change(state, argument, result, known)
        expected = after if is_new else state
        return _saw(result, expected or 0) if is_amount(result) and not _shows(result, expected) else after

    return step


def _reporting(change: Step) -> Step:
    """A step of a set that returns whether it changed the set."""

    def step(state: Any, argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        after = change(state, argument, result, known)
        if result in (TRUE, FALSE) and bool(result) != (after != state):
            return _membership(state, argument, result)
        return after

    return step


def _contains(state: Any, argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if bool(result) == (argument in state) else _membership(state, argument, result)


def _membership(state: Any, element: Any, result: Any) -> Inconsistent:
    where = "in" if element in state else "not in"
    return Inconsistent(f"returned {show(result)} while {show(element, _SHOWN)} was {where} the set")


def _add_element(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state | {argument}  # type: ignore[no-any-return]


def _remove_element(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state - {argument}  # type: ignore[no-any-return]


def _read_set(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    elements = () if result is None else result
    if isinstance(elements, tuple) and len(elements) == len(state) and state.issuperset(elements):
        return state  # type: ignore[no-any-return]
    return _saw(result, tuple(sorted(state, key=show)))


def _at_end(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return (*state, argument)


def _taking(choose: Callable[[Any], int]) -> Step:
    """A step that takes the chosen one of the elements away."""

    def take(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        if not state:
            return state if not known or result is None else _not_held(result, ())
        place = choose(state)
        if known and result != state[place]:
            return _saw(result, state[place])
        return state[:place] + state[place + 1 :]  # type: ignore[no-any-return]

    return take


def _observers(choose: Callable[[Any], int]) -> dict[str, tuple[Effect, Step]]:
    """The steps that look at a queue or stack without changing it."""

    def peek(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
        element = state[choose(state)] if state else None
        return state if result == element else _saw(result, element)

    return {"peek": (Effect.PURE, peek), "size": (Effect.PURE, _size)}


def _size(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if result == len(state) else _saw(result, len(state))


def _size_of_bags(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    size = len(next(iter(state)))  # the same for all bags
    return state if result == size else _saw(result, size)


def _to_bags(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return frozenset(tuple(sorted((*bag, argument), key=show)) for bag in state)


def _from_bags(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    """Dequeue from a set of possible bags; there are several because an indeterminate dequeue may take any element."""
    after = set()
    for bag in state:
        if not bag and (not known or result is None):
            after.add(bag)
        for place, element in enumerate(bag):
            if not known or element == result:
                after.add(bag[:place] + bag[place + 1 :])
    if after:
        return frozenset(after)
    return _not_held(result, min(state, key=show))


def _acquire(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    wanted: Any = 1 if argument is None else exact(argument)
    if state < wanted:
        return Inconsistent(f"acquired {counted(wanted, 'permit')} with only {state} free")
    return plus(state, -wanted)


def _lock(state: Any, _argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return Inconsistent("acquired the lock while it was held") if state else True


def _unlock(state: Any, _argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return False if state else Inconsistent("released the lock while it was free")


#: Stand-ins for a lease's token. After an indeterminate acquire (`_LEASE_LOST`), the holder's token is unknown.
_LEASE_FREE, _LEASE_LOST = 0, -1


def _lease(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    """Grant the lease, which may have expired at any time; only its token must increase."""
    highest = state[0]
    if not known:
        return (highest, _LEASE_LOST)
    if isinstance(result, int) and result > highest:
        return (result, result)
    return Inconsistent(f"got the token {show(result, _SHOWN)} after token {highest} had been granted")


def _holding_lease(*, after: bool) -> Step:
    """Return the step of a renewal (`after` is true) or release, which needs the latest token."""

    def step(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
        highest, token = state
        if not isinstance(argument, int) or (
            token != argument and not (token == _LEASE_LOST and argument > highest)
        ):
            holder = {
                _LEASE_FREE: "the lease was not held",
                _LEASE_LOST: "the lease was held with a newer token",
            }
            there = holder.get(token, f"the lease was held with token {token}")
            return Inconsistent(f"succeeded with the token {show(argument, _SHOWN)} while {there}")
        return (max(highest, argument), argument if after else _LEASE_FREE)

    return step


_first: Callable[[Any], int] = lambda _state: 0  # noqa: E731
_last: Callable[[Any], int] = lambda state: len(state) - 1  # noqa: E731
_smallest: Callable[[Any], int] = lambda state: min(range(len(state)), key=state.__getitem__)  # noqa: E731

_GENERAL, _PURE = Effect.GENERAL, Effect.PURE
_COUNTER: dict[str, tuple[Effect, Step]] = {
    "read": (_PURE, _read_number),
    "add": (_GENERAL, _add_number),
    "subtract": (_GENERAL, _take_number),
    "write": (Effect.OVERWRITE, _write_number),
    "cas": (_GENERAL, _swap_number),
}
_BY_ONE = frozenset({"add", "subtract"})
#: By whether an update returns the new value.
_RETURNING = {
    is_new: {f: (_GENERAL, _returning(_COUNTER[f][1], is_new=is_new)) for f in _BY_ONE}
    for is_new in (True, False)
}
_SET = {
    "read": (_PURE, _read_set),
    "add": (_GENERAL, _add_element),
    "remove": (_GENERAL, _remove_element),
    "contains": (_PURE, _contains),
    "size": (_PURE, _size),
}
_REPORTING_SET = _SET | {f: (_GENERAL, _reporting(_SET[f][1])) for f in ("add", "remove")}
_LIST = {"read": (_PURE, _read), "append": (Effect.BLIND, _at_end)}
_STACK = {"push": (_GENERAL, _at_end), "pop": (_GENERAL, _taking(_last)), **_observers(_last)}
_BAG = {"enqueue": (_GENERAL, _to_bags), "dequeue": (_GENERAL, _from_bags), "size": (_PURE, _size_of_bags)}
_MUTEX = {"acquire": (_GENERAL, _lock), "release": (_GENERAL, _unlock)}
_LEASE = {
    "acquire": (_GENERAL, _lease),
    "renew": (_GENERAL, _holding_lease(after=True)),
    "release": (_GENERAL, _holding_lease(after=False)),
}
_SEMAPHORE = {"acquire": (_GENERAL, _acquire), "release": (_GENERAL, _add_number)}


#: The steps that do not look at both the argument and the result.
_USES: Mapping[Step, Use] = {
    **dict.fromkeys(
        (_add_number, _take_number, _add_element, _remove_element, _at_end, _to_bags, _acquire), Use.ARGUMENT
    ),
    **dict.fromkeys((_write_number, _swap_number, _LEASE["renew"][1], _LEASE["release"][1]), Use.ARGUMENT),
    **dict.fromkeys((_read, _read_number, _read_set, _from_bags), Use.RESULT),
    **dict.fromkeys((_lock, _unlock), Use.NOTHING),
}
#: The results that a step understands, in words and as a test.
_RESULT_FORMS: Mapping[Step, tuple[str, Callable[[Any], bool]]] = {
    _contains: ("true or false", lambda result: result in (TRUE, FALSE)),
    _read: ("a list", lambda result: result is None or type(result) is tuple),
    _read_set: ("a list", lambda result: result is None or type(result) in (tuple, Set)),
    _read_number: ("a number", _is_count),
    **dict.fromkeys((_size, _size_of_bags), ("an integer", lambda result: type(result) is int)),
    _lease: ("an integer token", lambda result: type(result) is int),
    **{_REPORTING_SET[f][1]: ("true or false", (TRUE, FALSE, None).__contains__) for f in ("add", "remove")},
    **{step: ("a number", _is_count) for steps in _RETURNING.values() for _, step in steps.values()},
}


def _returning_counter(name: str, *, is_new: bool) -> Callable[[Any], Machine]:
    steps = _COUNTER | _RETURNING[is_new]
    return lambda initial: Machine(name, _count(name, initial), steps, numeric=True, optional=_BY_ONE)


def _count(name: str, initial: Any) -> State:
    return exact(_number(name, initial, 0)) or None


def _queue(choose: Callable[[Any], int]) -> Mapping[str, tuple[Effect, Step]]:
    return {"enqueue": (_GENERAL, _at_end), "dequeue": (_GENERAL, _taking(choose)), **_observers(choose)}


def _number(name: str, initial: Any, default: int) -> int | float:
    value = default if initial is None else initial
    if isinstance(value, bool) or not isinstance(value, int | float):
        # A ValueError like all other faults of what the user gives.
        raise ValueError(f"initial value {show(freeze(value))} of {name} is not a number")  # noqa: TRY004
    return value


def _elements(name: str, initial: Any) -> tuple[Hashable, ...]:
    if initial is not None and not isinstance(initial, list | tuple):
        raise ValueError(f"initial value {show(freeze(initial))} of {name} is not a list: give its elements")
    return tuple(map(freeze, initial or ()))


def _holding(
    name: str,
    steps: Mapping[str, tuple[Effect, Step]],
    as_state: Callable[[Any], State] = tuple,
    *,
    numeric: bool = False,
    optional: frozenset[str] = frozenset(),
) -> Callable[[Any], Machine]:
    def made(initial: Any) -> Machine:
        elements = _elements(name, initial)
        odd = [element for element in elements if numeric and not isinstance(element, int | float)]
        if odd:
            raise ValueError(
                f"initial value {show(elements, _SHOWN)} of {name} has {show(odd[0])}: give numbers"
            )
        return Machine(name, as_state(elements), steps, numeric, optional=optional)

    return made


#: Models by name, from an initial value (None: empty, 0, or one permit).
OBJECTS: dict[str, Callable[[Any], Machine]] = {
    "add-and-get": _returning_counter("add-and-get", is_new=True),
    "get-and-add": _returning_counter("get-and-add", is_new=False),
    "append-list": lambda initial: GrowingList("append-list", _elements("append-list", initial), _LIST),
    "counter": lambda initial: Counter(
        "counter", _count("counter", initial), _COUNTER, numeric=True, optional=_BY_ONE
    ),
    "fifo-queue": _holding("fifo-queue", _queue(_first)),
    "lease": lambda initial: Machine(
        "lease",
        (_number("lease", initial, 0), _LEASE_FREE),
        _LEASE,
        numeric=True,
        optional=frozenset({"acquire"}),
    ),
    "mutex": lambda initial: Machine("mutex", bool(initial), _MUTEX),
    "priority-queue": _holding(
        "priority-queue", _queue(_smallest), numeric=True, optional=frozenset({"dequeue"})
    ),
    "semaphore": lambda initial: Machine(
        "semaphore",
        _number("semaphore", initial, 1),
        _SEMAPHORE,
        numeric=True,
        optional=frozenset(_SEMAPHORE),
    ),
    "set": _holding("set", _SET, frozenset),
    "set-with-results": _holding("set-with-results", _REPORTING_SET, frozenset),
    "stack": _holding("stack", _STACK),
    "unordered-queue": _holding("unordered-queue", _BAG, lambda elements: frozenset({elements})),
}
