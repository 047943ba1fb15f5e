"""Reads *spans*: records of whole operations with a call and a return time, such as Porcupine's.

    {"ClientId": 0, "Input": {"Op": "put", "Key": "x", "Value": "a"}, "Call": 10, "Output": {}, "Return": 20, "Zone": 3}

becomes two events of process 0: the invocation of a put of "a" to x at time 10, and its ``ok`` at time 20. The field
``zone`` is left over, and goes into a column with a value for each event (rule 5).

A *row* is a record with normalized field names. A *path* such as ``input.key`` names a field inside a nested map.
*Padding* is the zero or empty string that Go writes for a field that was never set. The *terms* (`ModelTerms`) are the
names that a user-defined model's code mentions; they are None for built-in models.

Rules of this module
    1. An operation is a map with a call and a return (``Call``, ``Return``; ``start``, ``end``; ...), a client, and
       a request and response: ``f``, ``key``, ``value``, ``result``, or Porcupine's ``Input`` and ``Output``.
    2. Equal times are concurrent, as in Porcupine. An operation that has no return, or whose output is an error, may
       have happened or not.
    3. A client is a process, unless its operations overlap (`checkers.compiled.span_order`).
    4. A numeric ``Input.Op`` has a meaning only in records like those of Porcupine's key-value model.
    5. Fields that say nothing of the above are left for `checkers.interpret.fields.extras`.
    6. Evidence names an operation by its place in the file, from 0.
"""

from __future__ import annotations

from array import array
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from splitbrain.checkers.compiled.arrays import Column
from splitbrain.checkers.compiled.span_order import (
    NAMED_CLIENT,
    NAMELESS_CLIENT,
    NO_RETURN,
    NUMBERED_CLIENT,
    Schedule,
)
from splitbrain.checkers.formats.positions import Position, Where
from splitbrain.checkers.history import READS, WRITES, HistoryError, ModelTerms, Op, OpType
from splitbrain.checkers.history.assumptions import INVALID, Assumption, field_options
from splitbrain.checkers.history.scans import BOUNDS, RANGE_NAMES, SCAN_NAMES
from splitbrain.checkers.history.synonyms import ACKNOWLEDGED, REMOVALS
from splitbrain.checkers.history.values import TRUE, freeze, show
from splitbrain.checkers.interpret import etcd, recorded
from splitbrain.checkers.interpret.fields import NO_MAPPING, RESERVED, leaves, omitted
from splitbrain.checkers.interpret.fields.extras import column_for
from splitbrain.checkers.interpret.fields.field_table import LOOKUPS, RESULT_NAMES, Columns
from splitbrain.checkers.interpret.fields.span_fields import (
    ANSWERS,
    ARGUMENTS,
    CLIENTS,
    CODES,
    ERRORS,
    NAMES,
    NEW,
    NUMBERED,
    OLD,
    REQUESTS,
    RESPONSES,
    ValuesOf,
    expect_usual_codes,
    first_of,
    name_field,
    only_value,
    usual_name,
)
from splitbrain.checkers.interpret.fields.vocabulary import (
    flag_outcome,
    is_annotation,
    is_found_flag,
    leaf,
    outcome_of,
)
from splitbrain.checkers.interpret.order.span_times import (
    assumptions_on_unit,
    decode_times,
    expect_return_times,
    take_times,
)
from splitbrain.checkers.interpret.order.times import column_of, duration_of, end_of
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.records import FIELDS, OUTCOMES, Record, field_of, process_of
from splitbrain.checkers.interpret.statement_tags import CONNECTIONS, may_have_statements

#: Names of the field that states an operation's outcome.
STATUS_FIELDS = ("status", "outcome", "success", "type")
_STANDARD_FIELDS = FIELDS.union(
    ("input", "result"), CLIENTS, NAMES, ARGUMENTS, ANSWERS, ERRORS, STATUS_FIELDS, OLD, NEW
)
#: Recorders write these statuses even after a timeout, so together with an error they leave the outcome unknown.
_VAGUE_FAILURES = frozenset({"failed", "failure", "false"})
#: Notes for the user.
_ABSENT_NOTE = 'a read with an error such as "key not found" counts as a read of null'
_MISMATCH_NOTE = 'a cas with an error such as "value mismatch" counts as proof that the value differed'
_GROUPS = (*REQUESTS, *RESPONSES)


def _paths(groups: Sequence[str], names: Sequence[str]) -> tuple[str, ...]:
    return (*(f"{group}.{name}" for group in groups for name in names), *names)


_F_PATHS = ("f", *_paths(REQUESTS, NAMES))
_KEY_PATHS = _paths(REQUESTS, ("key",))
_ARGUMENT_PATHS = _paths(REQUESTS, ARGUMENTS)
_OLD_PATHS, _NEW_PATHS = _paths(REQUESTS, OLD), _paths(REQUESTS, NEW)
_ANSWER_PATHS = _paths(RESPONSES, ANSWERS)
_ERROR_PATHS = _paths(RESPONSES, ERRORS)
#: The names of the fields whose values a reader interprets, rather than copying them into events.
INTERPRETED_NAMES = frozenset((*NAMES, *STATUS_FIELDS, *ERRORS))


class Span(NamedTuple):
    """An operation and its outcome.

    Attributes:
        f: the name of the operation.
        key: the object that it acts on.
        argument: as in an invocation.
        result: as in a completion.
        kind: the type of its completion.
        error: the reason why it did not succeed.
        revision: see `Op`.
    """

    f: str
    key: Any = None
    argument: Any = None
    result: Any = None
    kind: OpType = "ok"
    error: str | None = None
    revision: int | None = None

    def invocation(self, index: int, time_ns: int, process: int) -> Op:
        """Return the operation's first event."""
        return Op(index, time_ns, process, "invoke", self.f, self.key, self.argument)

    def completion(self, index: int, time_ns: int, process: int) -> Op:
        """Return the operation's second event."""
        return Op(
            index, time_ns, process, self.kind, self.f, self.key, self.result, self.error, None, self.revision
        )


def is_span(record: Record) -> bool:
    """Whether the record is a whole operation, rather than one event."""
    fields = {field_of(name): value for name, value in record.items()}
    ends = {end.is_call for end in map(end_of, fields) if end is not None}
    has_end = False in ends or any(map(duration_of, fields))
    return True in ends and has_end and fields.get("type") != "invoke"


def is_known(name: str) -> bool:
    """Whether a field of this name has a standard meaning, in a span or in an event."""
    return name in _STANDARD_FIELDS or column_of(name) is not None or end_of(name) is not None


def read_spans(
    records: Sequence[Record], form: str, source: str, where: Where, terms: ModelTerms | None = None
) -> Reading:
    """Turn spans into ordered events; `where` names a record's location in messages.

    Raises:
        HistoryError: a record is not an operation.
    """
    rows = [{field_of(name): value for name, value in record.items()} for record in records]
    if terms is None and etcd.is_request(rows[0].get("input")):
        located = (etcd.Located(record, where(place)) for place, record in enumerate(records))
        return etcd.read_report(located, (), source)
    expect_return_times(rows, source)
    recorded_times = take_times(rows)
    calls, returns = decode_times(recorded_times, source, where)
    clients = [client_of(recorded_client(row)) for row in rows]
    spans, remaining_fields, notes = take_spans(rows, form, source, where, terms)
    if (
        terms is None
        and clients[0] is None
        and may_have_statements({span.f for span in spans}, rows[0], NO_MAPPING)
    ):
        clients = [client_of(first_of(row, (*CLIENTS, *CONNECTIONS))) for row in rows]
    lines = ordered_events(clients, spans, calls, returns)
    return Reading(
        lines,
        form,
        where=lambda place: where(lines[place].index),
        timed=True,
        notes=notes,
        extras=extra_columns(remaining_fields, lines),
        is_whole=True,
        clients=clients,
        assumptions=(
            *assumptions_on_unit(recorded_times, clients, calls, returns),
            *assumptions_on_empty_outputs(rows, spans, remaining_fields),
        ),
        has_statuses=has_statuses(rows),
        names_processes=any(client is not None for client in clients),
    )


def take_spans(
    rows: Sequence[dict[str, Any]],
    form: str,
    source: str,
    where: Where,
    terms: ModelTerms | None,
    *,
    values_of: ValuesOf = only_value,
) -> tuple[list[Span], list[dict[str, Any]], tuple[str, ...]]:
    """Return the operation of each row, its remaining fields, and notes."""
    # An ordered set, so that each note is given once.
    notes: dict[str, None] = {}
    # For a user-defined model, the name, key, argument and result of each row, as they were recorded.
    values = (
        None
        if terms is None
        else recorded.take_from_spans(rows, terms, form, source, notes, values_of=values_of)
    )
    responses = _structured_responses(rows)
    for row in filter(is_scan_with_one_value, rows) if terms is None else ():
        if "result" in row and isinstance(row["value"], dict) and row["value"].keys() <= BOUNDS.keys():
            row["result"] = []  # or its bounds would be taken for its result
    remaining_fields = [_flatten(row, responses.get(_f_of(row), ()) if responses else ()) for row in rows]
    # The texts that are written. A read that returns "timeout" has a real result if that word is among them.
    written = {
        value
        for rest in remaining_fields
        for name in _ARGUMENT_PATHS
        if name in rest and isinstance(value := rest[name], str) and not _is_read(rest)
    }
    spans = [
        _recorded_span(values[place], rest, Position(source, where, place))
        if values
        else _take_span(rest, written, Position(source, where, place), notes)
        for place, rest in enumerate(remaining_fields)
    ]
    # A flag that is only true or missing stays an extra field, for `checkers.interpret.fields.omitted`.
    if {freeze(row.get("success")) for row in rows} == {TRUE, None}:
        for row, rest in zip(rows, remaining_fields, strict=True):
            rest["success"] = row.get("success")
    # `NUMBERED` is the note that numeric operation codes were translated (rule 4).
    if NUMBERED in notes:
        expect_usual_codes(rows, source, values_of)
    return spans, remaining_fields, tuple(notes)


def assumptions_on_empty_outputs(
    rows: Sequence[Record], spans: Sequence[Span], remaining_fields: Sequence[Record]
) -> Iterator[Assumption]:
    """Yield the assumptions that an empty response omits no flag of a cas, and no zero of a read."""
    if not any({} in row.values() for row in rows):
        return
    # Go's omitempty leaves out false and 0, so an empty response may hide either. That is possible only for a kind of
    # operation that never reports a failure, a further field or a zero.
    empty_responses = {}  # for each kind of operation that succeeds with an empty response, the name of that field
    reporting_fs = set()
    for row, span, rest in zip(rows, spans, remaining_fields, strict=True):
        response = None
        for name in RESPONSES:
            if row.get(name) == {}:
                response = name
                break
        has_other_fields = any(name != response and not is_annotation(name) for name in rest)
        if span.kind == "fail" or has_other_fields:
            reporting_fs.add(span.f)
        elif span.f in READS and omitted.is_zero(span.result):
            reporting_fs.add(span.f)
        elif response and span.kind == "ok":
            empty_responses[span.f] = response
    silent_fs = empty_responses.keys() - reporting_fs

    # If no field at all states an outcome, every cas may have been refused, and so have lost its flag.
    if "cas" in silent_fs and not has_statuses(rows):
        names = (name for fields in (*rows, *remaining_fields) for name in fields)
        has_outcome_field = any(name.startswith(RESERVED) or flag_outcome(name) == "ok" for name in names)
        if not has_outcome_field:
            yield omitted.omitted_refusal("cas", f"{empty_responses['cas']}.swapped", "mismatch", INVALID)

    # An empty read may have returned a zero, if one was written.
    if silent_fs & READS:
        for span in spans:
            if not omitted.stores_value(span.f, span.argument):
                continue
            if omitted.is_zero(omitted.stored_value(span.f, span.argument)):
                yield omitted.OMITTED_ZERO
                return


def _f_of(row: Mapping[str, Any]) -> str:
    return field_of(name_field(row)[1])


def is_scan_with_one_value(row: Mapping[str, Any]) -> bool:
    """Whether only the members of its value can tell the bounds of an empty scan from a result."""
    return row.get("result") is None and row.get("value") is not None and _f_of(row) in SCAN_NAMES


def _structured_responses(rows: Sequence[Record]) -> dict[str, set[str]]:
    """Return, by operation, the responses that hold fields in one row, and so also in a row that omits them."""
    responses: dict[str, set[str]] = {}
    for name in set(RESPONSES) - {"output"}:
        for row in rows:
            response = row.get(name)
            if not response or not isinstance(response, dict):
                continue
            f = _f_of(row)
            flags = [field_of(inner) if value is True else "" for inner, value in response.items()]
            if f in LOOKUPS:
                is_structured = _holds_fields(name, response) or all(map(is_found_flag, flags))
            else:
                is_structured = all(is_found_flag(flag) or flag_outcome(flag) == "ok" for flag in flags)
            if is_structured:
                responses.setdefault(f, set()).add(name)
    return responses


def _holds_fields(name: str, value: Any) -> bool:
    """Whether a field is a request or response with further fields, rather than data."""
    if name not in _GROUPS or not isinstance(value, dict):
        return False
    return name in {"input", "output"} or any(is_known(field_of(inner)) for inner in value)


def _is_bound(row: Mapping[str, Any], name: str) -> bool:
    """Whether a field such as ``end`` bounds a scan, because another field holds that time."""
    word = name.removesuffix("_at")
    if word not in {"start", "end"}:
        return False
    others = row.keys() - {name} if isinstance(row[name], str) else row.keys() - {name, f"{word}_at"}
    return any(end.is_call == (word == "start") for end in map(end_of, others) if end is not None)


def _flatten(row: Mapping[str, Any], responses: Collection[str]) -> dict[str, Any]:
    """Return the fields of a record except its client and times; those of its request and response get their paths."""
    fields: dict[str, Any] = {}
    is_range = _f_of(row) in RANGE_NAMES
    client = next((name for name in CLIENTS if row.get(name) is not None), None)
    for name, value in row.items():
        if (
            value is None
            or name == client
            or (end_of(name) is not None and not (is_range and _is_bound(row, name)))
        ):
            continue
        if not isinstance(value, dict) or name in ARGUMENTS or name in ERRORS or name.startswith(RESERVED):
            fields[name] = value
        elif name in responses or _holds_fields(name, value):
            fields.update(
                (f"{name}.{field_of(inner)}", inner_value)
                for inner, inner_value in value.items()
                if inner_value is not None
            )
        elif name in _STANDARD_FIELDS:
            fields[name] = value
        else:
            fields.update(leaves({name: value}))
    return fields


def extra_columns(rests: Sequence[Mapping[str, Any]], lines: Sequence[Op]) -> Columns:
    """Return the unused fields as columns: a request's go on the invocation, a response's on the completion.

    `rests` has, for each record, the fields that `take_spans` left. An event's ``index`` is the position of its record.

    Go writes every field of a struct, so padding must be told from data. If every put has ``output.value: 0``, that is
    padding, and is dropped. If some put has another number there, each 0 is a result too, and is kept.
    """
    columns: dict[str, list[Any]] = {}
    if not any(rests):
        return columns

    filled, padded = _filled_and_padded(rests, lines)

    # Copy each field to each event, unless it belongs to the operation's other event or is padding.
    for place, op in enumerate(lines):
        groups_of_other_event = RESPONSES if op.type == "invoke" else REQUESTS
        for name, value in rests[op.index].items():
            group, _, inner = name.partition(".")  # "output" and "value"; `inner` is "" in a plain name
            if inner and group in groups_of_other_event:
                continue

            if (inner or group) not in _STANDARD_FIELDS:
                is_padding = False
            elif type(value) is not int or value != 0:
                is_padding = value == ""
            elif group not in RESPONSES or op.f in READS:  # the 0 is no answer; a read already has its own
                is_padding = True
            elif op.f in ACKNOWLEDGED or (op.f in REMOVALS and name in padded):
                # These need not return anything.
                is_padding = (op.f, name) not in filled
            else:
                is_padding = False
            if not is_padding:
                column_for(columns, name, len(lines))[place] = value
    return columns


def _filled_and_padded(
    rests: Sequence[Mapping[str, Any]], lines: Sequence[Op]
) -> tuple[set[tuple[str, str]], set[str]]:
    """Return the pairs of operation name and field that hold data, and the fields that only pad some write."""
    # The pairs of operation name and field that hold real data, because some value is not zero or empty.
    filled = set()
    write_shapes = set()  # the pairs of operation name and set of fields that successful writes have
    zeros_of_writes = set()  # the pairs of operation name and field for which such a write has 0
    for op in lines:
        if op.type != "ok":
            continue
        is_write = op.f in WRITES
        if is_write:
            write_shapes.add((op.f, frozenset(rests[op.index])))
        for name, value in rests[op.index].items():
            if value:
                filled.add((op.f, name))
            elif is_write and value == 0:
                zeros_of_writes.add((op.f, name))
    # Go pads all operations or none, so a response field that some lack holds results, even if those are all 0.
    present = {(f, name) for f, names in write_shapes for name in names}
    for f, name in present:
        if any(other_f == f and name not in names for other_f, names in write_shapes):
            filled.add((f, name))
    # A field that is 0 in every write shows that the 0 of a removal may be padding too.
    padded = {name for _f, name in zeros_of_writes - filled}
    return filled, padded


def _take(fields: dict[str, Any], paths: Sequence[str]) -> Any:
    """Remove the first of these fields that is there, and return its value."""
    for path in paths:
        if path in fields:
            return fields.pop(path)
    return None


def _is_read(fields: Mapping[str, Any]) -> bool:
    f = first_of(fields, _F_PATHS)
    return f == 0 or field_of(f) in READS


def _take_span(fields: dict[str, Any], written: set[str], where: Position, notes: dict[str, None]) -> Span:
    """Build the operation of a record for a built-in model, and remove the fields that this uses."""
    f = _take_f(fields, where, notes)
    key = _take(fields, _KEY_PATHS)
    revision = None
    if type(fields.get("revision")) is int:
        revision = fields.pop("revision")
    # `_take_outcome` removes the status, so look at it first.
    is_refused = fields.get("success") is False
    states_failure = _states_failure(fields)
    kind, error = _take_outcome(fields, where)

    if f in READS:
        answers = [
            path for path in _ANSWER_PATHS if path in fields and not _is_outcome(path, fields[path], written)
        ]
        result = _take(fields, answers)
        # "Not found" is an answer, unless the status says that the read failed.
        if outcome_of(error) == "absent" and not states_failure:
            notes.setdefault(_ABSENT_NOTE)
            return Span(f, key, revision=revision)
        return Span(f, key, None, result, kind, error, revision)

    argument = _take(fields, _ARGUMENT_PATHS)
    if f == "cas":
        # Build the pair [old, new] from separate fields.
        if not isinstance(argument, list):
            new = _take(fields, _NEW_PATHS)
            if new is not None:
                argument = [_take(fields, _OLD_PATHS), new]
            elif argument is None or any(path in fields for path in _OLD_PATHS):
                # Without a field for the new value, the argument is that value.
                argument = [_take(fields, _OLD_PATHS), argument]
        # The cas found another value if it has "success: false" without an error, or if its error says so.
        if is_refused and error is None:
            return Span(f, key, argument, None, "fail", "mismatch")
        if kind == "info" and not states_failure and outcome_of(error) == "mismatch":
            notes.setdefault(_MISMATCH_NOTE)
            return Span(f, key, argument, None, "fail", "mismatch")
    # The completion of an update repeats its argument.
    return Span(f, key, argument, argument, kind, error, revision)


def _recorded_span(values: recorded.Values, fields: dict[str, Any], where: Position) -> Span:
    """Add the outcome to an operation for a user-defined model. The fields that it uses are removed."""
    revision = fields.pop("revision") if type(fields.get("revision")) is int else None
    is_refused, states_failure = fields.get("success") is False, _states_failure(fields)
    kind, error = _take_outcome(fields, where)
    # "Not found" on an operation without an argument is a successful read of null.
    if outcome_of(error) == "absent" and not states_failure and values.argument in (None, ""):
        return Span(values.f, values.key, values.argument, revision=revision)
    if (error is None and is_refused) or (
        kind == "info" and not states_failure and outcome_of(error) == "mismatch"
    ):
        if values.f == "cas":
            return Span(values.f, values.key, values.argument, result=False, revision=revision)
        kind, error = "fail", "mismatch"
    return Span(*values, kind, error, revision)


def _take_f(fields: dict[str, Any], where: Position, notes: dict[str, None]) -> str:
    f = None
    for path in _F_PATHS:
        if path in fields:
            f = fields.pop(path)
            break
    if f is None and field_of(fields.get("type")) not in OUTCOMES:
        path, f = "type", fields.pop("type", None)
    if type(f) is int and 0 <= f < len(CODES):
        notes.setdefault(NUMBERED)
        f = CODES[f]
    if not isinstance(f, str):
        given = (
            ""
            if f is None
            else f" ({show(freeze(f), 60)}; name it with --field f={path}:{show(freeze(f), 20)}=put,...)"
        )
        raise HistoryError(
            f"{where} does not name its operation{given}: give f, or Input with Op, Key and Value "
            "(Go writes only fields whose names begin with a capital)"
        )
    return usual_name(f)


def _is_outcome(path: str, value: Any, written: set[str]) -> bool:
    """Whether a field such as ``result`` holds a word for how the read ended, rather than its answer."""
    return leaf(path) in RESULT_NAMES and outcome_of(value) is not None and value not in written


def _take_outcome(fields: dict[str, Any], where: Position) -> tuple[OpType, str | None]:
    """Remove and return the outcome and the error. Without a status, an error makes the outcome unknown."""
    state = _take_status(fields, where)
    errors = [
        fields.pop(path) for path in _ERROR_PATHS if path in fields and _may_be_error(path, fields[path])
    ]
    error = next(
        (value for value in errors if value not in ("", False, 0) and outcome_of(value) != "ok"), None
    )
    error_text = None if error is None else str(error)
    if state in OUTCOMES and state not in _VAGUE_FAILURES:
        return OUTCOMES[state], error_text
    if state in {"absent", "mismatch"}:
        return "info", "not_found" if state == "absent" else state
    return ("info" if error_text is not None else OUTCOMES.get(state, "ok")), error_text


def _states_failure(fields: Mapping[str, Any]) -> bool:
    """Whether a status says ``fail`` or ``info`` explicitly, so that the text of the error cannot override it."""
    states = {field_of(fields[name]) for name in STATUS_FIELDS if name in fields} - {
        "error",
        "exception",
        "false",
    }
    return any(OUTCOMES.get(state) in {"fail", "info"} for state in states)


def _may_be_error(path: str, value: Any) -> bool:
    """Whether the value may be an error. A number in ``timeout`` is the client's time limit, unless it is 0 or 1."""
    return leaf(path) != "timeout" or not isinstance(value, int | float) or value in (0, 1)


def _take_status(fields: dict[str, Any], where: Position) -> str:
    """Remove the status, and return it as one of `OUTCOMES`, ``absent``, ``mismatch``, or empty.

    Raises:
        HistoryError: the status is not a known outcome.
    """
    for name in STATUS_FIELDS:
        status = fields.get(name)
        if status is None:
            continue
        word = field_of(str(status))
        if name == "success":
            word = {"1": "true", "0": "false"}.get(word, word)
        if word.isdecimal() and word[:1] == "2" and len(word) == 3:  # of HTTP
            word = "ok"
        state = word if word in OUTCOMES else outcome_of(word)
        if state is not None:
            del fields[name]
            return state
        if word and name != "type":  # `type` may name the operation instead
            raise HistoryError(
                f"{where} has the {name} {show(freeze(status), 40)}, which is not a known outcome: write ok, fail "
                "(it definitely had no effect) or info (unknown), or say which it is: "
                f"{field_options([f'outcome={name}:{word}=info'])}"
            )
    return ""


def ordered_events(
    clients: Sequence[Any],
    spans: Sequence[Span],
    calls: Sequence[int],
    returns: Sequence[int | None],
) -> list[Op]:
    """Return the invocations and completions in the order of their times."""
    events, times, processes = scheduled_events(
        clients, calls, returns, [span.kind == "info" for span in spans]
    )
    lines = []
    for event, time in zip(events, times, strict=True):
        place, is_completion = divmod(event, 2)
        span = spans[place] if returns[place] is not None else spans[place]._replace(kind="info")
        make = span.completion if is_completion else span.invocation
        lines.append(make(place, time, processes[place]))
    return lines


def scheduled_events(
    clients: Iterable[Hashable],
    calls: Sequence[int],
    returns: Sequence[int | None],
    are_indeterminate: Sequence[bool],
) -> tuple[Column, Sequence[int], list[int]]:
    """Return the events in order, their times, and the process of each operation.

    An event is encoded as twice its operation's position, plus 1 for a completion.
    """
    known = [*calls, *(ret for ret in returns if ret is not None)]
    # The kernel gets indexes of the clients, and ranks of the times if those do not fit into 64 bits.
    times = sorted(set(known)) if min(known) <= -NO_RETURN or max(known) >= NO_RETURN else None
    if times is not None:
        ranks: dict[int | None, int] = {time: rank for rank, time in enumerate(times)}
        calls, returns = list(map(ranks.__getitem__, calls)), list(map(ranks.get, returns))
    schedule = Schedule(
        array("q", calls),
        array("q", [NO_RETURN if ret is None else ret for ret in returns]),
        array("q", are_indeterminate),
    )
    processes = assign_processes(schedule, *index_clients(clients))
    return (
        schedule.events,
        schedule.times if times is None else list(map(times.__getitem__, schedule.times)),
        list(map(processes.__getitem__, schedule.process)),
    )


def index_clients(clients: Iterable[Hashable]) -> tuple[Column, list[Hashable]]:
    """Return the index of each client among the distinct ones, and those."""
    indexes: dict[Hashable, int] = {}
    return array("q", (indexes.setdefault(client, len(indexes)) for client in clients)), list(indexes)


def assign_processes(schedule: Schedule, indexes: Column, clients: Sequence[Any]) -> list[int]:
    """Run the schedule, and return the number that each of its processes has in the history."""
    numbers = [client if type(client) is int else -1 for client in clients]
    kinds = (
        NAMELESS_CLIENT if client is None else NUMBERED_CLIENT if number >= 0 else NAMED_CLIENT
        for client, number in zip(clients, numbers, strict=True)
    )
    schedule.assign(indexes, array("q", kinds))
    # The further processes get numbers above those of all clients.
    first_free = max(-1, *numbers) + 1
    return [*numbers, *range(first_free, first_free + schedule.process_count - len(clients))]


def has_statuses(rows: Sequence[Mapping[str, Any]]) -> bool:
    """Whether the records state their outcomes, rather than only having an error or none."""
    return any(field_of(str(row[name])) in OUTCOMES for row in rows for name in STATUS_FIELDS if name in row)


def recorded_client(row: Mapping[str, Any]) -> Any:
    """Return the value of the field that names the client."""
    return first_of(row, CLIENTS)


def client_of(value: Any) -> Hashable:
    """Return the canonical form of a client's name."""
    if type(value) is int:
        return value
    return process_of(value) if isinstance(value, float | str) else freeze(value)
