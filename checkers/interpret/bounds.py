"""Moves the fields that bound a scan into its key and argument, as `checkers.history.scans` expects them.

record in the file                      its invocation afterwards
scan, prefix: "k", limit: 2             scan, key "k", value {"limit": 2}
scan, gte: "a", lt: "c"                 scan, value {"start": "a", "end": "c"}
delete, key: "a", range_end: "c"        delete_range, key "a", value {"end": "c"}
range, key: "a", range_end: ""          only the key "a", as in etcd
scan, from: "a", to: "c"                a question, since "to" may or may not include "c"
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.checkers.history import DELETE_RANGE, READS, SCAN
from splitbrain.checkers.history.assumptions import assume_option, field_options
from splitbrain.checkers.history.scans import KEY_BOUNDS, MULTI_READS, RANGE_NAMES
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.interpret.context import Context
from splitbrain.checkers.interpret.habits import Shape
from splitbrain.checkers.interpret.names import SCAN_ROLES, spelling
from splitbrain.checkers.interpret.questions import Questions

#: What recorders write for a bound that is not set. False is among them, since it equals 0.
UNSET: tuple[Any, ...] = (None, "", 0, [], {})
#: These names may follow the direction of a scan: the "start" of a reverse one may be its highest key.
_DIRECTED_NAMES = frozenset(
    {"start", "startkey", "from", "fromkey", "after", "startafter", "exclusivestartkey"}
)
_REVERSED = {"start": "last", "after": "end", "end": "after", "last": "start"}
_DESCENDING = "descending_bounds"


def name_of(context: Context, shape: Shape) -> str:
    """Return the name of an operation: a read or a delete with a bound has a range."""
    f, row = shape.f, shape.row
    role = next((role for role in SCAN_ROLES if row.get(role) not in UNSET), None)
    if row.get("scan_end") == 0 and type(row.get("key")) is int and row["key"] < 0:  # so 0 is no padding
        role = "scan_end"
    if f in RANGE_NAMES or role is None:
        return f
    # On a single key, "before" and "after" could also name its old and its new value.
    is_certain = spelling(context.layout.path(role)) not in ("before", "after")
    is_range = role.removeprefix("scan_") in (*KEY_BOUNDS, "prefix") and (
        is_certain or row.get("key") is None
    )
    is_range |= role == "scan_limit" and row.get("key") is None
    if is_range and (f in READS or f == "select"):
        return SCAN
    if is_range and f in REMOVALS:
        return DELETE_RANGE
    context.ask_about(shape, role, "result", "what it returned")
    return f


def applied(context: Context, shape: Shape, f: str, argument: Any) -> tuple[Any, Any]:
    """Return the key and the argument of a scan, or of the delete of a range."""
    row, key = shape.row, shape.row.get("key")
    roles = {role.removeprefix("scan_"): role for role in SCAN_ROLES if role in row}  # by bound
    if row.get("old") is not None:  # the field "from"
        roles.setdefault("start", "old")
    if row.get("new") not in UNSET:  # the field "to"
        ask_about_end(context.questions, context.layout.path("new"), str(shape))
    bounds = {bound: row[role] for bound, role in roles.items() if _is_set(context, bound, row[role])}

    has_range_end = any(spelling(source.path) == "rangeend" for source in context.layout.sources("scan_end"))
    is_etcd = has_range_end and shape.f in ("range", DELETE_RANGE, "deleterange")
    if is_etcd and key and bounds.keys().isdisjoint((*KEY_BOUNDS, "prefix")):
        bounds["last"] = key
    if bounds.get("reverse"):
        bounds = _turned(context, shape, bounds, roles)
    if bounds.keys() == {"limit"} and _lists_beyond_prefix(key, row.get("result", row.get("value"))):
        context.questions.ask(
            "prefix",
            f"the key of the scan on {shape} is no prefix of what it lists: record it in a field named start_key if "
            "the scan starts there, or else in one named prefix",
        )
    return _merged(f, key, argument, bounds) if bounds else (key, argument)


def ask_about_end(questions: Questions, path: str, where: str) -> None:
    """Ask about a field that may end a scan."""
    questions.ask(
        path,
        f'the field "{path}" of the scan on {where} could change the verdict: give '
        f"{field_options([f'scan_end={path}'])} if the scan ends below that key, "
        f"{field_options([f'scan_last={path}'])} "
        f"if it includes it, or {field_options([f'scan_start={path}'])} if it starts there; or another role of "
        f"docs/history-rules.md; or {field_options([f'ignore={path}'])} if it does not bound the scan",
    )


def _is_set(context: Context, bound: str, value: Any) -> bool:
    if bound == "more":  # false says that this page is the last
        return value is not None
    # Where keys are integers, 0 is a key like any other.
    return value not in UNSET or (
        type(value) is int and bound in KEY_BOUNDS and not context.habits.has_text_keys
    )


def _merged(f: str, key: Any, argument: Any, bounds: dict[str, Any]) -> tuple[Any, Any]:
    """Return the key and the argument: the prefix becomes the key, and the other bounds join the argument."""
    prefix = bounds.pop("prefix", None)
    if prefix is not None:
        if key not in (None, "", prefix):  # such as a bucket; this unknown bound gets the scan rejected later
            bounds["key beside a prefix"] = key
        key = prefix
        if "end" in bounds or "last" in bounds:  # without a start, the key would be taken for it
            bounds.setdefault("start", prefix)
    if isinstance(argument, Mapping):  # further bounds
        bounds |= argument
    elif argument not in UNSET:
        bounds["keys" if f in MULTI_READS else "value"] = argument
    return key, bounds or None


def _turned(
    context: Context, shape: Shape, bounds: dict[str, Any], roles: Mapping[str, str]
) -> dict[str, Any]:
    """Return the bounds of a reverse scan, with the lower and the upper ones swapped if the user says so."""
    if _DESCENDING in context.mapping.ignored:
        turned = {_REVERSED.get(bound, bound): value for bound, value in bounds.items()}
        # With only an upper bound, the key would be taken for the start of the range. It must stay a prefix.
        if shape.row.get("key") and turned.keys().isdisjoint(("start", "after", "prefix")):
            turned["prefix"] = shape.row["key"]
        return turned
    for bound in sorted({"start", "after"}.intersection(bounds)):
        path = context.layout.path(roles[bound])
        if spelling(path) in _DIRECTED_NAMES and not context.layout.is_declared(roles[bound]):
            context.questions.ask(
                path,
                f'the field "{path}" of the reverse scan on {shape} may be its highest or its lowest key: give '
                f"{assume_option(_DESCENDING)} if such a scan runs down from its start, or "
                f"{field_options([f'scan_{bound}={path}'])}",
            )
    return bounds


def _lists_beyond_prefix(key: Any, result: Any) -> bool:
    """Whether a scan lists a higher key that lacks its own as a prefix, as one in the benchmark YCSB does."""
    if not isinstance(key, str) or not isinstance(result, Mapping | list):
        return False
    names = (entry[0] if isinstance(entry, list) and entry else entry for entry in result)
    return any(isinstance(name, str) and name > key and not name.startswith(key) for name in names)
