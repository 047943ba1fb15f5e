"""Reads a history from the records of a file: once, and without a guess.

    records -> operations -> layout -> entries -> events in order -> history
                                |         |             |
                                `---------+-------------+--> questions

Rules
    1. A field gets its role from an option, or else from its name (`checkers.interpret.layout`).
    2. Annotations are ignored, and so is an unknown field that is the same on every line and no parameter. Any other
       is a question, except in the formats of Jepsen, whose tools ignore them (`checkers.interpret.unknown_fields`).
       The question proposes a field for each role that is missing (`checkers.interpret.proposal`).
    3. The word of an outcome must be known or declared (`checkers.interpret.outcomes`).
    4. Events are ordered by their indexes or lines (`checkers.interpret.order`), and whole operations by their times.
    5. All questions come in one message, before any check.

Two things stay assumed: a usual name has its usual meaning, and all times come from one clock.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from msgspec import structs

from splitbrain.checkers.compiled import events
from splitbrain.checkers.compiled.arrays import Column, count_of, counting, take
from splitbrain.checkers.compiled.span_order import NO_RETURN
from splitbrain.checkers.formats.parsed import NO_HEADER, Parsed
from splitbrain.checkers.history import History, HistoryError, Op
from splitbrain.checkers.history.assumptions import (
    CONVERT_ADVICE,
    Assumption,
    assume_option,
    on_annotation,
)
from splitbrain.checkers.history.origin import Locator, OpenCell, Origin
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret import etcd
from splitbrain.checkers.interpret.bounds import ask_about_end
from splitbrain.checkers.interpret.clients import number_clients, process_of
from splitbrain.checkers.interpret.conventions import apply_conventions, fill_in_omissions
from splitbrain.checkers.interpret.entries import Entries
from splitbrain.checkers.interpret.event_lists import as_operations
from splitbrain.checkers.interpret.habits import Entry
from splitbrain.checkers.interpret.layout import Cells, Layout, Row, cells_of
from splitbrain.checkers.interpret.meanings import with_stated_meanings
from splitbrain.checkers.interpret.names import REQUESTS, RESPONSES, field_of, role_of
from splitbrain.checkers.interpret.nans import STORED_NANS, keep_doubtful, replaced, set_aside, with_nans
from splitbrain.checkers.interpret.omissions import NO_PROCESS, is_client
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.order import (
    ORDERS,
    EventOrder,
    ask_about_equal_times,
    ask_about_index,
    ask_about_units,
)
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.records import Placement, Record, Records
from splitbrain.checkers.interpret.shorthands import Shorthands
from splitbrain.checkers.interpret.sifting import (
    declared_markers,
    doubtful_strays,
    list_of_operations,
    question_on_strays,
    questions_on_envelope,
    strays,
)
from splitbrain.checkers.interpret.span_times import span_times, time_columns
from splitbrain.checkers.interpret.spans import client_of, index_clients, span_events
from splitbrain.checkers.interpret.statement_cells import ask_about_statement_fields, statement_cells
from splitbrain.checkers.interpret.times import is_blank
from splitbrain.checkers.interpret.unexplained import (
    ask_about_conditions,
    ask_about_missing_values,
    ask_about_results,
    doubts_on_increments,
)
from splitbrain.checkers.interpret.unknown_fields import UnknownFields, unknown_fields
from splitbrain.checkers.interpret.words import event_type
from splitbrain.checkers.verdict.words import counted

JEPSEN_FORMATS = ("edn", "jepsen-log")
#: The roles of the fields of splitbrain's own events.
EVENT_ROLES = frozenset(
    {"process", "type", "f", "key", "value", "error", "node", "revision", "final", "index", "time"}
)
_INITIAL_NAMES = ("init", "init_value", "initial_value")
_JEPSEN_FIELDS = frozenset({"index", "time", "type", "process", "f"})


class _LaidOut(NamedTuple):
    """The operations of a file with the roles of their fields. `cells` are those of each shape of `records`."""

    records: Records
    cells: list[Cells]
    layout: Layout
    unknown: UnknownFields


class Reading:
    """The reading of one file. `parsed` gives its format and header; `order` and `options` are the user's.

    Attributes:
        is_native: whether the file has splitbrain's header.
        is_jepsen: whether it is in one of Jepsen's formats.

    Raises:
        HistoryError: the order is unknown, or the header declares what it cannot.
    """

    def __init__(self, parsed: Parsed, source: str, order: str, options: FieldMapping) -> None:
        if order not in ORDERS:
            raise HistoryError(f"{source}: unknown order {order!r}: use one of {', '.join(ORDERS)}")
        self.parsed, self.source, self.order = parsed, source, order
        header = parsed.header
        self.mapping = options.with_header(header.fields, source)
        self.is_native, self.is_jepsen = header is not NO_HEADER, parsed.format in JEPSEN_FORMATS
        #: The questions that do not depend on the roles of fields.
        self._file_questions = list(parsed.questions)
        self._begin_questions()
        self.initial = header.initial
        self.notes: list[str] = []
        if parsed.comment_count:
            self.notes.append(f"the check skipped {counted(parsed.comment_count, 'line')} of comments")
        self.assumptions = [Assumption(f'the field "{name}" of the header') for name in header.others]
        self.unread_fields: set[str] = set()
        self.origin = Origin()
        self.is_timed = False
        self.names_processes = True
        #: Whether the events stay as a run has recorded them, for the user's code. The judge interprets them.
        self.is_as_recorded = self.is_native
        if self.mapping != options.extended(header.fields):
            self.notes.append(
                "a declared assumption overrides what the header declares about errors or results"
            )

    def _begin_questions(self) -> None:
        """Forget the questions that the fields have raised so far."""
        self.questions = Questions(self.source)
        for question in self._file_questions:
            self.questions.ask(question, question)
        self.shorthands = Shorthands(self.mapping, self.questions)

    def read_parsed(self) -> History:
        """Return the history of the records that a parser has returned.

        Raises:
            AmbiguousHistoryError: the file raises questions.
            HistoryError: it is malformed.
        """
        name = list_of_operations(self.parsed.records, self.mapping, self.source)
        if name is not None:
            self._use_envelope(self.parsed.records[0], name)
            self.parsed = self.parsed.inside(name)
        if not self.parsed.records:
            return self.history([], lambda _index, _type: None)
        return self.read(Records(self.parsed))

    def skip_lines(self, count: int, suspect: int | None = None) -> None:
        """Report the lines of a log that have no event. `suspect` is the number of one that looks like an event."""
        if not count or "lines" in self.mapping.ignored:
            return
        option = assume_option("lines")
        self.assumptions.append(Assumption(f"{counted(count, 'log line')} with no operation", remedy=option))
        if suspect is not None:
            self.questions.ask(
                "lines",
                f"line {suspect}, which looks like an operation, could change the verdict: write it as "
                "PROCESS :type :f value with a number for the process, after the same logger as the other "
                f"operations, or give {option}",
            )

    def _use_envelope(self, envelope: Record, name_of_list: Any) -> None:
        """Use the initial value of a file that is one map around its operations, and report its other fields."""
        questions = questions_on_envelope(envelope, name_of_list, self.mapping, self.source)
        for raw_name, value in envelope.items():
            name = field_of(raw_name)
            # An "init" that is a flag, a text or a map may rather describe how the test was set up.
            is_initial = name == "initial" or (name in _INITIAL_NAMES and type(value) is int)
            if is_initial and self.initial is None and name not in self.mapping.ignored:
                self.initial = replaced(value, None)
            elif name in self.mapping.ignored or raw_name == name_of_list:
                continue
            elif name in questions:
                self._file_questions.append(questions[name])
            elif isinstance(value, list) and value:
                self.assumptions.append(
                    Assumption(f"{counted(len(value), 'entry', 'entries')} of the list {name}")
                )
            else:
                self.assumptions.append(Assumption(f"the top-level field {name}"))
        self._begin_questions()

    def read(self, records: Records) -> History:
        """Return the history of the records."""
        request = next(
            (value for name, value in records.shapes[0].items() if field_of(name) == "input"), None
        )
        if self.mapping.terms is None and etcd.is_request(request):
            records.need_each_record()
            located = (
                etcd.Located(record, records.where(place)) for place, record in enumerate(records.shapes)
            )
            return etcd.read_report(located, (), self.source, self.mapping.ignored)
        records, cells, layout, unknown = self._with_roles(records)
        self.is_as_recorded &= layout.roles() <= EVENT_ROLES and not self.mapping.sources
        self.unread_fields |= unknown.ignored
        for path, shape in unknown.bounds.items():
            ask_about_end(self.questions, path, records.where(shape))
        try:
            entries = Entries(
                records, cells, layout, self.shorthands, is_jepsen=self.is_native or self.is_jepsen
            )
            found = entries.as_recorded() if self.is_as_recorded else entries.interpreted()
            rows = [shape.row for shape in entries.shapes]
            read = self._read_spans if layout.is_whole else self._read_events
            lines, locator = read(records, rows, found, layout)
        except HistoryError as error:
            self.questions.raise_any()  # an answer may fix the error too
            raise type(error)(f"{error}; {CONVERT_ADVICE}") from None
        if layout.has("f") and not layout.sources("f")[0].words:
            self.origin = replace(self.origin, name_field=layout.path("f"))
        for role in filter(layout.has, ("value", "result")):
            self.origin = replace(self.origin, result_field=layout.path(role))
        if layout.has("result"):
            empty = (entry for entry, row in zip(found, rows, strict=True) if row.get("result") is None)
            fs = frozenset(entry.f for entry in empty if entry.type == "ok")
            self.origin = replace(self.origin, fs_without_result=fs)
        history = self.history(lines, locator, is_final=False)
        unexplained = {entry.f for entry in found if entry.is_unexplained}
        if unexplained and not self.questions.are_open:
            ask_about_results(history, unexplained, layout.path("result"), self.questions)
        if self.mapping.terms is None:
            answering = {
                entry.f for entry, row in zip(found, rows, strict=True) if type(row.get("result")) is int
            }
            history.assumptions += tuple(doubts_on_increments(history, answering))
        if layout.has("if_match"):
            records.need_each_record()
            ask_about_conditions(rows, found, layout.path("if_match"), self.questions)
        self.questions.raise_any()
        return history

    def _with_roles(self, records: Records) -> _LaidOut:
        """Give the fields their roles. If some need a question, ask it, and go on as if its proposal were right.

        So the questions that would follow the answer come in the same message (rule 5).
        """
        options = self.mapping
        laid_out = self._lay_out(records)
        layout, leftovers = laid_out.layout, laid_out.unknown.leftovers
        lacks_names = not layout.has("f") and options.terms is None
        lacks_roles = lacks_names or not (layout.is_whole or layout.has_invocations)
        if self.is_jepsen or not (leftovers or (lacks_roles and not self.is_native)):
            return laid_out
        records.need_each_record()
        from splitbrain.checkers.interpret.field_question import question_on_fields  # noqa: PLC0415 - only for a question
        from splitbrain.checkers.interpret.proposal import RECORDS_MAX, Proposal  # noqa: PLC0415

        proposal = Proposal(laid_out.cells, layout, leftovers, self.mapping)
        if not proposal.is_complete:
            return self._expect_no_leftovers(laid_out)
        if not proposal.options and not leftovers:
            return laid_out

        self.mapping = options.extended(proposal.options)
        self._begin_questions()
        laid_out = self._lay_out(records)
        cells = laid_out.cells[:RECORDS_MAX]
        question = question_on_fields(cells, laid_out.layout, proposal, laid_out.unknown.leftovers)
        self.questions.ask_first("fields", question)
        return laid_out

    def _expect_no_leftovers(self, laid_out: _LaidOut) -> _LaidOut:
        """Refuse a file that lacks a role for which no field fits. Ignoring its other fields would not help."""
        if not laid_out.unknown.leftovers:
            return laid_out  # its first record gets the error
        layout = laid_out.layout
        if layout.has("f") or (layout.has("type") and not layout.has_invocations):
            lack, options = "the start and the end of an operation", "--field call=FIELD --field return=FIELD"
        else:
            lack, options = "the name of an operation", "--field f=FIELD"
        raise HistoryError(
            f"{self.source}: no field is known to hold {lack}, and none looks so: give {options}; {CONVERT_ADVICE}"
        )

    def _lay_out(self, records: Records) -> _LaidOut:
        """Leave out the rows that are no operations, join calls with their returns, and apply the options."""
        records = self._without_strays(records)
        records, self.mapping = as_operations(records, self.mapping, self.source)
        self.shorthands.mapping = self.mapping
        whole_groups = self._whole_groups(records.shapes)
        cells = [cells_of(shape, self.mapping, self.source, whole_groups) for shape in records.shapes]
        self.is_jepsen |= self.parsed.format == "json" and cells[0].keys() >= _JEPSEN_FIELDS  # its export
        layout = self._layout(cells)
        if self.parsed.may_have_nans:
            keep_doubtful(cells, layout, self.mapping.ignored)
            layout = self._layout(cells)  # without the fields that had only NaN
        self.is_jepsen &= not layout.is_whole
        return _LaidOut(
            records, cells, layout, unknown_fields(records, cells, layout, is_exempt=self.is_jepsen)
        )

    def _without_strays(self, records: Records) -> Records:
        """Skip and count the rows for faults and phases, and ask about other rows that are no operations."""
        declared = declared_markers(records.shapes, self.mapping, self.source)
        found = {}
        if (
            not self.is_native and self.mapping.terms is None
        ):  # a user's model may have operations of any name
            found = strays(records.shapes, self.mapping, self.source)
        places = declared | found.keys()
        if not places or len(places) == len(records.shapes):
            return records
        records.need_each_record()
        doubtful = doubtful_strays({place: found[place] for place in sorted(places - declared)}, self.mapping)
        rows, first = counted(len(places), "row"), records.where(min(places))
        if "lines" in self.mapping.ignored:
            self.notes.append(f"the check skipped {rows} with no operation (from {first} on)")
        elif doubtful:
            self.questions.ask("strays", question_on_strays(doubtful, self.mapping, records.where))
        else:
            subject = f"{rows} of faults or phases (from {first} on)"
            self.assumptions.append(Assumption(subject, remedy=assume_option("lines")))
        return Records(records.parsed.without(places))

    def _whole_groups(self, shapes: Sequence[Record]) -> tuple[str, ...]:
        """Return the fields whose maps are values, and no requests or responses with further fields."""
        groups = (*REQUESTS, *RESPONSES)
        maps = [
            (field_of(name), value)
            for shape in shapes
            for name, value in shape.items()
            if isinstance(value, dict)
        ]
        # If the file stores maps, one that a read returns is such a map, and no response around a value.
        stores_maps = any(role_of(name) in ("value", "argument") and name not in groups for name, _ in maps)
        roles = {role_of(field_of(member)) for name, value in maps if name in groups for member in value}
        is_wrapped = bool(roles) and ("value" in roles or None not in roles)
        translation = "the fields of each input and output in their roles"
        if self.mapping.terms is not None:
            return () if is_wrapped and not stores_maps and self.shorthands.allow(translation) else groups
        if is_wrapped:
            self.shorthands.allow(translation)
        return tuple(name for name in groups if name not in ("input", "output")) if stores_maps else ()

    def _layout(self, cells: Sequence[Cells]) -> Layout:
        paths = dict.fromkeys(path for one in cells for path, cell in one.items() if cell is not None)
        present = {path for one in cells for path in one}
        for source in self.mapping.sources:
            # A field whose absence was given a meaning may be absent everywhere.
            if source.path not in present and "null" not in source.words:
                raise HistoryError(
                    f"{self.source}: --field {source.role} names the field {source.path!r}, but no record has that "
                    f"field; the fields in the file are {', '.join(list(paths)[:20])}"
                )
        # A field for the return counts even if no operation has returned, and one for values if all are null.
        paths |= dict.fromkeys(
            sorted(path for path in present if role_of(path) in ("return", "value", "result"))
        )
        has_invocations = self._has_invocations(cells)
        has_fixed_names = has_invocations and (self.is_native or self.is_jepsen)
        return Layout(
            paths,
            self.mapping,
            self.questions,
            has_invocations=has_invocations,
            has_fixed_names=has_fixed_names,
        )

    def _has_invocations(self, cells: Sequence[Cells]) -> bool:
        """Whether some record is an invocation, by the field that an option names, or else by the usual ones."""
        declared = [source for source in self.mapping.sources if source.role == "type"]
        if declared:
            types = (declared[0].translate(one.get(declared[0].path)) for one in cells)
        else:
            types = (one.get("type", one.get("event")) for one in cells)
        return "invoke" in map(event_type, types)

    def _read_spans(
        self, records: Records, rows: Sequence[Row], entries: Sequence[Entry], layout: Layout
    ) -> tuple[Sequence[Op], Locator]:
        numbers, names = records.numbered([row.get("process") for row in rows])
        indexes, clients = index_clients(map(client_of, names))
        indexes = take(indexes, numbers)
        self.is_timed, self.names_processes = True, clients != [None]
        calls, returns = span_times(
            records, rows, layout, indexes if self.names_processes else None, self.questions
        )
        if self.order == "auto":
            if len(calls) > 1 and count_of(calls, calls[0]) == count_of(returns, calls[0]) == len(calls):
                ask_about_equal_times(self.questions, "--order time if all operations are concurrent")
            ask_about_units(calls, self.questions)

        spans = []
        for shape, (row, entry) in enumerate(zip(rows, entries, strict=True)):
            completion = self._event(entry, row, 0, records, shape)
            invocation = Op(0, 0, 0, "invoke", entry.f, entry.key, entry.argument, None, completion.node)
            spans.append((structs.replace(invocation, final=completion.final), completion))
        self.origin = Origin(has_whole_operations=True)
        self._keep_cells(records, rows, entries, layout, range(len(rows)))
        lines = span_events(records, spans, (calls, returns), (indexes, clients))
        where = records.parsed.where  # the locator must not keep the records
        return lines, lambda index, _type: where(index)

    def _read_events(
        self, records: Records, rows: Sequence[Row], entries: Sequence[Entry], layout: Layout
    ) -> tuple[Sequence[Op], Locator]:
        templates: Sequence[Op] = [
            self._event(entry, row, _process(row), records, shape)
            for shape, (row, entry) in enumerate(zip(rows, entries, strict=True))
        ]
        if not all(isinstance(row.get("process"), int | str | None) for row in rows):
            records.need_each_record()
        processes = _numbers(records, templates)
        templates, notes, assumptions = number_clients(templates, self.mapping.ignored, max(processes) + 1)
        self.notes += notes
        self.assumptions += assumptions
        if notes:
            processes = _numbers(records, templates)

        indexes = [row.get("index") for row in rows]
        lacks_index = any(map(is_blank, indexes))
        if lacks_index and layout.has("index") and records.repeats(indexes):
            ask_about_index(self.questions)
        ordering = EventOrder(
            index=None if lacks_index else self._integers(records, indexes, "index"),
            time=self._event_times(records, rows, templates, layout),
            process=processes,
            label=take(array("q", map(_label, templates)), records.shape_of),
            has_own_clock=layout.has("time") and layout.path("time") == "time_ns",
            is_jepsen=self.is_jepsen,
            questions=self.questions,
        )
        index, time, locator = self.settle(ordering)
        self._keep_cells(records, rows, entries, layout, index)
        columns = counting(0, len(index)), records.shape_of, index, time, ordering.process
        if ordering.places is not None:
            columns = tuple(take(column, ordering.places) for column in columns)  # type: ignore[assignment]
        return records.events(templates, Placement(*columns)), locator

    def settle(self, ordering: EventOrder) -> tuple[Column, Column, Locator]:
        """Decide the order of events. Return their indexes and times by place, and a function that finds one."""
        ordering.settle(self.order)
        self.notes += ordering.notes
        self.assumptions += ordering.assumptions
        self.is_timed = ordering.is_timed
        indexes, times, where = ordering.index, ordering.time, self.parsed.where
        assert indexes is not None and times is not None, "they are settled"  # noqa: PT018
        return indexes, times, lambda index, _type: where(indexes.index(index)) if index in indexes else None

    def _event(self, entry: Entry, row: Row, process: int | str, records: Records, shape: int) -> Op:
        """Return the event of an entry, or the completion of a whole one, without its index and time."""
        node, revision = row.get("node"), row.get("revision")
        if revision is not None and type(revision) is not int:
            revision = self._integer(revision, "revision", records, shape)
        return Op(
            0, 0, process, entry.type, entry.f, entry.key,
            entry.argument if entry.type == "invoke" else entry.result,
            entry.error, None if node is None else str(node).strip(" \t").removeprefix(":"), revision,
            row.get("final") is True,
        )  # fmt: skip

    def _integer(self, value: Any, name: str, records: Records, shape: int) -> int:
        """Parse an integer, which may be written as spreadsheets export it: ``1.0``, ``"1"``."""
        if type(value) is not int:
            records.need_each_record()
        number = process_of(value.strip() if isinstance(value, str) else value)
        if isinstance(number, str) and number.removeprefix("-").isdecimal():
            number = int(number)
        if not isinstance(number, int) or abs(number) >> 63:
            raise HistoryError(
                f"{self.source}: {records.where(shape)} has the {name} {show(freeze(value), 40)}: give an integer"
                + " of at most 18 digits" * isinstance(number, int)
            )
        return number

    def _integers(self, records: Records, by_shape: Sequence[Any], name: str) -> Column:
        return records.integers(
            [self._integer(value, name, records, shape) for shape, value in enumerate(by_shape)]
        )

    def _event_times(
        self, records: Records, rows: Sequence[Row], templates: Sequence[Op], layout: Layout
    ) -> Column | None:
        """Return the time of each event; None if the file has none, or if they are not needed and cannot be read."""
        if not layout.has("time"):
            return None
        source = layout.sources("time")[0]
        try:
            (times,) = time_columns(records, [[row.get("time") for row in rows]], source.unit, self.source)
        except HistoryError as error:
            if self.order in ("lines", "index") or (self.order == "auto" and layout.has("index")):
                return None
            raise HistoryError(
                f"{error}, or use --order lines if the lines are already in event order"
            ) from None
        missing = count_of(times, NO_RETURN)
        if not missing or missing == len(times):
            return None if missing else times

        gaps = [place for place, time in enumerate(times) if time == NO_RETURN]
        of_clients = [place for place in gaps if is_client(templates[records.shape_of[place]])]
        if source.path == "time_ns" or (of_clients and self.order == "time"):
            raise HistoryError(
                f"{self.source}: {source.path} is missing on {missing} of {len(times)} lines (first on "
                f"{records.parsed.where(gaps[0])}); give it on all lines or on none"
            )
        # An event without a time gets that of the line before it, so that it contradicts nothing.
        first = next(time for time in times if time != NO_RETURN)
        for place in gaps:
            times[place] = times[place - 1] if place else first
        return times

    def keep_open_cell(self, layout: Layout, last_index: int) -> None:
        """Tell the judge of a last value that may be cut, unless its field is ignored."""
        if self.parsed.open_cell is not None:
            path, text = self.parsed.open_cell
            if (role := layout.role_of(path)) is not None:
                self.origin = replace(self.origin, open_cell=OpenCell(last_index, role, text))

    def _keep_cells(
        self,
        records: Records,
        rows: Sequence[Row],
        entries: Sequence[Entry],
        layout: Layout,
        indexes: Sequence[int],
    ) -> None:
        """Keep what the judge needs beside the events: the cells of statements, and one that may be cut."""
        self.keep_open_cell(layout, len(records.shape_of) - 1 if layout.is_whole else indexes[-1])
        found = statement_cells(records, rows, entries, layout, indexes, self.mapping, self.questions)
        if found is not None:
            self.origin = replace(self.origin, statement_cells=found[0], statement_field=found[1])
        elif not self.is_jepsen:
            ask_about_statement_fields(records, rows, entries, layout, self.questions)

    def history(self, lines: Sequence[Op], locator: Locator, *, is_final: bool = True) -> History:
        """Return the history of the ordered events. With `is_final`, raise the questions so far."""
        parsed = self.parsed
        history = History(
            lines,
            source=self.source,
            timed=self.is_timed,
            bare_mismatch=parsed.format in JEPSEN_FORMATS,
            model=parsed.header.model,
            initial=self.initial,
            checkers=parsed.header.checkers,
            format=parsed.format,
            notes=(*self.notes, *filter(None, [parsed.truncation])),
            truncated=bool(parsed.truncation),
        )
        history.is_parsed, history.fields, history.ignored = True, parsed.header.fields, self.mapping.ignored
        history.names_processes = self.names_processes
        history.assumptions = (*self.assumptions, *map(on_annotation, sorted(self.unread_fields)))
        history.origin = replace(self.origin, locator=locator)
        if not self.questions.are_open:
            fill_in_omissions(history)
        if not self.is_as_recorded:
            apply_conventions(history, self.shorthands)
        if self.mapping.terms is None and not self.is_as_recorded:
            ask_about_missing_values(history, self.questions)
        if parsed.may_have_nans:
            set_aside(history)
            if STORED_NANS in self.mapping.ignored:
                history.lines = with_nans(history)
        history.lines = with_stated_meanings(history.lines, self.mapping)
        if is_final:
            self.questions.raise_any()
        return history


def _process(row: Row) -> int | str:
    """Return the process of an event. A number that fits no column counts as a name."""
    process = NO_PROCESS if row.get("process") is None else process_of(row["process"])
    return str(process) if type(process) is int and abs(process) >> 63 else process


def _numbers(records: Records, templates: Iterable[Op]) -> Column:
    """Return the process of each record; -1 if it has no number."""
    return records.integers([op.process if type(op.process) is int else -1 for op in templates])


def _label(op: Op) -> int:
    if type(op.process) is not int:
        return events.NOTE
    return events.INVOKE if op.type == "invoke" else events.OK
