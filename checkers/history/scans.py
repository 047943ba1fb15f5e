"""A scan as a value: the keys that it covers, and what it listed. See "Scans" in docs/history-format.md.

The key of a scan is a prefix. The value of its invocation may be a map of further `BOUNDS`. If those have an upper
bound and no lower one, the key is the start of the range instead.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from msgspec import structs

from splitbrain.checkers.history import SCAN, History, HistoryError, Op
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.values import KEY_CHARS, Words, show

#: The words of the two declarations in `NAMED_ASSUMPTIONS`.
ATOMIC, NON_ATOMIC = "atomic_scans", "non_atomic_scans"
#: Other names of a scan whose key or argument is a list of keys.
MULTI_READS = frozenset({"mget", "multiget", "multi_get", "multi-get", "get_many", "get-many", "batch_get"})
SCAN_NAMES = MULTI_READS | {SCAN, "list", "range", "listobjects", "list_objects", "list-objects"}
#: The type of each bound. `start` and `last` are inclusive, `after` and `end` exclusive. `more` marks a partial result.
BOUNDS: Mapping[str, type] = {
    **dict.fromkeys(("start", "after", "end", "last"), str),
    "limit": int,
    "keys": list,
    "reverse": bool,
    "more": bool,
}
#: The value of a key in a result that has only names.
PRESENT = Words("any value")
_NO_BOUND: tuple[Any, ...] = (None, "", 0, [], {})
_NO_END = "\0"  # as in etcd
_TYPE_NAMES = {str: "a string", int: "a positive integer", list: "a list of strings", bool: "true or false"}


@dataclass(frozen=True, slots=True, eq=False)
class Scan:
    """A successful scan. It has read each key that it `covers`; those that are not `listed` were absent.

    Attributes:
        listed: the value of each key in its result, or `PRESENT`.
        start, end: the range, which excludes `end`. It stops at the last listed key if the result is partial.
        keys: the keys that it asked for, if it named them.
        text: its bounds in words.
    """

    listed: Mapping[str, Hashable]
    prefix: str
    start: str
    end: str | None
    keys: frozenset[str] | None
    text: str

    def covers(self, key: str) -> bool:
        """Whether the scan had to list this key if it existed."""
        is_in_range = self.start <= key and (self.end is None or key < self.end)
        return is_in_range and key.startswith(self.prefix) and (self.keys is None or key in self.keys)

    def among(self, sorted_keys: Sequence[str]) -> Iterator[str]:
        """Yield those of the keys that it covers."""
        if self.keys is not None:
            for key in sorted(filter(self.covers, self.keys)):
                position = bisect_left(sorted_keys, key)
                yield from (
                    sorted_keys[position : position + 1]
                    if key in sorted_keys[position : position + 1]
                    else ()
                )
            return
        for position in range(bisect_left(sorted_keys, max(self.start, self.prefix)), len(sorted_keys)):
            key = sorted_keys[position]
            if not key.startswith(self.prefix) or (self.end is not None and key >= self.end):
                return
            yield key


def as_scans(history: History) -> History:
    """Rename the operations in `SCAN_NAMES` to `SCAN`, and turn the keys of `MULTI_READS` into a bound."""
    if history.client_fs().isdisjoint(SCAN_NAMES - {SCAN}):
        return history
    return history.with_lines([_as_scan(op) if op.f in SCAN_NAMES else op for op in history.lines])


def _as_scan(op: Op) -> Op:
    if op.f in MULTI_READS and op.type != "invoke":
        op = structs.replace(op, key=None)
    elif op.f in MULTI_READS and (op.key is not None or not isinstance(op.value, Mapping)):
        op = structs.replace(op, key=None, value={"keys": op.value if op.key is None else op.key})
    return structs.replace(op, f=SCAN)


def parse_scan(invocation: Op, completion: Op) -> Scan:
    """Return the scan that these events record.

    Raises:
        HistoryError: a bound or the result has an unknown form. The message has no location.
    """
    bounds = _bounds_of(invocation, completion)
    prefix = "" if invocation.key is None else invocation.key
    if not isinstance(prefix, str):
        raise HistoryError(f"the scan has the key {_shown(prefix)}; record a string, which is its prefix")
    if bounds.keys() & {"end", "last"} and not bounds.keys() & {"start", "after"}:
        prefix, bounds = "", {"start": prefix, **bounds}
    listed = _listed(completion.value, bounds.get("keys"))
    ends = [bounds["end"]] if bounds.get("end", _NO_END) != _NO_END else []
    ends += [_successor(bounds["last"])] if "last" in bounds else []
    start = max(bounds.get("start", ""), _successor(bounds["after"]) if "after" in bounds else "")
    if bounds.get("reverse") and ends and start > min(ends):
        raise HistoryError("the reverse scan starts above its end; record its lower bound as the start")
    parts = [f"the prefix {_shown(prefix)}"] if prefix or not bounds else []
    parts += [f"{name} {_shown(value)}" for name, value in bounds.items()]
    keys = frozenset(bounds["keys"]) if "keys" in bounds else None
    scan = Scan(listed, prefix, start, min(ends, default=None), keys, ", ".join(parts))
    return _cut_to_result(scan, bounds)


def _cut_to_result(scan: Scan, bounds: Mapping[str, Any]) -> Scan:
    """Narrow a scan that stopped early to the keys that it passed. Keys beyond its limit are then not covered."""
    limit = bounds.get("limit")
    if not bounds.get("more") and (limit is None or len(scan.listed) < limit):
        return scan
    passed = sorted(filter(scan.covers, scan.listed), reverse=bounds.get("reverse", False))[:limit]
    if not passed:
        return replace(scan, end="")
    return (
        replace(scan, start=passed[-1])
        if bounds.get("reverse")
        else replace(scan, end=_successor(passed[-1]))
    )


def _successor(key: str) -> str:
    return key + "\0"


def _shown(value: Any) -> str:
    return show(hashable(value), KEY_CHARS)


def _bounds_of(invocation: Op, completion: Op) -> dict[str, Any]:
    given = invocation.value
    # A record of a whole operation may have one value, which is then its result.
    if given in _NO_BOUND or given in (completion.value, invocation.key):
        return {}
    remedy = f"record a prefix as its key, and a map with {', '.join(BOUNDS)} as its argument"
    if not isinstance(given, Mapping):
        raise HistoryError(f"the scan has the argument {_shown(given)}; {remedy}")
    bounds = {}
    for recorded_name, recorded in given.items():
        name = str(recorded_name).removeprefix(":")
        value: Any = list(recorded) if isinstance(recorded, tuple) else recorded
        if name not in BOUNDS:
            raise HistoryError(f"the scan has the unknown bound {_shown(name)}; {remedy}")
        if value in _NO_BOUND and name != "keys":
            continue
        kind = type(value)
        is_malformed = (
            kind is not BOUNDS[name]
            or (name == "limit" and value < 0)
            or (name == "keys" and not all(isinstance(key, str) for key in value))
        )
        if is_malformed:
            raise HistoryError(f"the scan has the {name} {_shown(value)}; record {_TYPE_NAMES[BOUNDS[name]]}")
        bounds[name] = value
    return bounds


def _listed(result: Any, keys: Sequence[str] | None) -> dict[str, Hashable]:
    entries: list[Any] | None = None
    if isinstance(result, Mapping):
        entries = list(result.items())
    elif isinstance(result, list | tuple | set | frozenset):
        entries = list(map(_entry, result))
        # A read of named keys may return only their values, in the same order.
        if keys is not None and not all(
            entry and entry[1] is not PRESENT and entry[0] in keys for entry in entries
        ):
            entries = list(zip(keys, result, strict=True)) if len(keys) == len(result) else None
    if entries is None or not all(entry and isinstance(entry[0], str) for entry in entries):
        lists = "pairs or of names" if keys is None else "pairs or of one value for each key"
        raise HistoryError(
            f"the scan returned {_shown(result)}; record a map from keys to values as its result, or a list of {lists}"
        )
    listed = {key: value if value is PRESENT else hashable(value) for key, value in entries}
    if len(listed) < len(entries):
        raise HistoryError(f"the scan returned {_shown(result)}, which has a key twice; record each key once")
    return listed


def _entry(item: Any) -> Sequence[Any] | None:
    """Return the key and the value of one member of a list; None if it has no known form."""
    if isinstance(item, Mapping):
        fields = {str(name).removeprefix(":").lower(): value for name, value in item.items()}
        return (
            (fields["key"], fields.get("value", PRESENT))
            if {"key"} <= fields.keys() <= {"key", "value"}
            else None
        )
    if isinstance(item, str):
        return item, PRESENT
    return item if isinstance(item, list | tuple) and len(item) == 2 else None
