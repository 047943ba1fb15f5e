"""Objects in C whose contents `memory` exchanges, or at least sees change.

Theory of operation
    Buffers, files in memory and queues are read and set through their own methods (`content`). The state of an iterator
    is read as `pickle` does, and another process has another iterator there (`restored`). A generator shows how far it
    has come, and nobody can set it back.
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

_SimpleQueue = queue.SimpleQueue  # not the virtual one
_PLAIN_ITERATORS = tuple(map(type, (iter([]), iter(()), iter(range(0)), iter(""), iter(b""), reversed([]))))
ITERATORS = (*_PLAIN_ITERATORS, itertools.cycle)
_NUMBERS_AND_TEXTS = (int, float, str, bytes, bool, type(None))


def content(one: Any, kind: type) -> Setting | None:
    """What gets and sets the contents of a buffer, file or queue; None for anything else."""
    if kind is bytearray or kind is array.array:
        return Setting(functools.partial(_copied, one), functools.partial(_fill, one))
    if kind is memoryview and not one.readonly and one.contiguous:
        return Setting(one.tobytes, functools.partial(_overwrite, one))
    if kind is io.BytesIO or kind is io.StringIO:
        return Setting(
            functools.partial(_file, one), lambda kept: None if kept is None else one.__setstate__(kept)
        )
    if kind is _SimpleQueue:
        return Setting(functools.partial(_queued, one), functools.partial(_enqueue, one))
    is_array = kind.__module__ == "numpy" and kind.__name__ == "ndarray"
    return _of_array(one) if is_array and one.flags.writeable else None


def _of_array(one: Any) -> Setting | None:
    if one.dtype == object:
        return Setting(lambda: [*one.flat], functools.partial(_set_things, one))
    return None if one.dtype.hasobject else Setting(one.tobytes, functools.partial(_set_array, one))


def _set_things(one: Any, kept: list[Any]) -> None:
    for at, thing in enumerate(kept):
        one.flat[at] = thing


def order_of(one: collections.OrderedDict[Any, Any]) -> Setting:
    """What gets and sets the order, which such a dictionary keeps for itself."""

    def put(names: list[Any]) -> None:
        for name in names:
            if dict.__contains__(one, name):
                collections.OrderedDict.move_to_end(one, name)

    return Setting(lambda: [*collections.OrderedDict.keys(one)], put)


def _copied(one: Any) -> Any:
    return one[:]


def _fill(one: Any, kept: Any) -> None:
    if len(one) == len(kept):  # also while somebody has a view of it
        memoryview(one).cast("B")[:] = memoryview(kept).cast("B")
    else:
        one[:] = kept


def _overwrite(one: memoryview, kept: bytes) -> None:
    if kept:
        one.cast("B")[:] = kept


def _file(one: Any) -> Any:
    return None if one.closed else one.__getstate__()


def _queued(one: Any) -> list[Any]:
    things = [one.get_nowait() for _ in range(one.qsize())]
    for thing in things:
        one.put(thing)
    return things


def _enqueue(one: Any, kept: list[Any]) -> None:
    for _ in range(one.qsize()):
        one.get_nowait()
    for thing in kept:
        one.put(thing)


def _set_array(one: Any, kept: bytes) -> None:
    one[...] = sys.modules["numpy"].frombuffer(kept, one.dtype).reshape(one.shape)


def progress(one: Any) -> Any:
    """How far an iterator or a generator has come."""
    if isinstance(one, types.GeneratorType):
        frame = one.gi_frame
        if frame is None:
            return None
        values = frame.f_locals.values()
        return frame.f_lasti, [v if isinstance(v, _NUMBERS_AND_TEXTS) else id(v) for v in values]
    if type(one) is not itertools.cycle:
        return one.__reduce__()
    source, saved = cpython.cycle_state(one)  # since Python 3.14 it cannot be pickled
    if source is None:  # it is exhausted, and a whole round changes nothing
        return (iter, ((),)), [*itertools.islice(one, len(saved))]
    return (progress(source) if type(source) in _PLAIN_ITERATORS else id(source)), [*saved]


def restored(one: Any, state: Any) -> Callable[[], Any] | None:
    """What makes an iterator that has come that far; None if nobody can."""
    if type(one) in _PLAIN_ITERATORS:
        return functools.partial(_iterator, *state)
    if type(one) is itertools.cycle and isinstance(state[0], tuple):
        return functools.partial(_cycle, *state)
    return None


def _iterator(make: Any, arguments: Any, at: Any = None) -> Any:
    made = make(*arguments)
    if at is not None:
        made.__setstate__(at)
    return made


def _cycle(source: Any, saved: list[Any]) -> Any:
    return itertools.cycle(itertools.chain(_iterator(*source), saved))
