"""Where installed packages keep something: variables of modules and classes, and what is reached from there.

Theory of operation
    `Places.add` walks from a package's modules through classes, functions, closures, instances and containers, and puts
    down every place that a program can change. A `Picture` is a shallow copy of all places. It is compared with them by
    identity and at the speed of C: for SQLAlchemy, with its 16,000 things, in less than a millisecond.

    What is kept in C is seen where Python shows it: counters of `itertools`, generators of random numbers, results of
    `functools.lru_cache`. What a compiled module has for itself is not.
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
from typing import Any, NamedTuple

from splitbrain.harness.sim.isolation.c_objects import ITERATORS, content, order_of, progress
from splitbrain.harness.sim.isolation.stdlib_state import Registries, is_passive
from splitbrain.harness.sim.kernel import cpython

# Of this tool and of test runners: they work for all processes at once.
TOOLS = frozenset((
    "splitbrain", "splitbrain-startup", "editables", "antithesis", "rich", "msgspec", "pygments", "setuptools",
    "_distutils_hack", "pkg_resources", "pytest", "_pytest", "pluggy", "xdist", "execnet", "coverage", "hypothesis",
    "py", "pytest_cov", "pytest_timeout", "pytest_asyncio", "pytest_mock", "pydevd", "debugpy", "IPython", "pdbpp",
    "pudb",
))  # fmt: skip
PLACES_MAX = 2_000_000
AT_ONCE = 64
MISSING: Any = type("Missing", (), {"__repr__": lambda _self: "nothing"})()

PLAIN = frozenset((
    object, str, int, float, complex, bytes, bool, type(None), type(Ellipsis), type(NotImplemented), range, slice,
    types.CodeType, types.GetSetDescriptorType, types.MemberDescriptorType, types.WrapperDescriptorType,
    types.MethodDescriptorType, types.ClassMethodDescriptorType, types.GenericAlias, types.UnionType, re.Pattern,
))  # fmt: skip
# Instances of classes from here have no memory of a program, or others care for them.
_FOREIGN = frozenset((
    "typing", "importlib", "_frozen_importlib", "_frozen_importlib_external", "inspect", "logging", "os", "io", "_io",
    "re", "ast", "enum", "_thread", "_abc", "site", "_sitebuiltins", "dataclasses", "attr", "annotated_types", "ctypes",
))  # fmt: skip
_PARTS: dict[type, Callable[[Any], Iterable[Any]]] = {
    tuple: iter,
    frozenset: iter,
    staticmethod: lambda one: (one.__func__,),
    classmethod: lambda one: (one.__func__,),
    property: lambda one: (one.fget, one.fset, one.fdel),
    functools.partial: lambda one: (one.func, one.args, one.keywords),
    contextvars.ContextVar: gc.get_referents,  # its default
    types.MethodType: lambda one: (one.__func__, one.__self__),
    types.BuiltinFunctionType: lambda one: (one.__self__,),  # as `append` of a list
    types.MethodWrapperType: lambda one: (one.__self__,),  # as `__next__` of a counter
}
CODE = (
    types.FunctionType, types.BuiltinFunctionType, types.ModuleType, type, staticmethod, classmethod, property,
    types.MemberDescriptorType, types.GetSetDescriptorType,
)  # fmt: skip
_CONSTANT = frozenset(
    ("datetime", "decimal", "enum", "fractions", "inspect", "ipaddress", "pathlib", "typing", "uuid")
)
_SEQUENCES = (list, collections.deque, set)
_CONTENTS: Any = types.CellType.cell_contents


class Picture:
    """Shallow copies of all places, or of those that were added since."""

    def __init__(self, places: Places, since: tuple[int, int, int, int] = (0, 0, 0, 0)) -> None:
        dicts, sequences, singles, opaque = since
        self.dicts = [dict.copy(one) for one in places.dicts[dicts:]]
        self.sequences = [[*items_of(one)] for one in places.sequences[sequences:]]
        self.singles = _contents(places.singles[singles:])
        self.opaque = list(map(state_of, places.opaque[opaque:]))
        self._owners = places.owners[dicts:]
        self._getters: list[Callable[[Any], Iterable[Any]]] = []
        self._is_plain: list[bool] = []
        self._is_owned: list[bool] = []
        self._all: _All | None = None
        self._data: list[Any] | None = None

    def changed(self) -> None:
        """Something here is another one now."""
        self._all = self._data = None

    def reorder(self, places: Places) -> None:
        """Modules and classes have the same names, in the order in which they are there now."""
        for index in _unlike(places.dicts[: len(self.dicts)], self.dicts, dict.keys):
            here, was = places.dicts[index], self.dicts[index]
            if places.owners[index] is not None and here.keys() == was.keys():
                self.dicts[index] = {name: was[name] for name in here}
        self.changed()

    def all(self) -> _All:
        """Everything in a row."""
        if self._all is None:
            flat = _flat(_rows(self.dicts), self.sequences)
            sizes = _sizes(self.dicts, self.sequences)
            self._all = _All(sizes, flat, _things_in(flat), _things_in(self.singles))
        return self._all

    def data_of(self, dicts: list[Any], sequences: list[Any]) -> list[Any]:
        """What is in these now that is no code; few programs replace code."""
        for here, owner in zip(
            self.dicts[len(self._is_plain) :], self._owners[len(self._is_plain) :], strict=True
        ):
            self._is_plain.append(owner is None)
            self._is_owned.append(owner is not None)
            if owner is not None:
                self._getters.append(_data(here))
        plain = [*itertools.compress(dicts, self._is_plain)]
        owned = map(operator.call, self._getters, itertools.compress(dicts, self._is_owned))
        return _flat(itertools.chain(owned, _rows(plain)), sequences)

    def data(self) -> list[Any]:
        """As `all`, without code."""
        if self._data is None:
            self._data = self.data_of(self.dicts, self.sequences)
        return self._data

    def without_garbage(self, found: Iterable[Difference]) -> Iterator[Difference]:
        """The differences without what weak containers had of things that are no more: no program has removed it."""
        for one in found:
            if one.kind not in ("dicts", "sequences") or not (was := _alive(one)):
                yield one
                continue
            getattr(self, one.kind)[one.number] = was[0]
            self.changed()
            if not _is_alike(one.now, was[0]):
                yield one._replace(was=was[0])

    def add(self, other: Picture) -> None:
        """Put the places of another after these."""
        self.dicts += other.dicts
        self.sequences += other.sequences
        self.singles += other.singles
        self.opaque += other.opaque
        self._owners += other._owners
        self.changed()


class _All(NamedTuple):
    """What a picture shows, ready to be compared.

    Attributes:
        sizes: of dictionaries and sequences.
        flat: their values.
        things, single_things: where in `flat` and in `Picture.singles` there is something that can be changed.
    """

    sizes: list[int]
    flat: list[Any]
    things: list[int]
    single_things: list[int]


def _data(here: dict[Any, Any]) -> Callable[[Any], Iterable[Any]]:
    """What gets the values in a module or class that are no code."""
    names = [name for name, value in here.items() if name[:2] != "__" and not isinstance(value, CODE)]
    if len(names) > 1:
        return operator.itemgetter(*names)
    return lambda now: [now[name] for name in names]


class Difference(NamedTuple):
    """A place that is not as it was.

    Attributes:
        kind: the attribute of `Places` and `Picture` that has it.
        number: its place there.
        place: what has changed.
        owner: the module or class of a dictionary.
        was, now: its contents.
    """

    kind: str
    number: int
    place: Any
    owner: Any
    was: Any
    now: Any


def _is_dead(one: Any) -> bool:
    return isinstance(one, weakref.ref) and one() is None


def _alive(one: Difference) -> tuple[Any] | None:
    """What was there and is not gone with the thing that it was about; None where nothing is."""
    if isinstance(one.was, dict):
        kept = {a: b for a, b in one.was.items() if a in one.now or not (_is_dead(a) or _is_dead(b))}
        return (kept,) if len(kept) < len(one.was) else None
    here = set(map(id, one.now))
    left = [item for item in one.was if id(item) in here or not _is_dead(item)]
    return (left,) if len(left) < len(one.was) else None


def _is_alike(now: Any, was: Any) -> bool:
    if isinstance(was, dict):
        return _is_like(now, was, is_ordered=True)
    return len(now) == len(was) and all(map(operator.is_, now, was))


class Places:
    """See the module.

    Attributes:
        dicts: of modules, classes, instances and functions, and plain ones.
        owners: the module or class to which each of them belongs, else None.
        sequences: lists, deques and sets.
        singles: variables of closures and slots of instances, each as (holder, descriptor).
        opaque: counters, generators of random numbers and caches with a bound.
        packages: the top-level names of those that were added.
        leads: classes and functions that the walk has met and that belong to none of these packages.
    """

    def __init__(self) -> None:
        self.dicts: list[dict[Any, Any]] = []
        self.owners: list[Any] = []
        self.sequences: list[Any] = []
        self.singles: list[tuple[Any, Any]] = []
        self.opaque: list[Any] = []
        self.containers: list[Any] = []  # those of `dicts` and `sequences` that are no variables of something
        self.caches: set[int] = set()  # which of the dictionaries are results of `functools.cache`
        self._modules: set[int] = set()
        self._registries = Registries()
        self.packages: set[str] = set()
        self.leads: dict[int, Any] = {}
        self._thread = threading.get_ident()
        self._seen: dict[int, Any] = {}  # by `id`, which a thing keeps as long as it is here

    def count(self) -> tuple[int, int, int, int]:
        """How many there are of each kind."""
        return len(self.dicts), len(self.sequences), len(self.singles), len(self.opaque)

    def numbers(self) -> set[int]:
        """The `id` of each."""
        holders = (holder for holder, _ in self.singles)
        return set(map(id, itertools.chain(self.dicts, self.sequences, holders, self.opaque)))

    def add(self, package: str, modules: Mapping[str, Any]) -> None:
        """Add these modules of an installed package, unless they were added before."""
        self.packages.add(package)
        self._modules.update(map(id, modules.values()))
        self.walk(modules.values())

    def add_registries(self) -> None:
        """Add those of the standard modules that were loaded since the last call, and new loggers."""
        self._add(self._registries.variables())
        self.opaque += self._registries.settings()
        self.add_loggers()

    def add_loggers(self) -> None:
        """Add those that were made since."""
        self._add(self._registries.loggers())

    def _add(self, singles: list[tuple[Any, Any]]) -> None:
        self.singles += singles
        for holder, attribute in singles:
            value, leads = read(holder, attribute), self.leads
            if is_passive(holder, attribute.name):
                self.leads = {}
            if callable(value):  # a hook may be a method of a test runner, which leads to all that it has
                self.leads[id(value)] = value
            else:
                self.walk([value])
            self.leads = leads

    def walk(self, things: Iterable[Any]) -> None:
        """Add every place that is reached from these."""
        seen = self._seen
        stack = list(things)
        while stack and len(seen) < PLACES_MAX:
            one = stack.pop()
            if type(one) not in PLAIN and id(one) not in seen and not self._is_outside(one, type(one)):
                seen[id(one)] = one
                stack += self._in(one, type(one))

    def _is_outside(self, one: Any, kind: type) -> bool:
        """Whether it is code of a package that was not added, and may be added later; notes the leads to it."""
        if issubclass(kind, types.ModuleType):
            return id(one) not in self._modules
        is_code = kind is types.FunctionType or issubclass(kind, type)
        lead = one if is_code or kind is types.BuiltinFunctionType or is_cython_function(kind) else kind
        if self.is_here(lead):
            if issubclass(kind, type):
                self.leads |= {id(base): base for base in (*one.__mro__, kind) if not self.is_here(base)}
            elif kind is types.FunctionType and one.__globals__.get("__name__") != one.__module__:
                self.leads[id(one)] = one  # a decorator's wrapper
            return False
        self.leads[id(lead)] = lead
        is_decorators = kind is types.FunctionType and one.__closure__ and one.__module__ == "functools"
        return is_code and not is_decorators  # as of `singledispatch`

    def _in(self, one: Any, kind: type) -> Iterable[Any]:
        """What a thing leads to; if it is a place, it is put down."""
        if kind is types.FunctionType:
            return self._in_function(one)
        if issubclass(kind, types.ModuleType):
            return self._put(cpython.module_dict(one), one)
        if issubclass(kind, type):
            return self._put(cpython.class_dict(one), one)
        if kind in _PARTS:
            return _PARTS[kind](one)
        opaque = one if kind in ITERATORS or kind is types.GeneratorType else content(one, kind)
        if opaque is not None:
            self.opaque.append(opaque)
        top = str(kind.__module__).partition(".")[0]
        is_foreign = top in _FOREIGN and not issubclass(kind, threading.local)
        is_of_module = kind is dict and "__spec__" in one  # as `globals()`
        if opaque is not None or is_foreign or is_of_module or top in TOOLS or one is sys.modules:
            return ()
        return self._in_instance(one, kind)

    def is_here(self, one: Any) -> bool:
        """Whether a class or function is one of the packages'."""
        return str(getattr(one, "__module__", "")).partition(".")[0] in self.packages

    def _in_function(self, one: Any) -> Iterator[Any]:
        if one.__dict__:
            yield from self._put(one.__dict__)
        yield from one.__defaults__ or ()
        yield from (one.__kwdefaults__ or {}).values()
        for cell in one.__closure__ or ():
            if id(cell) not in self._seen:
                self._seen[id(cell)] = cell
                self.singles.append((cell, _CONTENTS))
                yield read(cell, _CONTENTS)

    def _in_instance(self, one: Any, kind: type) -> Iterator[Any]:
        if issubclass(kind, dict):
            self.containers.append(one)
            if issubclass(kind, collections.OrderedDict):
                self.opaque.append(order_of(one))
            yield from self._put(one)
        elif issubclass(kind, _SEQUENCES):
            self.containers.append(one)
            self.sequences.append(one)
            yield from items_of(one)
        elif kind is cpython.LruCache:
            yield one.__wrapped__
            yield from self._in_cache(one)
            return
        elif kind is itertools.count or (issubclass(kind, random.Random) and kind is not random.SystemRandom):
            self.opaque.append(one)
        if issubclass(kind, threading.local):
            for here in (
                [one.__dict__] if threading.get_ident() == self._thread else cpython.thread_local_dicts(one)
            ):
                yield from self._put(here)
        elif kind.__dictoffset__ and type(here := _variables_of(one)) is dict:
            yield from self._put(here)
        for slot in _slots(kind):
            self.singles.append((one, slot))
            yield read(one, slot)

    def _in_cache(self, one: Any) -> Iterator[Any]:
        """Without a bound, results are in a dictionary that is as good as any; with one, they are out of reach."""
        if one.cache_parameters()["maxsize"] is not None:
            self.opaque.append(one)
            yield from results_kept(one)
            return
        results = cpython.unbounded_cache_dict(one)
        self.caches.add(id(results))
        yield from self._put(results)

    def _put(self, here: dict[Any, Any], owner: Any = None) -> list[Any]:
        self._seen[id(here)] = here
        self.dicts.append(here)
        self.owners.append(owner)
        return [*dict.keys(here), *dict.values(here)]

    def is_as(self, picture: Picture, *, is_quick: bool = False) -> bool:
        """Whether everything is as in the picture, or everything but code."""
        try:
            was = picture.all()
            if _sizes(self.dicts, self.sequences) != was.sizes:
                return False
            if is_quick:
                return picture.data_of(self.dicts, self.sequences) == picture.data()
            return (
                _is_same(_flat(_rows(self.dicts), self.sequences), was.flat, was.things)
                and _is_same(_contents(self.singles), picture.singles, was.single_things)
                and list(map(state_of, self.opaque)) == picture.opaque
            )
        except Exception:  # noqa: BLE001 - a name is gone, or a thing is another one and has its own way to compare
            return False

    def differences(self, picture: Picture) -> list[Difference]:
        """All places that are not as in the picture."""
        found = []
        for index in _unlike(self.dicts, picture.dicts, dict.keys, dict.values):
            here, was, owner = self.dicts[index], picture.dicts[index], self.owners[index]
            if not _is_like(here, was, is_ordered=owner is None):
                found.append(Difference("dicts", index, here, owner, was, dict.copy(here)))
        for index in _unlike(self.sequences, picture.sequences, items_of):
            here = self.sequences[index]
            found.append(
                Difference("sequences", index, here, None, picture.sequences[index], [*items_of(here)])
            )
        contents = _contents(self.singles[: len(picture.singles)])
        for index in itertools.compress(itertools.count(), map(operator.is_not, contents, picture.singles)):
            now, was = contents[index], picture.singles[index]
            found.append(Difference("singles", index, self.singles[index], None, was, now))
        for index, (opaque, was) in enumerate(zip(self.opaque, picture.opaque, strict=False)):
            if (now := state_of(opaque)) != was:
                found.append(Difference("opaque", index, opaque, None, was, now))
        return found

    def without(self, modules: Iterable[Any], containers: Iterable[Any]) -> Iterator[tuple[Any, Any]]:
        """Those in which these modules have put what they hold themselves, and the contents without that."""
        modules = list(modules)
        theirs = {id(one) for module in modules for one in vars(module).values() if not is_constant(one, 0)}
        theirs |= {
            id(one)
            for module in modules
            for one in vars(module).values()
            if isinstance(one, (type, types.FunctionType))
        }
        packages = (here for here, owner in zip(self.dicts, self.owners, strict=True) if owner is not None)
        theirs.difference_update(map(id, itertools.chain.from_iterable(map(dict.values, packages))))
        for here in containers:
            is_dict = isinstance(here, dict)
            things = [*dict.keys(here), *dict.values(here)] if is_dict else items_of(here)
            if theirs.isdisjoint(map(id, things)):
                continue
            if is_dict:
                yield here, {a: b for a, b in dict.items(here) if id(a) not in theirs and id(b) not in theirs}
            else:
                yield here, [one for one in things if id(one) not in theirs]


def is_other(name: str) -> bool:
    """Whether a module belongs to the standard library or to a test tool."""
    top = name.partition(".")[0]
    return top in TOOLS or top in sys.stdlib_module_names


def is_cython_function(kind: type) -> bool:
    """Whether it is the class of compiled functions, which all Cython modules share."""
    return kind.__name__ in ("cython_function_or_method", "fused_cython_function")


def _things_in(values: list[Any]) -> list[int]:
    """Where there is something that can be changed: another one that is equal now need not be so for long."""
    kinds = {kind for kind in set(map(type, values)) - PLAIN if not issubclass(kind, (*CODE, tuple))}
    return list(itertools.compress(itertools.count(), map(kinds.__contains__, map(type, values))))


def _is_same(now: list[Any], was: list[Any], things: list[int]) -> bool:
    """Lists are compared a hundred times as fast as by a loop, as long as all is the same."""
    return now == was and all(map(operator.is_, map(now.__getitem__, things), map(was.__getitem__, things)))


def _unlike(now: list[Any], was: list[Any], *rows: Callable[[Any], Iterable[Any]]) -> Iterator[int]:
    """The numbers of those in which there are other things; nearly all are alike, so many are compared at once."""

    def is_same(one: slice) -> bool:
        here, there = now[one], was[one]
        chain = itertools.chain.from_iterable
        return [*map(len, here)] == [*map(len, there)] and all(
            all(map(operator.is_, chain(map(row, here)), chain(map(row, there)))) for row in rows
        )

    for start in range(0, len(was), AT_ONCE):
        if not is_same(slice(start, start + AT_ONCE)):
            end = min(start + AT_ONCE, len(was))
            yield from (at for at in range(start, end) if not is_same(slice(at, at + 1)))


def _is_like(here: dict[Any, Any], was: dict[Any, Any], *, is_ordered: bool) -> bool:
    """Whether two dictionaries have the same names for the same things; in a module and a class no order counts."""
    return (
        len(here) == len(was)
        and all(was.get(name, MISSING) is value for name, value in dict.items(here))
        and (not is_ordered or [*dict.keys(here)] == [*was])
    )


def _rows(dicts: list[Any]) -> Iterator[Iterable[Any]]:
    return itertools.chain(map(dict.keys, dicts), map(dict.values, dicts))


def _sizes(dicts: list[Any], sequences: list[Any]) -> list[int]:
    return [*map(len, dicts), *map(len, sequences)]


def _flat(values: Iterable[Iterable[Any]], sequences: list[Any]) -> list[Any]:
    chain = itertools.chain.from_iterable
    return [*chain(values), *chain(map(items_of, sequences))]


def items_of(one: Any) -> list[Any]:
    """What is in a list, deque or set, whatever a class derived from it makes of iteration."""
    kind = type(one)
    if kind is list:
        return one  # type: ignore[no-any-return]
    base = kind if kind in _SEQUENCES else base_of(one)
    return sorted(base.__iter__(one), key=id) if base is set else list(base.__iter__(one))


def base_of(one: Any) -> Any:
    """The built-in class behind a container."""
    return next(base for base in (*_SEQUENCES, collections.OrderedDict, dict) if isinstance(one, base))


def _contents(singles: list[Any]) -> list[Any]:
    found: list[Any] = []
    for start in range(0, len(singles), AT_ONCE):
        some = singles[start : start + AT_ONCE]
        try:
            found += [descriptor.__get__(holder) for holder, descriptor in some]
        except (AttributeError, ValueError):  # nothing is in one of them
            found += itertools.starmap(read, some)
    return found


def read(holder: Any, descriptor: Any) -> Any:
    """A slot, or the variable of a closure; `MISSING` while there is nothing in it."""
    try:
        return descriptor.__get__(holder)
    except (AttributeError, ValueError):
        return MISSING


@functools.cache
def _slots(kind: type) -> tuple[Any, ...]:
    """Descriptors of what `__slots__` names."""
    return tuple(
        slot
        for base in kind.__mro__
        if cpython.is_heap_type(base) and "__slots__" in vars(base)
        for slot in vars(base).values()
        if type(slot) is types.MemberDescriptorType
    )


def _variables_of(one: Any) -> Any:
    """Its `__dict__`, not that of what it may stand for; classes in C can have one and not show it."""
    try:
        return object.__getattribute__(one, "__dict__")
    except AttributeError:
        return None


def state_of(opaque: Any) -> Any:
    """Something that differs when it has changed."""
    if type(opaque) is itertools.count:
        return repr(opaque)
    if type(opaque) is cpython.LruCache:
        return frozenset(map(id, results_kept(opaque))) if opaque.cache_info().currsize else frozenset()
    return opaque.getstate() if hasattr(opaque, "getstate") else progress(opaque)


def results_kept(cache: Any) -> list[Any]:
    """Results of a cache with a bound that a program can change; others are the same for everybody."""
    return [result for result in cpython.bounded_cache_results(cache) if not is_result(result)]


def is_result(one: Any) -> bool:
    """Whether a cache may keep it for all; None says that something was done, and each process has to do that."""
    return one is not None and is_constant(one)


def is_constant(one: Any, depth: int = 3) -> bool:
    """Whether nobody can change it, as far as one sees at once."""
    if isinstance(one, (tuple, frozenset)):
        return depth > 0 and all(is_constant(part, depth - 1) for part in one)
    if type(one) in PLAIN or isinstance(one, (type, types.FunctionType, types.ModuleType)):
        return True
    return any(base.__module__ in _CONSTANT for base in type(one).__mro__)
