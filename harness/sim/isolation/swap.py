"""One place of memory that is exchanged when another process runs, see `memory`."""

from __future__ import annotations

import abc
import collections
import functools
import itertools
import types
from collections.abc import Callable, Iterator
from typing import Any

from splitbrain.harness.sim.isolation.c_objects import restored
from splitbrain.harness.sim.isolation.global_state import MISSING, Places, base_of, read
from splitbrain.harness.sim.isolation.stdlib_state import Setting
from splitbrain.harness.sim.kernel import cpython

_TAKE: dict[Any, Callable[[Any], Any]] = {
    dict: dict.copy,
    collections.OrderedDict: lambda place: dict(collections.OrderedDict.items(place)),
    list: lambda place: [*list.__iter__(place)],
    collections.deque: lambda place: [*collections.deque.__iter__(place)],
    set: lambda place: [*set.__iter__(place)],
}


def _put_ordered(place: Any, kept: Any) -> None:
    collections.OrderedDict.clear(place)
    for name, value in kept.items():
        collections.OrderedDict.__setitem__(place, name, value)


Renewed = tuple[Any, Callable[[], Any]]


class Page(abc.ABC):
    """Something that is exchanged.

    Attributes:
        key: of the place.
        rank: in which order pages are put back; a `Variable` may be in a `Whole`.
        renewed: an object in C that is there, and what makes one as it was; None where what is there is kept itself.
        is_transient: its key is that of an adapter, which a new search of the packages does not find again.
    """

    key: tuple[int, Any]
    rank = 1
    renewed: Renewed | None = None
    is_transient = False

    @abc.abstractmethod
    def take(self) -> Any:
        """What is there now."""

    @abc.abstractmethod
    def put(self, kept: Any) -> None:
        """Let this be there."""

    def first(self, kept: Any, made: dict[int, Any]) -> Any:
        """What a new process has there; `made` is for what it has in several places."""
        if self.renewed is None:
            return kept
        old, make = self.renewed
        if id(old) not in made:
            made[id(old)] = make()
        new = made[id(old)]
        return new if type(kept) is type(old) else getattr(new, kept.__name__)  # it may be a method

    def part(self, contents: Any) -> Any:
        """What is this page's of the contents of its place."""
        return contents


class Whole(Page):
    """All that is in a dictionary, list, deque or set, by the methods of the built-in class."""

    rank = 0

    def __init__(self, place: Any) -> None:
        self.place, self.key = place, (id(place), None)
        base = base_of(place)
        self._take, self._clear = _TAKE[base], base.clear
        self._fill = base.update if hasattr(base, "update") else base.extend
        if base is collections.OrderedDict:
            self.put = functools.partial(_put_ordered, place)  # type: ignore[method-assign]

    def take(self) -> Any:
        """What is there now."""
        return self._take(self.place)

    def put(self, kept: Any) -> None:
        """Let this be there."""
        self._clear(self.place)
        if kept:
            self._fill(self.place, kept)


class Variable(Page):
    """A variable of a module, an attribute of a class, or an entry of a dictionary."""

    def __init__(
        self,
        place: dict[Any, Any],
        owner: Any,
        name: Any,
        renewed: Renewed | None = None,
    ) -> None:
        self.place, self.key = place, (id(place), name)
        self.renewed = renewed
        self._name = name
        self._class = owner if isinstance(owner, type) else None

    def take(self) -> Any:
        """As `Page.take`."""
        return self.place.get(self._name, MISSING)

    def put(self, kept: Any) -> None:
        """As `Page.put`."""
        if self.place.get(self._name, MISSING) is kept:
            return
        if self._class is None:
            if kept is MISSING:
                del self.place[self._name]
            else:
                self.place[self._name] = kept
        elif kept is MISSING:
            type.__delattr__(self._class, self._name)
        else:
            type.__setattr__(self._class, self._name, kept)

    def part(self, contents: Any) -> Any:
        """As `Page.part`."""
        return contents.get(self._name, MISSING)


class Single(Page):
    """A variable of a closure, or a slot of an instance."""

    def __init__(self, holder: Any, descriptor: Any, renewed: Renewed | None = None) -> None:
        self.key, self.renewed = (id(holder), descriptor), renewed
        self._holder, self._descriptor = holder, descriptor

    def take(self) -> Any:
        """As `Page.take`."""
        return read(self._holder, self._descriptor)

    def put(self, kept: Any) -> None:
        """As `Page.put`."""
        if self.take() is kept:
            return
        if kept is not MISSING:
            self._descriptor.__set__(self._holder, kept)
        else:
            self._descriptor.__delete__(self._holder)


class Generator(Page):
    """A generator of random numbers, or a setting of `registries`."""

    def __init__(self, generator: Any) -> None:
        self.key = id(generator), None
        self._generator = generator
        self.is_transient = isinstance(generator, Setting)

    def take(self) -> Any:
        """As `Page.take`."""
        return self._generator.getstate()

    def put(self, kept: Any) -> None:
        """As `Page.put`."""
        if self._generator.getstate() != kept:
            self._generator.setstate(kept)


def holders(places: Places, opaque: Any, state: Any) -> Iterator[Page]:
    """Where a counter or a cache is, or a method of it; another process has another one there, as it was."""
    make = _copy_of(opaque, state)
    if make is None:
        return
    renewed = opaque, make

    def is_it(value: Any) -> bool:
        return value is opaque or (type(value) is types.MethodWrapperType and value.__self__ is opaque)

    for place, owner in zip(places.dicts, places.owners, strict=True):
        yield from (Variable(place, owner, name, renewed) for name, value in place.items() if is_it(value))
    yield from (Single(*one, renewed) for one in places.singles if is_it(read(*one)))


def _copy_of(opaque: Any, state: Any) -> Callable[[], Any] | None:
    if type(opaque) is itertools.count:
        numbers = state[len("count(") : -1].split(", ")
        return lambda: itertools.count(*map(_number, numbers))
    if type(opaque) is not cpython.LruCache:
        return restored(opaque, state)
    cached: Any = opaque

    def make() -> Any:
        return functools.lru_cache(**cached.cache_parameters())(cached.__wrapped__)

    return make


def _number(text: str) -> Any:
    return int(text) if text.lstrip("-").isdigit() else float(text)
