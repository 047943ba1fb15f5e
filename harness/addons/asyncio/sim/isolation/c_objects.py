"""Save and restore the state of standard objects that are written in C, so that each simulated process has its own.

All simulated processes run in one interpreter, so `harness.addons.asyncio.sim.isolation.memory` swaps their global
objects when another process runs. An object written in C has no `__dict__` to copy, so each kind needs its own
treatment:

- A buffer, in-memory file or queue is read and written through its own methods. An `Accessors` object pairs the
  getter with the setter.
- An iterator cannot be rewound. Its position is read as `pickle` reads it, and each process gets a new iterator.
- A generator can be neither rewound nor copied. We can only detect that it has advanced.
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

from splitbrain.harness.addons.asyncio.sim.isolation.stdlib_state import Accessors
from splitbrain.harness.sim.kernel import cpython

# Saved now, because a run replaces `queue.SimpleQueue` with a simulated class.
_SimpleQueue = queue.SimpleQueue
_SEQUENCE_ITERATORS = tuple(
    map(type, (iter([]), iter(()), iter(range(0)), iter(""), iter(b""), reversed([])))
)
ITERATORS = (*_SEQUENCE_ITERATORS, itertools.cycle)
_SCALARS = (int, float, str, bytes, bool, type(None))


def content_accessors(obj: Any, kind: type) -> Accessors | None:
    """Return the accessors for the contents of a buffer, file or queue; None for any other object."""
    if kind is bytearray or kind is array.array:
        return Accessors(lambda: obj[:], functools.partial(_restore_buffer, obj))
    if kind is memoryview and not obj.readonly and obj.contiguous:
        return Accessors(obj.tobytes, functools.partial(_restore_view, obj))
    if kind is io.BytesIO or kind is io.StringIO:
        return Accessors(
            functools.partial(_file_state, obj),
            lambda saved: None if saved is None else obj.__setstate__(saved),
        )
    if kind is _SimpleQueue:
        return Accessors(functools.partial(_queue_items, obj), functools.partial(_restore_queue, obj))
    is_array = kind.__module__ == "numpy" and kind.__name__ == "ndarray"
    return _array_accessors(obj) if is_array and obj.flags.writeable else None


def _array_accessors(obj: Any) -> Accessors | None:
    """Return the accessors for a NumPy array; None if it is a structured array that holds objects."""
    if obj.dtype == object:
        return Accessors(lambda: [*obj.flat], functools.partial(_restore_object_array, obj))
    return None if obj.dtype.hasobject else Accessors(obj.tobytes, functools.partial(_restore_array, obj))


def _restore_object_array(obj: Any, saved: list[Any]) -> None:
    for index, item in enumerate(saved):
        obj.flat[index] = item


def order_accessors(obj: collections.OrderedDict[Any, Any]) -> Accessors:
    """Return the accessors for the order of an `OrderedDict`, which is separate from its contents."""

    def restore_order(names: list[Any]) -> None:
        for name in names:
            if dict.__contains__(obj, name):
                collections.OrderedDict.move_to_end(obj, name)

    return Accessors(lambda: [*collections.OrderedDict.keys(obj)], restore_order)


def _restore_buffer(obj: Any, saved: Any) -> None:
    # Copy in place, which is allowed even while a `memoryview` of the buffer exists.
    if len(obj) == len(saved):
        memoryview(obj).cast("B")[:] = memoryview(saved).cast("B")
    else:
        obj[:] = saved


def _restore_view(obj: memoryview, saved: bytes) -> None:
    if saved:
        obj.cast("B")[:] = saved


def _file_state(obj: Any) -> Any:
    """Return the contents and position of an in-memory file, or None if it is closed and cannot be restored."""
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


def iteration_state(obj: Any) -> Any:
    """Return a value that shows how far an iterator or a generator has advanced."""
    if isinstance(obj, types.GeneratorType):
        frame = obj.gi_frame
        if frame is None:  # it has finished
            return None
        values = frame.f_locals.values()
        return frame.f_lasti, [v if isinstance(v, _SCALARS) else id(v) for v in values]
    if type(obj) is not itertools.cycle:
        return obj.__reduce__()
    # A cycle takes items from its source and saves them. Once the source is exhausted, it repeats the saved items.
    source, saved = cpython.cycle_state(obj)  # since Python 3.14 a cycle cannot be pickled
    if source is None:
        # Read one full round: that shows the current order of the items, and leaves the cycle where it was.
        empty_source = (iter, ((),))  # in the format of `__reduce__`
        return empty_source, [*itertools.islice(obj, len(saved))]
    return (iteration_state(source) if type(source) in _SEQUENCE_ITERATORS else id(source)), [*saved]


def iterator_factory(obj: Any, state: Any) -> Callable[[], Any] | None:
    """Return a function that creates an iterator like `obj` in this `iteration_state`; None if that is impossible."""
    if type(obj) in _SEQUENCE_ITERATORS:
        return functools.partial(_make_iterator, *state)
    # The state of a cycle begins with that of its source: a tuple if the source can be rebuilt, and else its `id`.
    if type(obj) is itertools.cycle and isinstance(state[0], tuple):
        return functools.partial(_make_cycle, *state)
    return None


def _make_iterator(constructor: Any, arguments: Any, index: Any = None) -> Any:
    """Rebuild an iterator from the parts of its `__reduce__()`: a constructor, its arguments and a position."""
    iterator = constructor(*arguments)
    if index is not None:
        iterator.__setstate__(index)
    return iterator


def _make_cycle(source_state: Any, saved_items: list[Any]) -> Any:
    return itertools.cycle(itertools.chain(_make_iterator(*source_state), saved_items))
