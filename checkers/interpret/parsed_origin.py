"""Gives a parsed history its `Origin`, through which the judge can read the input in another way.

The judge has three reasons for that:

    to test a guess           `read`, with further values of ``--field``
    to suit a built-in check  `with_conditions_as_cas` and `with_transactions`, the two *rewrites*
    to doubt a violation      `doubts_on_violation` and `doubt_on_counterexample`

Most of these start from the `Reading`, which is kept for them. Only a few need the text to be parsed again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal, Self

from splitbrain.checkers.history import (
    History,
    HistoryError,
    ModelTerms,
    Op,
    collector_paused,
    is_transaction,
)
from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.history.origin import NO_FACTS, Origin
from splitbrain.checkers.history.summaries import distinct_values
from splitbrain.checkers.interpret.building import build
from splitbrain.checkers.interpret.conditional_writes import as_cas, may_have_conditions
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping, mapping_of, word
from splitbrain.checkers.interpret.fields.span_fields import NAMES
from splitbrain.checkers.interpret.fields.unused_fields import Unread
from splitbrain.checkers.interpret.fields.vocabulary import outcome_of
from splitbrain.checkers.interpret.order.clocks import skew_in_lines, skew_in_logs, skew_in_records
from splitbrain.checkers.interpret.reading import Reading
from splitbrain.checkers.interpret.recorded import UNNAMED, may_have_keys
from splitbrain.checkers.interpret.statement_tags import id_field, tagged
from splitbrain.checkers.interpret.statements import Grouping
from splitbrain.checkers.interpret.unread_cells import RecordedCells

#: The fields in which the readers find the name of an operation.
_NAME_FIELDS = (*NAMES, "input.op", "type")
#: Searches an invalid history for assumptions that could explain its violation.
_DoubtFinder = Callable[[History], Iterator[Assumption]]
_Rewrite = Literal["conditions", "transactions"]


def parsed_history(reading: Reading, source: str, order: str, options: FieldMapping = NO_MAPPING) -> History:
    """Return the history of a reading, with its origin. `options` are the user's, without those of the header."""
    mapping = options.with_header(reading.metadata.fields, source)
    terms = mapping.terms
    built = build(reading, source, order, mapping)
    history = built.history
    if mapping != options.extended(reading.metadata.fields):
        history.notes += ("a declared assumption overrides what the header declares about errors or results",)

    cells = RecordedCells(reading, history, is_renumbered=built.is_renumbered)
    statement_facts = NO_FACTS
    if reading.tags:
        history.locate = built.locator
        grouping = Grouping(history, cells.tags())
        history = grouping.history()
        cells.members, statement_facts = grouping.members, grouping.facts

    # The reading is large, so keep it only if the judge may ask for it.
    finders = tuple(_doubt_finders(built.final, order))
    has_alternatives = any(assumption.alternatives for assumption in history.assumptions)
    may_be_rewritten = reading.may_have_statements(mapping)
    if terms is None:
        may_be_rewritten |= may_have_conditions(history.client_fs(), reading.extras, mapping)
    else:
        has_alternatives |= built.final.has_split_keys  # the model may unpack [key, value] itself
    has_unread_cells = bool(reading.tags) or any(isinstance(one, Unread) for one in history.assumptions)

    history.origin = ParsedOrigin(
        locator=built.locator,
        has_split_keys=built.final.has_split_keys,
        lacks_start_times=built.lacks_start_times,
        has_whole_operations=reading.is_whole,
        is_provisional=terms is not None and terms.is_provisional,
        has_statements=bool(reading.tags) and "txn" in history.client_fs(),
        statement_facts=statement_facts,
        source=source,
        order=order,
        mapping=options,
        doubt_finders=finders,
        has_shorthands=terms is None or _has_shorthands(reading, history, terms),
        may_hide_times=built.may_hide_times,
        reading=reading if has_alternatives or may_be_rewritten else None,
        rewritable_lines=history.lines if may_be_rewritten else None,
        cells=cells if has_unread_cells else None,
    )
    return history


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


def _doubt_finders(reading: Reading, order: str) -> Iterator[_DoubtFinder]:
    """Yield the searches for `Origin.doubts_on_violation` that apply to this input."""
    if reading.is_joined and reading.timed:
        yield skew_in_logs
    elif reading.is_whole and order == "auto":
        yield skew_in_records
    elif not reading.numbered and order == "auto":
        yield skew_in_lines


def _has_shorthands(reading: Reading, history: History, terms: ModelTerms) -> bool:
    """Whether observing a user-defined model could change the events, which were read for it."""
    if not terms.is_provisional:
        return False
    fs = history.client_fs()
    if reading.extras or may_have_keys(history.samples) or (UNNAMED in fs and not reading.is_whole):
        return True
    return not terms.is_literal and (
        reading.is_whole
        or any(is_transaction(op.value) for op in history.samples)
        or any(map(outcome_of, distinct_values(history, "ok", fs, needs_lists=False)))
    )


@dataclass(frozen=True, kw_only=True)
class ParsedOrigin(Origin):
    """An input that was parsed with the options `order` and `mapping`.

    Attributes:
        has_shorthands: whether what a user-defined model handles could change the events.
        may_hide_times: whether an unused field may hold the times.
        reading: its events before interpretation, after any `rewrites`.
        rewritable_lines: the events of its history, if a rewrite may change them. A copy of the history with other
            events shares the origin, but no longer stands for the input.
        cells: None if the check reads all that could matter.
        parse: parses the text again, with an order and a mapping.
        parse_run: decodes it as the history of a run.
        rewrites, initial: what was done to the history after `parse`, and its initial value then.
    """

    source: str
    order: str
    mapping: FieldMapping
    doubt_finders: tuple[_DoubtFinder, ...]
    has_shorthands: bool
    may_hide_times: bool
    reading: Reading | None
    rewritable_lines: Sequence[Op] | None
    cells: RecordedCells | None
    parse: Callable[[str, FieldMapping], History] | None = None
    parse_run: Callable[[], Sequence[Op] | None] | None = None
    rewrites: tuple[_Rewrite, ...] = ()
    initial: Any = None

    @property
    def is_readable(self) -> bool:
        return self.reading is not None

    def read(self, fields: Sequence[str], order: str = "") -> History:
        assert self.reading is not None, "the input is readable"
        mapping = self.mapping.extended(fields)
        # A reading has taken its times from their fields already, and has split each object into its members.
        objects = tuple(f"{source.path}." for source in mapping.sources)
        names_object = any(name.startswith(objects) for name in self.reading.extras)
        if self.parse and (self.may_hide_times or names_object):
            return self._parsed_again(order or self.order, mapping)
        return parsed_history(self.reading, self.source, order or self.order, mapping)

    def read_anew(self, fields: Sequence[str], order: str = "") -> History:
        if self.parse is None:
            return self.read(fields, order)
        return self._parsed_again(order or self.order, self.mapping.extended(fields))

    def read_for_model(self, terms: ModelTerms) -> History:
        return self._parsed_again(self.order, mapping_of(self.mapping, terms))

    def _parsed_again(self, order: str, mapping: FieldMapping) -> History:
        assert self.parse is not None, "the text is at hand"
        history = self.parse(order, mapping)
        for rewrite in self.rewrites:
            history.initial = self.initial  # counts of rows depend on it
            if rewrite == "conditions":
                history = history.origin.with_conditions_as_cas(history)
            else:
                history = history.origin.with_transactions(history)
        return history

    def with_conditions_as_cas(self, history: History, /) -> History:
        reading = self.reading
        if reading is None or self.rewritable_lines is not history.lines:
            return history
        if not may_have_conditions(history.client_fs(), reading.extras, self.mapping):
            return history
        lines, extras, note = as_cas(reading.lines, reading.extras, self.mapping, is_whole=reading.is_whole)
        if not note:
            return history
        reading = replace(
            reading, lines=lines, extras=extras, is_complete=False, notes=(*reading.notes, note)
        )
        return self._rewritten(history, reading, "conditions")

    @collector_paused()
    def with_transactions(self, history: History, /) -> History:
        reading = self.reading
        if reading is None or self.rewritable_lines is not history.lines:
            return history
        if not reading.may_have_statements(self.mapping):
            return history
        parts = tagged(reading.lines, reading.extras, reading.clients, self.mapping)
        if parts is None:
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
        return self._rewritten(history, reading, "transactions")

    def _rewritten(self, history: History, reading: Reading, rewrite: _Rewrite) -> History:
        """Return the history of a changed reading, with the settings that the present one was given."""
        other = parsed_history(reading, self.source, self.order, self.mapping)
        assert isinstance(other.origin, ParsedOrigin), "a reading has made the history"
        rewrites = (*self.rewrites, rewrite)
        other.origin = replace(other.origin, parse=self.parse, rewrites=rewrites, initial=history.initial)
        other.initial, other.truncated = history.initial, history.truncated
        other.model, other.checkers = history.model, history.checkers
        other.ignored |= history.ignored
        other.assumptions += self.unread_files
        return other

    def transaction_field(self) -> str:
        if self.reading is None or self.rewritable_lines is None:
            return ""
        return id_field(self.reading.extras, self.mapping)

    def read_renamed(self, names: Mapping[str, str], /) -> tuple[str, History] | None:
        if self.parse is None:
            return None
        words = {word(name): usual for name, usual in names.items()}
        # The new mapping replaces one that the user gave, so it repeats that one's words.
        given = [(source.path, source.words) for source in self.mapping.sources if source.role == "f"]
        for path, earlier in given[-1:] or [(path, {}) for path in _NAME_FIELDS]:
            text = f"f={path}:" + ",".join(f"{name}={usual}" for name, usual in {**earlier, **words}.items())
            with suppress(HistoryError):
                other = self._parsed_again(self.order, self.mapping.extended([text]))
                if other.client_fs().isdisjoint(names):
                    return text, other.origin.with_conditions_as_cas(other)
        return None

    def recorded_events(self) -> Sequence[Op] | None:
        return self.parse_run() if self.parse_run and self.may_be_run else None

    def doubts_on_violation(self, history: History, /) -> list[Assumption]:
        return [doubt for find in self.doubt_finders for doubt in find(history)]

    def doubt_on_counterexample(self, indexes: Collection[int], /) -> Assumption | None:
        return self.cells.doubt_on(indexes) if self.cells else None

    def without_input(self) -> Self:
        pickled = super().without_input()
        return replace(pickled, reading=None, rewritable_lines=None, cells=None, parse=None, parse_run=None)
