"""Turns each record into an `Entry`: what an operation asked for, and how it ended.

    record                                       entry
    {op: put, key: x, value: 1, status: 200}     put x, argument 1, ok
    {op: get, key: x, found: false}              get x, ok, result null

The rules are in `checkers.interpret.requests` and `checkers.interpret.responses`. A rule may test whether a value is
null, padding, a boolean or a word for an outcome, and what its type is. Before one looks further into a value, or at
other records, this module calls `Records.need_each_record`.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from splitbrain.checkers.history import HistoryError, NoHistoryError, is_transaction
from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.values import freeze, same, show
from splitbrain.checkers.interpret.context import Context
from splitbrain.checkers.interpret.habits import Entry, Habits, Shape, stored_value
from splitbrain.checkers.interpret.layout import Cells, Layout, Row
from splitbrain.checkers.interpret.names import FLAG_ROLES, FLAGS, spelling, word
from splitbrain.checkers.interpret.outcomes import Outcomes
from splitbrain.checkers.interpret.records import Records
from splitbrain.checkers.interpret.requests import CONDITION_ROLES, recorded_request, request_of
from splitbrain.checkers.interpret.responses import Responses, ask_about_maps
from splitbrain.checkers.interpret.shorthands import Shorthands
from splitbrain.checkers.interpret.words import OPERATIONS, event_type, is_creating, is_nemesis

#: The name of an operation whose record has none, for a user's model.
UNNAMED = "operation"
#: The operations of Porcupine's key-value model, by their codes.
_CODES = ("get", "put", "append")


class Entries:
    """The entries of one file. `cells` are those of each shape of `records`; `is_jepsen` is as in `Context`.

    Attributes:
        shapes: the records with their roles.

    Raises:
        HistoryError: a record is no operation.
    """

    def __init__(
        self,
        records: Records,
        cells: Sequence[Cells],
        layout: Layout,
        shorthands: Shorthands,
        *,
        is_jepsen: bool,
    ) -> None:
        self._records, self._layout, self._shorthands, self._is_jepsen = (
            records,
            layout,
            shorthands,
            is_jepsen,
        )
        self._questions, self._is_built_in = shorthands.questions, shorthands.mapping.terms is None
        self.shapes = [Shape(number, records.where, one, {}) for number, one in enumerate(cells)]
        for shape in self.shapes:
            shape.row = layout.row(shape.cells, shape)
        if not layout.is_whole:
            for shape in self.shapes:
                shape.type = self._type_of(shape)
            self._inherit_from_invocations()
        for shape in self.shapes:
            shape.f = self._name_of(shape)

    def as_recorded(self) -> list[Entry]:
        """Return the entry of each shape of a file of events, with no rule applied."""
        return list(map(_as_recorded, self.shapes))

    def interpreted(self) -> list[Entry]:
        """Return the entry of each shape."""
        layout, mapping = self._layout, self._shorthands.mapping
        if layout.has_bounds:
            self._records.need_each_record()
        for role in filter(layout.has, FLAG_ROLES):
            self._read_flags(role)
        is_table = self._records.parsed.format == "csv"
        context = Context(
            layout=layout,
            mapping=mapping,
            habits=Habits(self.shapes, self._records, is_whole=layout.is_whole, is_table=is_table),
            shorthands=self._shorthands,
            questions=self._questions,
            is_jepsen=self._is_jepsen,
            is_table=is_table,
        )
        ask_about_maps(context, self.shapes, self._records.shapes)
        completions = (shape for shape in self.shapes if shape.type != "invoke")
        responses = Responses(context, Outcomes(layout, mapping, self._questions, completions))
        request = request_of if self._is_built_in else recorded_request
        entries = []
        for shape in self.shapes:
            if is_nemesis(shape.row.get("process")):
                entries.append(_as_recorded(shape))
                continue
            entries.append(request(context, shape))
            if shape.type == "invoke":
                entries[-1].error = _as_recorded(shape).error
            else:
                if (
                    entries[-1].f != shape.f and type(shape.row.get("result")) is int
                ):  # as the 0 or 1 of a setnx
                    self._records.need_each_record()
                responses.complete(entries[-1], shape)
        if self._is_built_in and "previous_values" not in mapping.ignored:
            self._drop_new_values(entries)
        return entries

    def _drop_new_values(self, entries: Sequence[Entry]) -> None:
        """Take the results of swaps for acknowledgments, if a flag reports them, and all repeat their new value."""
        if all(spelling(source.path) != "swapped" for source in self._layout.sources("outcome")):
            return
        swaps = [one for one in entries if (one.f, one.type) == ("cas", "ok") and one.is_unexplained]
        if not swaps:
            return
        self._records.need_each_record()
        if all(isinstance(one.argument, list) and same([one.result], one.argument[1:]) for one in swaps):
            for one in swaps:
                one.result = one.argument

    def _read_flags(self, role: str) -> None:
        """Make the value of this role True, False or None in each row of a client."""
        path = self._layout.path(role)
        for shape in self.shapes:
            cell = shape.row.get(role)
            if cell is None or is_nemesis(shape.row.get("process")):
                continue
            text = word(cell)
            shape.row[role] = FLAGS.get(text)
            if text and text not in FLAGS:
                options = (f"{role}={path}:{text[:40]}=true", f"{role}={path}:{text[:40]}=false")
                true, false, ignore = (field_options([one]) for one in (*options, f"ignore={path}"))
                self._questions.ask(
                    path,
                    f'the field "{path}" on {shape} is {show(freeze(cell), 40)}, and not true or false: give '
                    f"{true} or {false}, another role of docs/history-rules.md, or {ignore}",
                )

    def _type_of(self, shape: Shape) -> Any:
        recorded = shape.row.get("type")
        if recorded is None:
            error_type = (
                NoHistoryError if shape.number == 0 else HistoryError
            )  # results of Jepsen are maps, too
            raise error_type(
                f"{self._questions.source}: {shape} has no field `type`: each event needs `process`, `type` and `f`, "
                f"and a whole operation needs `start` and `end`"
            )
        kind = event_type(recorded)
        if kind is None:
            raise HistoryError(
                f"{self._questions.source}: {shape} has the type {str(recorded)[:40].removeprefix(':')!r}: use one of "
                f"invoke, ok, fail, info"
            )
        return None if kind == "return" else kind

    def _inherit_from_invocations(self) -> None:
        """Give each completion the name and the conditions of its invocation, if the file may leave them out."""
        names = [shape.row.get("f") for shape in self.shapes]
        has_conditions = any(map(self._layout.has, CONDITION_ROLES)) or any(
            is_creating(str(f)) for f in names
        )
        if not has_conditions and None not in names:
            return
        self._records.need_each_record()
        pending: dict[Hashable, Row] = {}
        for shape in self.shapes:
            row, process = shape.row, hashable(shape.row.get("process"))
            if shape.type == "invoke":
                pending[process] = row
            elif process is not None and (invocation := pending.pop(process, None)) is not None:
                _inherit(row, invocation)

    def _name_of(self, shape: Shape) -> str:
        """Return the name of an operation, in the spelling that the model is to get."""
        f = shape.row.get("f")
        if f is None:
            return self._missing_name(shape)
        is_code = type(f) is int and 0 <= f < len(_CODES) and self._layout.path("f") == "input.op"
        if is_code and self._shorthands.allow(f"the code {f} as {_CODES[f]}"):
            shape.row["is_coded"] = True
            return _CODES[f]

        name = str(f).strip(" \t").removeprefix(":")
        if self._is_built_in and not self._is_jepsen and name.isdecimal() and self._questions.is_new("f"):
            path = self._layout.path("f")
            self._questions.ask(
                "f",
                f"the field {path} holds numeric codes, such as {name} on {shape}: name the operations with "
                f"--field f={path}:{name}=NAME,...",
            )
        usual = "write" if name.lower() == "set" else name.lower()
        is_respelled = self._layout.is_whole or (
            self._is_built_in and not self._is_jepsen and usual in OPERATIONS
        )
        if usual != name and is_respelled and self._shorthands.allow(f"the operation {name} as {usual}"):
            return usual
        return name

    def _missing_name(self, shape: Shape) -> str:
        if isinstance(shape.row.get("value"), list):
            self._records.need_each_record()
        if is_transaction(shape.row.get("value")):
            return "txn"
        if not self._is_built_in:
            return UNNAMED
        error_type = NoHistoryError if shape.number == 0 else HistoryError
        raise error_type(
            f"{self._questions.source}: {shape} does not name its operation: give it a field `f`, or give "
            f"--field f=FIELD (Go writes only fields whose names begin with a capital)"
        )


def _inherit(completion: Row, invocation: Row) -> None:
    completion["invoked"] = stored_value(invocation)
    completion.setdefault("seen_version", completion.get("version"))
    if completion.get("scan_more") is not None:  # it is part of the bounds
        invocation["scan_more"] = completion["scan_more"]
    if completion.get("f") is None and not is_transaction(completion.get("value")):
        completion["f"] = invocation.get("f")
    for role in CONDITION_ROLES:
        if invocation.get(role) is not None:
            completion[role] = invocation[role]
    if "scan_prefix" in invocation or "scan_end" in invocation:  # the bounds decide on its key
        completion["key"] = invocation.get("key")


def _as_recorded(shape: Shape) -> Entry:
    error, value = shape.row.get("error"), shape.row.get("value")
    text = None if error is None else str(error).removeprefix(":")
    return Entry(shape.type or "info", shape.f, shape.row.get("key"), value, value, text)
