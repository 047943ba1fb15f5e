"""The conventional field names of an operation that is one record, and the meaning of numeric operation codes.

A *row* is such a record with normalized field names. A *group* is a field that holds a map of further fields, and a
*path* such as ``input.key`` names a field inside one.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.interpret.records import field_of

#: The usual field names for an operation's client, name, argument, cas operands, result and error, by precedence.
CLIENTS = ("process", "clientid", "client_id", "client", "thread", "worker")
NAMES = ("f", "op", "operation", "method", "kind")
ARGUMENTS = ("value", "val", "arg", "argument")
OLD, NEW = ("old", "from", "expected"), ("new", "to")
ANSWERS = ("result", "output", "response", "answer", "value", "val")
ERRORS = ("error", "err", "unknown", "timeout")
#: Fields that may hold a map of further fields.
REQUESTS, RESPONSES = ("input", "request", "args"), ("output", "response", "result", "reply")
#: The operations of Porcupine's key-value model, by their codes.
CODES = ("get", "put", "append")
#: The note on a file whose operations are numeric codes.
NUMBERED = (
    "the numeric Op codes 0, 1 and 2 were read as get, put and append, as in Porcupine's key-value model; "
    "if they mean something else, name them with --field f=Input.Op:0=get,1=put,..."
)

#: Takes the place of a row and one of its values, and returns the values of all records that the row stands for.
ValuesOf = Callable[[int, Any], list[Any]]


def only_value(_place: int, value: Any) -> list[Any]:
    """Return the value alone; this is the `ValuesOf` for rows that are single records."""
    return [value]


def usual_name(f: str) -> str:
    """Spell the name of an operation as the built-in models do.

    >>> usual_name("Put"), usual_name(":set")
    ('put', 'write')
    """
    name = f.strip().removeprefix(":").lower()
    return "write" if name == "set" else name


def find(row: Mapping[str, Any], groups: Sequence[str], names: Sequence[str]) -> tuple[str, Any]:
    """Return the path and value of the first of these fields, inside one of the groups or else beside them."""
    for group in groups:
        if isinstance(row.get(group), dict):
            path, value = find({field_of(name): member for name, member in row[group].items()}, (), names)
            if path:
                return f"{group}.{path}", value
    for name in names:
        if (value := row.get(name)) is not None and not (name in groups and isinstance(value, dict)):
            return name, value
    return "", None


def name_field(row: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the path and value of the field that names the operation."""
    return ("f", row["f"]) if row.get("f") is not None else find(row, REQUESTS, NAMES)


def expect_usual_codes(
    rows: Sequence[Mapping[str, Any]],
    source: str,
    values_of: ValuesOf,
) -> None:
    """Check that the records use their codes as `CODES` has them. Programs number their operations in many ways.

    Raises:
        HistoryError: they may not.
    """
    arguments: dict[int, list[Any]] = {}
    results: list[Any] = []
    path = ""
    for place, row in enumerate(rows):
        field, code = name_field(row)
        if type(code) is int:
            path = field
            argument_path, argument = find(row, REQUESTS, ARGUMENTS)
            result_path, result = find(row, RESPONSES, ANSWERS) if code == 0 else ("", None)
            # If the argument was found in the same field as the result of a get, the get has no argument.
            arguments.setdefault(code, []).extend(
                values_of(place, None if argument_path == result_path else argument)
            )
            results += filter(None, values_of(place, result))
    if reason := _unlike_usual_codes(arguments, results, is_porcupine=path == "input.op"):
        listed = ",".join(f"{code}=NAME" for code in sorted(arguments)[:8])
        raise HistoryError(
            f"{source}: the field {path} holds numeric codes that may not mean 0 get, 1 put and 2 append, because "
            f"{reason}; name the operations with --field f={path}:{listed}"
        )


def _unlike_usual_codes(arguments: Mapping[int, list[Any]], results: list[Any], *, is_porcupine: bool) -> str:
    """Return a reason to doubt that the codes mean get, put and append; "" if there is none."""
    gets, puts, appends = (arguments.get(code, []) for code in range(len(CODES)))
    if any(gets):
        return "an operation with the code 0 has an argument"
    if puts and all(value in (None, "") for value in puts):
        return "no operation with the code 1 has an argument"
    if appends and not (any(appends) and all(isinstance(value, str | None) for value in appends)):
        return "the operations with the code 2 have no strings to append"
    # Other files pass only as a plain register: nothing is appended, and every result was put.
    if not is_porcupine or not all(isinstance(value, str | None) for value in (*puts, *results)):
        is_register = results and not appends and set(map(repr, results)) <= set(map(repr, puts))
        return "" if is_register else "the records are not those of Porcupine's key-value model"
    put_texts, appended = set(filter(None, puts)), set(filter(None, appends))
    # A result that no single operation wrote is a concatenation, and should end with an appended text.
    concatenations = set(results) - put_texts - appended
    is_swapped = _any_ends_with(concatenations, put_texts) and not _any_ends_with(concatenations, appended)
    return "the results look as if the code 1 appends" if is_swapped else ""


def _any_ends_with(texts: set[str], endings: set[str]) -> bool:
    return any(text[-size:] in endings for size in set(map(len, endings)) for text in texts)


def first_of(fields: Mapping[str, Any], names: Sequence[str]) -> Any:
    """Return the value of the first of these fields that has one."""
    for name in names:
        if (value := fields.get(name)) is not None:
            return value
    return None
