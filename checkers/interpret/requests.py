"""The request of an operation: its name, its key and its argument.

    record                                      for a built-in model
    cas, old: 1, new: 2                         cas [1, 2]
    setnx, value: 1                             cas [null, 1]
    delete, if_value: 1                         cas [1, null]
    put, value: 1, expected_version: 4          versioned-put [1, 4]
    incr, value: 3                              a question: 3 may be the amount, or the sum
    put, without a value                        a question: the file may leave out 0

A user's model gets the argument by no rule that depends on the name of the operation.
"""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.history import WRITES
from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.scans import RANGE_NAMES, SCAN_NAMES
from splitbrain.checkers.history.synonyms import REMOVALS
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret import bounds
from splitbrain.checkers.interpret.bounds import UNSET
from splitbrain.checkers.interpret.context import Context
from splitbrain.checkers.interpret.habits import Entry, Shape, is_padding, stored_value
from splitbrain.checkers.interpret.names import SCAN_ROLES
from splitbrain.checkers.interpret.words import INCREMENTS, LOCKING, STORING, is_creating, is_observing

VERSIONED_PUT = "versioned-put"
_CONDITIONS = ("old", "if_value", "if_match", "if_absent", "version")
#: The roles that can give an operation another name, so that its completion needs them too.
CONDITION_ROLES = (*_CONDITIONS, *SCAN_ROLES)


def request_of(context: Context, shape: Shape) -> Entry:
    """Return the invocation that a record is, has, or completes, for a built-in model."""
    f = shape.f
    if context.layout.has_bounds:
        f = bounds.name_of(context, shape)
    if is_observing(f) or f in RANGE_NAMES:
        return _query(context, shape, f)

    row, argument = shape.row, _argument(context, shape)
    is_text = isinstance(argument, str) and (argument != "" or f == "put")
    if "is_coded" in row and not is_text and (argument is not None or f == "append"):
        _ask_about_codes(context, shape)
    if row.get("ttl") not in UNSET:
        path = context.layout.path("ttl")
        context.questions.ask(
            path,
            f'the {f} on {shape} has the field "{path}", which only a model with expiry checks: give such a model '
            f"(docs/own-model.md#expiry), or {field_options([f'ignore={path}'])} if nothing expired. In "
            "Python, give `check` the file's path, so that it reads the file for your model",
        )
    has_value = any(row.get(role) not in UNSET for role in ("value", "argument"))
    if row.get("new") not in UNSET and f != "cas" and (has_value or f not in STORING):
        context.ask_about(shape, "new", "scan_end", "the end of a range")
    if f in LOCKING and argument is None and row.get("connection") is not None:
        context.ask_about(shape, "connection", "argument", "the owner of the lock")
    f, argument = _with_condition(context, shape, argument)
    if f != shape.f:
        context.shorthands.allow(f"a conditional {shape.f} as a {f}")
    return Entry("invoke", f, row.get("key"), argument)


def _query(context: Context, shape: Shape, f: str) -> Entry:
    """Return the invocation of a lookup, or of an operation on a range."""
    row, key = shape.row, shape.row.get("key")
    argument = row.get("argument", row.get("value"))
    if context.layout.is_whole:
        # A lone value is the result. Beside a result, it may hold the bounds of a scan.
        if is_observing(f) and not (f in SCAN_NAMES and "result" in row):
            argument = row.get("argument")
        if is_padding(argument):
            argument = None
    if f in RANGE_NAMES:
        key, argument = bounds.applied(context, shape, f, argument)
    elif argument is not None and "is_coded" in row:
        _ask_about_codes(context, shape)
    return Entry("invoke", f, key, argument)


def _argument(context: Context, shape: Shape) -> Any:
    """Return the argument of an update, and ask if that is not certain."""
    row, f, is_whole = shape.row, shape.f, context.layout.is_whole
    argument = stored_value(row)
    if not is_whole and shape.type != "invoke":
        return row.get("invoked", argument)

    # A set, whose removal has an argument, has no writes.
    may_be_result = f in INCREMENTS or (f in REMOVALS and not context.habits.fs.isdisjoint(WRITES))
    if is_whole and may_be_result and row.get("argument") is None:
        if context.declares_value_as("result"):
            return None
        is_lone = (
            not isinstance(argument, dict | None)
            and not is_padding(argument)
            and f not in context.habits.with_results
        )
        if (
            is_lone
            and not context.declares_value_as("argument")
            and "arguments" not in context.mapping.ignored
        ):
            context.questions.ask(
                "lone value",
                f"the value {show(freeze(argument), 30)} of the {f} on {shape} may be its argument or its result: "
                "give --field argument=value or --field result=value",
            )

    is_omitted = not context.is_table and row.keys().isdisjoint(("value", "argument", "new"))
    if argument is None and is_omitted and (f in STORING or f == "cas") and not context.is_jepsen:
        context.ask_about_zero(shape, "has no value")
    lacks_old = f == "cas" and "old" not in row and not isinstance(argument, list | tuple)
    has_zeros = context.habits.stores_padding or context.habits.finds_zero
    if lacks_old and has_zeros and ("new" in row or context.layout.has("old")):
        context.ask_about_zero(shape, "has no expected value")
    return argument


def _with_condition(context: Context, shape: Shape, argument: Any) -> tuple[str, Any]:
    """Return the name and the argument of an update. A conditional one becomes a cas."""
    row, f = shape.row, shape.f
    expected = row.get("if_value", row.get("if_match"))
    if f == "cas":
        has_parts = row.get("old") is not None or row.get("new") is not None
        if isinstance(argument, list | tuple) and not has_parts:
            return f, argument
        return f, [row.get("old", expected), argument]

    conditions = _conditions_of(context, shape)
    if len(conditions) > 1:
        context.ask_about(shape, conditions[-1], "old", "its only condition")
    if expected == "":
        expected = None
    if context.layout.is_declared("old") and ("old" in conditions or row.get("old") not in (None, "")):
        expected = row["old"]
    if expected is not None and (f in STORING or f in REMOVALS):
        return "cas", [expected, argument if f in STORING else None]
    if is_creating(f) or (f in STORING and row.get("if_absent")):
        return "cas", [None, argument]
    if f in STORING and row.get("version") is not None:
        return VERSIONED_PUT, [argument, row["version"]]
    if conditions:
        context.ask_about(shape, conditions[0], "old", "the value that a write expects")
    return f, argument


def _conditions_of(context: Context, shape: Shape) -> list[str]:
    """Return the roles of the fields that may make a write conditional."""
    others = [role for role in _CONDITIONS[1:] if shape.row.get(role) not in UNSET]
    is_only_for_writes = shape.row.get("old") is not None and not context.habits.may_pad_old
    return ["old", *others] if is_only_for_writes or _has_old(context, shape) else others


def _has_old(context: Context, shape: Shape) -> bool:
    """Whether a record has an expected value. An empty one is padding, unless other such records lack the field."""
    old = shape.row.get("old")
    return old not in UNSET or (old is not None and shape.f in context.habits.unconditional)


def _ask_about_codes(context: Context, shape: Shape) -> None:
    path = context.layout.path("f")
    context.questions.ask(
        "f",
        f"the numeric codes in {path} may not mean 0 get, 1 put and 2 append, since {shape} has the argument "
        f"{show(freeze(stored_value(shape.row)), 30)}: name the operations with --field f={path}:0=NAME,1=NAME,...",
    )


def recorded_request(context: Context, shape: Shape) -> Entry:
    """Return the invocation that a record is, has, or completes, for a user's model."""
    row, f = shape.row, shape.f
    argument, members = stored_value(row), row.get("input", {})
    if row.get("ttl") is not None and argument is None:
        members = members | {"ttl": row["ttl"]}
    unused = [
        role for role in ("ttl", *CONDITION_ROLES[1:]) if row.get(role) not in UNSET and role not in members
    ]
    if unused == ["version"] and context.layout.is_declared("version"):
        f, argument = VERSIONED_PUT, [argument, row["version"]]
    elif unused:
        context.ask_about(shape, unused[0], "input", "a member of its argument")
    if _has_old(context, shape) or (f == "cas" and row.get("new") is not None):
        argument = [row.get("old"), argument]
    if members:
        argument = members if argument is None else members | {"value": argument}
    return Entry("invoke", f, row.get("key"), argument)
