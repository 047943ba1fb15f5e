"""The rows that exist before a history begins: an initial value that maps keys to values.

A *row* is a key with its value. A model of registers has one initial value for all keys, so `with_rows_written` puts a
write of each row in front of the history. With ``--initial '{"x": 1}'``:

    recorded                        checked
                                    -2  process 1  invoke  write x 1
                                    -1  process 1  ok      write x 1
    0  process 0  invoke  read x     0  process 0  invoke  read x
    1  process 0  ok      read x 1   1  process 0  ok      read x 1

Each line is an *event* (`Op`, listed in `History.lines`): its index, process, type, operation name ``f``, key and
value. A *range* is a scan, or a delete of a range of keys; `RANGE_NAMES` has the names of both.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from typing import Any

from splitbrain.checkers.history import READS, History, Op, OpType
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.key_order import as_integer
from splitbrain.checkers.history.scans import RANGE_NAMES, has_integer_keys
from splitbrain.checkers.history.values import same


class InitialRows(dict[str, Any]):
    """The values by the text of their keys, as in JSON. All other keys start absent."""

    def of(self, key: Any) -> Hashable:
        """Return the initial value of a key, in a hashable form; None if it starts absent."""
        name = str(key)
        if name not in self:
            name = name.removeprefix(":")  # Jepsen's files may have the key :x, which is "x" in JSON
        return hashable(self.get(name))


def initial_rows(initial: Any, results: Iterable[Any]) -> InitialRows | None:
    """Return the rows that an initial value gives; None if it is rather one value, with which every key starts.

    `results` are the values that operations have observed. The map ``{"x": 1}`` gives the row x = 1, unless one of
    them is that very map.
    """
    if not isinstance(initial, Mapping):
        return None
    for result in results:
        if isinstance(result, Mapping) and same(result, initial):  # one key has held the whole map
            return None
    return InitialRows((str(key), value) for key, value in initial.items())


def are_lists(initial: Any) -> bool:
    """Whether an initial value is a map whose values are all lists, as in ``{"a": [5], "b": []}``."""
    return isinstance(initial, Mapping) and all(isinstance(value, list | tuple) for value in initial.values())


def with_rows_written(history: History, f: str) -> History:
    """Return a copy that has no initial value, and begins with one operation named `f` for each initial row.

    The history is returned as it is if its initial value gives no rows, or if it has neither keys nor ranges.
    """
    client_events = [op for op in history.lines if type(op.process) is int]  # others are injected faults
    rows = initial_rows(history.initial, _observed_values(client_events))
    if rows is None:
        return history

    keys = _keys_of(rows, client_events)
    if keys is None:
        return history

    writer = 1 + max(int(op.process) for op in client_events)  # a process that the history does not have
    index = -2 * len(rows)  # the recorded events keep their indexes, so these count up to -1
    first_time_ns = history.lines[0].time_ns
    writes: list[Op] = []
    for name, value in rows.items():
        result = value
        if "previous_values" in history.ignored:  # then the write reports that it found no row
            result = None
        events: tuple[tuple[OpType, Any], ...] = (("invoke", value), ("ok", result))
        for kind, shown in events:
            time_ns = first_time_ns
            if history.timed:  # times order the events, so the writes must be earlier too
                time_ns += index
            writes.append(Op(index, time_ns, writer, kind, f, keys[name], shown))
            index += 1

    written = history.with_lines([*writes, *history.lines])
    written.initial = None
    written.notes += (f"process {writer} stands for --initial, and writes its rows at negative indexes",)
    return written


def _keys_of(names: Iterable[str], client_events: Iterable[Op]) -> dict[str, Any] | None:
    """Return each row's key as the history spells it, such as 7 or :x; None if it has neither keys nor ranges."""
    keys_by_name: dict[str, Any] = {}
    ranges = []  # the arguments of scans, and of deletes of ranges
    for op in client_events:
        if op.f in RANGE_NAMES:
            if op.type == "invoke":
                ranges.append(op.value)
        elif op.key is not None:
            keys_by_name[str(op.key).removeprefix(":")] = op.key
    if not keys_by_name and not ranges:
        return None

    # A scan may list a row that no other operation names. That key must have the type of the others.
    has_integers = bool(ranges) and has_integer_keys(list(keys_by_name.values()), ranges)
    keys: dict[str, Any] = {}
    for name in names:
        if name in keys_by_name:
            keys[name] = keys_by_name[name]
        elif has_integers:
            keys[name] = as_integer(name)  # 7 for "7"
        else:
            keys[name] = name
    return keys


def _observed_values(events: Iterable[Op]) -> Iterator[Any]:
    """Yield the value of each event of a read, and the value that each compare-and-set expects."""
    for op in events:
        if op.f in READS:
            yield op.value
        elif op.f == "cas":
            has_operands = isinstance(op.value, list) and bool(op.value)  # [expected, new]
            yield op.value[0] if has_operands else op.value
