"""Builds histories from Python values: `Op` objects, dicts, open files and lists of paths.

The parameters `fields` and `order` are the values of ``--field`` and ``--order``.

Rules of this module
    1. Dicts are interpreted exactly like the records of a JSON file.
    2. Any other input raises a `HistoryError` that lists the accepted forms.
"""

from __future__ import annotations

import datetime as dt
import io
import json
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from pathlib import Path
from typing import IO, Any, TypeAlias

import msgspec

from splitbrain.checkers.compiled.events import is_json
from splitbrain.checkers.formats.nesting import DEPTH_MAX
from splitbrain.checkers.formats.unpack import unpack
from splitbrain.checkers.history import History, HistoryError, Op
from splitbrain.checkers.history.events import in_columns
from splitbrain.checkers.history.values import freeze, number, show
from splitbrain.checkers.interpret.clients import may_be_client, number_clients
from splitbrain.checkers.interpret.conventions import apply_conventions, fill_in_omissions
from splitbrain.checkers.interpret.files import convert_texts, parse_history
from splitbrain.checkers.interpret.joining import read_joined
from splitbrain.checkers.interpret.meanings import with_stated_meanings
from splitbrain.checkers.interpret.nans import STORED_NANS, with_nans
from splitbrain.checkers.interpret.options import FieldMapping, Fields, mapping_of
from splitbrain.checkers.interpret.plain_events import needs_rules, with_rules
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.shorthands import Shorthands

Lines: TypeAlias = Iterable[Op] | Iterable[Mapping[str, Any]] | Iterable[str | Path] | IO[Any]
"""The inputs of `history_of`."""

_REMEDY = "give a sequence of splitbrain.Op objects or dicts, an open file, or a path"
_REPR_CHARS_MAX = 60


def history_of(
    given: Lines, fields: Fields = (), order: str = "auto", convert: str | Callable[[Any], Any] | None = None
) -> History:
    """Build a history from events in memory, an open file, or several paths.

    Raises:
        HistoryError: the input is not a history.

    >>> asked = {"process": 0, "type": "invoke", "f": "read"}
    >>> history_of([asked, asked | {"type": "ok", "value": 3}]).operations[0].result
    3
    """
    if hasattr(given, "read"):
        return _of_file(given, fields, order, convert)
    if isinstance(given, Mapping):
        given = [given]
    if not isinstance(given, Iterable):
        raise HistoryError(f"{_short_repr(given)} is not a history: {_REMEDY}")
    lines: tuple[Any, ...] = tuple(given)
    # A list of paths is joined into one history.
    if lines and all(isinstance(line, str | Path) for line in lines) and os.path.exists(lines[0]):  # noqa: PTH110 - never raises
        return read_joined(lines, order=order, fields=fields, convert=convert)
    if convert is not None:
        from splitbrain.checkers.formats.raw_records import RawRecords  # noqa: PLC0415 - rarely needed
        from splitbrain.checkers.interpret.converted import converted_history  # noqa: PLC0415

        files = {"history": RawRecords(lines, "record {}".format)}
        return converted_history(files, convert, "history", order, mapping_of(fields))
    kind: type = Mapping if lines and isinstance(lines[0], Mapping) else Op
    if not all(issubclass(one, kind) for one in set(map(type, lines))):
        place = next(place for place, line in enumerate(lines) if not isinstance(line, kind))
        raise HistoryError(f"line {place} of the history is {_short_repr(lines[place])}: {_REMEDY}")
    if kind is Mapping:
        return _of_dicts(lines, fields, order)
    ignored = mapping_of(fields).ignored
    # Clients that have names get numbers.
    clients = number_clients(lines, ignored)
    history = History.of(clients.lines)
    history.notes, history.assumptions = clients.notes, clients.assumptions
    return with_declarations(history, mapping_of(fields))


def with_declarations(history: History, mapping: FieldMapping) -> History:
    """Apply what the mapping says about results and errors to a history that is already built."""
    if not mapping.has_meanings and not mapping.ignored:
        return history
    lines = with_nans(history) if STORED_NANS in mapping.ignored else history.lines
    declared = history.with_lines(with_stated_meanings(lines, mapping))
    declared.ignored |= mapping.ignored
    return declared


def interpreted(history: History) -> History:
    """Interpret events that a program has made, such as those of a run, as their file would be."""
    result = history.with_lines(in_columns(history.lines))
    shorthands = Shorthands(FieldMapping(), Questions(history.source))
    if any(map(may_be_client, result.samples)):
        result.lines, notes, assumptions = number_clients(history.lines, history.ignored)
        result.notes += notes
        result.assumptions = tuple(dict.fromkeys((*result.assumptions, *assumptions)))
    fill_in_omissions(result)
    if any(needs_rules(op, is_jepsen=True) for op in result.samples):
        result.lines = with_rules(result.lines, shorthands)
    apply_conventions(result, shorthands)
    return result


def _of_file(file: Any, fields: Fields, order: str, convert: str | Callable[[Any], Any] | None) -> History:
    name = getattr(file, "name", None)
    source = name if isinstance(name, str) else "history"
    try:
        data = file.read()
    except (OSError, ValueError, EOFError) as error:  # ValueError: it is closed, or no text
        raise HistoryError(f"{source}: cannot be read ({error}): give its path") from None
    if isinstance(data, str):
        data = data.encode("utf-8", "surrogateescape")
    text = unpack(io.BytesIO(data), source)
    if convert is not None:
        return convert_texts({source: text}, "auto", source, order, fields, convert=convert)
    if text.cut:
        raise HistoryError(
            f"{source}: the file is truncated; give its path instead to check the complete part"
        )
    return parse_history(text.data, source=source, order=order, fields=fields)


def _of_dicts(lines: Sequence[Mapping[str, Any]], fields: Fields, order: str) -> History:
    """Encode the dicts as JSON, and read that (rule 1)."""
    if is_json(
        list(lines), DEPTH_MAX
    ):  # msgspec is fast, but would change other values, such as NaN and bytes
        try:
            data = msgspec.json.encode(lines)
        except (ValueError, OverflowError):  # a lone surrogate, or too many digits
            pass
        else:
            return parse_history(data, "json", order=order, fields=fields)
    texts = []
    for place, line in enumerate(lines):
        try:
            texts.append(json.dumps(dict(line), default=_to_json))
        except (TypeError, ValueError, RecursionError) as error:
            raise HistoryError(
                f"line {place} of the history cannot be read ({error}): use numbers, strings, lists and dicts"
            ) from None
    return parse_history(f"[{','.join(texts)}]".encode(), "json", order=order, fields=fields)


def _to_json(value: Any) -> Any:
    """Convert the sets, dates and decimals that database clients return to JSON values."""
    if isinstance(value, set | frozenset):
        return sorted(value, key=lambda member: show(freeze(member)))
    if isinstance(value, dt.datetime):
        return value.isoformat()
    if isinstance(value, Decimal) and value.is_finite():
        plain = number(str(value))
        if not isinstance(plain, Decimal):
            return plain
    raise TypeError(f"{_short_repr(value)} is a value of type {type(value).__name__}")


def _short_repr(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _REPR_CHARS_MAX else f"{text[:_REPR_CHARS_MAX]}..."
