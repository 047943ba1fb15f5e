"""Save and restore the state of standard objects that are written in C, so that each simulated process has its own.

Buffers, in-memory files and queues are read and written through their own methods, which a `Setting` (a getter and a
setter) wraps. An iterator's state is read as `pickle` reads it, and each process gets a copy. A generator's progress
can be seen, but not undone.
"""

from __future__ import annotations

import array
import collections
import functools
import io
import itertools
import queue
import sys
import types
from collections.abc import Callable
from typing import Any

from splitbrain.harness.sim.isolation.stdlib_state import Setting
from splitbrain.harness.sim.kernel import cpython

_SimpleQueue = queue.SimpleQueue  # the original, not the patch
_PLAIN_ITERATORS = tuple(map(type, (iter([]), iter(()), iter(range(0)), iter(""), iter(b""), reversed([]))))
ITERATORS = (*_PLAIN_ITERATORS, itertools.cycle)
_SCALARS = (int, float, str, bytes, bool, type(None))


def content(obj: Any, kind: type) -> Setting | None:
    """Return the accessors for the contents of a buffer, file or queue; None for any other object."""
    if kind is bytearray or kind is array.array:
        return Setting(lambda: obj[:], functools.partial(_restore_buffer, obj))
    if kind is memoryview and not obj.readonly and obj.contiguous:
        return Setting(obj.tobytes, functools.partial(_restore_view, obj))
    if kind is io.BytesIO or kind is io.StringIO:
        return Setting(
            functools.partial(_file_state, obj),
            lambda saved: None if saved is None else obj.__setstate__(saved),
        )
    if kind is _SimpleQueue:
        return Setting(functools.partial(_queue_items, obj), functools.partial(_restore_queue, obj))
    is_array = kind.__module__ == "numpy" and kind.__name__ == "ndarray"
    return _array_accessors(obj) if is_array and obj.flags.writeable else None


def _array_accessors(obj: Any) -> Setting | None:
    """Return the accessors for a NumPy array; None if it is a structured array that holds objects."""
    if obj.dtype == object:
        return Setting(lambda: [*obj.flat], functools.partial(_restore_object_array, obj))
    return None if obj.dtype.hasobject else Setting(obj.tobytes, functools.partial(_restore_array, obj))


def _restore_object_array(obj: Any, saved: list[Any]) -> None:
    for index, item in enumerate(saved):
        obj.flat[index] = item


def order_of(obj: collections.OrderedDict[Any, Any]) -> Setting:
    """Return the accessors for the order of an `OrderedDict`, which is separate from its contents."""

    def put(names: list[Any]) -> None:
        for name in names:
            if dict.__contains__(obj, name):
                collections.OrderedDict.move_to_end(obj, name)

    return Setting(lambda: [*collections.OrderedDict.keys(obj)], put)


def _restore_buffer(obj: Any, saved: Any) -> None:
    if len(obj) == len(saved):  # this works while a `memoryview` of it exists
        memoryview(obj).cast("B")[:] = memoryview(saved).cast("B")
    else:
        obj[:] = saved


def _restore_view(obj: memoryview, saved: bytes) -> None:
    if saved:
        obj.cast("B")[:] = saved


def _file_state(obj: Any) -> Any:
    return None if obj.closed else obj.__getstate__()


def _queue_items(obj: Any) -> list[Any]:
    """Return the items of a `SimpleQueue`, by taking them out and putting them back."""
    items = [obj.get_nowait() for _ in range(obj.qsize())]
    for item in items:
        obj.put(item)
    return items


def _restore_queue(obj: Any, saved: list[Any]) -> None:
    for _ in range(obj.qsize()):
        obj.get_nowait()
    for item in saved:
        obj.put(item)


def _restore_array(obj: Any, saved: bytes) -> None:
    obj[...] = sys.modules["numpy"].frombuffer(saved, obj.dtype).reshape(obj.shape)


def progress(obj: Any) -> Any:
    """Return a value that shows how far an iterator or a generator has advanced."""
    if isinstance(obj, types.GeneratorType):
        frame = obj.gi_frame
        if frame is None:
            return None
        values = frame.f_locals.values()
        return frame.f_lasti, [v if isinstance(v, _SCALARS) else id(v) for v in values]
    if type(obj) is not itertools.cycle:
        return obj.__reduce__()
    source, saved = cpython.cycle_state(obj)  # since Python 3.14 it cannot be pickled
    if source is None:  # it is exhausted, and a whole round changes nothing
        return (iter, ((),)), [*itertools.islice(obj, len(saved))]
    return (progress(source) if type(source) in _PLAIN_ITERATORS else id(source)), [*saved]


def restored(obj: Any, state: Any) -> Callable[[], Any] | None:
    """Return a function that creates an iterator like `obj` in a state from `progress`; None if that is impossible."""
    if type(obj) in _PLAIN_ITERATORS:
        return functools.partial(_make_iterator, *state)
    if type(obj) is itertools.cycle and isinstance(state[0], tuple):
        return functools.partial(_make_cycle, *state)
    return None


def _make_iterator(make: Any, arguments: Any, index: Any = None) -> Any:
    iterator = make(*arguments)
    if index is not None:
        iterator.__setstate__(index)
    return iterator


def _make_cycle(source: Any, saved: list[Any]) -> Any:
    return itertools.cycle(itertools.chain(_make_iterator(*source), saved))
