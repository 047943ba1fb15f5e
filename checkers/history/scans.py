"""A scan as a value: the keys that it covers, and what it listed. See "Scans" in docs/history-rules.md.

A scan *covers* the keys that it had to list if they existed. This one asked for two keys with the prefix "k". It
stopped at its limit, so it shows that k2 was absent, but says nothing about k4:

>>> scan = scan_of("scan", "k", {"limit": 2}, {"k1": 7, "k3": 9}, has_integers=False)
>>> [key for key in ("a", "k1", "k2", "k3", "k4") if scan.covers(key)]
['k1', 'k2', 'k3']

A scan is recorded with a key, an argument and a result. The argument may be a map of *bounds*, such as the limit above.
The key is a prefix, unless the bounds give only the upper end of a range. A delete of a range is recorded likewise.

    key   argument                      covers
    "k"   none                          the keys that begin with k
    "k"   {"end": "p"}                  the keys from k up to, but without, p
    none  {"after": "a", "last": "c"}   the keys above a, up to and including c
    none  {"keys": ["a", "c"]}          only a and c

Keys are compared by their *positions*: bytes that sort as the keys do (`checkers.history.key_order`). The parameter
`has_integers` says whether the keys of the history are integers, and not strings.

An operation has up to two *events* (`Op`, listed in `History.lines`): an invocation and a completion. Their ``f`` is
the name of the operation. An error that "has no location" does not name the line of the file; the caller adds that.

A bound that is null or empty is not set, nor is 0 unless the keys are integers. A result may also be a page,
``{"entries": [...], "more": false}``, or for ``keys`` a list with one value for each key; null is an empty list. A key
that is listed twice is a violation if scans are atomic. Otherwise the history is refused, since some stores permit
that.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from msgspec import structs

from splitbrain.checkers.history import DELETE_RANGE, SCAN, History, HistoryError, Op, paired_places
from splitbrain.checkers.history.calls import FORM_CAVEAT, hashable
from splitbrain.checkers.history.key_order import Key, as_integer, is_integer, just_above, position
from splitbrain.checkers.history.values import KEY_CHARS, Words, show

#: With these words the user declares (``--assume``) whether a scan reads all its keys at one moment.
ATOMIC, NON_ATOMIC = "atomic_scans", "non_atomic_scans"
#: Other names of a scan whose key or argument is a list of keys.
MULTI_READS = frozenset({"mget", "multiget", "multi_get", "multi-get", "get_many", "get-many", "batch_get"})
SCAN_NAMES = MULTI_READS | {SCAN, "list", "range", "listobjects", "list_objects", "list-objects"}
RANGE_DELETES = frozenset({DELETE_RANGE, "delete-range", "deleterange", "clear_range", "delete_prefix"})
RANGE_NAMES = SCAN_NAMES | RANGE_DELETES
KEY_BOUNDS = ("start", "after", "end", "last")
#: The type of each bound. `start` and `last` are inclusive, `after` and `end` exclusive. `more` marks a partial result.
BOUNDS: Mapping[str, type] = {
    **dict.fromkeys((*KEY_BOUNDS, "prefix"), str),
    "limit": int,
    "keys": list,
    "reverse": bool,
    "more": bool,
}
#: The value of a key in a result that has only names. `Words` makes a placeholder that equals only itself.
PRESENT = Words("any value")
#: What the checkers report as the value of a key that a scan has listed, but does not cover.
OUTSIDE_BOUNDS = "listed, although it is out of bounds"
#: The value of a key that an atomic scan has listed more than once. No client writes it.
REPEATED = "listed more than once"
#: A bound with one of these values is not set. That includes false, which equals 0.
_NO_BOUND: tuple[Any, ...] = (None, "", 0, [], {})
_NO_END = "\0"  # as in etcd, this `end` means that the range has none
#: Matches the fields of a listed entry that cannot be its value, such as "size" in ``{"key": "a", "size": 3}``.
_METADATA = (
    "revision|version|lease|size|tag|modif|creat|updat|time|index|class|owner|checksum|generation|flags|type"
)
_TYPE_NAMES = {str: "a string", int: "a positive integer", list: "a list of strings", bool: "true or false"}


@dataclass(frozen=True, slots=True, eq=False)
class Scan:
    """A successful scan. It has read each key that it `covers`; those that are not `listed` were absent.

    Attributes:
        listed: the value of each key in its result, or `PRESENT`.
        prefix: the position of its prefix; empty if it has none.
        start, end: the positions of the range, which excludes `end`. A partial result stops at its last key.
        keys: the keys that it asked for, if it named them.
        text: its bounds in words.
    """

    listed: Mapping[Any, Hashable]
    prefix: bytes
    start: bytes
    end: bytes | None
    keys: frozenset[Any] | None
    text: str

    def covers(self, key: Any) -> bool:
        """Whether the scan had to list this key if it existed."""
        at = position(key)
        is_in_range = self.start <= at and (self.end is None or at < self.end)
        return is_in_range and at.startswith(self.prefix) and (self.keys is None or key in self.keys)

    def among(self, sorted_keys: Sequence[Key]) -> Sequence[Any]:
        """Return those of `sorted_keys` that it covers. Both lists are in the order of `position`."""

        def index_of(at: bytes) -> int:
            return bisect_left(sorted_keys, at, key=position)

        if self.keys is not None:  # look up each key that it asked for
            found = []
            for key in sorted(filter(self.covers, self.keys), key=position):
                index = index_of(position(key))
                if key in sorted_keys[index : index + 1]:  # the slice is empty if the index is past the end
                    found.append(key)
            return found
        # The covered keys are adjacent. So bisect for the first, and then for the next key that is not covered.
        first = index_of(max(self.start, self.prefix))
        stop = bisect_left(sorted_keys, True, first, key=lambda key: not self.covers(key))
        return sorted_keys[first:stop]


def as_scans(history: History) -> History:
    """Give the operations in `RANGE_NAMES` their usual names, and turn the keys of `MULTI_READS` into a bound.

    The usual names are ``scan`` and ``delete_range``. A ``delete`` whose argument has bounds becomes the latter too.
    """
    # To save time, the events are walked only if needed. `client_fs()` has the names of all operations, and `samples`
    # is a short list with at least one event of each kind.
    if "delete" in history.client_fs() and any(map(_deletes_range, history.samples)):
        lines = list(history.lines)
        for start, end in paired_places(history):  # the positions of an invocation and of its completion
            if not _deletes_range(lines[start]):
                continue
            lines[start] = structs.replace(lines[start], f=DELETE_RANGE)
            if end is not None:
                lines[end] = structs.replace(lines[end], f=DELETE_RANGE)
        history = history.with_lines(lines)
    if history.client_fs().isdisjoint(RANGE_NAMES - {SCAN, DELETE_RANGE}):
        return history
    return history.with_lines([_as_scan(op) if op.f in RANGE_NAMES else op for op in history.lines])


def _deletes_range(op: Op) -> bool:
    """Whether this is the invocation of a ``delete`` whose argument is a map of bounds."""
    if op.f != "delete" or op.type != "invoke":
        return False
    if not isinstance(op.value, Mapping) or not op.value:
        return False
    return op.value.keys() <= {*KEY_BOUNDS, "prefix"}


def _as_scan(op: Op) -> Op:
    """Give an event in `RANGE_NAMES` its usual name. An ``mget`` of a and b gets the bound ``{"keys": [a, b]}``."""
    if op.f in MULTI_READS:
        if op.type != "invoke":  # a completion keeps only its result
            op = structs.replace(op, key=None)
        elif op.key is not None:  # the list of keys is its key
            op = structs.replace(op, key=None, value={"keys": op.key})
        elif not isinstance(op.value, Mapping):  # the list of keys is its argument
            op = structs.replace(op, value={"keys": op.value})
    return structs.replace(op, f=SCAN if op.f in SCAN_NAMES else DELETE_RANGE)


def has_integer_keys(keys: Collection[Any], ranges: Iterable[Any]) -> bool:
    """Whether the keys of a history are integers.

    If `keys` is empty, the answer comes from `ranges`, the arguments of the scans: ``{"start": 5}`` means yes.

    Raises:
        HistoryError: the keys are neither all strings nor all integers. The message has no location.
    """
    if not keys:
        for argument in ranges:
            if isinstance(argument, Mapping):
                bounds = [argument.get(name) for name in KEY_BOUNDS]
            elif isinstance(argument, list):
                bounds = argument
            else:
                continue
            # Ignore 0, since a history with string keys may use it for a bound that is not set.
            if any(is_integer(bound) and bound != 0 for bound in bounds):
                return True
        return False
    if all(isinstance(key, str) for key in keys):
        return False
    if not all(map(is_integer, keys)):
        raise HistoryError(
            "a scan needs keys that are strings, or that are all integers; record every key as one"
        )
    return True


def argument_of(invocation: Op, completion: Op) -> Any:
    """Return the argument of a scan, or None if the value of its invocation gives no bounds."""
    given = invocation.value
    if given in _NO_BOUND or given == invocation.key:
        return None
    # A file may have one record for a whole scan, with one value. Both events then carry the result, and no argument.
    if invocation.f not in RANGE_DELETES and given == completion.value:
        return None
    return given


def parse_scan(
    invocation: Op, completion: Op, *, has_integers: bool = False, is_atomic: bool | None = None
) -> Scan:
    """Return the scan, or the range of the delete, that these events record.

    Raises:
        HistoryError: a bound or the result has an unknown form. The message has no location.
    """
    argument = argument_of(invocation, completion)
    return scan_of(
        invocation.f,
        invocation.key,
        argument,
        completion.value,
        has_integers=has_integers,
        is_atomic=is_atomic,
    )


def scan_of(
    f: str, key: Any, argument: Any, result: Any, *, has_integers: bool, is_atomic: bool | None = None
) -> Scan:
    """Return the `Scan` for the name, key, argument and result of a scan, or of the delete of a range.

    `is_atomic` is whether the history declares atomic scans; None if the check does not ask. A key that is listed more
    than once has the value `REPEATED` in an atomic scan. Any other scan is refused, since some stores permit that.

    Raises:
        HistoryError: a bound or the result has an unknown form. The message has no location.
    """
    # The result may be a page, as in ``{"entries": {"a": 1}, "more": true}``. Unwrap it, and make `more` a bound.
    is_page = isinstance(result, Mapping) and result.keys() == {"entries", "more"}
    if is_page and isinstance(result["more"], bool):
        argument = {**(argument or {}), "more": result["more"]}
        result = result["entries"]
    bounds = _bounds_of(argument or {}, has_integers=has_integers)
    if f == DELETE_RANGE and bounds.keys() & {"limit", "more"}:
        raise HistoryError("the delete of a range has a limit; record a delete of each key that it removed")

    # The key may be the start of the range: "k" with {"end": "p"} becomes {"start": "k", "end": "p"}, without a key.
    # An integer key needs no upper bound for that, since it cannot be a prefix.
    has_lower_bound = "start" in bounds or "after" in bounds
    has_upper_bound = "end" in bounds or "last" in bounds
    if key not in (None, "") and not has_lower_bound:
        if has_upper_bound or has_integers:
            bounds = _bounds_of({"start": key}, has_integers=has_integers) | bounds
            key = None

    # Otherwise the key is the prefix. A bound may repeat it, but not contradict it. Integers have no prefixes.
    prefix = bounds.pop("prefix", "" if key is None else key)
    is_legal_prefix = prefix == "" if has_integers else isinstance(prefix, str)
    contradicts_key = key not in (None, "", prefix)
    if not is_legal_prefix or contradicts_key:
        if has_integers:
            remedy = "give integer keys a start and an end"
        else:
            remedy = "record a string, which is its prefix"
        culprit = prefix if key is None else key
        raise HistoryError(f"the scan has the key {_shown(culprit)}; {remedy}")

    listed: dict[Key, Hashable] = {}
    if f != DELETE_RANGE and result is not None:
        listed = _listed(result, bounds.get("keys"), has_integers=has_integers, is_atomic=is_atomic)

    # Turn the four bounds on keys into one range that includes its start and excludes its end. The narrower one wins.
    start = position(bounds.get("start", ""))
    if "after" in bounds:
        start = max(start, just_above(bounds["after"]))  # the lowest position above that key
    ends = []
    if "end" in bounds and bounds["end"] != _NO_END:
        ends.append(position(bounds["end"]))
    if "last" in bounds:
        ends.append(just_above(bounds["last"]))
    end = min(ends, default=None)

    # `start` must be the lower bound in a reverse scan too. Reject a record that plainly uses it as the upper one:
    # start "z" with end "a", or start "m" with no end and the listed keys m, c and a.
    if bounds.get("reverse"):
        if end is not None:
            starts_at_top = start > end
        elif listed:
            positions = [*map(position, listed)]
            starts_at_top = min(positions) < start and max(positions) <= start
        else:
            starts_at_top = False
        if starts_at_top:
            raise HistoryError(
                "the reverse scan starts above its end; record its lower bound as the start, and its highest key "
                "as last"
            )

    phrases = []  # the bounds in words, for messages
    if prefix or not bounds:
        phrases.append(f"the prefix {_shown(prefix)}")
    for name, value in bounds.items():
        phrases.append(f"{name} {_shown(value)}")
    keys = frozenset(bounds["keys"]) if "keys" in bounds else None
    scan = Scan(listed, position(prefix), start, end, keys, ", ".join(phrases))
    return _cut_to_result(scan, bounds)


def listed_items(result: Any, keys: Any = None) -> list[tuple[Any, Hashable]]:
    """Return the keys and values in a result, whether the keys are integers or strings; none if it is malformed.

    `keys` are those that the scan asked for, if it named them.
    """
    bounds = None if keys is None else {"keys": keys}
    for has_integers in (True, False):
        with suppress(HistoryError):
            scan = scan_of(SCAN, key=None, argument=bounds, result=result, has_integers=has_integers)
            return list(scan.listed.items())
    return []


def _cut_to_result(scan: Scan, bounds: Mapping[str, Any]) -> Scan:
    """Narrow a scan that stopped early to the keys that it passed. Keys beyond those are then not covered.

    With the limit 2 and the listed keys b and d, it covers no key above d. In reverse, it covers none below b.
    """
    limit, more = bounds.get("limit"), bounds.get("more")
    if more:
        has_stopped_early = True
    elif limit is None:
        has_stopped_early = False
    elif more is False:  # it says that no keys follow, so a result of exactly `limit` keys is complete
        has_stopped_early = len(scan.listed) > limit
    else:  # at its limit, further keys may follow
        has_stopped_early = len(scan.listed) >= limit
    if not has_stopped_early:
        return scan

    is_reverse = bounds.get("reverse", False)
    in_scan_order = sorted(filter(scan.covers, scan.listed), key=position, reverse=is_reverse)
    passed = in_scan_order[:limit]
    if not passed:
        return replace(scan, end=b"")  # it covers no key
    if is_reverse:
        return replace(scan, start=position(passed[-1]))
    return replace(scan, end=just_above(passed[-1]))


def _is_key(key: Any, *, has_integers: bool) -> bool:
    return is_integer(key) if has_integers else isinstance(key, str)


def _shown(value: Any) -> str:
    """Format a value for a message, abbreviated if it is long."""
    return show(hashable(value), KEY_CHARS)


def _bounds_of(given: Any, *, has_integers: bool) -> dict[str, Any]:
    """Validate the argument of a scan, and return those of its `BOUNDS` that are set."""
    remedy = f"record a prefix as its key, and a map with {', '.join(BOUNDS)} as its argument"
    if not isinstance(given, Mapping):
        raise HistoryError(f"the scan has the argument {_shown(given)}; {remedy}")
    bounds = {}
    for recorded_name, recorded in given.items():
        name = str(recorded_name).removeprefix(":")  # Jepsen's files spell it :limit
        value: Any = list(recorded) if isinstance(recorded, tuple) else recorded
        if name not in BOUNDS:
            raise HistoryError(f"the scan has the unknown bound {_shown(name)}; {remedy}")
        # Among integer keys, 0 is a bound like any other.
        if has_integers and name in KEY_BOUNDS and value not in (None, ""):
            if not is_integer(value):
                raise HistoryError(
                    f"the scan has the {name} {_shown(value)}; record an integer, as for the keys"
                )
            bounds[name] = value
            continue
        # Skip a bound with an empty value, such as "limit": 0. Two empty values do have a meaning, and are kept:
        # "keys": [] asks for no key, and "more": false says that the result is complete.
        is_last_page = name == "more" and value is False
        if value in _NO_BOUND and name != "keys" and not is_last_page:
            continue
        kind = type(value)
        if kind is not BOUNDS[name]:
            is_malformed = True
        elif name == "limit":
            is_malformed = value < 0
        elif name == "keys":
            is_malformed = not all(_is_key(key, has_integers=has_integers) for key in value)
        else:
            is_malformed = False
        if is_malformed:
            raise HistoryError(f"the scan has the {name} {_shown(value)}; record {_TYPE_NAMES[BOUNDS[name]]}")
        bounds[name] = value
    return bounds


def _listed(
    result: Any, keys: Sequence[Key] | None, *, has_integers: bool, is_atomic: bool | None
) -> dict[Key, Hashable]:
    """Return the value of each key in the result of a scan. `keys` are those that it asked for, if it named them."""
    entries: list[Any] | None = None  # pairs of a key and a value; None if the result has no known form
    if isinstance(result, Mapping):
        entries = list(result.items())
        if has_integers:  # JSON spells them as strings
            entries = [(as_integer(key), value) for key, value in entries]
    elif isinstance(result, list | tuple | set | frozenset):
        entries = list(map(_entry, result))
        # A read of named keys may return only their values: [7, 9] for the keys a and b means a = 7 and b = 9.
        if keys is not None and not _are_pairs_of(entries, keys):
            entries = list(zip(keys, result, strict=True)) if len(keys) == len(result) else None

    if entries is None or not _have_keys(entries, has_integers=has_integers):
        list_forms = "pairs or of names" if keys is None else "pairs or of one value for each key"
        raise HistoryError(
            f"the scan returned {_shown(result)}; record a map from keys to values as its result, "
            f"or a list of {list_forms}. {FORM_CAVEAT}"
        )
    listed = {key: value if value is PRESENT else hashable(value) for key, value in entries}
    if len(listed) == len(entries):
        return listed
    # A read of named keys may ask for one key several times.
    asked = Counter(keys or ())
    counts = Counter(key for key, _ in entries)
    repeated = [key for key, count in counts.items() if count > 1]
    surplus = [key for key in repeated if counts[key] > asked[key]]
    if not surplus:
        raise HistoryError(
            f"the scan asked for the key {_shown(repeated[0])} more than once; record each answer as a read"
        )
    if is_atomic and surplus == repeated:
        return listed | dict.fromkeys(surplus, REPEATED)
    declaration = "" if is_atomic is not False else ", which --assume atomic-scans reports as invalid"
    raise HistoryError(
        f"the scan listed the key {_shown(surplus[0])} more than once, and the store may have returned it so. If the "
        f"store must list each key once, this is a violation{declaration}. Only if it permits duplicates, as Redis's "
        "SCAN does, record each key once"
    )


def _are_pairs_of(entries: Iterable[Sequence[Any] | None], keys: Sequence[Key]) -> bool:
    """Whether each entry has one of these keys, and a value."""
    for entry in entries:
        if entry is None:
            return False
        key, value = entry
        if value is PRESENT or key not in keys:
            return False
    return True


def _have_keys(entries: Iterable[Sequence[Any] | None], *, has_integers: bool) -> bool:
    """Whether each entry has a known form, and a key of the history's type."""
    for entry in entries:
        if entry is None or not _is_key(entry[0], has_integers=has_integers):
            return False
    return True


def _entry(item: Any) -> Sequence[Any] | None:
    """Return the key and the value of one member of a list; None if it has no known form."""
    if isinstance(item, Mapping):  # such as {"key": "a", "value": 1}
        fields = {str(name).removeprefix(":").lower(): value for name, value in item.items()}
        key_name = next((name for name in ("key", "id", "name") if name in fields), None)
        if key_name is None or not _has_known_value(fields, key_name):
            return None
        if "value" in fields:
            return fields[key_name], fields["value"]
        return fields[key_name], fields.get("val", PRESENT)
    if isinstance(item, str | int):  # only a name
        return item, PRESENT
    if isinstance(item, list | tuple) and len(item) == 2:  # such as ["a", 1]
        return item
    return None


def _has_known_value(fields: Mapping[str, Any], key_name: str) -> bool:
    """Whether it is clear which field of an entry is its value, or that none is.

    That holds for ``{"key": "a", "value": 1}`` and ``{"key": "a", "size": 3}``, but not ``{"key": "a", "body": 1}``.
    """
    if "value" in fields or "val" in fields:
        return True
    return all(re.search(_METADATA, name) for name in fields.keys() - {key_name})
