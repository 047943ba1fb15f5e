"""Detects a user's model whose results depend on *hidden state*: data in `self`, its class, or its modules.

Theory of operation
    A model may keep a cache or a counter outside its states. Its results must not depend on that data, because the
    searches call `step` in any order, and only once for each state. So at the end of a check, a sample of the steps is
    repeated. If hidden state has changed since the start, each step is run once with the current values and once with
    the initial ones. Different results prove a dependence.

    A step that rejects the operation both times may still depend on hidden state: the operation's recorded result may
    be wrong for both the current and the initial values. So the operation is also tried with other results, derived
    from the hidden values (such as a hidden list's length or last element), in the hope that one run accepts it. It is
    also tried with a result that records what the step compares it with, which must be the same in both runs.

    The *kind* of a step is the operation's name together with whether the step rejected it. A step's *rank* is its
    position among the sampled steps of its kind, from 0. An *answer* is a made-up `Operation.result`, as opposed to
    what `step` returns. A *location* is one variable that can hold hidden state.

Invariants
    1. The test restores the hidden state afterwards, apart from what the model's own steps changed.
    2. The test takes a small fraction of the time of the check, but always repeats one step of each kind.
"""

from __future__ import annotations

import io
import pickle
import re
import time
import warnings
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import suppress
from itertools import count, islice
from pathlib import Path
from types import BuiltinFunctionType, FunctionType, MemberDescriptorType, ModuleType
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import freeze
from splitbrain.checkers.models.effects import Inconsistent, State

_BYTES_MAX = 1 << 22  # a value with a larger pickle is not tracked
_SAMPLE_SIZE = 256  # a `Sample` is halved when it has twice this many steps
#: The time for each of the two phases of `find_impure_step`: a fraction of the check's time, and a minimum.
_TIME_FRACTION, _TIME_MIN_S = 0.02, 0.02
#: How many rejected steps of each kind are tried with other results, and with how many results.
_TRIED_STEPS, _TRIED_ANSWERS = 3, 8
_fake_indexes = count(-2, -1)  # invocation indexes that no real operation has
#: The types that a snapshot does not copy.
_BY_REFERENCE = (FunctionType, BuiltinFunctionType, ModuleType, type)

#: One call of `step`: the state, the operation, and the returned value.
StepCall = tuple[State, Operation, State | Inconsistent]


class Sample:
    """A bounded sample of the calls of `step`, spread evenly over the whole check."""

    __slots__ = ("_count", "_interval", "began_s", "steps")

    def __init__(self) -> None:
        self.steps: list[StepCall] = []
        self.began_s = time.process_time()
        self._interval = 1
        self._count = 0

    def add(self, step_call: StepCall) -> None:
        """Count a call, and keep it if it falls on the current sampling interval."""
        self._count += 1
        if self._count % self._interval == 0:
            self.steps.append(step_call)
            if len(self.steps) == 2 * _SAMPLE_SIZE:
                self.steps = self.steps[1::2]
                self._interval *= 2

    def by_kind(self) -> list[tuple[int, StepCall]]:
        """Return (rank, step) pairs, lowest rank first, so that every kind occurs before any kind repeats."""
        last_ranks: dict[Hashable, int] = {}
        ranked = []
        for step_call in self.steps:
            _, operation, returned = step_call
            kind = (operation.f, isinstance(returned, Inconsistent))
            last_ranks[kind] = last_ranks.get(kind, -1) + 1
            ranked.append((last_ranks[kind], step_call))
        return sorted(ranked, key=lambda entry: entry[0])


class Snapshot:
    """A snapshot of a model's hidden state, as a pickle for each location."""

    def __init__(self, model: Any) -> None:
        self._model = model
        #: The objects that are pickled by identity instead of being copied, by `id`.
        self._by_identity: dict[int, Any] = {id(model): model}
        #: The pickle of each location's value, by the location's name; None if the value cannot be tracked.
        self._initial_pickles = {
            name: self._pickled(location.get()) for name, location in _locations(model).items()
        }

    def changed(self) -> dict[str, Location]:
        """Return the locations that are new since the snapshot, or whose tracked values differ from it, by name."""
        return {
            name: location
            for name, location in _locations(self._model).items()
            if name not in self._initial_pickles
            or (
                self._initial_pickles[name] is not None
                and self._pickled(location.get()) != self._initial_pickles[name]
            )
        }

    def restore(self, locations: Mapping[str, Location]) -> None:
        """Reset these locations to copies of their values in the snapshot. Delete new ones; skip untracked ones."""
        for name, location in locations.items():
            pickled = self._initial_pickles.get(name)
            if pickled is not None:
                location.put(_Unpickler(pickled, self._by_identity).load())
            elif name not in self._initial_pickles:
                location.drop()

    def _pickled(self, value: Any) -> bytes | None:
        """Pickle a value; return None if that is impossible or too large."""
        file = _BoundedBuffer()
        try:
            with warnings.catch_warnings():  # copies of some iterators are deprecated
                warnings.simplefilter("ignore")
                _Pickler(file, self._by_identity).dump(value)
        except Exception:  # noqa: BLE001  (a user's classes may raise anything)
            return None
        return file.getvalue()


class Location(NamedTuple):
    """A mutable location: an attribute of an object or class, or an entry of a namespace dictionary."""

    owner: Any
    name: str

    def get(self) -> Any:
        return self.owner[self.name] if isinstance(self.owner, dict) else getattr(self.owner, self.name)

    def put(self, value: Any) -> None:
        if isinstance(self.owner, dict):
            self.owner[self.name] = value
        else:
            setattr(self.owner, self.name, value)

    def drop(self) -> None:
        if isinstance(self.owner, dict):
            self.owner.pop(self.name, None)
        else:
            delattr(self.owner, self.name)


def _locations(model: Any) -> dict[str, Location]:
    """Return the locations in which a model can keep hidden state, by the names that its author would use."""
    locations: dict[str, Location] = {}
    attributes = getattr(model, "__dict__", {})
    locations.update((f"self.{name}", Location(attributes, name)) for name in attributes)
    methods: list[FunctionType] = []
    for owner in type(model).__mro__[:-1]:  # all classes but `object`
        for name, value in vars(owner).items():
            # Unwrap static methods, class methods and decorators such as `functools.cache`.
            function = getattr(value, "__func__", getattr(value, "__wrapped__", value))
            if isinstance(function, FunctionType):
                methods.append(function)
            elif isinstance(value, MemberDescriptorType) and hasattr(model, name):
                locations[f"self.{name}"] = Location(model, name)  # an attribute in `__slots__`
            elif not name.startswith("__") and _is_data(value):
                locations.setdefault(f"{owner.__name__}.{name}", Location(owner, name))
    return locations | _globals_used_by(methods)


def _globals_used_by(todo: list[FunctionType]) -> dict[str, Location]:
    """Return the globals that these functions use in the modules of their folder, also through other functions."""
    locations: dict[str, Location] = {}
    visited: set[FunctionType] = set()
    while todo:
        function = todo.pop()
        if function in visited:
            continue
        visited.add(function)
        folder = _folder_of(function.__globals__)
        namespaces = [("", function.__globals__)]
        for prefix, namespace in namespaces:
            for name in filter(namespace.__contains__, function.__code__.co_names):
                value = namespace[name]
                if isinstance(value, FunctionType) and _folder_of(value.__globals__) == folder:
                    todo.append(value)
                elif isinstance(value, ModuleType) and not prefix and _folder_of(vars(value)) == folder:
                    namespaces.append((f"{name}.", vars(value)))
                elif _is_data(value):
                    locations[prefix + name] = Location(namespace, name)
    return locations


def _folder_of(namespace: Mapping[str, Any]) -> Path | int:
    """Return the folder of a module. One without a file gets a number that no other has."""
    return Path(file).absolute().parent if (file := namespace.get("__file__")) else id(namespace)


def _is_data(value: Any) -> bool:
    """Whether a value is data, as opposed to a module, a callable or a descriptor such as a property."""
    return not isinstance(value, ModuleType) and not callable(value) and not hasattr(type(value), "__get__")


class _BoundedBuffer(io.BytesIO):
    """A buffer that raises `OverflowError` beyond `_BYTES_MAX`."""

    def write(self, data: Any, /) -> int:
        if self.tell() + len(data) > _BYTES_MAX:
            raise OverflowError
        return super().write(data)


class _Pickler(pickle.Pickler):
    """A pickler that stores functions, classes, modules and the model itself by identity."""

    def __init__(self, file: _BoundedBuffer, by_identity: dict[int, Any]) -> None:
        super().__init__(file, 5)
        self._by_identity = by_identity

    def persistent_id(self, value: Any) -> int | None:
        number = id(value)
        if isinstance(value, _BY_REFERENCE):
            self._by_identity[number] = value
        return number if number in self._by_identity else None


class _Unpickler(pickle.Unpickler):
    def __init__(self, pickled: bytes, by_identity: Mapping[int, Any]) -> None:
        super().__init__(io.BytesIO(pickled))
        self._by_identity = by_identity

    def persistent_load(self, number: int) -> Any:
        return self._by_identity[number]


# -- the test at the end of a check --------------------------------------------------------------------------------

#: Stands for the result of a step that raised an exception.
FAILED = Inconsistent("the step failed")


def find_impure_step(
    model: Any, snapshot: Snapshot, sample: Sample
) -> tuple[State, Operation, tuple[str, ...]] | None:
    """Find a step whose result depends on more than the state and the operation; None if there is none.

    Returns:
        The state, the operation, and the names of the responsible locations (empty if they are unknown).
    """
    steps = sample.by_kind()
    began_s = time.process_time()
    until_s = began_s + max(_TIME_MIN_S, _TIME_FRACTION * (began_s - sample.began_s))
    # Phase 1: repeat the sampled steps, and look for one that now returns something else.
    unrepeatable = next(
        (
            step_call
            for _, step_call in _until_deadline(steps, until_s)
            if not _same(try_step(model, step_call[0], step_call[1]), step_call[2])
        ),
        None,
    )
    changed_locations = snapshot.changed()
    if unrepeatable is None and not changed_locations:
        return None
    # Phase 2, with as much time again: compare each step under the current and the initial hidden values.
    until_s += until_s - began_s
    for rank, (state, operation, returned) in _until_deadline(steps, until_s):
        is_rejected = isinstance(returned, Inconsistent)
        tries_other_results = is_rejected and (
            rank == 0 or (rank < _TRIED_STEPS and time.process_time() < until_s)
        )
        if tries_other_results and _expected_results(
            model, snapshot, {}, state, operation
        ) != _expected_results(model, snapshot, changed_locations, state, operation):
            return state, operation, tuple(changed_locations)
        for variant in _variants(operation, changed_locations) if tries_other_results else [operation]:
            current_result = try_step(model, state, variant)
            if not _same(
                current_result, _step_with_initial_values(model, snapshot, changed_locations, state, variant)
            ):
                # Blame each location whose reset alone changes the result. If none does, blame them all.
                responsible = (
                    name
                    for name, location in changed_locations.items()
                    if not _same(
                        current_result,
                        _step_with_initial_values(model, snapshot, {name: location}, state, variant),
                    )
                )
                return state, operation, tuple(responsible) or tuple(changed_locations)
    # No location explains a difference, but a step that could not be repeated is impure all the same.
    if unrepeatable is None:
        return None
    state, operation, _ = unrepeatable
    return state, operation, tuple(changed_locations)


def _until_deadline(steps: list[tuple[int, StepCall]], until_s: float) -> Iterator[tuple[int, StepCall]]:
    """Yield ranked steps until the deadline, and in any case the first of each kind."""
    for rank, step_call in steps:
        if rank > 0 and time.process_time() > until_s:
            return
        yield rank, step_call


def try_step(model: Any, state: State, operation: Operation) -> State | Inconsistent:
    """Call a user's `step`; return `FAILED` if it raises."""
    try:
        returned: State | Inconsistent = model.step(state, operation)
    except (Exception, SystemExit):  # noqa: BLE001  (the model need not handle a made-up operation)
        return FAILED
    return returned


def _step_with_initial_values(
    model: Any,
    snapshot: Snapshot,
    locations: Mapping[str, Location],
    state: State,
    operation: Operation,
) -> State | Inconsistent:
    """Call `step` with these locations temporarily reset to their initial values."""
    current = {name: location.get() for name, location in locations.items()}
    snapshot.restore(locations)
    try:
        return try_step(model, state, operation)
    finally:
        for name, location in locations.items():
            location.put(current[name])


class _Comparisons:
    """A result that equals nothing, and keeps a text of each value that it is compared with."""

    def __init__(self) -> None:
        self.values: list[str] = []

    def __eq__(self, other: object) -> bool:
        self.values.append(re.sub(" at 0x[0-9a-f]+", "", repr(other)))
        return False

    def __hash__(self) -> int:
        return id(self)


def _expected_results(
    model: Any, snapshot: Snapshot, reset: Mapping[str, Location], state: State, operation: Operation
) -> list[str]:
    """Return what a step compares its result with, while the locations `reset` have their initial values."""
    result = _Comparisons()
    _step_with_initial_values(model, snapshot, reset, state, with_result(operation, result))
    return result.values


def _same(one: State | Inconsistent, other: State | Inconsistent) -> bool:
    """Whether two results of `step` are equal; the reasons of rejections are ignored."""
    if isinstance(one, Inconsistent) or isinstance(other, Inconsistent):
        return isinstance(one, Inconsistent) and isinstance(other, Inconsistent)
    return bool(one == other)


def _variants(operation: Operation, locations: Mapping[str, Location]) -> Iterator[Operation]:
    """Yield the operation, and then copies of it with results that the hidden values suggest."""
    yield operation
    answers = (answer for location in locations.values() for answer in plausible_results(location.get()))
    for answer in islice(dict.fromkeys(answers), _TRIED_ANSWERS):
        yield with_result(operation, answer)


def with_result(operation: Operation, answer: Hashable) -> Operation:
    """Copy the operation with another result, and with a new index, since the model may cache by index."""
    return msgspec.structs.replace(operation, result=answer, invoke_index=next(_fake_indexes))


def plausible_results(value: Any) -> Iterator[Hashable]:
    """Yield plausible results of an operation on a value: itself, and a collection's size, sum, extremes and ends."""
    parts = list(value.values()) if isinstance(value, dict) else value
    summaries: tuple[Callable[[Any], Any], ...] = (freeze,)
    if isinstance(parts, list | tuple | set | frozenset | deque):
        summaries = (freeze, _sorted, len, sum, max, min, _last, _first)
    for summarize in summaries:
        with suppress(Exception):
            yield summarize(parts)


def _sorted(elements: Any) -> Hashable:
    return freeze(sorted(elements))


def _last(elements: Any) -> Hashable:
    return freeze(elements[-1])


def _first(elements: Any) -> Hashable:
    return freeze(elements[0])
