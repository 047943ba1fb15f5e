"""What the reader of a format returns: the events of a file, and what the format says about them.

`checkers.interpret.building` then makes a history of that, in the same steps for all formats.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import CheckerCall, Op
from splitbrain.checkers.history.assumptions import Assumption
from splitbrain.checkers.history.events import Events
from splitbrain.checkers.interpret.fields import FieldMapping
from splitbrain.checkers.interpret.fields.field_table import Columns
from splitbrain.checkers.interpret.keyed_values import KEYED, apart, by_key
from splitbrain.checkers.interpret.recorded import may_have_keys
from splitbrain.checkers.interpret.records import is_client, named_txn
from splitbrain.checkers.interpret.statement_tags import Tag, may_have_statements


@dataclass(frozen=True, slots=True, kw_only=True)
class Metadata:
    """The settings that a file states. It `is_native` if it has splitbrain's header."""

    model: str | None = None
    initial: Any = None
    checkers: tuple[CheckerCall, ...] = ()
    fields: tuple[str, ...] = ()
    is_native: bool = False


@dataclass(frozen=True, slots=True)
class Reading:
    """The events of a file, before they are interpreted and ordered."""

    #: The events. A process may be missing; see `checkers.interpret.records.complete`.
    lines: Sequence[Op]
    #: One of `checkers.interpret.files.FORMATS`.
    format: str

    # Further data of each line, and of the file.
    times: Sequence[Any] | None = None  # as written; None if the events have theirs, or there are none
    unit: int = 0  # of plain numbers among the times, in nanoseconds; 0 if the file names none
    extras: Columns = field(default_factory=dict)  # the fields that are not those of `Op`
    clients: Sequence[Hashable] = ()  # for whole operations, the client of each record
    tags: Sequence[Tag] = ()  # if the lines are statements that must be grouped
    where: Where = "operation {}".format  # names the record at a position, for messages
    metadata: Metadata = Metadata()

    # What the file records.
    is_whole: bool = False  # an invocation and its completion come from one record
    timed: bool = False  # equal `time_ns` are concurrent
    numbered: bool = False  # each line has an index
    names_processes: bool = True  # it says which process performed each operation
    has_statuses: bool = True  # it states the outcomes of operations
    bare_mismatch: bool = False  # a cas that fails without an error found another value, as in Jepsen
    is_joined: bool = False  # the lines were sorted by time, from logs that may have clocks of their own
    truncated: bool = False  # its end is missing

    # What a fast scanner has done, so that later steps need not.
    is_skimmed: bool = False  # it has dropped the values of extra fields
    is_complete: bool = False  # the lines are `Events` that lack nothing, with a number for each client
    has_split_keys: bool = False  # values of the form [key, value] were split
    regular: bool = False  # no step is left: the events are complete and in order, and no value holds a key

    # For the user, and for the judge to test.
    notes: tuple[str, ...] = ()
    assumptions: tuple[Assumption, ...] = ()

    def cut_off(self, truncation: str) -> Reading:
        """Return the reading marked as truncated, with the note `truncation`; or unchanged if that is empty."""
        return replace(self, notes=(*self.notes, truncation), truncated=True) if truncation else self

    def may_have_statements(self, mapping: FieldMapping) -> bool:
        """Whether the events may have to be grouped into transactions."""
        fs = {op.f for op in getattr(self.lines, "samples", self.lines) if op.process != "nemesis"}
        return mapping.terms is None and not self.tags and may_have_statements(fs, self.extras, mapping)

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
