"""The result of a parser: records whose fields have no meaning yet."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import CheckerCall


class _NotANumber(str):
    __slots__ = ()


#: What parsers return for a NaN. Only its identity tells it from the text.
NAN = _NotANumber("NaN")


class Header(msgspec.Struct, frozen=True, omit_defaults=True):
    """The optional first line of a ``jsonl`` history.

    Attributes:
        splitbrain: the word ``history``.
        version: of the format; 1.
        model: name of the model to check with, or None.
        initial: the object's value before the history.
        checkers: names and options of the checkers to use beside, or instead of, the model.
        others: the names of the header's other fields.
        fields: what results and errors mean, as values of ``--field``.
    """

    splitbrain: str
    version: int = 1
    model: str | None = None
    initial: Any = None
    checkers: tuple[CheckerCall, ...] = ()
    others: tuple[str, ...] = ()
    fields: tuple[str, ...] = ()


NO_HEADER = Header("history")


class Parsed(NamedTuple):
    """The records of a file.

    Attributes:
        where: names a record in messages.
        where_inside: the same for the elements of the lists of a file that is one map, counted through all lists.
        truncation: a note if the end of the file is missing, else "".
        open_cell: the name and the text of the last value, if no newline follows it, so that it may be cut.
        questions: those that the values raise, each with the options that answer it.
        comment_count: the lines that were skipped as comments or titles.
        may_have_nans: false if no value is `NAN`.
    """

    records: Sequence[Mapping[Any, Any]]
    format: str
    where: Where
    where_inside: Where = "operation {}".format
    header: Header = NO_HEADER
    truncation: str = ""
    open_cell: tuple[str, str] | None = None
    questions: Sequence[str] = ()
    comment_count: int = 0
    may_have_nans: bool = False

    def inside(self, name: Any) -> Parsed:
        """Return the records of the list with this name, in a file that is one map."""
        envelope, where = self.records[0], self.where_inside
        before = takewhile(lambda other: other != name, envelope)
        first = sum(len(envelope[other]) for other in before if isinstance(envelope[other], list))
        return self._replace(records=envelope[name], where=lambda place: where(first + place))

    def without(self, places: Collection[int]) -> Parsed:
        """Return the records but those at these places."""
        kept, where = [place for place in range(len(self.records)) if place not in places], self.where
        return self._replace(
            records=[self.records[place] for place in kept], where=lambda place: where(kept[place])
        )
