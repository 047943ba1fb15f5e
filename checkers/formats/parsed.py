"""The result of a parser: records whose fields have no meaning yet."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import CheckerCall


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
        where_inside: the same for the elements of a file that is one map around a list.
        truncation: a note if the end of the file is missing, else "".
        open_cell: the name and the text of the last value, if no newline follows it, so that it may be cut.
        questions: those that the values raise, each with the options that answer it.
    """

    records: Sequence[Mapping[Any, Any]]
    format: str
    where: Where
    where_inside: Where = "operation {}".format
    header: Header = NO_HEADER
    truncation: str = ""
    open_cell: tuple[str, str] | None = None
    questions: Sequence[str] = ()
