"""The rows that exist before a history begins: an initial value that maps keys to values."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from typing import Any

from splitbrain.checkers.history import READS, History, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.key_order import as_integer
from splitbrain.checkers.history.scans import RANGE_NAMES, has_integer_keys
from splitbrain.checkers.history.values import same


class InitialRows(dict[str, Any]):
    """The values by the text of their keys, as in JSON. All other keys start absent."""

    def of(self, key: Any) -> Hashable:
        """Return the initial value of a key, which may be an integer or an EDN keyword."""
        return hashable(self.get(name := str(key), self.get(name.removeprefix(":"))))


def initial_rows(initial: Any, results: Iterable[Any]) -> InitialRows | None:
    """Return the rows of a map. If a read has returned that whole map, it is rather the initial value of every key."""
    if not isinstance(initial, Mapping) or any(
        isinstance(one, Mapping) and same(one, initial) for one in results
    ):
        return None
    return InitialRows((str(key), value) for key, value in initial.items())


def are_lists(initial: Any) -> bool:
    """Whether an initial value gives a list for each of some keys."""
    return isinstance(initial, Mapping) and all(isinstance(value, list | tuple) for value in initial.values())


def with_rows_written(history: History, f: str) -> History:
    """For a model of one key, let the history begin with an operation `f` that writes each initial row."""
    lines = [op for op in history.lines if type(op.process) is int]
    seen = (
        op.value[0] if op.f == "cas" and isinstance(op.value, list) and op.value else op.value
        for op in lines
        if op.f in {*READS, "cas"}
    )
    rows = initial_rows(history.initial, seen)
    keys = {
        str(op.key).removeprefix(":"): op.key
        for op in lines
        if op.f not in RANGE_NAMES and op.key is not None
    }
    ranges = [op.value for op in lines if op.f in RANGE_NAMES and op.type == "invoke"]
    if rows is None or not (keys or ranges):
        return history
    has_integers = bool(ranges) and has_integer_keys(list(keys.values()), ranges)
    first_process, time_ns = 1 + max(int(op.process) for op in lines), history.lines[0].time_ns
    writes: list[Op] = []
    for name, value in rows.items():
        key = keys.get(name, as_integer(name) if has_integers else name)
        for kind in ("invoke", "ok"):
            index = len(writes) - 2 * len(rows)
            writes.append(Op(index, time_ns + index * history.timed, first_process, kind, f, key, value))
    written = history.with_lines([*writes, *history.lines])
    written.initial = None
    written.notes += (
        f"process {first_process} stands for --initial, and writes its rows at negative indexes",
    )
    return written
