"""Access to the state of standard objects that are written in C.

Buffers, in-memory files and queues are read and written through their own methods. An iterator's state is read as
`pickle` reads it, and each process gets a copy. A generator's progress can be seen, but not undone.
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
_NUMBERS_AND_TEXTS = (int, float, str, bytes, bool, type(None))


def content(obj: Any, kind: type) -> Setting | None:
    """Return the accessors for the contents of a buffer, file or queue; None for any other object."""
    if kind is bytearray or kind is array.array:
        return Setting(lambda: obj[:], functools.partial(_fill, obj))
    if kind is memoryview and not obj.readonly and obj.contiguous:
        return Setting(obj.tobytes, functools.partial(_overwrite, obj))
    if kind is io.BytesIO or kind is io.StringIO:
        return Setting(
            functools.partial(_file, obj), lambda saved: None if saved is None else obj.__setstate__(saved)
        )
    if kind is _SimpleQueue:
        return Setting(functools.partial(_queued, obj), functools.partial(_enqueue, obj))
    is_array = kind.__module__ == "numpy" and kind.__name__ == "ndarray"
    return _of_array(obj) if is_array and obj.flags.writeable else None


def _of_array(obj: Any) -> Setting | None:
    if obj.dtype == object:
        return Setting(lambda: [*obj.flat], functools.partial(_set_objects, obj))
    return None if obj.dtype.hasobject else Setting(obj.tobytes, functools.partial(_set_array, obj))


def _set_objects(obj: Any, saved: list[Any]) -> None:
    for index, item in enumerate(saved):
        obj.flat[index] = item


def order_of(obj: collections.OrderedDict[Any, Any]) -> Setting:
    """Return the accessors for the order of an `OrderedDict`, which is separate from its contents."""

    def put(names: list[Any]) -> None:
        for name in names:
            if dict.__contains__(obj, name):
                collections.OrderedDict.move_to_end(obj, name)

    return Setting(lambda: [*collections.OrderedDict.keys(obj)], put)


def _fill(obj: Any, saved: Any) -> None:
    if len(obj) == len(saved):  # this works while a `memoryview` of it exists
        memoryview(obj).cast("B")[:] = memoryview(saved).cast("B")
    else:
        obj[:] = saved


def _overwrite(obj: memoryview, saved: bytes) -> None:
    if saved:
        obj.cast("B")[:] = saved


def _file(obj: Any) -> Any:
    return None if obj.closed else obj.__getstate__()


def _queued(obj: Any) -> list[Any]:
    items = [obj.get_nowait() for _ in range(obj.qsize())]
    for item in items:
        obj.put(item)
    return items


def _enqueue(obj: Any, saved: list[Any]) -> None:
    for _ in range(obj.qsize()):
        obj.get_nowait()
    for item in saved:
        obj.put(item)


def _set_array(obj: Any, saved: bytes) -> None:
    obj[...] = sys.modules["numpy"].frombuffer(saved, obj.dtype).reshape(obj.shape)


def progress(obj: Any) -> Any:
    """Return a value that shows how far an iterator or a generator has advanced."""
    if isinstance(obj, types.GeneratorType):
        frame = obj.gi_frame
        if frame is None:
            return None
        values = frame.f_locals.values()
        return frame.f_lasti, [v if isinstance(v, _NUMBERS_AND_TEXTS) else id(v) for v in values]
    if type(obj) is not itertools.cycle:
        return obj.__reduce__()
    source, saved = cpython.cycle_state(obj)  # since Python 3.14 it cannot be pickled
    if source is None:  # it is exhausted, and a whole round changes nothing
        return (iter, ((),)), [*itertools.islice(obj, len(saved))]
    return (progress(source) if type(source) in _PLAIN_ITERATORS else id(source)), [*saved]


def restored(obj: Any, state: Any) -> Callable[[], Any] | None:
    """Return a function that creates an iterator in that state, or None if that is impossible."""
    if type(obj) in _PLAIN_ITERATORS:
        return functools.partial(_iterator, *state)
    if type(obj) is itertools.cycle and isinstance(state[0], tuple):
        return functools.partial(_cycle, *state)
    return None


def _iterator(make: Any, arguments: Any, index: Any = None) -> Any:
    iterator = make(*arguments)
    if index is not None:
        iterator.__setstate__(index)
    return iterator


def _cycle(source: Any, saved: list[Any]) -> Any:
    return itertools.cycle(itertools.chain(_iterator(*source), saved))
