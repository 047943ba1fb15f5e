"""Reads the reports of etcd's robustness tests: ``client-*/operations.json`` and ``client-*/watch.json``.

Rules of this module
    1. The values of the history are the report's own requests and responses (`checkers.etcd.schema`), and its checker
       is `checkers.etcd.check`. A watch is one operation, from its first response to its last.
    2. A write with an error may have happened, whenever it returned. Equal times are concurrent.
    3. A part of a report cannot be checked, since each revision needs its writer. So a file that is cut off, a client
       that is left out, and a field or request that the schema lacks are refused.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

import msgspec

from splitbrain._lazily import lazy_pattern
from splitbrain.checkers.etcd import schema
from splitbrain.checkers.etcd.schema import OperationRecord, WatchRecord
from splitbrain.checkers.formats.positions import locate
from splitbrain.checkers.history import CheckerCall, History, HistoryError, Op, OpType
from splitbrain.checkers.interpret.conventions import as_read
from splitbrain.checkers.interpret.names import field_of

FORMAT = "etcd"
WATCH_FILE = "watch.json"

_HEAD_BYTES = 65_536
#: The return time of an operation that never returned.
_NEVER = (1 << 63) - 1
_REQUEST = lazy_pattern(
    rb'"Input"\s*:\s*\{.*?"Type"\s*:\s*"(?:%b)"' % "|".join(schema.OPERATIONS).encode(), re.DOTALL
)
_SPACE = lazy_pattern(r"\s*")
_UNKNOWN_FIELD = lazy_pattern(r"unknown field `([^`]*)`")

_RecordT = TypeVar("_RecordT", OperationRecord, WatchRecord)


class Located(NamedTuple):
    """A decoded JSON record, and its place for messages."""

    record: Any
    place: str


class _Span(NamedTuple):
    """An operation or a watch with its times; a watch has no client."""

    call: int
    returned: int
    client: int | None
    outcome: OpType
    f: str
    request: Any
    response: Any
    place: str
    error: str | None = None
    revision: int | None = None


def is_request(value: Any) -> bool:
    """Whether the value is the ``Input`` of an operation in a report."""
    return (
        isinstance(value, Mapping)
        and isinstance(value.get("Type"), str)
        and value["Type"] in schema.OPERATIONS
    )


def has_operations(data: bytes) -> bool:
    """Whether a text begins with operations of a report."""
    head = data[:_HEAD_BYTES]
    return _REQUEST.match(head, max(0, head.find(b'"Input"'))) is not None


def records_of(data: bytes, name: str, source: str) -> Iterator[Located]:
    """Yield the JSON values of a file, which may span lines or be the elements of an array.

    Raises:
        HistoryError: the file is not JSON, or is cut off.
    """
    text, decoder = str(data, "utf-8", "replace"), json.JSONDecoder()
    end, counted_to, line = 0, 0, 1
    while (start := _skip_space(text, end)) < len(text):
        line += text.count("\n", counted_to, start)
        counted_to = start
        try:
            value, end = decoder.raw_decode(text, start)
        except (ValueError, RecursionError) as error:
            raise HistoryError(
                f"{source}: {name}, line {line} is not complete JSON ({error}): a truncated etcd "
                "report cannot be checked, so give the complete report"
            ) from None
        if isinstance(value, list):
            yield from (Located(record, f"{name}, record {number}") for number, record in enumerate(value, 1))
        elif value is not None:
            yield Located(value, f"{name}, line {line}")


def _skip_space(text: str, start: int) -> int:
    space = _SPACE.match(text, start)
    return space.end() if space else start


def read_report(
    operations: Iterable[Located], watches: Iterable[Located], source: str, ignored: Collection[str] = ()
) -> History:
    """Build the history of a report; `ignored` names the undeclared fields that the user lets it skip.

    Raises:
        HistoryError: a record is not one that `checkers.etcd.schema` describes.
    """
    convert = partial(_convert, source=source, ignored=ignored)
    spans = [
        _span_of_operation(convert(record, OperationRecord), record.place, source) for record in operations
    ]
    watch_records = [(convert(record, WatchRecord), record.place) for record in watches]
    creation_flags = {
        event.is_create
        for watch, _ in watch_records
        for response in watch.responses or ()
        for event in response.events or ()
    }
    # Old reports never record IsCreate, later ones always do, and the latest ones leave it out where it is false.
    spans += [
        _span_of_watch(watch, place, omits_false=creation_flags == {True, None})
        for watch, place in watch_records
    ]
    lines, places = _ordered_events(spans)
    history = History(
        lines, source=source, model=schema.MODEL, checkers=(CheckerCall(schema.CHECKER),), format=FORMAT
    )
    return as_read(history, partial(locate, lines, places.__getitem__), ignored)


def _convert(located: Located, kind: type[_RecordT], *, source: str, ignored: Collection[str]) -> _RecordT:
    """Convert a record to the struct `kind`, after removing the unknown fields that are `ignored`."""
    record = located.record
    if isinstance(record, dict) and "ClientID" in record:  # Go reads both spellings
        record["ClientId"] = record.pop("ClientID")
    while True:  # each round removes a field
        try:
            return msgspec.convert(record, kind)
        except msgspec.ValidationError as error:
            unknown = _UNKNOWN_FIELD.search(str(error))
            if unknown and field_of(unknown[1]) in ignored and _remove(record, unknown[1]):
                continue
            remedy = (
                f"if that field cannot affect a result, give --field ignore={unknown[1]}"
                if unknown
                else "correct it"
            )
            raise HistoryError(
                f"{source}: {located.place} is not a supported record of an etcd robustness report "
                f"({error}): {remedy}"
            ) from None


def _remove(record: Any, name: str) -> bool:
    """Remove a field at any depth, and return whether it was there."""
    was_there, pending = False, [record]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            was_there |= name in value
            value.pop(name, None)
            pending += value.values()
        elif isinstance(value, list):
            pending += value
    return was_there


def _span_of_operation(record: OperationRecord, place: str, source: str) -> _Span:
    request, response = record.input, record.output
    returned = record.returned
    # A failed request may have no usable return time.
    if response.error and not record.call <= returned < _NEVER:
        returned = record.call
    flaw = schema.flaw_of(request, response) or (returned < record.call and "it returned before its call")
    if flaw:
        raise HistoryError(f"{source}: {place} cannot be checked, since {flaw}: correct the report")
    outcome: OpType = "fail" if response.client_error else "ok"
    if response.error:
        # A request that writes nothing has had no effect; any other may have (rule 2).
        is_read = request.type == "range" or (
            request.txn and not any(True for _ in request.txn.written_keys())
        )
        outcome = "fail" if is_read else "info"
    return _Span(
        record.call,
        returned,
        record.client_id,
        outcome,
        schema.OPERATIONS[request.type],
        msgspec.to_builtins(request),
        msgspec.to_builtins(response),
        place,
        response.error or response.client_error or None,
        response.revision if response.revision > 0 else None,
    )


def _span_of_watch(record: WatchRecord, place: str, *, omits_false: bool) -> _Span:
    """Return a watch as one operation. With `omits_false`, an event without ``IsCreate`` gets it as false."""
    responses = msgspec.to_builtins(record.responses or [])
    for response in responses if omits_false else ():
        for event in response.get("Events") or ():
            event.setdefault("IsCreate", False)
    times = [response.time for response in record.responses or ()] or [0]
    request = msgspec.to_builtins(record.request)
    return _Span(min(times), max(times), None, "ok", schema.WATCH, request, responses, place)


def _ordered_events(spans: Sequence[_Span]) -> tuple[list[Op], list[str]]:
    """Return the invocations and completions in real-time order, and the place of each in the report.

    An operation has the process of its client, unless that is busy or ended indeterminately. Each watch has its own.
    """
    unused_process = 1 + max((span.client or 0 for span in spans), default=0)
    # For each client: its process, and the time until which that is busy.
    state_by_client: dict[int | None, tuple[int, int]] = {}
    events = []
    for number, span in enumerate(sorted(spans, key=lambda span: span.call)):
        process, busy_until = state_by_client.get(span.client, (span.client or 0, span.call - 1))
        if span.client is None or process < 0 or busy_until >= span.call:
            process, unused_process = unused_process, unused_process + 1
        state_by_client[span.client] = process, _NEVER if span.outcome == "info" else span.returned
        events += [(span.call, False, number, process, span), (span.returned, True, number, process, span)]
    # Sort by time, and put invocations before completions, so that equal times are concurrent (rule 2).
    events.sort(key=lambda event: event[:3])
    lines = [
        Op(index, time, process, span.outcome, span.f, None, span.response, span.error, None, span.revision)
        if is_completion
        else Op(index, time, process, "invoke", span.f, None, span.request)
        for index, (time, is_completion, _, process, span) in enumerate(events)
    ]
    return lines, [event[-1].place for event in events]
