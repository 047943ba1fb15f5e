"""Find and snapshot the mutable global state of packages.

`GlobalState.add` walks from a package's modules through classes, functions, closures, instances and containers, and
records every location. A location is anything that a program can change in place: a dictionary, a sequence (list, deque
or set), a slot (of `__slots__`, or a closure cell), or an opaque object, which keeps its state in C.

A `Snapshot` is a shallow copy of all locations. Comparing it with their current contents shows what a simulated process
has changed, which `harness.addons.asyncio.sim.isolation.memory` then hides from the other processes. The comparison is
by identity, in loops that run in C: for SQLAlchemy, with 16,000 objects, it takes less than a millisecond.

>>> module = types.ModuleType("pool")
>>> module.connections = []
>>> state = GlobalState()
>>> state.add("pool", {"pool": module})
>>> snapshot = Snapshot(state)
>>> module.connections.append("db:5432")
>>> [(change.kind, change.before, change.after) for change in state.changes(snapshot)]
[('sequences', [], ['db:5432'])]

State kept in C is found where Python exposes it: counters, random number generators, results of `functools.lru_cache`.
The private variables of a compiled module are not.
"""

from __future__ import annotations

import collections
import contextvars
import functools
import gc
import itertools
import operator
import random
import re
import sys
import threading
import types
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple

from splitbrain.harness.addons.asyncio.sim.isolation.c_objects import (
    ITERATORS,
    content_accessors,
    iteration_state,
    order_accessors,
)
from splitbrain.harness.addons.asyncio.sim.isolation.modules import tracking_unit_of
from splitbrain.harness.addons.asyncio.sim.isolation.stdlib_state import StdlibState, is_passive_registry
from splitbrain.harness.sim.kernel import cpython

# splitbrain itself and test tools. Their state is not searched, so all simulated processes share it.
TOOLS = frozenset((
    "splitbrain", "splitbrain-startup", "editables", "antithesis", "rich", "msgspec", "pygments", "setuptools",
    "_distutils_hack", "pkg_resources", "pytest", "_pytest", "pluggy", "xdist", "execnet", "coverage", "hypothesis",
    "py", "pytest_cov", "pytest_timeout", "pytest_asyncio", "pytest_mock", "pydevd", "debugpy", "IPython", "pdbpp",
    "pudb",
))  # fmt: skip
OBJECTS_MAX = 2_000_000  # a walk stops after visiting this many objects
BATCH_SIZE = 64  # locations that are read or compared in one step
#: The value of an absent key or an empty slot.
MISSING: Any = type("Missing", (), {"__repr__": lambda _self: "nothing"})()

# Types whose instances neither are nor lead to mutable state.
ATOMIC_TYPES = frozenset((
    object, str, int, float, complex, bytes, bool, type(None), type(Ellipsis), type(NotImplemented), range, slice,
    types.CodeType, types.GetSetDescriptorType, types.MemberDescriptorType, types.WrapperDescriptorType,
    types.MethodDescriptorType, types.ClassMethodDescriptorType, types.GenericAlias, types.UnionType, re.Pattern,
))  # fmt: skip
# Instances of classes from these modules hold no state of a program, or are handled elsewhere.
_SKIPPED_MODULES = frozenset((
    "typing", "importlib", "_frozen_importlib", "_frozen_importlib_external", "inspect", "logging", "os", "io", "_io",
    "re", "ast", "enum", "_thread", "_abc", "site", "_sitebuiltins", "dataclasses", "attr", "annotated_types", "ctypes",
    "unittest",
))  # fmt: skip
# For types that are no location themselves: a function that returns the objects that an instance refers to.
_REFERENTS_OF: dict[type, Callable[[Any], Iterable[Any]]] = {
    tuple: iter,
    frozenset: iter,
    staticmethod: lambda obj: (obj.__func__,),
    classmethod: lambda obj: (obj.__func__,),
    property: lambda obj: (obj.fget, obj.fset, obj.fdel),
    functools.partial: lambda obj: (obj.func, obj.args, obj.keywords),
    contextvars.ContextVar: gc.get_referents,  # its default
    types.MethodType: lambda obj: (obj.__func__, obj.__self__),
    types.BuiltinFunctionType: lambda obj: (obj.__self__,),  # such as `append` of a list
    types.MethodWrapperType: lambda obj: (obj.__self__,),  # such as `__next__` of a counter
}
# The types of values that count as code rather than data.
CODE_TYPES = (
    types.FunctionType, types.BuiltinFunctionType, types.ModuleType, type, staticmethod, classmethod, property,
    types.MemberDescriptorType, types.GetSetDescriptorType,
)  # fmt: skip
# Instances of classes from these modules count as immutable.
_IMMUTABLE_MODULES = frozenset(
    ("datetime", "decimal", "enum", "fractions", "inspect", "ipaddress", "pathlib", "typing", "uuid")
)
_SEQUENCES = (list, collections.deque, set)
# The descriptor with which a closure cell is treated like a slot.
_CELL_CONTENTS: Any = types.CellType.cell_contents


class Counts(NamedTuple):
    """The number of locations of each kind."""

    dicts: int = 0
    sequences: int = 0
    slots: int = 0
    opaque: int = 0


class Snapshot:
    """Shallow copies of all locations. With `since`, an earlier `GlobalState.count()`, only of those added after it."""

    def __init__(self, state: GlobalState, since: Counts | None = None) -> None:
        dicts, sequences, slots, opaque = since or Counts()
        self.dicts = [dict.copy(obj) for obj in state.dicts[dicts:]]
        self.sequences = [[*items_of(obj)] for obj in state.sequences[sequences:]]
        self.slots = _read_slots(state.slots[slots:])
        self.opaque = list(map(state_of, state.opaque[opaque:]))
        self._owners = state.owners[dicts:]
        # For `data_of`. A namespace is the dictionary of a module or class, and has a getter for its values that are
        # not code. The two masks say, for each dictionary, whether it is an ordinary one or a namespace.
        self._getters: list[Callable[[Any], Iterable[Any]]] = []
        self._is_ordinary_dict: list[bool] = []
        self._is_namespace: list[bool] = []
        self._flattened_cache: _Flattened | None = None
        self._data_cache: list[Any] | None = None

    def invalidate_caches(self) -> None:
        """Drop the derived lists after a copy has been modified."""
        self._flattened_cache = self._data_cache = None

    def reorder(self, state: GlobalState) -> None:
        """Copy the current order of the names in modules and classes, so that a mere reordering is no change."""
        for index in _differing(state.dicts[: len(self.dicts)], self.dicts, dict.keys):
            contents, before = state.dicts[index], self.dicts[index]
            if state.owners[index] is not None and contents.keys() == before.keys():
                self.dicts[index] = {name: before[name] for name in contents}
        self.invalidate_caches()

    def flattened(self) -> _Flattened:
        """Return all values in one list."""
        if self._flattened_cache is None:
            flat = _flatten(_keys_then_values(self.dicts), self.sequences)
            sizes = _sizes(self.dicts, self.sequences)
            self._flattened_cache = _Flattened(
                sizes, flat, _mutable_indexes(flat), _mutable_indexes(self.slots)
            )
        return self._flattened_cache

    def data_of(self, dicts: list[Any], sequences: list[Any]) -> list[Any]:
        """Flatten these dictionaries and sequences into one list, without the functions and classes of namespaces.

        Few programs replace code, so comparing only the data is a quick check that finds most changes.
        """
        # First extend the masks and getters to the dictionaries that were added since the last call.
        classified = len(self._is_ordinary_dict)
        for contents, owner in zip(self.dicts[classified:], self._owners[classified:], strict=True):
            self._is_ordinary_dict.append(owner is None)
            self._is_namespace.append(owner is not None)
            if owner is not None:
                self._getters.append(_data_getter(contents))
        ordinary_dicts = [*itertools.compress(dicts, self._is_ordinary_dict)]
        namespace_data = map(operator.call, self._getters, itertools.compress(dicts, self._is_namespace))
        return _flatten(itertools.chain(namespace_data, _keys_then_values(ordinary_dicts)), sequences)

    def data(self) -> list[Any]:
        """Return the copied values that are not code."""
        if self._data_cache is None:
            self._data_cache = self.data_of(self.dicts, self.sequences)
        return self._data_cache

    def without_garbage(self, changes: Iterable[Change]) -> Iterator[Change]:
        """Filter out the removal of dead weak references, which is the garbage collector's doing, not a program's."""
        for change in changes:
            is_container = change.kind in ("dicts", "sequences")
            alive = _without_dead_refs(change.before, change.after) if is_container else None
            if alive is None or len(alive) == len(change.before):  # no dead reference was removed
                yield change
                continue
            # Remove the dead references from this snapshot too, and report only the difference that remains.
            getattr(self, change.kind)[change.position] = alive
            self.invalidate_caches()
            if not _is_identical(change.after, alive):
                yield change._replace(before=alive)

    def add(self, other: Snapshot) -> None:
        """Append the copies of later locations."""
        self.dicts += other.dicts
        self.sequences += other.sequences
        self.slots += other.slots
        self.opaque += other.opaque
        self._owners += other._owners
        self.invalidate_caches()


class _Flattened(NamedTuple):
    """A snapshot in the form that is fastest to compare.

    Attributes:
        sizes: the lengths of the dictionaries and sequences.
        flat: their keys and values.
        mutable, mutable_slots: the indexes of mutable objects in `flat` and in `Snapshot.slots`.
    """

    sizes: list[int]
    flat: list[Any]
    mutable: list[int]
    mutable_slots: list[int]


def _data_getter(contents: dict[Any, Any]) -> Callable[[Any], Iterable[Any]]:
    """Return a getter for the values of a module or class that are not code."""
    names = [
        name for name, value in contents.items() if name[:2] != "__" and not isinstance(value, CODE_TYPES)
    ]
    if len(names) > 1:  # with fewer names, `itemgetter` would not return a tuple
        return operator.itemgetter(*names)
    return lambda current: [current[name] for name in names]


class Change(NamedTuple):
    """A location whose contents differ from the snapshot.

    Attributes:
        kind, position: the name of the list in `GlobalState` and `Snapshot` that has the location, and its index there.
        location: the container or opaque object itself; for a slot, the pair (holder, descriptor).
        owner: the module or class, if the location is the dictionary of one.
        before, after: the contents in the snapshot, and now.
    """

    kind: Literal["dicts", "sequences", "slots", "opaque"]
    position: int
    location: Any
    owner: Any
    before: Any
    after: Any

    def assigned(self) -> dict[Any, Any]:
        """Return the items of a dictionary that are new or have another value."""
        return {key: value for key, value in self.after.items() if self.before.get(key, MISSING) is not value}


def _is_dead(obj: Any) -> bool:
    return isinstance(obj, weakref.ref) and obj() is None


def _without_dead_refs(before: Any, after: Any) -> Any:
    """Return the old contents of a container without the dead weak references that have left it."""
    if isinstance(before, dict):
        return {k: v for k, v in before.items() if k in after or not (_is_dead(k) or _is_dead(v))}
    remaining = set(map(id, after))
    return [item for item in before if id(item) in remaining or not _is_dead(item)]


def _is_identical(after: Any, before: Any, *, is_ordered: bool = True) -> bool:
    """Whether two dictionaries, or two lists, hold identical objects."""
    if len(after) != len(before):
        return False
    if not isinstance(before, dict):
        return all(map(operator.is_, after, before))
    has_same_values = all(before.get(key, MISSING) is value for key, value in dict.items(after))
    return has_same_values and (not is_ordered or [*dict.keys(after)] == [*before])


class GlobalState:
    """The mutable locations of the packages that were added.

    Attributes:
        dicts: the dictionaries of modules, classes, instances and functions, and plain ones.
        owners: for each of `dicts` its module or class, or None.
        sequences: lists, deques and sets.
        slots: closure cells and slots of instances, each as (holder, descriptor).
        opaque: objects with state in C, such as counters, random number generators and bounded caches.
        caches: the `id` of each dictionary that holds the results of a `functools.cache`.
        external_refs: by `id`, the classes and functions that the walk has met, and that belong to none of the
            packages. The caller takes them as leads to further packages that are in use.
    """

    def __init__(self) -> None:
        self.dicts: list[dict[Any, Any]] = []
        self.owners: list[Any] = []
        self.sequences: list[Any] = []
        self.slots: list[tuple[Any, Any]] = []
        self.opaque: list[Any] = []
        self.caches: set[int] = set()
        self._modules: set[int] = set()  # the `id` of each module of the added packages
        self._stdlib = StdlibState()
        self.packages: set[str] = set()
        self.external_refs: dict[int, Any] = {}
        self._thread = threading.get_ident()
        self._seen: dict[int, Any] = {}  # by `id`, which is stable while the object is kept here

    def count(self) -> Counts:
        """Count the locations of each kind."""
        return Counts(len(self.dicts), len(self.sequences), len(self.slots), len(self.opaque))

    def location_ids(self) -> set[int]:
        """Return the `id` of each location."""
        holders = (holder for holder, _ in self.slots)
        return set(map(id, itertools.chain(self.dicts, self.sequences, holders, self.opaque)))

    def add(self, package: str, modules: Mapping[str, Any]) -> None:
        """Add these modules of an installed package, unless they were added before."""
        self.packages.add(package)
        self._modules.update(map(id, modules.values()))
        self.walk(modules.values())

    def add_stdlib(self) -> None:
        """Add the state of the standard modules that were loaded since the last call, and new loggers."""
        self._add(self._stdlib.variables())
        self.opaque += self._stdlib.settings()
        self.add_loggers()

    def add_loggers(self) -> None:
        """Add the loggers that were created since the last call."""
        self._add(self._stdlib.loggers())

    def _add(self, slots: list[tuple[Any, Any]]) -> None:
        """Add variables of the standard library, each as (holder, descriptor), and walk their values."""
        self.slots += slots
        for holder, attribute in slots:
            value, external_refs = read_slot(holder, attribute), self.external_refs
            if is_passive_registry(holder, attribute.name):
                # Being listed in such a registry does not make a package used, so collect into a throwaway dictionary.
                self.external_refs = {}
            # A hook is not walked: it may be a method of a test runner, and lead to all of the runner's state.
            if callable(value):
                self.external_refs[id(value)] = value
            else:
                self.walk([value])
            self.external_refs = external_refs

    def exclude(self, objects: Iterable[Any]) -> None:
        """Exclude these objects from later walks, so that all processes share them."""
        self._seen |= {id(obj): obj for obj in objects}

    def has_seen(self, obj: Any) -> bool:
        """Whether a walk has reached the object."""
        return id(obj) in self._seen

    def walk(self, objects: Iterable[Any]) -> None:
        """Add every location that is reachable from these objects."""
        seen = self._seen
        stack = list(objects)
        while stack and len(seen) < OBJECTS_MAX:
            obj = stack.pop()
            if type(obj) not in ATOMIC_TYPES and id(obj) not in seen and not self._is_outside(obj, type(obj)):
                seen[id(obj)] = obj
                stack += self._visit(obj, type(obj))

    def _is_outside(self, obj: Any, kind: type) -> bool:
        """Whether the object is a module, class or function of a package that was not added, so that the walk skips it.

        As a side effect, add the foreign classes and functions that the object depends on to `external_refs`.
        """
        if issubclass(kind, types.ModuleType):
            return id(obj) not in self._modules
        is_code = kind is types.FunctionType or issubclass(kind, type)
        # The class or function that shows which package the object is from: the object itself, or else its class.
        code = obj if is_code or kind is types.BuiltinFunctionType or is_cython_function(kind) else kind
        if self.owns(code):
            if issubclass(kind, type):  # the class may have foreign bases, or a foreign metaclass
                self.external_refs |= {id(base): base for base in (*obj.__mro__, kind) if not self.owns(base)}
            elif kind is types.FunctionType and obj.__globals__.get("__name__") != obj.__module__:
                self.external_refs[id(obj)] = obj  # a decorator's wrapper
            return False
        self.external_refs[id(code)] = code
        is_wrapper = kind is types.FunctionType and obj.__closure__ and obj.__module__ == "functools"
        return is_code and not is_wrapper  # a wrapper, such as that of `singledispatch`, is walked

    def _visit(self, obj: Any, kind: type) -> Iterable[Any]:
        """Record the object if it is a location, and return the objects that it refers to."""
        if kind is types.FunctionType:
            return self._visit_function(obj)
        if issubclass(kind, types.ModuleType):
            return self._add_dict(cpython.module_dict(obj), obj)
        if issubclass(kind, type):
            return self._add_dict(cpython.class_dict(obj), obj)
        if kind in _REFERENTS_OF:
            return _REFERENTS_OF[kind](obj)
        # An iterator is recorded itself. A buffer, file or queue is recorded as a getter and setter of its contents.
        opaque = obj if kind in ITERATORS or kind is types.GeneratorType else content_accessors(obj, kind)
        if opaque is not None:
            self.opaque.append(opaque)
        package = str(kind.__module__).partition(".")[0]
        is_skipped = package in _SKIPPED_MODULES and not issubclass(kind, threading.local)
        is_module_dict = kind is dict and "__spec__" in obj  # such as `globals()`
        if opaque is not None or is_skipped or is_module_dict or package in TOOLS or obj is sys.modules:
            return ()
        return self._visit_instance(obj, kind)

    def owns(self, obj: Any) -> bool:
        """Whether a class or function belongs to one of the added packages."""
        return tracking_unit_of(str(getattr(obj, "__module__", ""))) in self.packages

    def _visit_function(self, obj: Any) -> Iterator[Any]:
        if "mock" in obj.__dict__:  # made by `create_autospec`; the test must see the calls of all processes
            return
        if obj.__dict__:
            yield from self._add_dict(obj.__dict__)
        yield from obj.__defaults__ or ()
        yield from (obj.__kwdefaults__ or {}).values()
        for cell in obj.__closure__ or ():
            if id(cell) not in self._seen:
                self._seen[id(cell)] = cell
                self.slots.append((cell, _CELL_CONTENTS))
                yield read_slot(cell, _CELL_CONTENTS)

    def _visit_instance(self, obj: Any, kind: type) -> Iterator[Any]:
        """Record an instance's contents, attributes and slots, and yield the objects that they hold."""
        if issubclass(kind, dict):
            if issubclass(kind, collections.OrderedDict):
                self.opaque.append(order_accessors(obj))
            yield from self._add_dict(obj)
        elif issubclass(kind, _SEQUENCES):
            self.sequences.append(obj)
            yield from items_of(obj)
        elif kind is cpython.LruCache:
            yield obj.__wrapped__
            yield from self._visit_cache(obj)
            return
        elif kind is itertools.count or (issubclass(kind, random.Random) and kind is not random.SystemRandom):
            self.opaque.append(obj)
        if issubclass(kind, threading.local):
            is_creating_thread = threading.get_ident() == self._thread
            for attributes in [obj.__dict__] if is_creating_thread else cpython.thread_local_dicts(obj):
                yield from self._add_dict(attributes)
        elif kind.__dictoffset__ and type(attributes := _variables_of(obj)) is dict:
            yield from self._add_dict(attributes)
        for slot in _slot_descriptors(kind):
            self.slots.append((obj, slot))
            yield read_slot(obj, slot)

    def _visit_cache(self, obj: Any) -> Iterator[Any]:
        """Record an `lru_cache`. An unbounded one keeps its results in a dictionary; a bounded one is opaque."""
        if obj.cache_parameters()["maxsize"] is not None:
            self.opaque.append(obj)
            yield from _mutable_results(obj)
            return
        results = cpython.unbounded_cache_dict(obj)
        self.caches.add(id(results))
        yield from self._add_dict(results)

    def _add_dict(self, contents: dict[Any, Any], owner: Any = None) -> list[Any]:
        self._seen[id(contents)] = contents
        self.dicts.append(contents)
        self.owners.append(owner)
        return [*dict.keys(contents), *dict.values(contents)]

    def matches(self, snapshot: Snapshot, *, is_quick: bool = False) -> bool:
        """Whether all locations match the snapshot; `is_quick` compares only data in dictionaries and sequences."""
        try:
            expected = snapshot.flattened()
            if _sizes(self.dicts, self.sequences) != expected.sizes:
                return False
            if is_quick:
                return snapshot.data_of(self.dicts, self.sequences) == snapshot.data()
            return (
                _is_same(
                    _flatten(_keys_then_values(self.dicts), self.sequences), expected.flat, expected.mutable
                )
                and _is_same(_read_slots(self.slots), snapshot.slots, expected.mutable_slots)
                and list(map(state_of, self.opaque)) == snapshot.opaque
            )
        except Exception:  # noqa: BLE001 - a name is gone, or a new object has an `__eq__` that raises
            return False

    def changes(self, snapshot: Snapshot) -> list[Change]:
        """Return all locations that differ from the snapshot."""
        changes = []
        for index in _differing(self.dicts, snapshot.dicts, dict.keys, dict.values):
            contents, before, owner = self.dicts[index], snapshot.dicts[index], self.owners[index]
            if not _is_identical(contents, before, is_ordered=owner is None):
                changes.append(Change("dicts", index, contents, owner, before, dict.copy(contents)))
        for index in _differing(self.sequences, snapshot.sequences, items_of):
            sequence, items = self.sequences[index], snapshot.sequences[index]
            changes.append(Change("sequences", index, sequence, None, items, [*items_of(sequence)]))
        values = _read_slots(self.slots[: len(snapshot.slots)])
        for index in itertools.compress(itertools.count(), map(operator.is_not, values, snapshot.slots)):
            after, before = values[index], snapshot.slots[index]
            changes.append(Change("slots", index, self.slots[index], None, before, after))
        for index, (opaque, before) in enumerate(zip(self.opaque, snapshot.opaque, strict=False)):
            if (after := state_of(opaque)) != before:
                changes.append(Change("opaque", index, opaque, None, before, after))
        return changes


def is_stdlib_or_tool(name: str) -> bool:
    """Whether a module belongs to the standard library or to a test tool."""
    package = name.partition(".")[0]
    return package in TOOLS or package in sys.stdlib_module_names


def is_cython_function(kind: type) -> bool:
    """Whether it is the class of compiled functions, which all Cython modules share."""
    return kind.__name__ in ("cython_function_or_method", "fused_cython_function")


def _mutable_indexes(values: list[Any]) -> list[int]:
    """Return the indexes of mutable values, which must be identical and not only equal."""
    kinds = {
        kind for kind in set(map(type, values)) - ATOMIC_TYPES if not issubclass(kind, (*CODE_TYPES, tuple))
    }
    return list(itertools.compress(itertools.count(), map(kinds.__contains__, map(type, values))))


def _is_same(after: list[Any], before: list[Any], mutable: list[int]) -> bool:
    """Whether two lists are equal, and hold identical objects at the indexes in `mutable`.

    `==` comes first because it is a hundred times faster than a loop with `is` while the items are identical.
    """
    return after == before and all(
        map(operator.is_, map(after.__getitem__, mutable), map(before.__getitem__, mutable))
    )


def _differing(after: list[Any], before: list[Any], *views: Callable[[Any], Iterable[Any]]) -> Iterator[int]:
    """Yield each index at which the containers in `after` and `before` differ.

    Each of `views`, such as `dict.keys`, returns items of a container to compare by identity. Nearly all containers are
    unchanged, so they are compared in batches first.
    """

    def is_same(batch: slice) -> bool:
        new, old = after[batch], before[batch]
        chain = itertools.chain.from_iterable
        return [*map(len, new)] == [*map(len, old)] and all(
            all(map(operator.is_, chain(map(view, new)), chain(map(view, old)))) for view in views
        )

    for start in range(0, len(before), BATCH_SIZE):
        if not is_same(slice(start, start + BATCH_SIZE)):
            end = min(start + BATCH_SIZE, len(before))
            yield from (index for index in range(start, end) if not is_same(slice(index, index + 1)))


def _keys_then_values(dicts: list[Any]) -> Iterator[Iterable[Any]]:
    """Return the keys of each dictionary, then the values of each."""
    return itertools.chain(map(dict.keys, dicts), map(dict.values, dicts))


def _sizes(dicts: list[Any], sequences: list[Any]) -> list[int]:
    return [*map(len, dicts), *map(len, sequences)]


def _flatten(values: Iterable[Iterable[Any]], sequences: list[Any]) -> list[Any]:
    chain = itertools.chain.from_iterable
    return [*chain(values), *chain(map(items_of, sequences))]


def items_of(obj: Any) -> list[Any]:
    """Return the items of a list, deque or set, bypassing the `__iter__` of a subclass."""
    kind = type(obj)
    if kind is list:
        return obj  # type: ignore[no-any-return]
    base = kind if kind in _SEQUENCES else base_of(obj)
    return sorted(base.__iter__(obj), key=id) if base is set else list(base.__iter__(obj))


def base_of(obj: Any) -> Any:
    """Return the built-in class of a container."""
    return next(base for base in (*_SEQUENCES, collections.OrderedDict, dict) if isinstance(obj, base))


def _read_slots(slots: list[Any]) -> list[Any]:
    """Read all slots, in batches for speed; an empty one gives `MISSING`."""
    values: list[Any] = []
    for start in range(0, len(slots), BATCH_SIZE):
        batch = slots[start : start + BATCH_SIZE]
        try:
            values += [descriptor.__get__(holder) for holder, descriptor in batch]
        except (AttributeError, ValueError):  # one of them is empty
            values += itertools.starmap(read_slot, batch)
    return values


def read_slot(holder: Any, descriptor: Any) -> Any:
    """Read a slot or a closure cell; `MISSING` if it is empty."""
    try:
        return descriptor.__get__(holder)
    except (AttributeError, ValueError):
        return MISSING


@functools.cache
def _slot_descriptors(kind: type) -> tuple[Any, ...]:
    """Return the descriptors for the `__slots__` of a class and its bases."""
    return tuple(
        slot
        for base in kind.__mro__
        if cpython.is_heap_type(base) and "__slots__" in vars(base)
        for slot in vars(base).values()
        if type(slot) is types.MemberDescriptorType
    )


def _variables_of(obj: Any) -> Any:
    """Return an object's own `__dict__`, bypassing a proxy's `__getattribute__`; None if it is hidden."""
    try:
        return object.__getattribute__(obj, "__dict__")
    except AttributeError:
        return None


def state_of(opaque: Any) -> Any:
    """Return a value that changes whenever the state of an opaque object does."""
    if type(opaque) is itertools.count:
        return repr(opaque)
    if type(opaque) is cpython.LruCache:
        return frozenset(map(id, _mutable_results(opaque))) if opaque.cache_info().currsize else frozenset()
    return opaque.getstate() if hasattr(opaque, "getstate") else iteration_state(opaque)


def _mutable_results(cache: Any) -> list[Any]:
    """Return the mutable results of a bounded cache; the others can be shared."""
    return [result for result in cpython.bounded_cache_results(cache) if not is_shareable(result)]


def is_shareable(obj: Any) -> bool:
    """Whether processes may share the result of a cached function, which they may if it is immutable.

    None is the exception: a cached function that returns None is a run-once setup step, which each process must run.
    """
    return obj is not None and is_constant(obj)


def is_constant(obj: Any, depth: int = 3) -> bool:
    """Whether an object is known to be immutable."""
    if isinstance(obj, (tuple, frozenset)):
        return depth > 0 and all(is_constant(part, depth - 1) for part in obj)
    if type(obj) in ATOMIC_TYPES or isinstance(obj, (type, types.FunctionType, types.ModuleType)):
        return True
    return any(base.__module__ in _IMMUTABLE_MODULES for base in type(obj).__mro__)
