"""Calls the user's function from a record to operations or events, and validates what it returns (docs/convert.md)."""

from __future__ import annotations

import datetime as dt
import math
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Decimal
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from splitbrain.checkers.formats.nesting import DEPTH_MAX
from splitbrain.checkers.formats.positions import Position
from splitbrain.checkers.history import READS, HistoryError, Op, OpType, is_transaction
from splitbrain.checkers.history.values import Bool, Map, Set, freeze, number
from splitbrain.checkers.plugins.own_code import OwnCodeError, load

Converter: TypeAlias = Callable[[Any], Any]
_SHOWN_CHARS_MAX = 160
_SCALARS = frozenset({str, int, bool, type(None)})  # these need no copy


class _Fields(msgspec.Struct, forbid_unknown_fields=True, kw_only=True, gc=False):
    """The fields that operations and events have in common; see `Op`."""

    key: Any = None
    value: Any = None
    error: str | None = None
    node: str | None = None
    revision: int | None = None
    final: bool = False


class ConvertedOperation(_Fields, kw_only=True):
    """A whole operation. Its times are numbers or ISO 8601 dates, and `end` is None if it never returned."""

    f: str
    start: Any
    end: Any
    process: int | str | None = None
    type: OpType = "ok"
    result: Any = None


class ConvertedEvent(_Fields, kw_only=True):
    """An invocation or a completion. A completion may leave out `f`."""

    process: int | str
    type: OpType
    f: str | None = None
    time: Any = None

    @property
    def result(self) -> Any:
        """The result of a completion."""
        return self.value


Converted: TypeAlias = ConvertedOperation | ConvertedEvent


def load_converter(given: str | Converter) -> Converter:
    """Return the function that the caller gave, or named as ``FILE.py:FUNCTION``.

    Raises:
        HistoryError: there is no such function.
    """
    try:
        function: Converter = load("--convert", given, "FUNCTION") if isinstance(given, str) else given
    except OwnCodeError as error:
        raise HistoryError(str(error)) from error
    if not callable(function):
        raise HistoryError(f"--convert {given} is not a function; give one that takes a record")
    return function


def convert_records(
    function: Converter, records: Iterable[Any], position: Callable[[int], Position], first_advice: str
) -> tuple[list[Converted], list[int], int]:
    """Return the operations and events of clients, for each the number of its record, and the count of records.

    Raises:
        HistoryError: the function raised an exception, or returned something else. For the first record, the message
            ends with `first_advice`.
    """
    converted: list[Converted] = []
    numbers: list[int] = []
    place = -1

    def failure(problem: str) -> HistoryError:
        return HistoryError(f"{position(place)}: the converter {problem}{'' if place else first_advice}")

    for place, record in enumerate(records):
        try:
            returned = function(record)
            if returned is None:
                continue
            is_single = type(returned) is dict or not isinstance(returned, list | tuple | Iterator)
            # Each is validated, and so copied, at once: a generator may change it before it yields the next.
            for item in (returned,) if is_single else returned:
                try:
                    fields = _validated(item)
                except (ValueError, TypeError, msgspec.ValidationError) as error:
                    problem = str(error).replace(" - at `$.", " for `").replace("Object ", "", 1)
                    raise failure(f"returned {_shown(item)}: {problem}; see docs/convert.md") from None
                if fields.process != "nemesis":
                    converted.append(fields)
                    numbers.append(place)
        except (HistoryError, MemoryError):
            raise
        except (Exception, SystemExit) as error:
            raise failure(
                f"raised {type(error).__name__}: {error}{_origin(error)} on the {type(record).__name__} "
                f"{_shown(record)}; correct the function, or return None to skip such a record"
            ) from error
    return converted, numbers, place + 1


def _origin(error: BaseException) -> str:
    """Name the last line of the converter's file that the exception passed through."""
    frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename != __file__]
    own = [frame for frame in frames if frame.filename == frames[0].filename]
    return f" (at {Path(own[-1].filename).name}:{own[-1].lineno})" if own else ""


def _shown(value: Any) -> str:
    text = repr(value)
    return text if len(text) <= _SHOWN_CHARS_MAX else f"{text[:_SHOWN_CHARS_MAX]}..."


def _validated(item: Any) -> Converted:
    fields = item if type(item) is dict and "time_ns" not in item else _fields_of(item)
    converted = _operation(fields) if "start" in fields or "end" in fields else _event(fields)
    if converted.error and converted.type not in {"fail", "info"}:
        raise ValueError("an `error` needs the `type` fail (it had no effect) or info (unknown)")
    if type(converted.key) not in _SCALARS:
        converted.key = _plain(converted.key)
    if type(converted.value) not in _SCALARS:
        converted.value = _plain(converted.value)
    return converted


def _fields_of(item: Any) -> dict[str, Any]:
    if isinstance(item, Op):
        fields = msgspec.structs.asdict(item)
        del fields["index"]
    elif isinstance(item, Mapping):
        fields = dict(item)
    else:
        raise TypeError("return a dict, a list of dicts, or None")
    if "time_ns" in fields and "time" not in fields:
        time_ns = fields.pop("time_ns")
        if type(time_ns) is float and math.isfinite(time_ns):
            time_ns = round(time_ns)  # as a `time`, a float would mean seconds
        fields["time"] = time_ns
    return fields


def _operation(fields: dict[str, Any]) -> ConvertedOperation:
    operation = msgspec.convert(fields, ConvertedOperation)
    if type(operation.start) is not int:
        operation.start = _time(operation.start, "start")
    if operation.end is None:
        if fields.get("type", "info") != "info":
            raise ValueError("an operation without an `end` must have the `type` info")
        operation.type = "info"
    elif type(operation.end) is not int:
        operation.end = _time(operation.end, "end")
    if operation.type == "invoke":
        raise ValueError("the `type` of an operation must be ok, fail or info")
    if "result" not in fields:
        operation.result = operation.value
        if operation.f in READS and not is_transaction(operation.value):
            if operation.type == "ok" and "value" not in fields:
                raise ValueError("a read needs a `result`, which is None if there was no value")
            operation.value = None
    if type(operation.result) not in _SCALARS:
        operation.result = _plain(operation.result)
    return operation


def _event(fields: dict[str, Any]) -> ConvertedEvent:
    if "type" not in fields:
        raise ValueError("an operation needs `start` and `end`, and an event needs `type`")
    event = msgspec.convert(fields, ConvertedEvent)
    if event.time is not None and type(event.time) is not int:
        event.time = _time(event.time, "time")
    if event.type == "invoke" and event.f is None:
        raise ValueError("an invocation needs `f`, the name of its operation")
    return event


def _time(time: Any, name: str) -> int | float | Decimal | str:
    """Return a time as a finite number, or as an ISO 8601 date. A decimal stays one, since its type gives its unit."""
    if type(time) is float and math.isfinite(time):
        return time
    text = str(time).strip()
    try:
        if ":" in text:
            dt.datetime.fromisoformat(text)
            return text
        if (time if type(time) is Decimal else Decimal(text)).is_finite():
            is_decimal = isinstance(time, Decimal) or "." in text
            return Decimal(text) if is_decimal else number(text)
    except (ValueError, ArithmeticError):
        pass
    raise ValueError(f"`{name}` must be a number, a datetime, or an ISO 8601 date with a time")


def _plain(value: Any, depth: int = 0) -> Any:
    """Return a copy of a value, in the types that the parsers produce."""
    if depth > DEPTH_MAX:
        raise ValueError(f"a value is nested more than {DEPTH_MAX} levels deep")
    if type(value) in _SCALARS or isinstance(value, str | int | Bool | Map | Set):
        return value
    if isinstance(value, float | Decimal) and Decimal(value).is_finite():
        return number(str(value))
    if isinstance(value, list | tuple):
        return [_plain(element, depth + 1) for element in value]
    if isinstance(value, set | frozenset):
        return frozenset(freeze(_plain(element, depth + 1)) for element in value)
    if isinstance(value, Mapping):
        return {freeze(_plain(key, depth + 1)): _plain(inner, depth + 1) for key, inner in value.items()}
    raise ValueError(f"{_shown(value)} is not a string, finite number, boolean, list, set or dict")
