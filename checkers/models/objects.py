"""Models of counters, sets, queues, stacks, locks and lists.

Each type of object is a table that maps the name of an operation to its `Effect` and a short *step* function.
`Machine` turns a table into a model with one object per key.

A step gets the state, the argument, the result, and whether the result is known. It is unknown for an indeterminate
(``info``) operation, and the step then returns the state that follows if the operation takes effect.

An ``ok`` dequeue or pop that returned null found the container empty. Numbers are decimal (`exact`, `plus`), so that
0.1 + 0.2 equals 0.3. `TRUE` and `FALSE` are JSON's booleans, which never equal a number.

States
    A counter is a number, or None until its first update; a read may then return null or 0. A set is a frozenset. A
    list, stack or ordered queue is a tuple. A mutex is a boolean, and a semaphore is its number of free permits.

    An unordered queue is a set of *bags* (sorted tuples), one for each content that it may have, because an
    indeterminate dequeue may have removed any element.

    A lease is a lock that may expire at any time, and that grants an increasing token with each acquire. Its state is
    the highest token so far and the current holder's token.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass
from itertools import chain
from typing import Any

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.amounts import exact, is_amount, is_between, plus
from splitbrain.checkers.history.values import FALSE, TRUE, Set, freeze, show, show_apart
from splitbrain.checkers.models.effects import Deferred, Effect, Inconsistent, State, Use
from splitbrain.checkers.verdict.words import counted

_VALUE_CHARS = 60  # the most characters of a value in a message

Step = Callable[[Any, Any, Any, bool], State | Inconsistent]


@dataclass(frozen=True, slots=True)
class Machine:
    """A model from a table of steps.

    Attributes:
        name: the name of the model.
        start: the state before the first operation.
        steps: for each ``f``, its effect and its step ``(state, argument, result, known) -> state | Inconsistent``.
        numeric: whether the arguments of updates must be numbers.
        by_key: whether each key is an independent object.
        optional: the updates that may omit their argument although `numeric` is set.
        operation_symmetry: if given, operations that it maps to equal values are interchangeable.
        elements_of: for a collection, the function that returns the elements of a state.
    """

    name: str
    start: State
    steps: Mapping[str, tuple[Effect, Step]]
    numeric: bool = False
    by_key: bool = True
    optional: frozenset[str] = frozenset()
    operation_symmetry: Callable[[Operation], Hashable] | None = None
    elements_of: Callable[[Any], Iterable[Hashable]] | None = None

    @property
    def uses(self) -> Mapping[str, Use]:
        """The parts of each operation that `step` looks at."""
        return {f: _USES.get(step, Use.BOTH) for f, (_, step) in self.steps.items()}

    def initial(self) -> State:
        return self.start

    def effect(self, operation: Operation) -> Effect:
        """Return how the operation can change the state: for example, `Effect.PURE` if it never does."""
        return self.steps[operation.f][0] if operation.f in self.steps else Effect.GENERAL

    def misfit(self, operation: Operation) -> str | None:
        """Return why the operation does not belong to this model, or None if it does."""
        if operation.f not in self.steps:
            return (
                f"model {self.name} does not support the operation {operation.f!r} (it supports "
                f"{', '.join(self.steps)})"
            )
        argument = operation.argument
        _, step = self.steps[operation.f]
        # Check the form of the result, and then that of the argument.
        if step in _RESULT_FORMS and operation.status == "ok":
            description, is_acceptable = _RESULT_FORMS[step]
            # The completion of an update often just repeats its argument, which is not a real result.
            is_echo = operation.result == argument and self.effect(operation) is not Effect.PURE
            if not is_echo and not is_acceptable(operation.result):
                return f"{operation.f} must return {description}, not {show(operation.result, _VALUE_CHARS)}"
        if step is _cas_number:
            is_pair = (
                type(argument) is tuple
                and len(argument) == 2
                and _is_count(argument[0])
                and is_amount(argument[1])
            )
            return (
                None if is_pair else f"cas needs two numbers [old, new], not {show(argument, _VALUE_CHARS)}"
            )
        if (
            self.numeric
            and self.effect(operation) is not Effect.PURE
            and not is_amount(argument)
            and not (argument is None and operation.f in self.optional)
        ):
            return f"{operation.f} needs a number, not {show(argument)}"
        return None

    def step(self, state: State, operation: Operation, /) -> State | Inconsistent:
        """Return the state after the operation, or `Inconsistent` if the operation is illegal in `state`."""
        known = operation.status != "info"
        _, step = self.steps[operation.f]
        return step(state, operation.argument, operation.result, known)


def _wrong_result(result: Hashable, expected: Hashable) -> Inconsistent:
    return Deferred(lambda: "returned {} instead of {}".format(*show_apart(result, expected, _VALUE_CHARS)))


def _not_held(result: Hashable, elements: tuple[Hashable, ...]) -> Inconsistent:
    def reason() -> str:
        state = f"held only {show(elements, _VALUE_CHARS)}" if elements else "was empty"
        return f"returned {show(result, _VALUE_CHARS)} while the collection {state}"

    return Deferred(reason)


@dataclass(frozen=True, slots=True)
class Counter(Machine):
    """A counter. It has its own class so that `checkers.linear.columns` can recognize it.

    Attributes:
        returns_new: whether an addition returns the new value or the old one; None if its result is ignored.
    """

    returns_new: bool | None = None


@dataclass(frozen=True, slots=True)
class GrowingList(Machine):
    """An append-only list."""

    def reaches(self, state: Any, operation: Operation) -> bool:
        """Whether appends can extend the state to what a read returned; see `checkers.models.reaches_of`."""
        elements = () if operation.result is None else operation.result
        return operation.f != "read" or (isinstance(elements, tuple) and elements[: len(state)] == state)


def _read_list(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if (result or ()) == state else _wrong_result(result, state)


def _is_count(value: Any) -> bool:
    """Whether the value can be that of a counter: a number, or None."""
    return value is None or is_amount(value)


def _matches_count(result: Any, count: Any) -> bool:
    """Whether a result equals the value of a counter, allowing for the rounding errors of floats."""
    if type(result) is float:  # `is_between` widens its bounds by the result's rounding error
        return is_between(result, count or 0, count or 0)
    return bool(result == count) or (count is None and result == 0)


def _read_number(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if _matches_count(result, state) else _wrong_result(result, state or 0)


def _write_number(_state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return exact(argument)


def _cas_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    if _matches_count(argument[0], state):
        return exact(argument[1])
    return Inconsistent(f"expected {show(argument[0])} while the value was {show(state or 0)}")


def _add_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return plus(state or 0, 1 if argument is None else argument)


def _subtract_number(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return plus(state or 0, -1 if argument is None else -argument)


def _with_checked_count(change: Step, *, is_new: bool) -> Step:
    """Wrap a counter's update so that it checks the result against the new value (`is_new`) or the old one."""

    def step(state: Any, argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        after = change(state, argument, result, known)
        expected = after if is_new else state
        return (
            _wrong_result(result, expected or 0)
            if is_amount(result) and not _matches_count(result, expected)
            else after
        )

    return step


def _with_checked_flag(change: Step) -> Step:
    """Wrap a set's update so that it checks a boolean result against whether the set changed."""

    def step(state: Any, argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        after = change(state, argument, result, known)
        if result in (TRUE, FALSE) and bool(result) != (after != state):
            return _wrong_membership(state, argument, result)
        return after

    return step


def _contains(state: Any, argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if bool(result) == (argument in state) else _wrong_membership(state, argument, result)


def _wrong_membership(state: Any, element: Any, result: Any) -> Inconsistent:
    where = "in" if element in state else "not in"
    return Inconsistent(f"returned {show(result)} while {show(element, _VALUE_CHARS)} was {where} the set")


def _add_element(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state | {argument}  # type: ignore[no-any-return]


def _remove_element(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state - {argument}  # type: ignore[no-any-return]


def _read_set(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    elements = () if result is None else result
    if isinstance(elements, tuple) and len(elements) == len(state) and state == frozenset(elements):
        return state  # type: ignore[no-any-return]
    return Deferred(lambda: _wrong_result(result, tuple(sorted(state, key=show))).reason)


def _append(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return (*state, argument)


def _take_step(choose: Callable[[Any], int]) -> Step:
    """Return the step that removes the element at the index that `choose` picks."""

    def take(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
        if not state:
            return state if not known or result is None else _not_held(result, ())
        index = choose(state)
        if known and result != state[index]:
            return _wrong_result(result, state[index])
        return state[:index] + state[index + 1 :]  # type: ignore[no-any-return]

    return take


def _observers(choose: Callable[[Any], int]) -> dict[str, tuple[Effect, Step]]:
    """Return the steps ``peek`` and ``size`` of a queue or stack."""

    def peek(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
        element = state[choose(state)] if state else None
        return state if result == element else _wrong_result(result, element)

    return {"peek": (Effect.PURE, peek), "size": (Effect.PURE, _size)}


def _size(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return state if result == len(state) else _wrong_result(result, len(state))


def _size_of_bags(state: Any, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    size = len(next(iter(state)))  # the same for all bags
    return state if result == size else _wrong_result(result, size)


def _enqueue_to_bags(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return frozenset(tuple(sorted((*bag, argument), key=show)) for bag in state)


def _dequeue_from_bags(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    """Dequeue from a set of possible bags; there are several because an indeterminate dequeue may take any element."""
    after = set()
    for bag in state:
        if not bag and (not known or result is None):
            after.add(bag)
        for index, element in enumerate(bag):
            if not known or element == result:
                after.add(bag[:index] + bag[index + 1 :])
    if after:
        return frozenset(after)
    return Deferred(lambda: _not_held(result, min(state, key=show)).reason)


def _acquire_permits(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    wanted: Any = 1 if argument is None else exact(argument)
    if state < wanted:
        return Inconsistent(f"acquired {counted(wanted, 'permit')} with only {state} free")
    return plus(state, -wanted)


def _lock(state: Any, _argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return Inconsistent("acquired the lock while it was held") if state else True


def _unlock(state: Any, _argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return False if state else Inconsistent("released the lock while it was free")


#: Stand-ins for the holder's token: the lease is not held, or it is held after an indeterminate acquire.
_LEASE_FREE, _LEASE_UNKNOWN_TOKEN = 0, -1


def _acquire_lease(state: Any, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    """Grant the lease, which may have expired at any time; only its token must increase."""
    highest = state[0]
    if not known:
        return (highest, _LEASE_UNKNOWN_TOKEN)
    if isinstance(result, int) and result > highest:
        return (result, result)
    return Inconsistent(f"got the token {show(result, _VALUE_CHARS)} after token {highest} had been granted")


def _lease_holder_step(*, stays_held: bool) -> Step:
    """Return the step of a renewal (`stays_held`) or a release. Either must present the current holder's token."""

    def step(state: Any, argument: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
        highest, token = state
        # After an indeterminate acquire, the holder may have any token above the highest known one.
        if not isinstance(argument, int) or (
            token != argument and not (token == _LEASE_UNKNOWN_TOKEN and argument > highest)
        ):
            situations = {
                _LEASE_FREE: "the lease was not held",
                _LEASE_UNKNOWN_TOKEN: "the lease was held with a newer token",
            }
            situation = situations.get(token, f"the lease was held with token {token}")
            return Inconsistent(f"succeeded with the token {show(argument, _VALUE_CHARS)} while {situation}")
        return (max(highest, argument), argument if stays_held else _LEASE_FREE)

    return step


#: These choose the index of the element that a dequeue, pop or peek returns.
_first: Callable[[Any], int] = lambda _state: 0  # noqa: E731
_last: Callable[[Any], int] = lambda state: len(state) - 1  # noqa: E731
_smallest: Callable[[Any], int] = lambda state: min(range(len(state)), key=state.__getitem__)  # noqa: E731

_GENERAL, _PURE = Effect.GENERAL, Effect.PURE
_COUNTER: dict[str, tuple[Effect, Step]] = {
    "read": (_PURE, _read_number),
    "add": (_GENERAL, _add_number),
    "subtract": (_GENERAL, _subtract_number),
    "write": (Effect.OVERWRITE, _write_number),
    "cas": (_GENERAL, _cas_number),
}
#: The operations of a counter whose argument defaults to 1.
_ARGUMENT_DEFAULTS_TO_ONE = frozenset({"add", "subtract"})
#: The steps ``add`` and ``subtract`` of counters that return their value, by whether that is the new value or the old.
_RETURNING_STEPS = {
    is_new: {
        f: (_GENERAL, _with_checked_count(_COUNTER[f][1], is_new=is_new)) for f in _ARGUMENT_DEFAULTS_TO_ONE
    }
    for is_new in (True, False)
}
_SET = {
    "read": (_PURE, _read_set),
    "add": (_GENERAL, _add_element),
    "remove": (_GENERAL, _remove_element),
    "contains": (_PURE, _contains),
    "size": (_PURE, _size),
}
_SET_WITH_RESULTS = _SET | {f: (_GENERAL, _with_checked_flag(_SET[f][1])) for f in ("add", "remove")}
_LIST = {"read": (_PURE, _read_list), "append": (Effect.BLIND, _append)}
_STACK = {"push": (_GENERAL, _append), "pop": (_GENERAL, _take_step(_last)), **_observers(_last)}
_UNORDERED_QUEUE = {
    "enqueue": (_GENERAL, _enqueue_to_bags),
    "dequeue": (_GENERAL, _dequeue_from_bags),
    "size": (_PURE, _size_of_bags),
}
_MUTEX = {"acquire": (_GENERAL, _lock), "release": (_GENERAL, _unlock)}
_LEASE = {
    "acquire": (_GENERAL, _acquire_lease),
    "renew": (_GENERAL, _lease_holder_step(stays_held=True)),
    "release": (_GENERAL, _lease_holder_step(stays_held=False)),
}
_SEMAPHORE = {"acquire": (_GENERAL, _acquire_permits), "release": (_GENERAL, _add_number)}


#: The steps that ignore the argument, the result or both, with the part that they do use. The default is `Use.BOTH`.
_USES: Mapping[Step, Use] = {
    **dict.fromkeys(
        (
            _add_number,
            _subtract_number,
            _add_element,
            _remove_element,
            _append,
            _enqueue_to_bags,
            _acquire_permits,
        ),
        Use.ARGUMENT,
    ),
    **dict.fromkeys((_write_number, _cas_number, _LEASE["renew"][1], _LEASE["release"][1]), Use.ARGUMENT),
    **dict.fromkeys((_read_list, _read_number, _read_set, _dequeue_from_bags), Use.RESULT),
    **dict.fromkeys((_lock, _unlock), Use.NOTHING),
}
#: The form of result that a step accepts: a description, and a predicate.
_RESULT_FORMS: Mapping[Step, tuple[str, Callable[[Any], bool]]] = {
    _contains: ("true or false", lambda result: result in (TRUE, FALSE)),
    _read_list: ("a list", lambda result: result is None or type(result) is tuple),
    _read_set: ("a list", lambda result: result is None or type(result) in (tuple, Set)),
    _read_number: ("a number", _is_count),
    **dict.fromkeys((_size, _size_of_bags), ("an integer", lambda result: type(result) is int)),
    _acquire_lease: ("an integer token", lambda result: type(result) is int),
    **{
        _SET_WITH_RESULTS[f][1]: ("true or false", (TRUE, FALSE, None).__contains__)
        for f in ("add", "remove")
    },
    **{step: ("a number", _is_count) for steps in _RETURNING_STEPS.values() for _, step in steps.values()},
}


def _returning_counter(name: str, *, is_new: bool) -> Callable[[Any], Machine]:
    steps = _COUNTER | _RETURNING_STEPS[is_new]
    return lambda initial: Counter(
        name,
        _initial_count(name, initial),
        steps,
        numeric=True,
        optional=_ARGUMENT_DEFAULTS_TO_ONE,
        returns_new=is_new,
    )


def _initial_count(name: str, initial: Any) -> State:
    """Return a counter's initial state, in which 0 is represented by None."""
    return exact(_initial_number(name, initial, 0)) or None


def _queue(choose: Callable[[Any], int]) -> Mapping[str, tuple[Effect, Step]]:
    return {"enqueue": (_GENERAL, _append), "dequeue": (_GENERAL, _take_step(choose)), **_observers(choose)}


def _initial_number(name: str, initial: Any, default: int) -> int | float:
    value = default if initial is None else initial
    if isinstance(value, bool) or not isinstance(value, int | float):
        # Every bad initial value is a ValueError, even one of the wrong type.
        raise ValueError(f"initial value {show(freeze(value))} of {name} is not a number")  # noqa: TRY004
    return value


def _initial_elements(name: str, initial: Any) -> tuple[Hashable, ...]:
    if initial is not None and not isinstance(initial, list | tuple):
        raise ValueError(f"initial value {show(freeze(initial))} of {name} is not a list: give its elements")
    return tuple(map(freeze, initial or ()))


def _collection_factory(
    name: str,
    steps: Mapping[str, tuple[Effect, Step]],
    as_state: Callable[[Any], State] = tuple,
    *,
    elements_of: Callable[[Any], Iterable[Hashable]] = iter,
    numeric: bool = False,
    optional: frozenset[str] = frozenset(),
) -> Callable[[Any], Machine]:
    """Return the factory of a collection's model; `as_state` converts the initial elements into a state."""

    def make(initial: Any) -> Machine:
        elements = _initial_elements(name, initial)
        non_numbers = [element for element in elements if numeric and not isinstance(element, int | float)]
        if non_numbers:
            raise ValueError(
                f"initial value {show(elements, _VALUE_CHARS)} of {name} has {show(non_numbers[0])}: give numbers"
            )
        return Machine(name, as_state(elements), steps, numeric, optional=optional, elements_of=elements_of)

    return make


#: Model factories by name. Each takes an initial value; None means empty, 0, or one permit.
OBJECTS: dict[str, Callable[[Any], Machine]] = {
    "add-and-get": _returning_counter("add-and-get", is_new=True),
    "get-and-add": _returning_counter("get-and-add", is_new=False),
    "append-list": lambda initial: GrowingList(
        "append-list", _initial_elements("append-list", initial), _LIST, elements_of=iter
    ),
    "counter": lambda initial: Counter(
        "counter",
        _initial_count("counter", initial),
        _COUNTER,
        numeric=True,
        optional=_ARGUMENT_DEFAULTS_TO_ONE,
    ),
    "fifo-queue": _collection_factory("fifo-queue", _queue(_first)),
    "lease": lambda initial: Machine(
        "lease",
        (_initial_number("lease", initial, 0), _LEASE_FREE),
        _LEASE,
        numeric=True,
        optional=frozenset({"acquire"}),
    ),
    "mutex": lambda initial: Machine("mutex", bool(initial), _MUTEX),
    "priority-queue": _collection_factory(
        "priority-queue", _queue(_smallest), numeric=True, optional=frozenset({"dequeue"})
    ),
    "semaphore": lambda initial: Machine(
        "semaphore",
        _initial_number("semaphore", initial, 1),
        _SEMAPHORE,
        numeric=True,
        optional=frozenset(_SEMAPHORE),
    ),
    "set": _collection_factory("set", _SET, frozenset),
    "set-with-results": _collection_factory("set-with-results", _SET_WITH_RESULTS, frozenset),
    "stack": _collection_factory("stack", _STACK),
    "unordered-queue": _collection_factory(
        "unordered-queue",
        _UNORDERED_QUEUE,
        lambda elements: frozenset({elements}),
        elements_of=chain.from_iterable,
    ),
}
