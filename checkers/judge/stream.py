"""Judges a history line by line, in bounded memory.

The judge of a whole history (`checkers.judge.decision`) checks its events again under each meaning that the user has
not ruled out. A stream keeps no events, so this module only records a *doubt* for each line that could have
another meaning. If a doubt could overturn the verdict, it raises `AmbiguousHistoryError`. The command then passes a
file to that judge, and rejects a pipe.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec

from splitbrain.checkers.formats.jsonl import is_comment, is_cut, split_header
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
from splitbrain.checkers.history.assumptions import Assumption, assume_option, notes_on
from splitbrain.checkers.history.values import freeze, same, show
from splitbrain.checkers.interpret.meanings import with_stated_meanings
from splitbrain.checkers.interpret.options import NO_MAPPING
from splitbrain.checkers.interpret.stream import LineReader
from splitbrain.checkers.judge.errors import SENTINELS, ErrorCounts, is_null_word
from splitbrain.checkers.judge.judgement import NOTHING_ANSWERED, no_read_succeeded
from splitbrain.checkers.judge.leniency import NULLS, REVISIONS
from splitbrain.checkers.judge.results import acknowledges
from splitbrain.checkers.judge.strength import NO_READ_COULD_FAIL, LateReads
from splitbrain.checkers.judge.trials import Trial, require_certainty
from splitbrain.checkers.linear.online import Online
from splitbrain.checkers.models import Register, model_by_name
from splitbrain.checkers.models.registers import LENIENT_MODELS
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.strength import ReadCounts
from splitbrain.checkers.verdict.words import counted

#: If more lines than this have the time 0 at the start, the history is taken to have no times.
_HELD_MAX = 1_000
#: The model that the judge chooses for reads and writes in JSON lines.
_DEFAULT_MODEL = "etcd-register"
_REGISTER_FS = READS | WRITES | {"cas"}
#: The roles of ``--field`` that can be applied to one line at a time.
_ROLES = ("process", "type", "f", "key", "value", "index", "time", "node", "revision")


def check_stream(
    lines: Iterable[bytes],
    source: str,
    model: str | None = None,
    initial: Any = None,
    *,
    fields: Sequence[str] = (),
    is_finite: bool = False,
    is_in_order: bool = False,
    strict: bool = False,
) -> Verdict:
    """Check the lines of a ``jsonl`` history as they arrive, up to the first violation.

    Args:
        lines: the first may be a header, which supplies the defaults of `model` and `initial`.
        source: their name in messages.
        model: the name of a register model; the default is the same as for a stored history.
        initial: the initial value of every key.
        fields: as for `checkers.read_history`, without the roles that need all lines.
        is_finite: whether the lines end. If so, the rest is read after a violation, since it may raise a doubt.
        is_in_order: whether the user gave ``--order lines``, so that indexes and times do not matter.
        strict: whether a pass with unchecked data or an assumption is an error.

    Raises:
        HistoryError: a line is malformed, unpaired or out of order, a field could change the verdict, or the
            model is no register.
        ValueError: the model is unknown.
    """
    mapping = NO_MAPPING.extended(fields)
    role = next((mapped.role for mapped in mapping.sources if mapped.role not in _ROLES), None)
    if role is not None:
        raise HistoryError(f"--field {role} needs the whole history: remove --online")
    stream = _Stream(source, model, initial, LineReader(source, mapping, is_in_order=is_in_order))
    for number, line in enumerate(lines, 1):
        try:
            stream.take(number, line)
        except HistoryError as error:
            if stream.has_stopped:  # the judge may still confirm the violation, as in a truncated file
                raise AmbiguousHistoryError(str(error)) from None
            raise
        if stream.has_stopped and not is_finite:
            break
    verdict = stream.verdict()
    if strict and verdict.valid == "valid":
        assumptions = [*stream.assumptions.values(), *stream.reader.assumptions()]
        trials = [Trial(assumption, {}) for assumption in assumptions]
        require_certainty(History((), source=source), verdict.unchecked, trials)
    return verdict


@dataclass(slots=True)
class _Stream:
    """Validates events and passes them to `Online`.

    Attributes:
        check: the checker. It is created once it is known whether events have times; until then they are ``held``.
        before: the last event that the checker got.
        has_header: whether the stream has a header.
        running: the pending invocation of each process.
        doubts: for a verdict, the message about the first line that could overturn it.
        has_tried_read, has_read: whether a read was tried, and whether one succeeded, since the first write.
        checks_revisions: whether the header names the checker ``revisions``, and the user named no model.
        acknowledgments: for each name of a write, whether it has returned null, and whether a word such as "OK".
        assumptions: by topic, the first guess that cannot change the verdict.
        reads: the successful reads, by whether they saw a write.
        has_tested_read: whether some read could have failed.
        comment_count: the lines that were skipped as comments.
    """

    source: str
    model: str | None
    initial: Any
    reader: LineReader
    check: Online | None = None
    held: list[Op] = field(default_factory=list)
    before: Op | None = None
    has_header: bool = False
    has_writes: bool = False
    running: dict[int | str, Op] = field(default_factory=dict)
    doubts: dict[str, str] = field(default_factory=dict)
    has_tried_read: bool = False
    has_read: bool = False
    checks_revisions: bool = False
    acknowledgments: set[tuple[str, bool]] = field(default_factory=set)
    errors: ErrorCounts = field(default_factory=ErrorCounts)
    assumptions: dict[str, Assumption] = field(default_factory=dict)
    late_reads: LateReads = field(default_factory=LateReads)
    reads: Counter[bool] = field(default_factory=Counter)
    has_tested_read: bool = False
    comment_count: int = 0

    @property
    def has_stopped(self) -> bool:
        """Whether the checker has found a violation, or an operation that it cannot check."""
        return self.check is not None and bool(self.check.evidence or self.check.unfit)

    def take(self, number: int, line: bytes) -> None:
        """Process the next line."""
        if number == 1:
            line = self._take_header(line)
        if not line.strip():
            return
        if is_comment(line):
            self.comment_count += 1
            return
        if not line.endswith(b"\n") and is_cut(line):
            raise HistoryError(
                f"{self.source}: line {number} is truncated; run without --online to check the lines before it"
            )
        op, has_time = self.reader.read(number, line)
        if type(op.process) is int:
            if self.reader.mapping.has_meanings:
                (op,) = with_stated_meanings([op], self.reader.mapping)
            self.errors.add(op, self.reader.mapping.ignored)
            self._note_kind(op, number)
            self._note_doubt(op, number)
            self._pair(op, number)
            if self.model is None and self.initial is None and op.value == "" and op.f in {"get", "put"}:
                op = msgspec.structs.replace(op, value=None)  # as the model string-kv has it
            self._count_read(op, number)
        if self.check is not None:
            # Earlier lines had times, and this one has none.
            if has_time < self.check.timed:
                raise HistoryError(
                    f"{self.source}: line {number} has no time_ns: give it on all lines or none"
                )
            self._add(self.check, op)
            return
        # Hold events back until it is clear whether they have real times.
        self.held.append(op)
        if op.time_ns or not has_time or len(self.held) > _HELD_MAX:
            self._begin(timed=op.time_ns != 0)

    def _take_header(self, line: bytes) -> bytes:
        """Apply the first line if it is a header, and return what remains of it."""
        header, rest, first_event_line = split_header(line, self.source)
        self.has_header = self.reader.has_header = first_event_line > 1
        self.reader.mapping = self.reader.mapping.with_header(header.fields, self.source)
        if header.others:
            self.assumptions["header"] = Assumption(f'the field "{header.others[0]}" of the header')
        if self.model is None:
            self._take_checkers([call.name for call in header.checkers])
            self.model = header.model
        self.initial = header.initial if self.initial is None else self.initial
        return rest

    def _take_checkers(self, names: Sequence[str]) -> None:
        """Reject a header that names any checker but ``revisions``."""
        others = [name for name in names if name != "revisions"]
        if others:
            raise HistoryError(
                f"{self.source}: the header names the checker {others[0]}, but --online checks only "
                "registers: remove --online"
            )
        self.checks_revisions = bool(names)

    def _count_read(self, op: Op, number: int) -> None:
        """Count the reads that saw a write, and doubt those of null that the model excuses."""
        is_lenient = self.model in LENIENT_MODELS
        needs_order = is_lenient or not self.has_tested_read
        is_late = needs_order and bool(self.late_reads.add(op, learns_from_reads=self.initial is None))
        if op.type != "ok" or op.f not in READS:
            return
        saw_write = op.value is not None and (self.initial is None or not same(op.value, self.initial))
        self.reads[saw_write] += 1
        if op.value is not None or not is_lenient:
            self.has_tested_read = self.has_tested_read or saw_write or is_late
        elif is_late or self.initial is not None:
            self._doubt("valid", NULLS, f"line {number} has a {op.f} with the result null")

    def _with_strength(self, verdict: Verdict) -> Verdict:
        if verdict.valid != "valid" or not self.reads:
            return verdict
        warnings = (NO_READ_COULD_FAIL,) if self.has_writes and not self.has_tested_read else ()
        return replace(verdict, reads=ReadCounts(self.reads.total(), self.reads[True]), warnings=warnings)

    def _note_kind(self, op: Op, number: int) -> None:
        """Note the writes and reads. Without a named model, what may be no register's operation raises a doubt."""
        if op.f in WRITES and not self.has_writes:
            self.has_writes = True
            if self.has_read:  # those reads have seen only the initial state
                self.has_tried_read = self.has_read = False
        elif op.f in READS:
            self.has_tried_read = True
            self.has_read = self.has_read or op.type == "ok"
        if self.model is None and (op.f not in _REGISTER_FS or (op.f == "put" and op.key is None)):
            finding = f"{self.source}: line {number} has a {op.f} that may not be a register's"
            for validity in ("valid", "invalid") if op.f == "put" else ("invalid",):
                self.doubts.setdefault(
                    validity, f"{finding}: check the history without --online, or give --model"
                )

    def _note_doubt(self, op: Op, number: int) -> None:
        """Note a completion that the judge of a whole history would have to check in a second way."""
        if op.revision is not None:
            self._doubt("valid", REVISIONS, f"line {number} has a revision")
        if op.type != "ok":
            return
        if op.f in WRITES and not self._is_acknowledged(op):
            self._doubt(
                "valid", "results", f"line {number} has a {op.f} with the result {show(freeze(op.value), 30)}"
            )
        elif op.f in READS and not self.has_header and (is_null_word(op.value) or op.value in ("", -1)):
            self._doubt(
                "invalid", SENTINELS, f"line {number} has a {op.f} with the result {show(op.value, 30)}"
            )

    def _is_acknowledged(self, write: Op) -> bool:
        """Whether the result of a write only says that it succeeded. Null does not, if others say "OK"."""
        if write.value is not None and same(write.value, self.running.get(write.process, write).value):
            return True
        if write.value is not None and not acknowledges(write.value):
            return False
        if write.value is None or write.value:
            self.acknowledgments.add((write.f, write.value is None))
        return not {(write.f, True), (write.f, False)} <= self.acknowledgments

    def _doubt(self, validity: str, part: str, finding: str) -> None:
        """Doubt a verdict, unless the user has declared `part`, a word of `NAMED_ASSUMPTIONS`."""
        is_requested = part == REVISIONS and self.checks_revisions
        if validity not in self.doubts and (is_requested or part not in self.reader.mapping.ignored):
            answer = f"--model {self.model or _DEFAULT_MODEL} " if is_requested else ""
            self.doubts[validity] = (
                f"{self.source}: {finding}, which could change the verdict: check the history without --online, or "
                f"give {answer}{assume_option(part)}"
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
        """Create the checker, and pass it the events that were held back."""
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
        check.add(op)

    def _require_register(self) -> None:
        """Withhold a violation if the register was only assumed and nothing was written: reads fit a counter too."""
        if self.model is None and not self.has_writes:
            raise AmbiguousHistoryError(
                f"{self.source}: there is no write, so the object may not be a register: check the history without "
                f"--online, or give --model {_DEFAULT_MODEL}"
            )

    def verdict(self) -> Verdict:
        """Return the verdict on the lines so far."""
        if self.reader.count == 0 and not self.has_header:
            raise HistoryError(
                f"{self.source}: the input is empty; check that the run recorded any operations"
            )
        check = self.check or self._begin(timed=False)
        verdict = check.verdict()
        for doubt in (*self.errors.doubts_on_answers(), *self.errors.doubts_on_lost_results()):
            advice = f"check the history without --online, or {doubt.remedy}"
            self.doubts.setdefault(
                "valid", f"{self.source}: {doubt.subject} could change the verdict: {advice}"
            )
        if verdict.valid in self.doubts:
            raise AmbiguousHistoryError(self.doubts[verdict.valid])
        if verdict.valid == "invalid":
            self._require_register()
            self.reader.check_violation()
        notes = notes_on(self.reader.assumptions())
        if self.comment_count:
            notes += (f"the check skipped {counted(self.comment_count, 'line')} of comments",)
        verdict = replace(self._with_strength(verdict), notes=notes)
        verdict = verdict.with_unchecked(tuple(self.errors.parts(verdict.model)))
        if verdict.valid != "invalid":
            verdict = replace(verdict, notes=(*verdict.notes, *self.errors.notes()))
        # A pass counts only if some operation succeeded and, if there are reads, some read did.
        if verdict.valid == "valid" and check.answers and self.has_tried_read and not self.has_read:
            return replace(verdict, valid="unknown", code="no-success", cause=no_read_succeeded("read"))
        if verdict.valid != "valid" or check.answers:
            return verdict
        cause = NOTHING_ANSWERED if check.operations else why_empty(History([]))
        return replace(
            verdict,
            valid="unknown",
            code="no-success" if check.operations else "nothing-to-check",
            cause=cause,
        )
