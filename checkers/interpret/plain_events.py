"""*Plain* events: those with only splitbrain's own fields, which can be read one at a time.

The scanner for such files and ``--online`` use this. The reader's rules change few plain events, so both test each kind
of event with `needs_rules`, and leave the file to the reader if one does.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.checkers.formats.parsed import Parsed
from splitbrain.checkers.history import TYPES, Op
from splitbrain.checkers.interpret.clients import process_of
from splitbrain.checkers.interpret.entries import Entries
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.names import word
from splitbrain.checkers.interpret.options import NO_MAPPING, FieldMapping
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.reader import EVENT_ROLES
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.responses import REFUSED_BY_FALSE
from splitbrain.checkers.interpret.shorthands import Shorthands
from splitbrain.checkers.interpret.words import OPERATIONS, STORING, is_creating

REQUIRED = ("process", "type", "f")


def layout_of(paths: Sequence[str], mapping: FieldMapping) -> Layout:
    """Return the layout of events that have these fields, beside a process, a type and an f."""
    given = {source.role for source in mapping.sources}
    required = [path for path in REQUIRED if path not in given]
    return Layout(
        dict.fromkeys((*required, *paths)), mapping, Questions(""), has_invocations=True, has_fixed_names=True
    )


def plain_event(layout: Layout, cells: Cells, place: int) -> Op | None:
    """Return the event of a record, without its time; None if it is not plain, or if it is malformed."""
    row = layout.row(cells, place)
    index, revision, error, node = (row.get(role) for role in ("index", "revision", "error", "node"))
    if not layout.roles() <= EVENT_ROLES or not {type(index), type(revision)} <= {int, type(None)}:
        return None
    if not isinstance(row.get("final"), bool | None):
        return None
    if layout.questions.are_open or None in map(row.get, REQUIRED) or word(row["type"]) not in TYPES:
        return None
    return Op(
        index=place if index is None else index,
        time_ns=0,
        process=process_of(row["process"]),
        type=word(row["type"]),  # type: ignore[arg-type]
        f=str(row["f"]).strip(" \t").removeprefix(":"),
        key=row.get("key"),
        value=row.get("value"),
        error=None if error is None else str(error).removeprefix(":"),
        node=None if node is None else str(node).strip(" \t").removeprefix(":"),
        revision=revision,
        final=row.get("final") is True,
    )


def needs_rules(op: Op, *, is_jepsen: bool) -> bool:
    """Whether `checkers.interpret.entries` may change an event, or ask about it. `is_jepsen` is as defined there."""
    if type(op.process) is not int:
        return False
    if is_creating(op.f) or (op.type == "ok" and op.value is False and op.f in REFUSED_BY_FALSE):
        return True
    if op.f == "cas" and op.type == "invoke" and not isinstance(op.value, list | tuple):
        return True
    if is_jepsen:
        return False
    if op.f.isdecimal() or op.f == "set" or (op.f not in OPERATIONS and op.f.lower() in OPERATIONS):
        return True
    if op.type == "invoke":
        return op.f in STORING and op.value is None
    return op.type == "ok" and op.error is not None


def with_rules(lines: Sequence[Op], shorthands: Shorthands) -> list[Op]:
    """Return the events that a program has made, as the reader would return them from a file with our header."""
    names = ("process", "type", "f", "key", "value", "error")
    cells = [{name: getattr(op, name) for name in names} for op in lines]
    records, layout = Records(Parsed(cells, "memory", "event {}".format)), layout_of(names, NO_MAPPING)
    entries = Entries(records, cells, layout, shorthands, is_jepsen=True).interpreted()
    return [
        replace(
            op,
            type=one.type,
            f=one.f,
            value=one.argument if one.type == "invoke" else one.result,
            error=one.error,
        )
        for op, one in zip(lines, entries, strict=True)
    ]
