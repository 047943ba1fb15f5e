"""The result of a format's reader, and the steps that turn it into a history for every format."""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Self

import msgspec

from splitbrain.checkers.formats.positions import Where, locate
from splitbrain.checkers.history import (
    READS,
    CheckerCall,
    History,
    HistoryError,
    ModelTerms,
    Op,
    collector_paused,
    is_transaction,
)
from splitbrain.checkers.history.assumptions import Assumption, field_options
from splitbrain.checkers.history.calls import Call, calls_of
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.history.origin import NO_FACTS, Locator, Origin
from splitbrain.checkers.history.summaries import distinct_values
from splitbrain.checkers.history.values import same
from splitbrain.checkers.interpret.clients import number_clients
from splitbrain.checkers.interpret.conditional_writes import as_cas, may_have_conditions
from splitbrain.checkers.interpret.fields import NO_MAPPING, RESERVED, FieldMapping, mapping_of, word
from splitbrain.checkers.interpret.fields.errors import (
    assumptions_on_errors,
    assumptions_on_sentinels,
    may_have_sentinels,
    with_stated_meanings,
)
from splitbrain.checkers.interpret.fields.extras import Interpretation, interpret
from splitbrain.checkers.interpret.fields.field_table import Columns
from splitbrain.checkers.interpret.fields.only_values import assumptions_on_only_values, without_arguments
from splitbrain.checkers.interpret.fields.span_fields import NAMES
from splitbrain.checkers.interpret.fields.unused_fields import Unread
from splitbrain.checkers.interpret.fields.vocabulary import may_hold_answers, outcome_of
from splitbrain.checkers.interpret.keyed_values import KEYED, PAIRS, apart, by_key
from splitbrain.checkers.interpret.order import FileOrder, assumptions_on_times
from splitbrain.checkers.interpret.order.clocks import (
    assumptions_on_pauses,
    skew_in_lines,
    skew_in_logs,
    skew_in_records,
)
from splitbrain.checkers.interpret.order.times import NoTimeError, moments
from splitbrain.checkers.interpret.recorded import UNNAMED, may_have_keys, with_keys
from splitbrain.checkers.interpret.records import complete, is_client, named_txn
from splitbrain.checkers.interpret.statement_tags import Tag, id_field, may_have_statements, tagged
from splitbrain.checkers.interpret.statements import Grouping

#: Processes are left out on all lines of clients or on none, so a sample of this size shows which.
_SAMPLE = 100
#: The fields in which the readers find the name of an operation.
_NAME_FIELDS = (*NAMES, "input.op", "type")
#: Searches an invalid history for assumptions that could explain its violation.
_DoubtFinder = Callable[[History], Iterator[Assumption]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Metadata:
    """The settings that a file states. It `is_native` if it has splitbrain's header."""

    model: str | None = None
    initial: Any = None
    checkers: tuple[CheckerCall, ...] = ()
    fields: tuple[str, ...] = ()
    is_native: bool = False


@dataclass(frozen=True, kw_only=True)
class ParsedOrigin(Origin):
    """An input that was parsed with the options `order` and `mapping`.

    Attributes:
        reading: its events before interpretation; kept only if there is an alternative to try.
        parse: parses the input again, with an order and a mapping.
        parse_run: decodes it as the history of a run.
        needs_text: whether the alternatives need `parse`, because another field may hold the times.
        has_shorthands: whether what a user-defined model handles could change the events.
        conditional: if the input may have conditional writes or statements, its reading and the events made of it.
        cell_finder: implements `doubt_on_counterexample`; None if the check reads all that could matter.
    """

    source: str
    order: str
    mapping: FieldMapping
    doubt_finders: tuple[_DoubtFinder, ...]
    has_shorthands: bool
    needs_text: bool
    reading: Reading | None
    parse: Callable[[str, FieldMapping], History] | None = None
    parse_run: Callable[[], Sequence[Op] | None] | None = None
    conditional: tuple[Reading, Sequence[Op]] | None = None
    cell_finder: Callable[[Collection[int]], Assumption | None] | None = None

    @property
    def is_readable(self) -> bool:
        return self.reading is not None

    def read(self, fields: Sequence[str], order: str = "") -> History:
        assert self.reading is not None, "the input is readable"
        parse = self.parse if self.parse and self.needs_text else partial(self.reading.history, self.source)
        return parse(order or self.order, self.mapping.extended(fields))

    def read_anew(self, fields: Sequence[str], order: str = "") -> History:
        return (
            self.parse(order or self.order, self.mapping.extended(fields))
            if self.parse
            else self.read(fields, order)
        )

    def read_for_model(self, terms: ModelTerms) -> History:
        assert self.parse is not None, "the events depend on the model"
        return self.parse(self.order, mapping_of(self.mapping, terms))

    def with_conditions_as_cas(self, history: History, /) -> History:
        # A copy with other events shares its origin, but no longer stands for the input.
        if self.conditional is None or self.conditional[1] is not history.lines:
            return history
        reading = self.conditional[0]
        if not may_have_conditions(history.client_fs(), reading.extras, self.mapping):
            return history
        lines, extras, note = as_cas(reading.lines, reading.extras, self.mapping, is_whole=reading.is_whole)
        if not note:
            return history
        reading = replace(
            reading, lines=lines, extras=extras, is_complete=False, notes=(*reading.notes, note)
        )
        return self._rewritten(history, reading, lambda other: other.origin.with_conditions_as_cas(other))

    def with_transactions(self, history: History, /) -> History:
        if self.conditional is None or self.conditional[1] is not history.lines:
            return history
        reading = self.conditional[0]
        with collector_paused():
            parts = reading.may_have_statements(self.mapping) and tagged(
                reading.lines, reading.extras, reading.clients, self.mapping
            )
            if not parts:
                return history
            lines, extras, tags = parts
            metadata = replace(reading.metadata, initial=history.initial)  # counts of rows depend on it
            reading = replace(
                reading,
                lines=lines,
                extras=extras,
                tags=tags,
                metadata=metadata,
                is_complete=False,
                regular=False,
            )
            return self._rewritten(history, reading, lambda other: other.origin.with_transactions(other))

    def transaction_field(self) -> str:
        return id_field(self.conditional[0].extras, self.mapping) if self.conditional else ""

    def _rewritten(
        self, history: History, reading: Reading, rewrite: Callable[[History], History]
    ) -> History:
        """Return the history of a changed reading. `rewrite` makes the same change if the input is parsed again."""
        other = reading.history(self.source, self.order, self.mapping)
        parse, initial = self.parse, history.initial
        if parse is not None and isinstance(other.origin, ParsedOrigin):

            def parse_and_rewrite(order: str, mapping: FieldMapping) -> History:
                parsed = parse(order, mapping)
                parsed.initial = initial  # counts of rows depend on it
                return rewrite(parsed)

            other.origin = replace(other.origin, parse=parse_and_rewrite)
        other.initial, other.truncated = history.initial, history.truncated
        other.model, other.checkers = history.model, history.checkers
        other.ignored |= history.ignored
        other.assumptions += self.unread_files
        return other

    def read_renamed(self, names: Mapping[str, str], /) -> tuple[str, History] | None:
        if self.parse is None:
            return None
        words = {word(name): usual for name, usual in names.items()}
        # The new mapping replaces one that the user gave, so it repeats that one's words.
        given = [(source.path, source.words) for source in self.mapping.sources if source.role == "f"]
        for path, earlier in given[-1:] or [(path, {}) for path in _NAME_FIELDS]:
            text = f"f={path}:" + ",".join(f"{name}={usual}" for name, usual in {**earlier, **words}.items())
            with suppress(HistoryError):
                other = self.parse(self.order, self.mapping.extended([text]))
                if other.client_fs().isdisjoint(names):
                    return text, other.origin.with_conditions_as_cas(other)
        return None

    def recorded_events(self) -> Sequence[Op] | None:
        return self.parse_run() if self.parse_run and self.may_be_run else None

    def doubts_on_violation(self, history: History, /) -> list[Assumption]:
        return [doubt for find in self.doubt_finders for doubt in find(history)]

    def doubt_on_counterexample(self, indexes: Collection[int], /) -> Assumption | None:
        return self.cell_finder(indexes) if self.cell_finder else None

    def without_input(self) -> Self:
        return replace(
            super().without_input(),
            reading=None,
            parse=None,
            parse_run=None,
            conditional=None,
            cell_finder=None,
        )


def _with_verb(call: Call, tag: Tag | None) -> Call:
    """Give a write the name that it has in the log, so that an insert is compared only with inserts."""
    if tag is None or call.f != "write":
        return call
    return msgspec.structs.replace(call, f=tag.verb)


def attach_parser(
    history: History,
    parse: Callable[[str, FieldMapping], History],
    parse_run: Callable[[], Sequence[Op] | None] | None = None,
) -> None:
    """Let the origin of a history parse its input again; see `ParsedOrigin`."""
    origin = history.origin
    assert isinstance(origin, ParsedOrigin), "a reading has made the history"
    history.origin = replace(
        origin,
        parse=parse,
        parse_run=parse_run,
        depends_on_model=origin.has_shorthands,
        may_be_run=bool(parse_run),
    )


@dataclass(frozen=True, slots=True)
class Reading:
    """The events of a file, before they are interpreted and ordered.

    Attributes:
        lines: the events; a process may be missing, see `checkers.interpret.records.complete`.
        format: one of `checkers.interpret.files.FORMATS`.
        times: the time of each line as it was written; None if the events already have theirs, or there are none.
        unit: the unit of plain numbers among the times, in nanoseconds; 0 if the file names none.
        where: names the record at a position, for messages.
        timed: whether equal ``time_ns`` are concurrent.
        numbered: whether each line had an index.
        regular: whether the events need no further step: they are complete and in order, and no value holds a key.
        bare_mismatch: whether a cas that fails without an error found another value, as in Jepsen's formats.
        notes: remarks for the user on how the file was read.
        truncated: whether the end of the file is missing.
        metadata: the settings that the file states.
        extras: the fields that are not those of `Op`, for `checkers.interpret.fields.extras`.
        is_whole: whether an invocation and its completion come from one record.
        names_processes: whether the file says which process performed each operation.
        assumptions: the guesses that were made so far, for the judge to test.
        has_statuses: whether the file states the outcomes of operations.
        is_skimmed: whether the file has extra fields whose values were not kept.
        is_complete: whether the lines are `Events` that are complete, with a number for each client.
        is_joined: whether the lines were sorted by time from logs that may have clocks of their own.
        has_split_keys, lacks_start_times: see `Origin`.
        clients: for whole operations, the client of each record.
        tags: if the lines are statements that must be grouped, the tag of each in the order of the file.
        is_renumbered: whether ordering has replaced each index by the line's position in the file.
    """

    lines: Sequence[Op]
    format: str
    times: Sequence[Any] | None = None
    unit: int = 0
    where: Where = "operation {}".format
    timed: bool = False
    numbered: bool = False
    regular: bool = False
    bare_mismatch: bool = False
    notes: tuple[str, ...] = ()
    truncated: bool = False
    metadata: Metadata = Metadata()
    extras: Columns = field(default_factory=dict)
    is_whole: bool = False
    names_processes: bool = True
    assumptions: tuple[Assumption, ...] = ()
    has_statuses: bool = True
    is_skimmed: bool = False
    is_complete: bool = False
    is_joined: bool = False
    has_split_keys: bool = False
    lacks_start_times: bool = False
    clients: Sequence[Hashable] = ()
    tags: Sequence[Tag] = ()
    is_renumbered: bool = False

    def may_have_statements(self, mapping: FieldMapping) -> bool:
        """Whether the events may have to be grouped into transactions."""
        fs = {op.f for op in getattr(self.lines, "samples", self.lines) if op.process != "nemesis"}
        return mapping.terms is None and not self.tags and may_have_statements(fs, self.extras, mapping)

    def history(self, source: str, order: str, mapping: FieldMapping = NO_MAPPING) -> History:
        """Interpret the events: apply extra fields, order them, fill in omissions, and examine their errors."""
        reading = self
        locator = self._locator()
        options = mapping  # the user's own, without those of the header
        mapping = options.with_header(self.metadata.fields, source)
        terms = mapping.terms  # None unless the events are read for a user-defined model

        # Step 1: apply the extra fields, order the events, and complete them.
        if not self.regular:
            reading = self._interpreted(source, mapping)
            if terms is not None:
                reading = replace(reading, lines=list(reading.lines)).with_times()
            reading, locator = reading.ordered(source, order)
            # `as_regular` is the fast path on columns, and `completed` the general one.
            regular = None
            if terms is None:
                regular = reading.as_regular(splits_keys=PAIRS not in mapping.ignored)
            if regular is None:
                reading = reading.completed(source, mapping, locator)
            else:
                reading = regular

        # Step 2: build the history. A record of a whole operation may have one value for its argument and its result.
        lines = reading.lines
        has_only_values = self.is_whole and terms is None
        if has_only_values:
            lines = without_arguments(lines, mapping)
        history = History(
            with_stated_meanings(lines, mapping),
            source=source,
            timed=reading.timed,
            bare_mismatch=self.bare_mismatch,
            model=self.metadata.model,
            initial=self.metadata.initial,
            checkers=self.metadata.checkers,
            format=self.format,
            notes=reading.notes,
            truncated=self.truncated,
        )
        history.is_parsed = self.format != "memory"
        history.fields = self.metadata.fields
        history.ignored = mapping.ignored
        history.assumptions = reading.assumptions
        if mapping != options.extended(self.metadata.fields):
            history.notes += (
                "a declared assumption overrides what the header declares about errors or results",
            )
        history.names_processes = self.names_processes and all(
            op.process != "" for op in self.lines[:_SAMPLE]
        )

        # Step 3: add the assumptions about answers, clocks and order.
        history.assumptions += tuple(self._assumptions_on_answers(history, mapping))
        if has_only_values:
            history.assumptions += tuple(assumptions_on_only_values(history, mapping))
        if reading.is_joined and reading.timed:
            history.assumptions += tuple(assumptions_on_pauses(history))
        # Without indexes or times, the lines gave the order. But an unused field may hold the times.
        may_hide_times = order == "auto" and not self._states_order()
        if may_hide_times:
            history.assumptions += tuple(assumptions_on_times(history.assumptions))

        # Step 4: group statements into transactions.
        ungrouped = history
        members: Mapping[int, Sequence[Call]] = {}
        statement_facts = NO_FACTS
        if self.tags:
            history.locate = locator
            grouping = Grouping(history, self._tags_by_event(is_renumbered=reading.is_renumbered))
            history, members = grouping.history(), grouping.members
            statement_facts = grouping.facts

        # Step 5: keep what the judge needs to try the alternatives.
        finders = tuple(reading.doubt_finders(history, order, mapping))
        has_alternatives = any(assumption.alternatives for assumption in history.assumptions)
        if assumptions_on_sentinels in finders:  # it offers its alternative only after a violation
            has_alternatives = True
        if terms is None:
            is_provisional = False
            has_shorthands = True
            is_conditional = may_have_conditions(history.client_fs(), self.extras, mapping)
        else:
            is_provisional = terms.is_provisional
            has_shorthands = self._has_shorthands(history, terms)
            is_conditional = False  # a user-defined model gets conditional writes as they were recorded
            if reading.has_split_keys:  # the model may unpack [key, value] itself
                has_alternatives = True
        conditional = None
        if is_conditional or self.may_have_statements(mapping):
            conditional = (self, history.lines)
        cell_finder = None
        if self.tags or any(isinstance(assumption, Unread) for assumption in history.assumptions):
            cell_finder = partial(
                self._doubt_on_cells, ungrouped, members, is_renumbered=reading.is_renumbered
            )
        history.origin = ParsedOrigin(
            has_statements=bool(self.tags) and "txn" in history.client_fs(),
            statement_facts=statement_facts,
            cell_finder=cell_finder,
            locator=locator,
            has_split_keys=reading.has_split_keys,
            lacks_start_times=reading.lacks_start_times,
            is_provisional=is_provisional,
            source=source,
            order=order,
            mapping=options,
            doubt_finders=finders,
            has_shorthands=has_shorthands,
            needs_text=may_hide_times and any(assumptions_on_times(history.assumptions)),
            reading=self if has_alternatives else None,
            conditional=conditional,
        )
        return history

    def _states_order(self) -> bool:
        """Whether the lines have indexes or times."""
        if self.numbered or self.timed:
            return True
        return any(time is not None for time in self.times or ())

    def _positions_by_event(self, *, is_renumbered: bool) -> dict[tuple[int, bool], int]:
        """Return the position of each line, by its index after ordering and whether it is an invocation."""
        positions = {}
        for position, op in enumerate(self.lines):
            index = position if is_renumbered else op.index
            positions[index, op.type == "invoke"] = position
        return positions

    def _tags_by_event(self, *, is_renumbered: bool) -> dict[tuple[int, bool], Tag]:
        """Return the `tags` by the keys of `_positions_by_event`."""
        positions = self._positions_by_event(is_renumbered=is_renumbered)
        return {event: self.tags[position] for event, position in positions.items()}

    def _doubt_on_cells(
        self,
        history: History,
        members: Mapping[int, Sequence[Call]],
        indexes: Collection[int],
        *,
        is_renumbered: bool,
    ) -> Assumption | None:
        """Implement `Origin.doubt_on_counterexample`. `history` is not grouped; `members` is that of `Grouping`."""
        from splitbrain.checkers.interpret import unread_cells  # noqa: PLC0415 - only for a violation

        positions = self._positions_by_event(is_renumbered=is_renumbered)

        def cell_of(column: Sequence[Any], call: Call) -> Any:
            for event in ((call.complete.index, False), (call.invoke.index, True)):
                cell = column[positions[event]] if event in positions else None
                # A field such as "result" may hold what the model has checked: a read's value, or an update's map.
                is_read_already = same(cell, call.result) and (call.f in READS or isinstance(cell, dict))
                if cell is not None and not is_read_already:
                    return cell
            return None

        fields = []
        for assumption in history.assumptions:
            if isinstance(assumption, Unread) and assumption.name in self.extras:
                cells = partial(cell_of, self.extras[assumption.name])
                dismissal = field_options([f"ignore={assumption.name}"])
                fields.append(unread_cells.UnreadField(assumption.name, cells, dismissal))
        if self.tags and "results" not in history.ignored:
            name = next(filter(may_hold_answers, self.extras), "value")
            fields.append(unread_cells.results_of_controls(name, is_converted=self.format == "memory"))
        if not fields:
            return None

        if members:
            calls, suspects = unread_cells.calls_and_suspects(members, indexes)
            tags = self._tags_by_event(is_renumbered=is_renumbered)
            named = {id(call): _with_verb(call, tags.get((call.complete.index, False))) for call in calls}
            calls = list(named.values())
            suspects = [named[id(call)] for call in suspects]
        else:
            calls = calls_of(history)
            suspects = [
                call for call in calls if call.invoke.index in indexes or call.complete.index in indexes
            ]
        return unread_cells.doubt_on_cells(history, calls, suspects, fields)

    def doubt_finders(self, history: History, order: str, mapping: FieldMapping) -> Iterator[_DoubtFinder]:
        """Yield the searches for `Origin.doubts_on_violation` that apply to this input."""
        # splitbrain's and Jepsen's events always have null for an absent value.
        defines_null = (self.metadata.is_native or self.bare_mismatch) and not self.is_whole
        if not defines_null and mapping.terms is None and may_have_sentinels(history):
            yield assumptions_on_sentinels
        if self.is_joined and self.timed:
            yield skew_in_logs
        elif self.is_whole and order == "auto":
            yield skew_in_records
        elif not self.numbered and order == "auto":
            yield skew_in_lines

    def _has_shorthands(self, history: History, terms: ModelTerms) -> bool:
        """Whether observing a user-defined model could change the events, which were read for it."""
        if not terms.is_provisional:
            return False
        fs = history.client_fs()
        if self.extras or may_have_keys(history.samples) or (UNNAMED in fs and not self.is_whole):
            return True
        return not terms.is_literal and (
            self.is_whole
            or any(is_transaction(op.value) for op in history.samples)
            or any(map(outcome_of, distinct_values(history, "ok", fs, needs_lists=False)))
        )

    def _assumptions_on_answers(self, history: History, mapping: FieldMapping) -> Iterator[Assumption]:
        """Yield the guesses about errors, as far as the format leaves their meaning open."""
        if self.metadata.is_native and not self.is_whole:
            return
        # Jepsen's formats define what a failed cas means.
        is_jepsen = self.bare_mismatch and not self.is_whole
        has_statuses = self.has_statuses or any(item.role in {"outcome", "error"} for item in mapping.sources)
        extra_names = {name.removeprefix(RESERVED) for name in self.extras}
        errors = assumptions_on_errors(
            history, extra_names, has_statuses=has_statuses, has_mismatches=not is_jepsen
        )
        yield from (item for item in errors if item.overturns or not is_jepsen)

    def cut_off(self, truncation: str) -> Reading:
        """Return the reading marked as truncated, with the note `truncation`; or unchanged if that is empty."""
        return replace(self, notes=(*self.notes, truncation), truncated=True) if truncation else self

    def _locator(self) -> Locator:
        return partial(locate, self.lines, self.where)

    def _interpreted(self, source: str, mapping: FieldMapping) -> Reading:
        """Return the reading with numbers for named clients, and with its extra fields applied."""
        clients, extras = Interpretation(self.lines), None
        # Try to interpret a sample and apply the result to the columns. None means that all lines are needed.
        if self.is_complete:
            from splitbrain.checkers.interpret.fields import sampling  # noqa: PLC0415 - most files do not need it

            extras = sampling.interpret_columns(
                self.lines, self.extras, mapping, self.where, is_whole=self.is_whole
            )
        if extras is None:
            clients = number_clients(list(self.lines), mapping.ignored)
            columns = {name: list(column) for name, column in self.extras.items()}
            extras = interpret(
                clients.lines, columns, mapping, source=source, where=self.where, is_whole=self.is_whole
            )
        return replace(
            self,
            lines=extras.lines,
            notes=(*self.notes, *clients.notes, *extras.notes),
            assumptions=(*self.assumptions, *clients.assumptions, *extras.assumptions),
        )

    def is_as_recorded(self, *, uses_keys: bool) -> bool:
        """Whether a regular reading of `Events` has the keys and values that a user-defined model would get."""
        assert isinstance(self.lines, Events), "a scanner has read them"
        return not (
            self.is_skimmed or self.has_split_keys or (uses_keys and may_have_keys(self.lines.samples))
        )

    def as_regular(self, *, in_place: bool = False, splits_keys: bool = True) -> Reading | None:
        """Move keys out of the values of sorted `Events`; None if `completed` would change them in another way."""
        events = self.lines
        if not isinstance(events, Events):
            return None
        # `by_key` returns None if the values hold no keys. Give up if `named_txn` would change an event.
        split = by_key(events.samples) if splits_keys else None
        if list(named_txn(split or events.samples)) != (split or events.samples):
            return None
        if split is None:
            return replace(self, regular=True)
        table = events.table
        if not in_place:  # another interpretation may start from the same table
            table = table.variant(table.label.column(), table.key.column()[:], table.value.column()[:])
        table.split_keys()
        encoded = {position: apart(op) if is_client(op) else op for position, op in events.encoded.items()}
        return replace(
            self, lines=Events(table, encoded), regular=True, has_split_keys=True, notes=(*self.notes, KEYED)
        )

    def with_times(self) -> Reading:
        """Return the reading with its `times` in the lines, if every line has one."""
        with suppress(NoTimeError):
            times = moments(self.times, self.unit) if self.times and not self.timed else [None]
            if None not in times:
                pairs = zip(self.lines, times, strict=True)
                return replace(self, lines=[msgspec.structs.replace(op, time_ns=time) for op, time in pairs])
        return self

    def ordered(self, source: str, order: str) -> tuple[Reading, Locator]:
        """Return the reading in the order of events, and the function that finds an event in the file."""
        in_file = FileOrder(self.lines, source, self.where, numbered=self.numbered, timed=self.timed)
        result, where = in_file.ordered(order, partial(self._moments, source)), self.where
        reading = replace(
            self,
            lines=result.lines,
            timed=result.timed,
            is_joined=self.is_joined or result.is_joined,
            is_renumbered=result.is_renumbered,
            notes=(*self.notes, *result.notes),
            assumptions=(*self.assumptions, *result.assumptions),
        )
        # Whether each event's index is its position in the file.
        is_by_position = result.is_renumbered or (
            isinstance(self.lines, Events) and not (self.numbered or self.is_whole)
        )
        return reading, (lambda index, _type: where(index)) if is_by_position else self._locator()

    def completed(self, source: str, mapping: FieldMapping, locator: Locator) -> Reading:
        """Return the reading with its omissions filled in, and with keys and values apart."""
        lines, notes = complete(History(list(self.lines), source=source, timed=self.timed, locate=locator))
        # Transactions are commonly recorded without invocations, and are checked with that limitation.
        lacks_start_times = len(lines) > len(self.lines) and not all(
            is_transaction(op.value) for op in self.lines if is_client(op)
        )
        terms, split = mapping.terms, None
        if PAIRS not in mapping.ignored and (terms is None or terms.uses_keys):
            split = by_key(lines) if terms is None else with_keys(lines)
            lines, notes = (lines, notes) if split is None else (split, (*notes, KEYED))
        if terms is None or (terms.mentions("txn") and terms.allows_shorthand_for("read")):
            lines = named_txn(lines)
        return replace(
            self,
            lines=lines,
            notes=(*self.notes, *notes),
            has_split_keys=split is not None,
            lacks_start_times=lacks_start_times,
        )

    def _moments(self, source: str) -> Sequence[int | None]:
        """Return the time of each line in nanoseconds; None for a line without one.

        Raises:
            HistoryError: a time cannot be read.
        """
        try:
            return moments(self.times or (), self.unit)
        except NoTimeError as error:
            raise HistoryError(
                f"{source}: {self.where(error.place)} {error}: write times as numbers or like "
                "2026-12-20T10:00:00.010, or use --order lines if the lines are already in event order"
            ) from None
