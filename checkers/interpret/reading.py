"""What a reader of one format hands on, and what is done with it whatever the format was."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import msgspec

from splitbrain.checkers.formats.positions import Where, locate
from splitbrain.checkers.history import CheckerCall, History, HistoryError, ModelTerms, Op, Unused
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret.clients import number_clients
from splitbrain.checkers.interpret.extras import Interpretation, interpret
from splitbrain.checkers.interpret.field_table import Columns
from splitbrain.checkers.interpret.fields import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.keyed_values import KEYED, apart, by_key
from splitbrain.checkers.interpret.order import Ordered, in_order
from splitbrain.checkers.interpret.recorded import may_have_keys, with_keys
from splitbrain.checkers.interpret.records import complete, is_client, named_txn
from splitbrain.checkers.interpret.times import NoTimeError, moments

#: Processes are left out on all lines of clients or on none, so the first lines tell.
_SAMPLE = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Metadata:
    """What a file says of its history beside the operations."""

    model: str | None = None
    initial: Any = None
    checkers: tuple[CheckerCall, ...] = ()


@dataclass(frozen=True, slots=True)
class Reading:
    """The operations as they stood in a file.

    Attributes:
        lines: the operations; a process may be missing, see `checkers.interpret.records.complete`.
        format: one of `checkers.formats.FORMATS`.
        times: of each line, as it was written; None where they are in the lines already, or nowhere.
        unit: nanoseconds of the unit of plain numbers among the times, 0 where nothing names it.
        where: what to call the line of a place in messages.
        timed: whether equal ``time_ns`` are concurrent.
        numbered: whether each line had an index.
        regular: the reader has looked: the lines are complete and in the order of their index, and no value has a key
            in it.
        bare_mismatch: see `History`.
        notes: see `History`.
        truncated: see `History`.
        told: the rest.
        extras: the fields that are not those of `Op`, for `checkers.interpret.extras`.
        is_whole: whether an invocation and its completion come from one record.
        names_processes: see `History`.
        unused: other input that the reader did not use; see `checkers.history.usage`.
        is_skimmed: whether the file has extra fields whose values were not kept.
        is_sorted: whether the lines are `Events` that are complete and in order, with a number for each client.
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
    told: Metadata = Metadata()
    extras: Columns = field(default_factory=dict)
    is_whole: bool = False
    names_processes: bool = True
    unused: tuple[Unused, ...] = ()
    is_skimmed: bool = False
    is_sorted: bool = False

    def history(self, source: str, order: str, mapping: FieldMapping = NO_MAPPING) -> History:
        """The history: with its extra fields applied, in the order of events, complete, with keys and values apart."""
        if self.regular:
            history = self.ordered(source, order)
        else:
            interpreted = self._interpreted(source, mapping)
            regular = (
                interpreted.as_regular() if mapping.terms is None and order in {"auto", "lines"} else None
            )
            interpreted = regular or replace(interpreted, lines=list(interpreted.lines))
            if mapping.terms is not None:
                interpreted = interpreted.with_times()
            history = interpreted.ordered(source, order, mapping.terms)
        history.ignored = mapping.ignored
        if any(unused.mappings for unused in history.unused):
            history.reinterpret = lambda more: self.history(source, order, mapping.extended(more))
        return history

    def _interpreted(self, source: str, mapping: FieldMapping) -> Reading:
        """Return the reading with numbers for named clients, and with its extra fields applied."""
        clients, extras = Interpretation(self.lines), None
        if self.is_sorted:
            from splitbrain.checkers.interpret import sampling  # noqa: PLC0415 - most files do not need it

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
            unused=(*self.unused, *clients.unused, *extras.unused),
        )

    def is_as_recorded(self, *, uses_keys: bool) -> bool:
        """Whether a regular reading of `Events` has the keys and values that a user-defined model would get."""
        assert isinstance(self.lines, Events), "a scanner has read them"
        return not (
            self.is_skimmed or KEYED in self.notes or (uses_keys and may_have_keys(self.lines.samples))
        )

    def as_regular(self) -> Reading | None:
        """Move keys out of the values of sorted `Events`; None if `ordered` would change them in another way."""
        events = self.lines
        if not isinstance(events, Events):
            return None
        split = by_key(events.samples)
        if list(named_txn(split or events.samples)) != (split or events.samples):
            return None
        if split is None:
            return replace(self, regular=True)
        events.table.split_keys()
        encoded = {place: apart(op) if is_client(op) else op for place, op in events.encoded.items()}
        return replace(self, lines=Events(events.table, encoded), regular=True, notes=(*self.notes, KEYED))

    def with_times(self) -> Reading:
        """Return the reading with its `times` in the lines, if every line has one."""
        with suppress(NoTimeError):
            times = moments(self.times, self.unit) if self.times and not self.timed else [None]
            if None not in times:
                pairs = zip(self.lines, times, strict=True)
                return replace(self, lines=[msgspec.structs.replace(op, time_ns=time) for op, time in pairs])
        return self

    def ordered(self, source: str, order: str, terms: ModelTerms | None = None) -> History:
        """The history of the lines as they are, without regard to extra fields."""
        found = Ordered(self.lines)
        notes: tuple[str, ...] = ()
        locator = partial(locate, self.lines, self.where)
        if not self.regular:
            found = in_order(
                self.lines,
                lambda: self._moments(source),
                numbered=self.numbered,
                order=order,
                source=source,
                where=self.where,
            )
            is_timed = self.timed or found.by_time
            whole, notes = complete(History(found.lines, source=source, timed=is_timed, locate=locator))
            apart = by_key(whole) if terms is None else with_keys(whole) if terms.uses_keys else None
            is_renamed = terms is None or (terms.mentions("txn") and terms.allows_shorthand_for("read"))
            found = found._replace(lines=named_txn(apart or whole) if is_renamed else apart or whole)
            notes = notes if apart is None else (*notes, KEYED)
        history = History(
            found.lines,
            source=source,
            timed=self.timed or found.by_time,
            bare_mismatch=self.bare_mismatch,
            model=self.told.model,
            initial=self.told.initial,
            checkers=self.told.checkers,
            format=self.format,
            notes=(*self.notes, *filter(None, (found.note,)), *notes),
            truncated=self.truncated,
            locate=locator,
        )
        history.is_parsed = True
        history.unused = self.unused
        is_nameless = not self.regular and any(op.process == "" for op in self.lines[:_SAMPLE])
        history.names_processes = self.names_processes and not is_nameless
        return history

    def _moments(self, source: str) -> Sequence[int | None]:
        """When each line was, None where it does not say.

        Raises:
            HistoryError: a time cannot be read.
        """
        if self.timed:
            return [op.time_ns for op in self.lines]
        try:
            return moments(self.times or (), self.unit)
        except NoTimeError as error:
            raise HistoryError(
                f"{source}: {self.where(error.place)} {error}: write times as numbers or like "
                "2026-12-20T10:00:00.010, or use --order lines if the lines are already in event order"
            ) from None
