"""Judges a history line by line, in bounded memory.

A stream cannot be read twice. A verdict that an assumption could overturn is left to `checkers.judge.decision`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.checkers.history import (
    READS,
    WRITES,
    AmbiguousHistoryError,
    History,
    HistoryError,
    Op,
    backwards,
    check_answer,
    invoked_twice,
    unpaired,
    why_empty,
)
from splitbrain.checkers.history.assumptions import Assumption, notes_on
from splitbrain.checkers.history.values import freeze, same, show
from splitbrain.checkers.interpret.errors import REASONS, SENTINELS, may_be_answer, returns_null_word
from splitbrain.checkers.interpret.fields import NO_MAPPING
from splitbrain.checkers.interpret.files import is_cut, split_header
from splitbrain.checkers.interpret.stream import LineReader
from splitbrain.checkers.interpret.vocabulary import is_acknowledgment
from splitbrain.checkers.judge.judgement import NOTHING_ANSWERED, no_read_succeeded
from splitbrain.checkers.linear.online import Online
from splitbrain.checkers.models import Register, model_by_name
from splitbrain.checkers.verdict import Verdict

#: If so many lines have the time 0, the history is taken to have no times.
_HELD_MAX = 1_000
#: The model that the judge chooses for reads and writes in JSON lines.
_DEFAULT_MODEL = "etcd-register"
_OF_REGISTERS = READS | WRITES | {"cas"}
_ROLES = ("process", "type", "f", "key", "value", "index", "time", "node", "revision")


def check_stream(
    lines: Iterable[bytes],
    source: str,
    model: str | None = None,
    initial: Any = None,
    *,
    fields: Sequence[str] = (),
    is_finite: bool = False,
) -> Verdict:
    """Check the lines of a ``jsonl`` history as they arrive, up to the first violation.

    Args:
        lines: the first may be a header, which supplies the defaults of `model` and `initial`.
        source: their name in messages.
        model: the name of a register model; the default is the same as for a stored history.
        initial: the initial value of every key.
        fields: as for `checkers.read_history`, without the roles that need all lines.
        is_finite: whether the lines end. If so, the rest is read after a violation, in case a line belongs before it.

    Raises:
        HistoryError: a line is malformed, unpaired or out of order, a field could change the verdict, or the
            model is no register.
        ValueError: the model is unknown.
    """
    mapping = NO_MAPPING.extended(fields)
    role = next((one.role for one in mapping.sources if one.role not in _ROLES), None)
    role = mapping.errors[0][0] if mapping.errors else role
    if role is not None:
        raise HistoryError(f"--field {role} needs the whole history: remove --online")
    stream = _Stream(source, model, initial, LineReader(source, mapping))
    for number, line in enumerate(lines, 1):
        stream.take(number, line)
        is_over = stream.check is not None and (stream.check.evidence or stream.check.unfit)
        is_certain = stream.reader.is_order_certain and (stream.model is not None or stream.has_writes)
        if is_over and (is_certain or not is_finite):
            break
    return stream.verdict()


@dataclass(slots=True)
class _Stream:
    """Validates events and passes them to `Online`.

    Attributes:
        check: the checker. It is created once it is known whether events have times; until then they are ``held``.
        before: the last event that the checker got.
        headed: whether the stream has a header.
        running: the pending invocation of each process.
        doubts: for a verdict, the message about the first line that could overturn it.
    """

    source: str
    model: str | None
    initial: Any
    reader: LineReader
    check: Online | None = None
    held: list[Op] = field(default_factory=list)
    before: Op | None = None
    headed: bool = False
    has_writes: bool = False
    running: dict[int | str, Op] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    doubts: dict[str, str] = field(default_factory=dict)
    read_types: set[str] = field(default_factory=set)

    def take(self, number: int, line: bytes) -> None:
        """Process the next line."""
        if number == 1:
            header, line, first = split_header(line, self.source)
            self.headed = first > 1
            if self.model is None:
                self._take_checkers([call.name for call in header.checkers])
            self.model = header.model if self.model is None else self.model
            self.initial = header.initial if self.initial is None else self.initial
        if not line.strip():
            return
        if is_cut(line):
            raise HistoryError(
                f"{self.source}: line {number} is truncated; run without --online to check the lines before it"
            )
        op, has_time = self.reader.read(number, line)
        if type(op.process) is int:
            self._note_kind(op, number)
            self._note_doubt(op, number)
            self._pair(op, number)
            if self.model is None and self.initial is None and op.value == "" and op.f in {"get", "put"}:
                op = msgspec.structs.replace(op, value=None)  # as the model string-kv has it
        if self.check is not None:
            if has_time < self.check.timed:
                raise HistoryError(
                    f"{self.source}: line {number} has no time_ns: give it on all lines or none"
                )
            self._add(self.check, op)
            return
        self.held.append(op)
        if op.time_ns or not has_time or len(self.held) > _HELD_MAX:
            self._begin(timed=op.time_ns != 0)

    def _take_checkers(self, names: Sequence[str]) -> None:
        others = [name for name in names if name != "revisions"]
        if others:
            raise HistoryError(
                f"{self.source}: the header names the checker {others[0]}, but --online checks only "
                "registers: remove --online"
            )
        if names:
            self.notes.append(
                "the revisions checker named in the header was skipped, because --online does not keep "
                "the whole history"
            )

    def _note_kind(self, op: Op, number: int) -> None:
        """Note an operation that a register lacks. Without a model, one is assumed, but reads fit a counter too."""
        self.has_writes = self.has_writes or op.f in WRITES
        if self.model is None and op.f not in _OF_REGISTERS and "invalid" not in self.doubts:
            self.doubts["invalid"] = (
                f"{self.source}: line {number} has the operation {op.f}, which a register lacks: check the history "
                "without --online"
            )

    def _note_doubt(self, op: Op, number: int) -> None:
        """Note a completion that the judge of a whole history would have to check in a second way."""
        invocation, part = self.running.get(op.process), ""
        if op.type == "ok" and op.f in WRITES and invocation is not None:
            is_plain = op.value is None or same(op.value, invocation.value) or is_acknowledgment(op.value)
            part = "" if is_plain else "results"
        elif op.error is not None and not self.headed and may_be_answer(op):
            part = REASONS
        elif not self.headed and returns_null_word(op):
            part = SENTINELS
        if part and part not in self.reader.mapping.ignored:
            shown = (
                f"error {show(op.error, 60)}" if part == REASONS else f"result {show(freeze(op.value), 30)}"
            )
            self.doubts.setdefault(
                "invalid" if part == SENTINELS else "valid",
                f"{self.source}: line {number} has a {op.f} with the {shown}, which could change the verdict: "
                f"check the history without --online, or give --field ignore={part}",
            )

    def _pair(self, op: Op, number: int) -> None:
        """Pair a completion with its invocation, and raise the same errors as for a stored history."""
        invocation = self.running.pop(op.process, None)
        if op.type == "invoke" and invocation is None:
            self.running[op.process] = op
            return
        if (
            op.type != "invoke"
            and invocation is not None
            and (op.f, op.key) == (invocation.f, invocation.key)
        ):
            return
        history = History((), source=self.source, locate=lambda _index, _type: f"line {number}")
        if invocation is None:
            raise unpaired(history, op)
        if op.type == "invoke":
            raise invoked_twice(history, invocation, op)
        check_answer(history, invocation, op)

    def _begin(self, *, timed: bool) -> Online:
        name = self.model or _DEFAULT_MODEL
        register = model_by_name(name, self.initial)
        if not isinstance(register, Register):
            raise HistoryError(
                f"{self.source}: --online checks only registers, not the model {name}: remove --online"
            )
        check = Online(register.start, not register.strict_nil, name, timed)
        for op in self.held:
            self._add(check, op)
        self.check, self.held = check, []
        return check

    def _add(self, check: Online, op: Op) -> None:
        if check.timed and self.before is not None and op.time_ns < self.before.time_ns:
            raise backwards(History((), source=self.source).where(op.index), self.before, op)
        self.before = op
        if op.f in READS and type(op.process) is int:
            self.read_types.add(op.type)
        check.add(op)

    def verdict(self) -> Verdict:
        """Return the verdict on the lines so far."""
        if self.reader.count == 0 and not self.headed:
            raise HistoryError(
                f"{self.source}: the input is empty; check that the run recorded any operations"
            )
        check = self.check or self._begin(timed=False)
        verdict = check.verdict()
        if verdict.valid in self.doubts:
            raise AmbiguousHistoryError(self.doubts[verdict.valid])
        if verdict.valid == "invalid":
            self.reader.check_violation()
        unused = [Assumption(f'the field "{name}"') for name in self.reader.unused]
        verdict = replace(verdict, notes=(*self.notes, *notes_on(unused)))
        if verdict.valid == "valid" and check.answers and self.read_types and "ok" not in self.read_types:
            return replace(verdict, valid="unknown", cause=no_read_succeeded("read"))
        if verdict.valid != "valid" or check.answers:
            return verdict
        cause = NOTHING_ANSWERED if check.operations else why_empty(History([]))
        return replace(verdict, valid="unknown", cause=cause)
