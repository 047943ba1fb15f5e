"""The units of global state that `isolation.memory` swaps when another simulated process runs.

All simulated processes take turns in one interpreter, so each keeps a saved copy of the global state that it may
change. A `SwapEntry` saves and restores one location: a whole container, a variable, a slot, or an object with
`getstate` and `setstate`. `harness.addons.asyncio.sim.isolation.global_state` finds the locations; `MISSING` is the
saved value of an absent variable or an empty slot.

Some objects are opaque: their state is in C and cannot be assigned, as with an `itertools.count`. For these, the
variables that refer to the object are swapped instead, and each process gets a new object (`Replacement`).
"""

from __future__ import annotations

import abc
import collections
import functools
import itertools
import types
from collections.abc import Callable, Container, Iterator
from typing import Any, NamedTuple

from splitbrain.harness.addons.asyncio.sim.isolation.c_objects import iterator_factory
from splitbrain.harness.addons.asyncio.sim.isolation.global_state import (
    MISSING,
    GlobalState,
    base_of,
    read_slot,
)
from splitbrain.harness.addons.asyncio.sim.isolation.stdlib_state import Accessors
from splitbrain.harness.sim.kernel import cpython

# For each built-in container: a function that copies its contents to a plain dictionary or list.
_COPY: dict[Any, Callable[[Any], Any]] = {
    dict: dict.copy,
    collections.OrderedDict: lambda location: dict(collections.OrderedDict.items(location)),
    list: lambda location: [*list.__iter__(location)],
    collections.deque: lambda location: [*collections.deque.__iter__(location)],
    set: lambda location: [*set.__iter__(location)],
}


def _restore_ordered(location: Any, saved: Any) -> None:
    collections.OrderedDict.clear(location)
    for name, value in saved.items():
        collections.OrderedDict.__setitem__(location, name, value)


class Replacement(NamedTuple):
    """An object with state in C, and a function that creates an equal one in its original state."""

    original: Any
    make: Callable[[], Any]


class SwapEntry(abc.ABC):
    """One swapped location.

    Attributes:
        key: the `id` of the location, and the name within it if there is one.
        rank: lower ranks are restored first. Containers come first, since a `VariableEntry` may be inside one.
        replacement: set if the location holds an opaque object, of which each process gets a new one.
        is_transient: the key is the `id` of an `Accessors` object. Each search of the packages creates new ones, so the
            entry is useless after the next search.
    """

    key: tuple[int, Any]
    rank = 1
    replacement: Replacement | None = None
    is_transient = False

    @abc.abstractmethod
    def save(self) -> Any:
        """Return the current contents."""

    @abc.abstractmethod
    def restore(self, saved: Any) -> None:
        """Restore saved contents."""

    def initial(self, saved: Any, new_objects: dict[int, Any]) -> Any:
        """Return the contents for a new process, given the saved contents that it starts from.

        `new_objects` holds the replacements made for this process so far, by the `id` of the original. So locations
        that shared an object share its replacement.
        """
        if self.replacement is None:
            return saved
        old, make = self.replacement
        if id(old) not in new_objects:
            new_objects[id(old)] = make()
        new = new_objects[id(old)]
        # The location holds either the object, or a bound method of it such as `counter.__next__`.
        return new if type(saved) is type(old) else getattr(new, saved.__name__)

    def part(self, contents: Any) -> Any:
        """Select this entry's part of the contents of its location."""
        return contents

    def difference(self, old: Any, new: Any, names: Container[Any] | None) -> Callable[[Any], Any] | None:  # noqa: ARG002
        """Return a function that makes the change from `old` to `new` in other saved contents; None for no change.

        With `names`, only assignments to these attributes or keys count.
        """
        return (lambda _other: new) if names is None or self.key[1] in names else None


class ContainerEntry(SwapEntry):
    """The whole contents of a dictionary, list, deque or set, accessed through the built-in class."""

    rank = 0

    def __init__(self, location: Any) -> None:
        self.location, self.key = location, (id(location), None)
        base = base_of(location)
        self._copy, self._clear = _COPY[base], base.clear
        self._fill = base.update if hasattr(base, "update") else base.extend
        if base is collections.OrderedDict:
            self.restore = functools.partial(_restore_ordered, location)  # type: ignore[method-assign]

    def save(self) -> Any:
        return self._copy(self.location)

    def restore(self, saved: Any) -> None:
        self._clear(self.location)
        if saved:
            self._fill(self.location, saved)

    def difference(self, old: Any, new: Any, names: Container[Any] | None) -> Callable[[Any], Any] | None:
        if isinstance(new, dict):
            keys = [key for key in {**old, **new} if old.get(key, MISSING) is not new.get(key, MISSING)]
            changed = {key: new.get(key, MISSING) for key in keys if names is None or key in names}
            return functools.partial(_updated, changed) if changed else None
        if names is not None:  # the items of a list, deque or set have no names
            return None
        old_ids, new_ids = set(map(id, old)), set(map(id, new))
        added = [item for item in new if id(item) not in old_ids]
        changed_ids = old_ids ^ new_ids
        if not changed_ids:
            return None
        # Drop the removed items, and append the added ones. Those are dropped first too, so that none appears twice.
        return lambda other: [*(item for item in other if id(item) not in changed_ids), *added]


def _updated(changed: dict[Any, Any], contents: dict[Any, Any]) -> dict[Any, Any]:
    """Return the contents with the changed items; a value of `MISSING` removes its key."""
    return {key: value for key, value in {**contents, **changed}.items() if value is not MISSING}


class VariableEntry(SwapEntry):
    """A variable of a module, an attribute of a class, or an entry of a dictionary."""

    def __init__(
        self, location: dict[Any, Any], owner: Any, name: Any, replacement: Replacement | None = None
    ) -> None:
        self.location, self.key = location, (id(location), name)
        self.replacement = replacement
        self._name = name
        self._class = owner if isinstance(owner, type) else None

    def save(self) -> Any:
        return self.location.get(self._name, MISSING)

    def restore(self, saved: Any) -> None:
        if self.location.get(self._name, MISSING) is saved:
            return
        if self._class is None:
            if saved is MISSING:
                del self.location[self._name]
            else:
                self.location[self._name] = saved
        elif saved is MISSING:
            type.__delattr__(self._class, self._name)
        else:
            type.__setattr__(self._class, self._name, saved)

    def part(self, contents: Any) -> Any:
        return contents.get(self._name, MISSING)


class SlotEntry(SwapEntry):
    """A closure cell, or a slot of an instance."""

    def __init__(self, holder: Any, descriptor: Any, replacement: Replacement | None = None) -> None:
        self.key, self.replacement = (id(holder), descriptor), replacement
        self._holder, self._descriptor = holder, descriptor

    def save(self) -> Any:
        return read_slot(self._holder, self._descriptor)

    def restore(self, saved: Any) -> None:
        if self.save() is saved:
            return
        if saved is not MISSING:
            self._descriptor.__set__(self._holder, saved)
        else:
            self._descriptor.__delete__(self._holder)


class SettingEntry(SwapEntry):
    """An object with `getstate` and `setstate`: a random number generator, or a getter and setter (`Accessors`)."""

    def __init__(self, holder: Any) -> None:
        self.key = id(holder), None
        self._holder = holder
        self.is_transient = isinstance(holder, Accessors)

    def save(self) -> Any:
        return self._holder.getstate()

    def restore(self, saved: Any) -> None:
        if self._holder.getstate() != saved:
            self._holder.setstate(saved)

    def difference(self, old: Any, new: Any, names: Container[Any] | None) -> Callable[[Any], Any] | None:
        return None if old == new else super().difference(old, new, names)


def entries_holding(state: GlobalState, opaque: Any, original_state: Any) -> Iterator[SwapEntry]:
    """Yield the locations that hold a counter, cache or iterator, or a method of it, so that it can be replaced."""
    make = _factory(opaque, original_state)
    if make is None:
        return
    replacement = Replacement(opaque, make)

    def refers_to_opaque(value: Any) -> bool:
        return value is opaque or (type(value) is types.MethodWrapperType and value.__self__ is opaque)

    for location, owner in zip(state.dicts, state.owners, strict=True):
        names = [name for name, value in location.items() if refers_to_opaque(value)]
        yield from (VariableEntry(location, owner, name, replacement) for name in names)
    yield from (SlotEntry(*slot, replacement) for slot in state.slots if refers_to_opaque(read_slot(*slot)))


def _factory(opaque: Any, original_state: Any) -> Callable[[], Any] | None:
    """Return a function that creates a counter, cache or iterator in its original state; None if that is impossible."""
    if type(opaque) is itertools.count:
        # The state of a counter is its repr, such as "count(5, 2)".
        arguments = original_state[len("count(") : -1].split(", ")
        return lambda: itertools.count(*map(_parse_number, arguments))
    if not isinstance(opaque, cpython.LruCache):
        return iterator_factory(opaque, original_state)
    return lambda: functools.lru_cache(**opaque.cache_parameters())(opaque.__wrapped__)


def _parse_number(text: str) -> Any:
    return int(text) if text.lstrip("-").isdigit() else float(text)
