"""Read the JSON files of plans and fault plans, with size limits, and with line numbers in error messages."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats import nesting, unpack
from splitbrain.harness.errors import ConfigError
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.plan.schedule import FaultEvent, decode

PLAN_BYTES_MAX = 1 << 30  # a plan with `config.table.OPERATIONS_MAX` operations is about half this size
FAULT_PLAN_BYTES_MAX = 64 << 20

_SEPARATORS = re.compile(r"[\s,:]*")
# The parts of a msgspec error message that locate the error: a byte offset, or a path such as `$.ops[3].f`.
_BYTE = re.compile(r" \(byte (\d+)\)")
_PATH = re.compile(r" - at `\$([^`]*)`")
_STEP = re.compile(r"\.(\w+)|\[(\d+)\]")  # one step of such a path: a field name or an array index
_UNKNOWN_FIELD = re.compile(r"unknown field `([^`]*)`")
# Parses the JSON value at an offset, and returns it and its end offset.
_value_at = json.JSONDecoder().raw_decode


def read_json(path: Path, what: str, bytes_max: int) -> bytes:
    """Read a possibly compressed UTF-8 document. `what` names its kind in error messages.

    Raises:
        OSError: it cannot be read.
        ConfigError: it is too large, nested too deeply, corrupt, or not UTF-8.
    """
    source = f"{what} {path}"
    try:
        data = unpack.read_document(path, source, bytes_max)
    except HistoryError as error:
        raise ConfigError(str(error)) from None
    if (line := nesting.too_deep_line(data)) is not None:
        raise ConfigError(
            f"{source}: line {line} is nested deeper than {nesting.DEPTH_MAX} levels; flatten it"
        )
    return data


def read_faults(path: Path, nodes: Sequence[str] = ()) -> tuple[FaultEvent, ...]:
    """Read a fault plan: a file that lists the faults to inject into these nodes, with their times."""
    try:
        data = read_json(path, "fault plan", FAULT_PLAN_BYTES_MAX)
    except OSError as error:
        raise ConfigError(f"fault plan {path}: {error.strerror}; give a readable file") from None
    try:
        return decode(data, nodes)
    except FaultError as error:
        raise bad_fault_plan(path, with_line(str(error).removeprefix("the fault plan "), data)) from None


def bad_fault_plan(path: Path, reason: str) -> ConfigError:
    """Build the error for a fault plan that breaks a rule."""
    return ConfigError(f"fault plan {path}: {reason}; fix the file, see docs/fault-plans.md")


def with_line(message: str, data: bytes) -> str:
    r"""Add a line number to a msgspec error message, which gives only a byte offset or a JSON path.

    >>> with_line("JSON is malformed: trailing comma in array (byte 5)", b"[\n1,\n]")
    'JSON is malformed: trailing comma in array (line 3, column 1)'
    >>> with_line("Expected `int`, got `str` - at `$[1].a`", b'[{},\n{"b": 1,\n"a": ""}]')
    'Expected `int`, got `str` - at `$[1].a` (line 3)'
    """
    if byte := _BYTE.search(message):
        before = data[: int(byte[1])]
        line, column = before.count(b"\n") + 1, len(before.rpartition(b"\n")[2].decode(errors="replace")) + 1
        return message.replace(byte[0], f" (line {line}, column {column})")
    path, field = _PATH.search(message), _UNKNOWN_FIELD.search(message)
    if path is None and field is None:  # no location; for a truncated document it is the end
        last_line = data.rstrip().count(b"\n") + 1
        return message.replace("data was truncated", f"data was truncated (line {last_line})")
    # Follow the path, and then the unknown field if there is one. The line number goes right after the path.
    steps: list[str | int] = [name or int(index) for name, index in _STEP.findall(path[1] if path else "")]
    line = _line_of(data.decode(), [*steps, field[1]] if field else steps)
    end = path.end() if path else len(message)
    return f"{message[:end]} (line {line}){message[end:]}"


def _line_of(text: str, steps: list[str | int]) -> int:
    """Follow a JSON path as far as the text allows, and return the number of the line reached."""
    offset = _skip_separators(text, 0)
    for step in steps:
        try:
            offset = next(start for name, start in _children(text, offset) if name == step)
        except (StopIteration, ValueError):
            break
    return text.count("\n", 0, offset) + 1


def _children(text: str, offset: int) -> Iterator[tuple[str | int, int]]:
    """Yield the name or index, and the position, of each member of the object or array at a position."""
    opener, index = text[offset : offset + 1], 0
    offset = _skip_separators(text, offset + 1)
    while opener in ("[", "{") and text[offset : offset + 1] not in ("]", "}"):
        name: str | int = index
        if opener == "{":
            name, end = _value_at(text, offset)
            offset = _skip_separators(text, end)
        yield name, offset
        _, value_end = _value_at(text, offset)
        offset, index = _skip_separators(text, value_end), index + 1


def _skip_separators(text: str, offset: int) -> int:
    match = _SEPARATORS.match(text, offset)
    return match.end() if match else offset
