"""What a user's model keeps outside of its states: in `self`, in its class, or in variables of its module.

Theory of operation
    A model may keep a cache or a count there. It may not keep there what its answers depend on, since the searches ask
    a step in any order, and only once for each state. So at the end of a check a sample of the steps is asked again.
    Where something kept has changed since the start, each of them is asked with what is kept now and with what was kept
    at the start. Answers that differ depend on it.

    A step that says no twice may still depend on it, if the answer in the history was wrong both times. So the answers
    that the kept values suggest are tried too.

Rules of this module
    1. What a model keeps is as it was when the look is over, apart from what its own steps changed.
    2. A look takes a small part of the time that the check took, but one step of each kind is always asked.
"""

from __future__ import annotations

import io
import pickle
import time
import warnings
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import suppress
from itertools import count, islice
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, ModuleType
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.models.effects import Inconsistent, State

_BYTES_MAX = 1 << 22
_SAMPLE = 256
_SHARE, _LEAST_S = 0.02, 0.02
_TRIED_STEPS, _TRIED_ANSWERS = 3, 8
_indices = count(-2, -1)
_BY_REFERENCE = (FunctionType, BuiltinFunctionType, ModuleType, type)

Asked = tuple[State, Operation, State | Inconsistent]


class Sample:
    """Steps that were asked: all of a few, and of many some from the whole time."""

    __slots__ = ("_count", "_every", "began_s", "steps")

    def __init__(self) -> None:
        self.steps: list[Asked] = []
        self.began_s = time.process_time()
        self._every = 1
        self._count = 0

    def add(self, asked: Asked) -> None:
        """One more."""
        self._count += 1
        if self._count % self._every == 0:
            self.steps.append(asked)
            if len(self.steps) == 2 * _SAMPLE:
                self.steps = self.steps[1::2]
                self._every *= 2

    def by_kind(self) -> list[tuple[int, Asked]]:
        """Each with how many of its kind come before it: the first of each kind first."""
        seen: dict[Hashable, int] = {}
        ranked = []
        for asked in self.steps:
            kind = (asked[1].f, isinstance(asked[2], Inconsistent))
            seen[kind] = seen.get(kind, -1) + 1
            ranked.append((seen[kind], asked))
        return sorted(ranked, key=lambda one: one[0])


class Kept:
    """What a model keeps outside of its states, as it was when this was made."""

    def __init__(self, model: Any) -> None:
        self._model = model
        self._referred: dict[int, Any] = {id(model): model}
        self._before = {name: self._packed(place.get()) for name, place in _places(model).items()}

    def changed(self) -> dict[str, Place]:
        """The places whose values are not those of the start, by their names."""
        return {
            name: place
            for name, place in _places(self._model).items()
            if name not in self._before
            or (self._before[name] is not None and self._packed(place.get()) != self._before[name])
        }

    def put_back(self, places: Mapping[str, Place]) -> None:
        """Puts there what was there at the start, as new objects."""
        for name, place in places.items():
            packed = self._before.get(name)
            if packed is not None:
                place.put(_Unpickler(packed, self._referred).load())
            elif name not in self._before:
                place.drop()

    def _packed(self, value: Any) -> bytes | None:
        """None for what cannot be copied, or is too large to."""
        file = _Small()
        try:
            with warnings.catch_warnings():  # copies of some iterators are deprecated
                warnings.simplefilter("ignore")
                _Pickler(file, self._referred).dump(value)
        except Exception:  # noqa: BLE001  (whatever the classes of a user raise)
            return None
        return file.getvalue()


class Place(NamedTuple):
    """An attribute of an object or a class, or a variable of a module."""

    owner: Any
    name: str

    def get(self) -> Any:
        """What is there."""
        return self.owner[self.name] if isinstance(self.owner, dict) else getattr(self.owner, self.name)

    def put(self, value: Any) -> None:
        """Has it there."""
        if isinstance(self.owner, dict):
            self.owner[self.name] = value
        else:
            setattr(self.owner, self.name, value)

    def drop(self) -> None:
        """Has nothing there."""
        if isinstance(self.owner, dict):
            self.owner.pop(self.name, None)
        else:
            delattr(self.owner, self.name)


def _places(model: Any) -> dict[str, Place]:
    """Where a model can keep something, by the names that its author knows."""
    found: dict[str, Place] = {}
    own = getattr(model, "__dict__", {})
    found.update((f"self.{name}", Place(own, name)) for name in own)
    todo: list[FunctionType] = []
    for owner in type(model).__mro__[:-1]:
        for name, value in vars(owner).items():
            function = getattr(value, "__func__", getattr(value, "__wrapped__", value))
            if isinstance(function, FunctionType):
                todo.append(function)
            elif isinstance(value, MemberDescriptorType) and hasattr(model, name):
                found[f"self.{name}"] = Place(model, name)
            elif not name.startswith("__") and _is_data(value):
                found.setdefault(f"{owner.__name__}.{name}", Place(owner, name))
    return found | _variables(todo)


def _variables(todo: list[FunctionType]) -> dict[str, Place]:
    """Those of the module that the functions name, or others of the module that they call."""
    found: dict[str, Place] = {}
    seen: set[FunctionType] = set()
    while todo:
        function = todo.pop()
        if function in seen:
            continue
        seen.add(function)
        names = function.__globals__
        for name in function.__code__.co_names:
            value = names.get(name)
            if isinstance(value, FunctionType) and value.__globals__ is names:
                todo.append(value)
            elif name in names and _is_data(value):
                found[name] = Place(names, name)
    return found


def _is_data(value: Any) -> bool:
    return not isinstance(value, ModuleType) and not callable(value) and not hasattr(type(value), "__get__")


class _Small(io.BytesIO):
    """A file that takes only so much."""

    def write(self, data: Any, /) -> int:
        if self.tell() + len(data) > _BYTES_MAX:
            raise OverflowError
        return super().write(data)


class _Pickler(pickle.Pickler):
    """Of functions, classes and the model itself it notes only which they are."""

    def __init__(self, file: _Small, referred: dict[int, Any]) -> None:
        super().__init__(file, 5)
        self._referred = referred

    def persistent_id(self, value: Any) -> int | None:
        number = id(value)
        if isinstance(value, _BY_REFERENCE):
            self._referred[number] = value
        return number if number in self._referred else None


class _Unpickler(pickle.Unpickler):
    def __init__(self, packed: bytes, referred: Mapping[int, Any]) -> None:
        super().__init__(io.BytesIO(packed))
        self._referred = referred

    def persistent_load(self, number: int) -> Any:
        return self._referred[number]


# -- the look at the end -------------------------------------------------------------------------------------------

#: The answer of a step that raises.
FAILED = Inconsistent("the step failed")


def dependence(model: Any, kept: Kept, sample: Sample) -> tuple[State, Operation, tuple[str, ...]] | None:
    """A step whose answer depends on more than the state and the operation, or None.

    Returns:
        The state, the operation, and the names of what the answer depends on, none where that is not known.
    """
    steps = sample.by_kind()
    began_s = time.process_time()
    until_s = began_s + max(_LEAST_S, _SHARE * (began_s - sample.began_s))
    wrong = next(
        (
            asked
            for _, asked in _in_time(steps, until_s)
            if not _same(ask(model, asked[0], asked[1]), asked[2])
        ),
        None,
    )
    places = kept.changed()
    if wrong is None and not places:
        return None
    until_s += until_s - began_s
    for rank, (state, operation, answer) in _in_time(steps, until_s):
        refused = isinstance(answer, Inconsistent)
        more = refused and (rank == 0 or (rank < _TRIED_STEPS and time.process_time() < until_s))
        for tried in _tried(operation, places) if more else [operation]:
            now = ask(model, state, tried)
            if not _same(now, _ask_as_at_first(model, kept, places, state, tried)):
                alone = (
                    name
                    for name, place in places.items()
                    if not _same(now, _ask_as_at_first(model, kept, {name: place}, state, tried))
                )
                return state, operation, tuple(alone) or tuple(places)
    return None if wrong is None else (wrong[0], wrong[1], tuple(places))


def _in_time(steps: list[tuple[int, Asked]], until_s: float) -> Iterator[tuple[int, Asked]]:
    for step in steps:
        if step[0] and time.process_time() > until_s:
            return
        yield step


def ask(model: Any, state: State, operation: Operation) -> State | Inconsistent:
    """The answer of a user's step, `FAILED` where it raises."""
    try:
        answer: State | Inconsistent = model.step(state, operation)
    except (Exception, SystemExit):  # noqa: BLE001  (an operation that was never there may well fail)
        return FAILED
    return answer


def _ask_as_at_first(
    model: Any, kept: Kept, places: Mapping[str, Place], state: State, operation: Operation
) -> State | Inconsistent:
    """The answer with what was kept at the start in these places."""
    now = {name: place.get() for name, place in places.items()}
    kept.put_back(places)
    try:
        return ask(model, state, operation)
    finally:
        for name, place in places.items():
            place.put(now[name])


def _same(one: State | Inconsistent, other: State | Inconsistent) -> bool:
    """Whether they mean the same for a verdict; reasons do not count."""
    if isinstance(one, Inconsistent) or isinstance(other, Inconsistent):
        return isinstance(one, Inconsistent) and isinstance(other, Inconsistent)
    return bool(one == other)


def _tried(operation: Operation, places: Mapping[str, Place]) -> Iterator[Operation]:
    """The operation, and the same with answers that the kept values suggest."""
    yield operation
    answers = (answer for place in places.values() for answer in suggested(place.get()))
    for answer in islice(dict.fromkeys(answers), _TRIED_ANSWERS):
        yield answered(operation, answer)


def answered(operation: Operation, answer: Hashable) -> Operation:
    """The operation with another answer, and an index of its own, since a cache may know operations by it."""
    return msgspec.structs.replace(operation, result=answer, invoke_index=next(_indices))


def suggested(value: Any) -> Iterator[Hashable]:
    """Answers that an operation may give of a value: the whole, its size, its sum, its ends."""
    parts = list(value.values()) if isinstance(value, dict) else value
    ways: tuple[Callable[[Any], Any], ...] = (freeze,)
    if isinstance(parts, list | tuple | set | frozenset | deque):
        ways = (freeze, _sorted, len, sum, max, min, _last, _first)
    for way in ways:
        with suppress(Exception):
            yield way(parts)


def _sorted(many: Any) -> Hashable:
    return freeze(sorted(many))


def _last(many: Any) -> Hashable:
    return freeze(many[-1])


def _first(many: Any) -> Hashable:
    return freeze(many[0])
