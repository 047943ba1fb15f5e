"""Operations that are told once, with the times of their call and their return: Porcupine's, and those of etcd's tests.

Rules of this module
    1. An operation is a map with a call and a return (``Call``, ``Return``; ``start``, ``end``; ...), a client, and
       what was asked and answered: ``f``, ``key``, ``value``, ``result``, or Porcupine's ``Input`` and ``Output``.
    2. Equal times are concurrent, as in Porcupine. An operation that has no return, or whose output is an error, may
       have happened or not.
    3. Operations of one client that overlap are of as many processes.
    4. ``Input.Op`` as a number means what it means in Porcupine's key-value model: 0 get, 1 put, 2 append.
    5. Evidence names an operation by its place in the file, from 0.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from splitbrain.checkers.formats import etcd
from splitbrain.checkers.formats.etcd import Span
from splitbrain.checkers.formats.positions import Position, Where
from splitbrain.checkers.formats.reading import Reading, Told
from splitbrain.checkers.formats.records import FIELDS, OUTCOMES, TYPES, Record, field_of, process_of
from splitbrain.checkers.formats.times import NoTimeError, column_of, end_of, moments
from splitbrain.checkers.history import HistoryError, Op, OpType
from splitbrain.checkers.values import freeze, show

_CLIENTS = ("process", "clientid", "client_id", "client", "thread", "worker")
_ASKED = ("f", "op", "operation", "method", "kind")
_WRITTEN = ("value", "val", "arg", "argument")
_ANSWERED = ("result", "output", "response", "answer", "value", "val")
_ERRORS = ("error", "err", "unknown", "timeout")
_STATES = ("status", "outcome", "success", "type")
_WORDS = {"set": "write"}
_NUMBERS = ("get", "put", "append")
_READS = frozenset({"get", "read"})
_KNOWN = FIELDS.union(
    ("input", "result"), _CLIENTS, _ASKED, _WRITTEN, _ANSWERED, _ERRORS, _STATES,
    ("old", "from", "expected", "new", "to"),
)  # fmt: skip
_ENDS = (True, False)  # whether it is the call
#: A return from that time on (the largest number of 64 bits) never came.
_NEVER = (1 << 63) - 1
NUMBERED = "Op 0, 1 and 2 are taken for get, put and append, as in Porcupine's key-value model; write words to be sure"


def is_span(record: Record) -> bool:
    """Whether the record is a whole operation, rather than its begin or its end."""
    fields = {field_of(name): value for name, value in record.items()}
    ends = {end.is_call for end in map(end_of, fields) if end is not None}
    return len(ends) == len(_ENDS) and fields.get("type") != "invoke"


def is_known(name: str) -> bool:
    """Whether a field of that name says anything, of an operation or of its begin or end."""
    return name in _KNOWN or column_of(name) is not None or end_of(name) is not None


def _first(fields: Mapping[str, Any], names: Sequence[str]) -> Any:
    return next((fields[name] for name in names if fields.get(name) is not None), None)


def read_spans(records: Sequence[Record], form: str, source: str, where: Where) -> Reading:
    """The history that whole operations tell; ``where`` is what to call the record of a place in messages.

    Raises:
        HistoryError: a record is no operation; with its place.
    """
    rows = [{field_of(name): value for name, value in record.items()} for record in records]
    calls, returns = _times(rows, source, where)
    notes: dict[str, None] = {}
    of_etcd = etcd.is_request(rows[0].get("input"))
    spans: list[Span | None] = []
    for place, row in enumerate(rows):
        at = Position(source, where, place)
        spans.append(etcd.span_of(row, at, notes) if of_etcd else _span(row, at, notes))
    told = Told(model=etcd.MODEL) if of_etcd else Told()
    lines = _lines(rows, spans, calls, returns)
    return Reading(
        lines, form, where=lambda place: where(lines[place].index), timed=True, notes=tuple(notes), told=told
    )


def _times(
    rows: Sequence[Mapping[str, Any]], source: str, where: Callable[[int], str]
) -> tuple[list[int], list[int | None]]:
    """When each was called, and when it returned, None where it did not."""
    names = dict.fromkeys(name for row in rows for name in row)
    (call_names, call_unit), (return_names, return_unit) = (_columns(names, is_call=one) for one in _ENDS)
    called = [_first(row, call_names) for row in rows]
    returned = [_first(row, return_names) for row in rows]
    times = [*called, *(call if ret is None else ret for call, ret in zip(called, returned, strict=True))]
    try:
        if call_unit == return_unit:
            both = moments(times, call_unit)
        else:
            begun, ended = moments(called, call_unit), moments(returned, return_unit)
            both = [*begun, *(begun[n] if ret is None else ended[n] for n, ret in enumerate(returned))]
    except NoTimeError as error:
        raise HistoryError(
            f"{source}: {where(error.place % len(rows))} {error}: write it as a number or as 2026-12-20T10:00:00.010"
        ) from None
    known = [time for time in both if time is not None]
    if len(known) < len(both):
        place = both.index(None)
        what, told = "call" if place < len(rows) else "return", show(freeze(times[place]), 40)
        raise HistoryError(
            f"{source}: {where(place % len(rows))} has no time of its {what} (it has {told}): "
            "give each operation the time of its call, and leave that of its return empty if it never returned"
        )
    calls, ends = known[: len(rows)], known[len(rows) :]
    rets = [None if told is None or end >= _NEVER else end for told, end in zip(returned, ends, strict=True)]
    for place, (call, ret) in enumerate(zip(calls, rets, strict=True)):
        if ret is not None and ret < call:
            if ret > 0:
                raise HistoryError(
                    f"{source}: {where(place)} returned at {ret}, before its call at {call}: correct it"
                )
            rets[place] = None  # 0 or -1, where a program has no time
    return calls, rets


def _columns(names: Iterable[str], *, is_call: bool) -> tuple[list[str], int]:
    """The names of those with the times of calls, or of returns, the one that counts first, and its unit."""
    found = [(end, name) for name in names if (end := end_of(name)) is not None and end.is_call == is_call]
    found.sort(key=lambda one: one[0].rank)
    unit = found[0][0].unit if found else 0
    return [name for end, name in found if end.unit == unit], unit


def _span(row: Mapping[str, Any], where: Position, notes: dict[str, None]) -> Span:
    """An operation of Porcupine, or one that is written plainly."""
    given, output = row.get("input"), row.get("output")
    asked = {field_of(name): value for name, value in given.items()} if isinstance(given, Mapping) else row
    answered = (
        {field_of(name): value for name, value in output.items()} if isinstance(output, Mapping) else row
    )
    f = _first(asked, _ASKED)
    if type(f) is int and 0 <= f < len(_NUMBERS):
        notes.setdefault(NUMBERED)
        f = _NUMBERS[f]
    if not isinstance(f, str):
        raise HistoryError(
            f"{where} does not say what was asked ({show(freeze(given), 60)}): give f, or Input with Op, Key and Value "
            "(Go writes only fields whose names begin with a capital)"
        )
    f = f.strip().removeprefix(":").lower()
    f = _WORDS.get(f, f)
    written = _first(asked, _WRITTEN)
    if f == "cas" and written is None:
        written = [_first(asked, ("old", "from", "expected")), _first(asked, ("new", "to"))]
    result = output if output is not None and not isinstance(output, Mapping) else _first(answered, _ANSWERED)
    kind, error = _ending(row, answered, where)
    happened = kind == "ok" or (row.get("success") is False and error is None)
    if f == "cas" and happened and (result is False or answered.get("ok") is False):
        return Span(f, asked.get("key"), written, None, "fail", "mismatch")
    argument = None if f in _READS else written
    return Span(
        f, asked.get("key"), argument, result if f in _READS or argument is None else argument, kind, error
    )


def _ending(
    row: Mapping[str, Any], answered: Mapping[str, Any], where: Position
) -> tuple[OpType, str | None]:
    """Whether it happened: as a word says, else as an error does, after which nobody knows."""
    state = _state(row, where)
    error = next(
        (answered[name] for name in _ERRORS if answered.get(name) not in (None, "", False, 0, "OK")), None
    )
    told = None if error is None else str(error)
    if state in TYPES:
        return TYPES[state], told
    return ("info" if told is not None else OUTCOMES.get(state, "ok")), told


def _state(row: Mapping[str, Any], where: Position) -> str:
    """The word that says how the operation ended, one of `OUTCOMES`; empty where there is none.

    Raises:
        HistoryError: nobody knows the word.
    """
    for name in _STATES:
        told = row.get(name)
        word = "" if told is None else field_of(str(told))
        if name == "success":
            word = {"1": "true", "0": "false"}.get(word, word)
        if word in OUTCOMES:
            return word
        if word.isdecimal() and word[:1] == "2" and len(word) == 3:  # of HTTP
            return "ok"
        if word and name != "type":  # which may say what was asked
            raise HistoryError(
                f"{where} has the {name} {show(freeze(told), 40)}, which is no known word: write ok, fail (it "
                "certainly did not happen) or info (nobody knows)"
            )
    return ""


def _lines(
    rows: Sequence[Mapping[str, Any]],
    spans: Sequence[Span | None],
    calls: Sequence[int],
    returns: Sequence[int | None],
) -> list[Op]:
    """Invocations and completions in the order of their times."""
    order = sorted(
        (place for place, span in enumerate(spans) if span is not None),
        key=lambda place: (calls[place], _NEVER if returns[place] is None else returns[place]),
    )
    events: list[tuple[int, int, Op]] = []
    clients = [_client(row) for row in rows]
    processes = _Processes(clients)
    for place in order:
        span, call, ret = spans[place], calls[place], returns[place]
        assert span is not None, "these were left out"
        kind = span.kind if ret is not None else "info"
        process = processes.take(clients[place], call, None if kind == "info" else ret)
        events.append(
            (call, len(events), Op(place, call, process, "invoke", span.f, span.key, span.argument))
        )
        if ret is not None:
            ended = Op(
                place, ret, process, kind, span.f, span.key, span.result, span.error, None, span.revision
            )
            events.append((ret, len(events), ended))
    return [event[-1] for event in sorted(events, key=lambda event: event[:2])]


def _client(row: Mapping[str, Any]) -> Any:
    client = _first(row, _CLIENTS)
    return process_of(client) if isinstance(client, float | str) else client


class _Processes:
    """Numbers for clients, by rule 3: one that is free, else another one."""

    def __init__(self, clients: Iterable[Any]) -> None:
        numbers = [client for client in clients if type(client) is int]
        self._next = max((0, *(number + 1 for number in numbers)))
        self._free: dict[Any, list[tuple[int, int]]] = {}  # by client: when it is free again, and its number

    def take(self, client: Any, call: int, ret: int | None) -> int:
        """The process of an operation that the client calls and that returns then, or never."""
        known = self._free.setdefault(freeze(client), [])
        if known and known[0][0] <= call:
            process = heapq.heappop(known)[1]
        elif not known and type(client) is int and client >= 0:
            process = client
        else:
            process = self._next
            self._next += 1
        heapq.heappush(known, (_NEVER if ret is None else ret, process))
        return process
