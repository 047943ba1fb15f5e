"""Moves the fields that bound a scan into its key and argument, as `checkers.history.scans` expects them.

Rules of this module
    1. A field is a bound if the user's mapping or its name says so.
    2. Few names say whether an end is inclusive. Otherwise it is taken as exclusive, and the other reading is tried.
    3. Any other field that only scans have may be a bound too, so no verdict is given until it is mapped or ignored.
    4. A read or a delete with a bound has a range. etcd's ``range`` without a ``range_end`` has only its key.
    5. The ``start`` of a reverse scan may be its highest key. If no result shows which it is, both readings are tried.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import DELETE_RANGE, READS, SCAN, HistoryError, Op
from splitbrain.checkers.history.assumptions import EITHER, INVALID, Alternative, Assumption, assume_field
from splitbrain.checkers.history.key_order import is_integer
from splitbrain.checkers.history.key_order import position as place_of
from splitbrain.checkers.history.scans import KEY_BOUNDS, MULTI_READS, RANGE_NAMES, SCAN_NAMES, scan_of
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.interpret.fields import SCAN_ROLES, FieldMapping, vocabulary
from splitbrain.checkers.interpret.fields.field_table import FieldTable

_EITHER_END = "either end"
#: The usual names of each bound, without underscores.
_NAMES = {
    "prefix": "prefix keyprefix startswith",
    "start": "start startkey from fromkey rangestart lower lowerbound lo low min minkey gte",
    "after": "after startafter afterkey exclusivestartkey gt",
    "end": "rangeend before endexclusive lt",
    "last": "endinclusive lte",
    _EITHER_END: "end endkey to tokey stop stopkey until upper upperbound hi high max maxkey",
    "limit": "limit maxkeys maxresults pagesize",
    "reverse": "reverse reversed descending desc",
    "more": "more hasmore truncated istruncated",
}
#: These names may follow the direction of a scan, and then have the other meaning in a reverse one.
_DIRECTED_NAME = r"(?:start|from|end|to|stop|until|after|startafter|exclusivestart)(?:key)?"
_REVERSED = {"start": "last", "after": "end", "end": "after", "last": "start"}
_DIRECTION_NAME = "(?:sort)?(?:order|dir|direction)|sort"
_IS_REVERSE = {
    **dict.fromkeys(("asc", "ascend", "ascending", "forward"), False),
    **dict.fromkeys(("desc", "descend", "descending", "backward", "reverse"), True),
}
_DESCENDING = "descending_bounds"  # in `NAMED_ASSUMPTIONS`
#: The names that make a range of a read or a delete. Shorter ones, such as ``to``, may mean anything there.
_RANGE_NAME = (
    r"range(?:start|end)|(?:start|end|from|to)key|(?:low|upp)erbound|"
    r"[gl]te?|(?:with|key)?prefix|recurs(?:iv)?e"
)
_BOUND_BY_NAME = {name: bound for bound, names in _NAMES.items() for name in names.split()}
#: With one of these words, a name such as ``start_index`` or ``as_of_time`` is not taken for an annotation.
_POSITION = (
    r"(?:^|_)(?:start|end|stop|from|to|after|before|since|until|min|max|first|last|limit|offset|skip|page|cursor|"
    r"as_of|at|time|timestamp|ts|index|seq|sequence|position|level|term|weight)(?:$|_)"
)
_UNSET: tuple[Any, ...] = (None, "", 0, [], {})


def apply_bounds(table: FieldTable, mapping: FieldMapping) -> list[Assumption]:
    """Change the table's events, remove the bounds from its columns, and return the assumptions."""
    single_keys = _single_keys(table) if "range_end" not in mapping.ignored else []
    _mark_ranges(table, mapping)
    _directions_as_flags(table, mapping)
    scans = _scans_of(table)
    found, fields, assumptions = _take_bounds(table, scans, mapping)
    for start in single_keys:
        if found.setdefault(start, {}).keys().isdisjoint((*KEY_BOUNDS, "prefix")):
            found[start]["last"] = table.events[start].key
    assumptions += _on_limits(table, scans, found)
    directed = {
        bound: name
        for bound, name in fields
        if bound in _REVERSED and re.fullmatch(_DIRECTED_NAME, _spelling(name))
    }
    assumptions += _turn_reverse_scans(table, scans, found, directed, mapping)
    for start, bounds in found.items():
        _set_bounds(table, start, scans[start], bounds)
    return assumptions


def _take_bounds(
    table: FieldTable, scans: Mapping[int, int], mapping: FieldMapping
) -> tuple[dict[int, dict[str, Any]], list[tuple[str, str]], list[Assumption]]:
    """Return the bounds by invocation, each kind of bound with its field, and the assumptions."""
    positions = {position for pair in scans.items() for position in pair}
    roles = {source.path: source.role for source in mapping.sources}
    found: dict[int, dict[str, Any]] = {}
    others = [position for position in table.client_positions if position not in positions] if scans else []
    has_integers = not any(op.key and isinstance(op.key, str) for op in table.events)
    assumptions, fields = [], []
    for name, column in list(table.columns.items()) if scans else ():
        is_ignored = not mapping.ignored.isdisjoint((name, name.partition(".")[0]))
        given = {
            start: column[end]
            if column[start] in (None, False) and column[end] is not None
            else column[start]
            for start, end in scans.items()
        }
        bound = roles[name].removeprefix("scan_") if name in roles else _bound_named(name, table, given)
        values = {
            start: value for start, value in given.items() if _is_set(bound, value, has_integers=has_integers)
        }
        if not values or is_ignored or roles.get(name, SCAN_ROLES[0]) not in SCAN_ROLES:
            continue
        if any(
            table.events[start].type != "invoke" for start in values
        ):  # only an invocation has an argument
            bound = None
        is_shared = any(column[p] not in _UNSET for p in others)
        may_select = bool(others) and _is_position(name)
        if bound is None and (is_shared or (_has_other_role(name) and not may_select)):
            continue
        table.need_all_events()
        subject = table.subject(
            name, next(p for start in values for p in (start, scans[start]) if column[p] == values[start])
        )
        if bound is None:
            assumptions.append(_on_unknown_field(name, subject, table, scans, values))
        elif bound == _EITHER_END:
            assumptions.append(_on_end(name, subject))
        bound = "end" if bound == _EITHER_END else bound
        for start, value in values.items() if bound else ():
            found.setdefault(start, {})[str(bound)] = value
        fields.append((str(bound), name))
        if is_shared:
            table.columns[name] = [None if p in positions else value for p, value in enumerate(column)]
        else:
            del table.columns[name]
    return found, fields, assumptions


def _directions_as_flags(table: FieldTable, mapping: FieldMapping) -> None:
    """Replace a field such as ``order: "desc"``, which only scans have, by the flag ``reverse``."""
    taken = {*mapping.ignored, *(source.path for source in mapping.sources)}
    for name, column in list(table.columns.items()):
        if name in taken or "reverse" in table.columns or not re.fullmatch(_DIRECTION_NAME, _spelling(name)):
            continue
        words = {at: str(value).lower() for at, value in enumerate(column) if value not in _UNSET}
        if all(word in _IS_REVERSE and table.events[at].f in SCAN_NAMES for at, word in words.items()):
            del table.columns[name]
            if any(map(_IS_REVERSE.get, words.values())):
                table.columns["reverse"] = [_IS_REVERSE.get(words.get(at, "")) for at in range(len(column))]


def _spelling(name: str) -> str:
    return vocabulary.leaf(name).replace("_", "")


def _is_set(bound: str | None, value: Any, *, has_integers: bool) -> bool:
    is_key = has_integers and bound in (*KEY_BOUNDS, _EITHER_END) and is_integer(value)
    return value not in _UNSET or is_key or (bound == "more" and value is False)


def _mark_ranges(table: FieldTable, mapping: FieldMapping) -> None:
    """Rename the reads and deletes of rule 4. A flag such as ``recursive`` makes the key a prefix."""
    roles = {source.path: source.role for source in mapping.sources}
    events, marked = table.events, set()
    has_keys = any(op.key is not None for op in events)
    for name, column in list(table.columns.items()):
        is_certain = (
            roles[name] in SCAN_ROLES[:-1]
            if name in roles
            else bool(re.fullmatch(_RANGE_NAME, _spelling(name)))
        )
        is_possible = (
            name not in roles
            and _spelling(name) not in ("before", "after")
            and _BOUND_BY_NAME.get(_spelling(name)) in (*KEY_BOUNDS, _EITHER_END)
        )
        if not has_keys or name in mapping.ignored or not (is_certain or is_possible):
            continue
        is_end = is_certain or _BOUND_BY_NAME[_spelling(name)] in ("end", "last", _EITHER_END)
        bounded = [
            at
            for at in table.client_positions
            if column[at] not in _UNSET
            or (events[at].key is None and type(column[at]) is int)
            or _ends_delete(events[at], column[at])
        ]
        if all(
            events[at].f in {*READS, *REMOVALS, *RANGE_NAMES} for at in bounded
        ):  # else it is like a table's name
            marked |= {
                at
                for at in bounded
                if events[at].f not in RANGE_NAMES
                and (
                    is_certain or events[at].key is None or (is_end and _ends_delete(events[at], column[at]))
                )
            }
            if any(column[at] is True for at in marked):
                table.columns[name] = [None if at in marked else value for at, value in enumerate(column)]
    is_range: dict[int | str, bool] = {}
    for at in table.client_positions if marked else ():
        table.need_all_events()
        op = events[at]
        if op.type == "invoke":
            is_range[op.process] = at in marked
        if is_range.get(op.process, at in marked):
            events[at] = replace(op, f=SCAN if op.f in READS else DELETE_RANGE)


def _ends_delete(op: Op, bound: Any) -> bool:
    return (
        op.f in REMOVALS and type(bound) is type(op.key) and isinstance(bound, int | str) and bound > op.key
    )


def _listed_keys(table: FieldTable, end: int, like: Any) -> list[Any]:
    """Return the keys in the result of a scan, which have the type of `like`; none if it is malformed."""
    answers = (column[end] for name, column in table.columns.items() if vocabulary.may_hold_answers(name))
    with suppress(HistoryError):
        result = next(filter(None, answers), table.events[end].value)
        return list(scan_of(SCAN, None, None, result, has_integers=is_integer(like)).listed)
    return []


def _single_keys(table: FieldTable) -> list[int]:
    """Return the invocations of etcd's ranges of one key. A table cannot tell an empty end from a missing one."""
    events = table.events
    ends = next((column for name, column in table.columns.items() if _spelling(name) == "rangeend"), ())
    scans = _scans_of(table) if ends else {}
    starts = [
        start
        for start, end in scans.items()
        if events[start].f in ("range", DELETE_RANGE, "deleterange")
        and events[start].key
        and not (ends[start] or ends[end])
    ]
    if not starts:
        return []
    table.need_all_events()
    keys = {op.key for op in events if op.f not in RANGE_NAMES and isinstance(op.key, str)}
    are_keys = any(str(events[at].key) in keys for at in starts) and all(
        key == events[at].key for at in starts for key in _listed_keys(table, scans[at], events[at].key)
    )
    return [start for start in starts if are_keys or ends[start] == ""]


def _turn_reverse_scans(
    table: FieldTable,
    scans: Mapping[int, int],
    found: dict[int, dict[str, Any]],
    directed: Mapping[str, str],
    mapping: FieldMapping,
) -> list[Assumption]:
    """Apply rule 5. `directed` has the field of each bound that may follow the direction."""
    starts = [
        start for start, bounds in found.items() if bounds.get("reverse") and bounds.keys() & directed.keys()
    ]
    if not starts:
        return []
    signs = {
        sign for start in starts for sign in _signs_of_descent(table, scans[start], found[start], directed)
    }
    bound = next(bound for bound in KEY_BOUNDS if bound in directed)
    is_stated = any(source.path == directed[bound] for source in mapping.sources)
    if _DESCENDING in mapping.ignored or (
        signs == {True} and not (is_stated and bound in ("start", "after"))
    ):
        for start in starts:
            found[start] = {
                _REVERSED[name] if name in directed else name: key for name, key in found[start].items()
            }
            if table.events[start].key and not found[start].keys() & {"start", "after", "prefix"}:
                found[start]["prefix"] = table.events[start].key
    elif len(signs) != 1 and not is_stated:
        down = Alternative((assume_field(_DESCENDING),), meaning="if such a scan runs down from its start")
        subject, remedy = (
            f'the field "{directed[bound]}" of a reverse scan',
            f"--field scan_{bound}={directed[bound]}",
        )
        return [Assumption(subject, EITHER, (down,), remedy, "was read as in a forward scan")]
    return []


def _signs_of_descent(
    table: FieldTable, end: int, bounds: Mapping[str, Any], directed: Mapping[str, str]
) -> set[bool]:
    """Compare each directed bound with the others, and with the listed keys: is it on their wrong side?"""
    keys = {name: key for name in directed if isinstance(key := bounds.get(name), str) or is_integer(key)}
    return {
        (place_of(other) < place_of(key)) == (name in ("start", "after"))
        for name, key in keys.items()
        for other in (*keys.values(), *_listed_keys(table, end, key))
        if other != key
    }


def may_have_bounds(annotations: Iterable[str], samples: Iterable[Op]) -> bool:
    """Whether `apply_bounds` must see these fields, which a fast reader would only list as unused."""
    return any(map(_is_position, annotations)) and any(op.f in SCAN_NAMES for op in samples)


def _is_position(name: str) -> bool:
    return re.search(_POSITION, vocabulary.leaf(name)) is not None


def _scans_of(table: FieldTable) -> dict[int, int]:
    """Return the position of each scan's completion, by that of its invocation; without one, the two are equal."""
    scans: dict[int, int] = {}
    running: dict[int | str, int] = {}
    for position in table.client_positions:
        op = table.events[position]
        if op.f in RANGE_NAMES and op.type == "invoke":
            scans[position] = running[op.process] = position
        elif op.f in RANGE_NAMES:
            scans[running.pop(op.process, position)] = position
    return scans


def _bound_named(name: str, table: FieldTable, values: Mapping[int, Any]) -> str | None:
    spelling = _spelling(name)
    if spelling == "keys" and all(
        table.events[position].f in MULTI_READS for position in values if values[position]
    ):
        return "keys"
    return _BOUND_BY_NAME.get(spelling)


def _has_other_role(name: str) -> bool:
    tests = (
        vocabulary.is_annotation,
        vocabulary.is_error_name,
        vocabulary.is_status_name,
        vocabulary.flag_outcome,
        vocabulary.is_update_result_name,
    )
    return vocabulary.may_hold_answers(name) or any(test(name) for test in tests)


def _on_end(name: str, subject: str) -> Assumption:
    inclusive = Alternative((f"scan_last={name}",), meaning="if a scan includes that key")
    return Assumption(
        subject, EITHER, (inclusive,), f"--field scan_end={name}", "was taken as an exclusive end"
    )


def _on_unknown_field(
    name: str, subject: str, table: FieldTable, scans: Mapping[int, int], values: Mapping[int, Any]
) -> Assumption:
    results = (
        (table.columns.get("result") or {scans[p]: table.events[scans[p]].value})[scans[p]] for p in values
    )
    # The size of a result says nothing new, unless it was a limit.
    are_sizes = all(
        isinstance(result, Mapping | list) and len(result) == value
        for result, value in zip(results, values.values(), strict=True)
    )
    remedy = (
        f"if it bounds the scan, give --field ROLE={name} with one of {', '.join(SCAN_ROLES)}, or use --convert; "
        f"if it does not, give --field ignore={name}"
    )
    if vocabulary.is_annotation(name):  # a fast reader has not kept its values
        return Assumption(f'the field "{name}"', EITHER, remedy=remedy)
    return Assumption(subject, INVALID if are_sizes else EITHER, remedy=remedy)


def _on_limits(
    table: FieldTable, scans: Mapping[int, int], found: Mapping[int, Mapping[str, Any]]
) -> list[Assumption]:
    """Return an assumption if the key of a scan with only a limit looks like its start, as in YCSB."""
    results: Sequence[Any] = table.columns.get("result") or [op.value for op in table.events] if found else ()
    for start, bounds in found.items():
        key, result = table.events[start].key, results[scans[start]]
        if bounds.keys() == {"limit"} and isinstance(key, str) and isinstance(result, Mapping | list):
            names = (item[0] if isinstance(item, list) and item else item for item in result)
            if any(isinstance(name, str) and name > key and not name.startswith(key) for name in names):
                remedy = "record it in a field named start_key if the scan starts there, or else in one named prefix"
                return [
                    Assumption(
                        f"the key of the scan on {table.where(start)}", EITHER, (), remedy, "is a prefix"
                    )
                ]
    return []


def _set_bounds(table: FieldTable, start: int, end: int, bounds: dict[str, Any]) -> None:
    invocation, completion = table.events[start], table.events[end]
    key = invocation.key
    if (prefix := bounds.pop("prefix", None)) is not None:
        if key not in (None, "", prefix):  # such as a bucket
            bounds["key beside a prefix"] = key
        key = prefix
        if bounds.keys() & {"end", "last"}:  # or the key would be taken for the start
            bounds.setdefault("start", prefix)
    given = invocation.value
    answers = (column[end] for name, column in table.columns.items() if vocabulary.may_hold_answers(name))
    # The record may have only one value.
    is_result = table.is_whole and invocation.f in SCAN_NAMES and all(answer is None for answer in answers)
    if given not in _UNSET and not is_result:
        bounds |= (
            given
            if isinstance(given, Mapping)
            else {"keys" if invocation.f in MULTI_READS else "value": given}
        )
    table.events[end] = replace(completion, key=key)
    table.events[start] = replace(invocation, key=key, value=bounds or None)
