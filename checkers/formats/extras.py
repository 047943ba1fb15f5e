"""Fields beside those of `Op`: apply the ones whose meaning is certain, and report the others as unused.

Rules of this module
    1. The user's mapping decides first (`checkers.formats.fields`).
    2. A field is applied without a mapping only if its name or all of its values say what it is: ``ok: false``,
       ``rc: "timeout"``, ``found: false``, ``:final? true``, the version in the input of a put. A note says so.
    3. Every other field is unused. If it has the shape of an outcome, an answer or a key, the mappings that would read
       it as one go with it, and `checkers.usage` tries them.
    4. An outcome field only changes completions that are ``ok`` so far.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.calls import hashable
from splitbrain.checkers.formats import vocabulary
from splitbrain.checkers.formats.fields import EXTRA_ROLES, MEANINGS, RESERVED, FieldMapping, Source, word
from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.formats.records import READS, is_client
from splitbrain.checkers.formats.vocabulary import (
    ACKNOWLEDGED,
    OPERATIONS,
    REFUSABLE,
    WRITES,
    leaf,
    outcome_of,
)
from splitbrain.checkers.history import HistoryError, Op, Unused
from splitbrain.checkers.usage import EITHER, VALID, field_options
from splitbrain.checkers.values import freeze, show

#: For each field, its value on each line; None where the line has none.
Columns = Mapping[str, Sequence[Any]]

EXTRA_FIELDS_MAX = 256
VERSIONED_PUT = "versioned-put"
#: Names of the answer that may hold an outcome instead.
RESULT_NAMES = ("result", "output", "response")

_EMPTY = (None, "", 0)
_CODES = 8
_CONDITIONAL = frozenset({"cas", "acquire", "lock"})
_CODE_NAMES = frozenset({*RESULT_NAMES, "status", "state", "outcome", "code", "rc", "ret", "res"})
_TAKERS = READS | {"dequeue", "pop", "generate", "contains", "drain"}


class Interpretation(NamedTuple):
    """The lines with the extra fields applied, notes on what was applied, and the fields that were not."""

    lines: Sequence[Op]
    notes: tuple[str, ...] = ()
    unused: tuple[Unused, ...] = ()


def column_for(columns: dict[str, list[Any]], name: str, count: int) -> list[Any]:
    """Return the column of a field, which is created with `count` empty places if it is new.

    Raises:
        HistoryError: there are too many fields.
    """
    if name not in columns:
        if len(columns) == EXTRA_FIELDS_MAX:
            raise HistoryError(
                f"the operations have more than {EXTRA_FIELDS_MAX} different fields, such as {name}: remove those "
                "that do not describe an operation"
            )
        columns[name] = [None] * count
    return columns[name]


def interpret(
    lines: Sequence[Op], columns: Columns, mapping: FieldMapping, *, source: str, where: Where, is_whole: bool
) -> Interpretation:
    """Apply the rules of the module.

    Args:
        lines: in the order of the file.
        columns: the extra fields of those lines.
        mapping: the user's.
        source: the name of the file.
        where: names the record of a line.
        is_whole: whether an invocation and its completion come from one record.

    Raises:
        HistoryError: a mapped field has a value that does not fit its role.
    """
    is_odd = any(op.type == "ok" and (op.error is not None or op.value is False) for op in lines)
    if not columns and not is_odd:
        return Interpretation(lines)
    fields = _Fields(lines, columns, source, where, is_whole=is_whole)
    fields.apply_mapping(mapping)
    fields.apply_certain()
    return Interpretation(fields.lines, tuple(fields.notes), (*fields.doubts, *fields.unused()))


def could_matter(name: str, value: Any, op: Op) -> bool:
    """Whether one extra field could change a verdict, for a reader that sees a single line."""
    if vocabulary.is_annotation(name):
        return False
    if op.type == "invoke":
        is_version = leaf(name).endswith("version") and op.f in WRITES
        return (
            is_version
            or (op.key is None and vocabulary.is_key_name(name))
            or (op.f in WRITES and op.value is None)
        )
    if op.type != "ok" or value in (op.value, ""):
        return False
    if isinstance(value, bool):
        is_known = vocabulary.flag_outcome(name) is not None or vocabulary.is_found_flag(name)
        return not is_known or _flag_outcome(name, value) != "ok"
    outcome = _plain_outcome(name, value)
    if outcome is not None:
        return outcome != "ok"
    is_answer = op.f in READS and (op.value is None or leaf(name) in RESULT_NAMES)
    is_code = op.f not in READS and isinstance(value, str | int) and leaf(name) in _CODE_NAMES
    return is_answer or is_code or (vocabulary.is_error_name(name) and value not in _EMPTY)


class _Fields:
    def __init__(
        self, lines: Sequence[Op], columns: Columns, source: str, where: Where, *, is_whole: bool
    ) -> None:
        self.lines = list(lines)
        self.source, self.where, self.is_whole = source, where, is_whole
        self.notes: list[str] = []
        self.doubts: list[Unused] = []
        self.version: Sequence[Any] | None = None
        #: Columns that are false where a read found no key. They are applied after the answers.
        self.absences: list[Sequence[Any]] = []
        #: The outcomes by the user's mapping. They are applied with the others, since an unknown one goes first.
        self.mapped: dict[str, dict[int, str]] = {}
        self.clients = [place for place, op in enumerate(lines) if is_client(op)]
        self._ok = self.clients
        self.columns = {name.removeprefix(RESERVED): column for name, column in columns.items()}
        errors = [op.error if op.type == "ok" and outcome_of(op.error) != "ok" else None for op in lines]
        if any(errors):
            self.columns.setdefault("error", errors)

    def _answered(self) -> list[int]:
        lines = self.lines
        self._ok = [place for place in self._ok if lines[place].type == "ok"]
        return self._ok

    @cached_property
    def _written(self) -> set[Hashable]:
        """The values that invocations carry, alone or as the end of a pair."""
        values = (self.lines[place].value for place in self.clients if self.lines[place].type == "invoke")
        return {hashable(value[-1] if isinstance(value, list) and value else value) for value in values}

    def _subject(self, name: str, place: int) -> str:
        return f"the field {name} ({show(freeze(self.columns[name][place]), 30)} on {self.where(place)})"

    # -- the user's mapping -------------------------------------------------------------------------------------

    def apply_mapping(self, mapping: FieldMapping) -> None:
        """Rule 1."""
        sources = [one for one in mapping.sources if one.role in EXTRA_ROLES]
        setters = {
            "key": self._set_key,
            "result": self._set_result,
            "error": self._set_error,
            "found": self.absences.append,
            "version": self._set_version,
            "final": self._set_final,
        }
        for one in sorted(sources, key=lambda one: ("error", *EXTRA_ROLES).index(one.role)):
            column = self.columns.get(one.path, [None] * len(self.lines))
            if one.role == "outcome":
                self.mapped[one.path] = self._mapped_outcomes(one, column)
            else:
                setters[one.role](list(map(one.translate, column)))
        claimed = mapping.ignored | {one.path for one in sources}
        self.columns = {
            name: column
            for name, column in self.columns.items()
            if claimed.isdisjoint((name, name.partition(".")[0]))
            and any(column[place] is not None for place in self.clients)
        }

    def _mapped_outcomes(self, source: Source, column: Sequence[Any]) -> dict[int, str]:
        outcomes = {}
        for place in self._answered():
            value = source.translate(column[place])
            if isinstance(value, bool):
                outcome: str | None = _flag_outcome(source.path, value)
            elif value == "fail" and column[place] is False:
                outcome = "refused"
            elif value == "mismatch" and column[place] is False and self._is_about_conditions(column):
                outcome = value if self.lines[place].f in _CONDITIONAL else "ok"
            else:
                outcome = value if value in MEANINGS else _plain_outcome(source.path, value)
            if outcome is None:
                raise HistoryError(
                    f"{self.source}: {self.where(place)} has the {source.path} {show(freeze(value), 40)}, which is not "
                    f"a known outcome: add {word(value)}=ok, =fail or =info to --field outcome={source.path}:"
                )
            outcomes[place] = outcome
        return outcomes

    def _is_about_conditions(self, column: Sequence[Any]) -> bool:
        """Whether a flag is true only on conditional operations. Go writes it as false on all others."""
        places = [place for place in self._answered() if isinstance(column[place], bool)]
        others = [place for place in places if self.lines[place].f not in _CONDITIONAL]
        is_filler = len(others) == sum(self.lines[place].f not in _CONDITIONAL for place in self._answered())
        return (
            len(others) < len(places)
            and (is_filler or not others)
            and not any(column[place] for place in others)
        )

    def _set_outcomes(self, name: str, outcomes: Mapping[int, str]) -> None:
        """Rule 4. A ``refused`` cas compared its value, unless plain writes are refused in the same way."""
        lines = self.lines
        is_general = any(
            outcome == "refused" and lines[place].type == "ok" and lines[place].f != "cas"
            for place, outcome in outcomes.items()
        )
        for place, outcome in outcomes.items():
            op = lines[place]
            if outcome == "ok" or op.type != "ok":
                continue
            if outcome == "absent" and op.f in READS:
                lines[place] = _with_result(op, None)
            elif op.f == "cas" and (outcome == "mismatch" or (outcome == "refused" and not is_general)):
                lines[place] = replace(op, type="fail", error="mismatch")
            elif outcome == "info":
                lines[place] = replace(op, type="info", error=op.error or name)
            else:
                lines[place] = replace(
                    op, type="fail", error=op.error or (name if outcome != "mismatch" else outcome)
                )

    def _set_key(self, column: Sequence[Any]) -> None:
        for place in self.clients:
            if column[place] is not None:
                self.lines[place] = replace(self.lines[place], key=column[place])

    def _set_result(self, column: Sequence[Any]) -> None:
        for place in self._answered():
            if column[place] is not None or self.lines[place].f in READS:
                self.lines[place] = _with_result(self.lines[place], column[place])

    def _set_error(self, column: Sequence[Any]) -> None:
        found: list[bool | None] = [None] * len(column)
        for place in self._answered():
            error, op = column[place], self.lines[place]
            if error in _EMPTY or outcome_of(error) == "ok":
                continue
            if op.f in READS and outcome_of(error) == "absent":
                found[place] = False
            else:
                self.lines[place] = replace(op, type="info", error=str(error))
        self.absences.append(found)

    def _set_found(self, column: Sequence[Any]) -> None:
        for place in self._answered():
            if self.lines[place].f in READS and word(column[place]) in {"false", "0"}:
                self.lines[place] = _with_result(self.lines[place], None)

    def _set_final(self, column: Sequence[Any]) -> None:
        for place in self.clients:
            if column[place] is True:
                self.lines[place] = replace(self.lines[place], final=True)

    def _set_version(self, column: Sequence[Any]) -> None:
        """Remember the expected versions; they are applied last, when the outcomes are known."""
        self.version = column

    # -- fields whose meaning is certain ------------------------------------------------------------------------

    def apply_certain(self) -> None:
        """Rule 2."""
        self._take("final", lambda name: name == "final?", self._set_final, is_noted=False)
        self._take_errors()
        self._take_results()
        found = {
            name: self.columns.pop(name) for name in list(self.columns) if vocabulary.is_found_flag(name)
        }
        self._take_outcomes()
        self._take_answers()
        self.columns |= found
        self._take("found", found.__contains__, self._set_found)
        for column in self.absences:
            self._set_found(column)
        refused = {
            p: "refused"
            for p in self._answered()
            if self.lines[p].f == "cas" and self.lines[p].value is False
        }
        self._set_outcomes("value", refused)
        if self.version is None:
            self._take("version", self._is_expected_version, self._set_version)
        if self.version is not None:
            self._apply_versions(self.version)

    def _take(
        self,
        role: str,
        fits: Callable[[str], bool],
        apply: Callable[[Sequence[Any]], None],
        *,
        is_noted: bool = True,
    ) -> None:
        for name in [name for name in self.columns if fits(name)]:
            apply(self.columns.pop(name))
            if is_noted:
                self.notes.append(f"read with {field_options([f'{role}={name}'])}")

    def _take_errors(self) -> None:
        """Apply the errors that say that a key is absent, and those on lines that a flag also marks as not ok."""
        flags = [
            (name, column)
            for name, column in self.columns.items()
            if vocabulary.flag_outcome(name) is not None
        ]
        for name in [name for name in self.columns if vocabulary.is_error_name(name)]:
            errors = list(self.columns[name])
            certain: list[Any] = [None] * len(errors)
            for place in self._answered():
                error = errors[place]
                if not isinstance(error, str):
                    continue
                is_absent = self.lines[place].f in READS and outcome_of(error) == "absent"
                is_flagged = any(mapped.get(place, "ok") != "ok" for mapped in self.mapped.values()) or any(
                    isinstance(flag[place], bool) and _flag_outcome(path, flag[place]) != "ok"
                    for path, flag in flags
                )
                if is_absent or (is_flagged and outcome_of(error) in {None, "info"}):
                    certain[place], errors[place] = error, None
            self._set_error(certain)
            self.columns[name] = errors
            if all(errors[place] is None for place in self.clients):
                del self.columns[name]

    def _take_results(self) -> None:
        """Use a field such as ``result`` where it holds an answer; keep it where it may hold an outcome."""
        for name in [
            name for name in self.columns if leaf(name) in (*RESULT_NAMES, "answer", "value", "val")
        ]:
            if name.startswith("input."):
                continue
            rest: list[Any] = [None] * len(self.lines)
            for place in self._answered():
                rest[place] = self._take_result(place, self.columns[name][place])
            self.columns[name] = rest
            if all(value is None for value in rest):
                del self.columns[name]

    def _take_result(self, place: int, value: Any) -> Any:
        """Make the value the answer of a line, or return it if it may be something else."""
        op = self.lines[place]
        if op.f in OPERATIONS and outcome_of(value) is not None and value not in self._written:
            if op.value == value:  # the reader took the word for the answer
                self.lines[place] = replace(op, value=None)
            return value
        if isinstance(value, bool) and op.f in REFUSABLE:
            return value
        if value is None or value == op.value or _is_keyed_result(op, value):
            return None
        if op.f in ACKNOWLEDGED or (
            op.f in READS and op.value is not None and not _is_keyed_result(op, None)
        ):
            return None if value == "" else value
        if value != "" or op.f in READS:
            self.lines[place] = _with_result(op, value)
        return None

    def _take_outcomes(self) -> None:
        """Apply the fields of which every value is an outcome, those with unknown outcomes first."""
        answered = self._answered()
        certain = dict(self.mapped)
        for name, column in self.columns.items():
            if name == "error" or vocabulary.is_annotation(name) or self._is_known_early(column):
                continue
            outcomes = self._certain_outcomes(name, answered)
            if outcomes is not None:
                certain[name] = outcomes
        for name, outcomes in sorted(certain.items(), key=lambda item: "info" not in item[1].values()):
            if name in self.mapped:
                self._set_outcomes(name, outcomes)
                continue
            self._doubt_refusals(name, outcomes)
            self._set_outcomes(name, outcomes)
            del self.columns[name]
            if any(outcome != "ok" for outcome in outcomes.values()):
                self.notes.append(f"read with {field_options([f'outcome={name}'])}")

    def _certain_outcomes(self, name: str, answered: Sequence[int]) -> dict[int, str] | None:
        column, outcomes = self.columns[name], {}
        is_flag = vocabulary.flag_outcome(name) is not None or leaf(name) in RESULT_NAMES
        is_conditional = (
            is_flag
            and vocabulary.flag_outcome(name) == "ok"
            and ("swap" in name or self._is_about_conditions(column))
        )
        for place in answered:
            value, op = column[place], self.lines[place]
            if value is None or value == "":
                continue
            if isinstance(value, bool) and is_flag:
                is_filler = is_conditional and op.f not in _CONDITIONAL
                outcomes[place] = "ok" if is_filler else _flag_outcome(name, value)
            elif (outcome := outcome_of(value)) is not None and value not in self._written:
                outcomes[place] = outcome
            else:
                return None
        return outcomes or None

    def _doubt_refusals(self, name: str, outcomes: dict[int, str]) -> None:
        """A flag that is false may also mean a timeout or, on a read, an absent key."""
        lines = self.lines
        refused = [
            place for place, outcome in outcomes.items() if outcome == "refused" and lines[place].type == "ok"
        ]
        reads = [place for place in refused if lines[place].f in READS]
        writes = [place for place in refused if lines[place].f not in {*READS, "cas"}]
        failed, unknown = f"outcome={name}:false=fail", f"outcome={name}:false=info"
        absent, ignored = f"found={name}", f"ignore={name}"
        succeeded = {lines[place].f for place, outcome in outcomes.items() if outcome == "ok"}
        found = [place for place, outcome in outcomes.items() if outcome == "ok" and lines[place].f in READS]
        succeeded |= {lines[place].f for place in self._answered() if place not in outcomes}
        if any(lines[place].f not in succeeded for place in writes):
            # Go writes every field of a struct, so the flag may be false only because these operations never set it.
            mappings = (absent, failed, unknown) if succeeded & READS else (failed, unknown, absent)
            self._doubt(name, writes[0], EITHER, mappings, ignored)
        elif writes:
            if all(
                lines[place].type != "info" for place in self.clients
            ):  # else timeouts are reported otherwise
                self._doubt(name, writes[0], ("invalid",), (failed, unknown), ignored)
        elif reads and all(lines[place].f in READS for place in outcomes):
            outcomes.update(dict.fromkeys(reads, "absent"))
            self._doubt(name, reads[0], ("invalid",), (absent, failed), ignored)
        elif reads and leaf(name) == "ok" and not any(lines[place].value in _EMPTY for place in found):
            self._doubt(name, reads[0], VALID, (failed, absent), ignored)

    def _doubt(
        self, name: str, place: int, overturns: tuple[str, ...], mappings: tuple[str, ...], other: str
    ) -> None:
        self.doubts.append(
            Unused(
                self._subject(name, place), overturns, mappings, field_options([other]), is_partly_used=True
            )
        )

    def _take_answers(self) -> None:
        """Where no read has a value, use the only field that reads alone have, if it holds values that were written."""
        reads = self._reads_without_answers()
        others = [place for place in self._answered() if self.lines[place].f not in READS] if reads else []
        names = [
            name
            for name, column in self.columns.items()
            if not vocabulary.is_annotation(name)
            and any(column[place] is not None for place in reads)
            and all(column[place] in _EMPTY for place in others)
        ]
        if len(names) == 1 and any(
            hashable(value) in self._written
            for value in (self.columns[names[0]][p] for p in reads)
            if value not in _EMPTY
        ):
            self._take("result", names[0].__eq__, self._set_result)

    def _reads_without_answers(self) -> list[int]:
        reads = [place for place in self._answered() if self.lines[place].f in _TAKERS]
        is_silent = all(self.lines[p].value in _EMPTY or _is_keyed_result(self.lines[p], None) for p in reads)
        return reads if is_silent else []

    def _is_expected_version(self, name: str) -> bool:
        if leaf(name) not in {"version", "expected_version", "if_version"}:
            return False
        puts = [p for p in self.clients if self.lines[p].type == "invoke" and self.lines[p].f in WRITES]
        versions = [self.columns[name][place] for place in puts]
        is_input = name != "version" or (not self.is_whole and 0 in versions)
        return bool(puts) and is_input and all(type(version) is int for version in versions)

    def _apply_versions(self, expected: Sequence[Any]) -> None:
        """Rewrite puts and gets as the model ``versioned-kv`` takes them."""
        name = next((name for name in self.columns if leaf(name) == "version"), None)
        seen = expected if name is None else self.columns.pop(name)
        for place in self.clients:
            op = self.lines[place]
            if op.f in READS and op.type == "ok":
                value = None if op.value is None else [op.value, seen[place]]
                self.lines[place] = replace(op, value=value)
            elif op.f in WRITES and op.type == "invoke":
                self.lines[place] = replace(op, f=VERSIONED_PUT, value=[op.value, expected[place]])
            elif op.f in WRITES:
                self.lines[place] = _versioned_answer(op)
        self._ok = self.clients  # a refused put is an answer now

    # -- the others ---------------------------------------------------------------------------------------------

    def unused(self) -> Iterator[Unused]:
        """Rule 3."""
        answered = self._answered()
        for name, column in self.columns.items():
            if vocabulary.is_annotation(name) or self._is_constant(name):
                yield Unused(f"the field {name}")
                continue
            place, mappings = self._as_outcome(name, answered)
            mappings = [*self._as_answer(name, answered), *mappings, *self._as_version(name)]
            overturns: tuple[str, ...] = EITHER
            if self._could_be_key(name):
                overturns = EITHER if mappings or vocabulary.is_key_name(name) else ("invalid",)
                mappings.insert(0 if vocabulary.is_key_name(name) else len(mappings), f"key={name}")
            if not mappings:
                yield Unused(f"the field {name}")
                continue
            if place is None:
                place = next(place for place in self.clients if column[place] is not None)
            yield Unused(
                self._subject(name, place), overturns, tuple(mappings), field_options([f"ignore={name}"])
            )

    def _is_constant(self, name: str) -> bool:
        """Whether every line has the same text or number, and the name does not suggest an error or a version."""
        column = self.columns[name]
        is_plain = (
            type(column[0]) in {str, int}
            and not vocabulary.is_error_name(name)
            and not self._as_version(name)
        )
        return is_plain and _plain_outcome(name, column[0]) is None and column.count(column[0]) == len(column)

    def _is_known_early(self, column: Sequence[Any]) -> bool:
        """Whether the field already varies on invocations, so that it cannot describe how they ended."""
        if self.is_whole:
            return False
        first = _UNSET
        for place in self.clients:
            if self.lines[place].type == "invoke":
                first = column[place] if first is _UNSET else first
                if column[place] != first:
                    return True
        return False

    def _as_outcome(self, name: str, answered: Sequence[int]) -> tuple[int | None, list[str]]:
        """Return a line on which the field may report a failure, and the mappings that say so."""
        column = self.columns[name]
        if vocabulary.is_error_name(name):
            place = next((place for place in answered if column[place] not in _EMPTY), None)
            return place, [] if place is None else [f"error={name}"]
        if (
            self._is_known_early(column)
            or not _is_code([column[place] for place in answered])
            or self._is_on_failures(column)
        ):
            return None, []
        if self._is_about_conditions(column):
            refused = next(
                (p for p in answered if column[p] is False and self.lines[p].f in _CONDITIONAL), None
            )
            return refused, [] if refused is None else [f"outcome={name}:false=mismatch,*=ok"]
        words = {place: word(column[place]) for place in answered}
        known = {words[place]: _plain_outcome(name, column[place]) for place in answered}
        choices = self._failure_words(words, known)
        if not choices:
            return None, []
        first = next(place for place in answered if words[place] in choices[0])
        is_spellable = len(choices[0]) <= _CODES and all(
            _is_spellable(one) for choice in choices for one in choice
        )
        mappings = [
            f"outcome={name}:{','.join(f'{one}={known[one] or meaning}' for one in choice)},*=ok"
            for choice in choices
            for meaning in ("fail", "info")
        ]
        reads = [place for place in answered if self.lines[place].f in READS]
        if any(column[place] is False for place in reads) and not any(
            column[place] for place in answered if self.lines[place].f not in READS
        ):
            mappings.insert(0, f"found={name}")
        return first, list(dict.fromkeys(mappings)) if is_spellable else [f"error={name}"]

    def _is_on_failures(self, column: Sequence[Any]) -> bool:
        """Whether known failures have the same value as reads with an answer, so that the field is no outcome."""
        lines = self.lines
        failed = {word(column[p]) for p in self.clients if lines[p].type == "fail" and lines[p].f != "cas"}
        reads = (p for p in self._answered() if lines[p].f in READS and lines[p].value not in _EMPTY)
        return any(column[place] is not None and word(column[place]) in failed for place in reads)

    def _failure_words(self, words: Mapping[int, str], known: Mapping[str, str | None]) -> list[list[str]]:
        """Return each set of a field's values that may mean a failure. The value of a read with an answer does not."""
        lines = self.lines
        good = {
            one
            for place, one in words.items()
            if lines[place].f in READS and lines[place].value not in _EMPTY
        }
        good |= {one for one, outcome in known.items() if outcome == "ok"}
        counts = Counter(one for one in words.values() if one not in good)
        has_success_word = bool(good - {"null", ""})
        if len(good - {"null", ""}) > 1 or not counts:
            return []
        if counts.keys() <= {"true", "false"}:
            is_constant = counts.keys() == {"true"} and not has_success_word and self._is_uniform(words)
            return [] if is_constant else [[one] for one in ("false", "true") if one in counts]
        if self._is_uniform(words) and not any(known[one] for one in counts):
            return []
        if not has_success_word and self._covers_an_operation(words, good):
            usual = next((one for one, _ in counts.most_common() if known[one] is None), "")
            del counts[usual]
        is_rare = 2 * counts.total() <= len(words) or any(known[one] for one in counts)
        return [list(counts)] if counts and is_rare else []

    def _is_uniform(self, words: Mapping[int, str]) -> bool:
        """Whether the field follows from the kind of operation."""
        pairs = {(self.lines[place].f, one) for place, one in words.items()}
        return len(pairs) == len({f for f, _ in pairs})

    def _covers_an_operation(self, words: Mapping[int, str], good: set[str]) -> bool:
        """Whether some kind of operation never has a value that is known to mean success."""
        fs = {self.lines[place].f for place in words}
        return fs != {self.lines[place].f for place, one in words.items() if one in good}

    def _as_answer(self, name: str, answered: Sequence[int]) -> list[str]:
        column = self.columns[name]
        has_answers = any(
            column[place] not in (None, "") and self.lines[place].f in _TAKERS for place in answered
        )
        is_candidate = has_answers and (leaf(name) in RESULT_NAMES or bool(self._reads_without_answers()))
        is_flag = all(isinstance(column[place], bool | None) for place in answered)
        return [f"result={name}"] if is_candidate and not is_flag and not self._is_known_early(column) else []

    def _as_version(self, name: str) -> list[str]:
        """A put that succeeds with version 0 expected that version: the one that it creates is higher."""
        column = self.columns[name]
        puts = [
            column[p] for p in self.clients if self.lines[p].type == "invoke" and self.lines[p].f in WRITES
        ]
        is_version = leaf(name).startswith(("ver", "expect", "if_")) and all(type(one) is int for one in puts)
        return [f"version={name}"] if is_version and 0 in puts else []

    def _could_be_key(self, name: str) -> bool:
        asked = [place for place in self.clients if self.lines[place].type == "invoke"] or self.clients
        keys = [self.columns[name][place] for place in asked]
        if any(self.lines[place].key is not None for place in asked) or any(
            type(key) not in {int, str} for key in keys
        ):
            return False
        distinct = len(set(keys))
        return distinct > 1 and (distinct < len(keys) or vocabulary.is_key_name(name))


_UNSET: Any = object()


def _flag_outcome(name: str, value: bool) -> str:  # noqa: FBT001 - a value from the file
    meaning = vocabulary.flag_outcome(name) or "ok"
    if meaning == "ok":
        return "ok" if value else "refused"
    return meaning if value else "ok"


def _plain_outcome(name: str, value: Any) -> str | None:
    """The outcome that a word or an HTTP status names; a field that is empty reports no failure."""
    if value is None or value == "":
        return "ok"
    if type(value) is int:
        if vocabulary.flag_outcome(name) is not None and value in (0, 1):
            return _flag_outcome(name, bool(value))
        return "ok" if 200 <= value < 300 else "info" if 500 <= value < 600 else outcome_of(str(value))
    return outcome_of(value)


def _is_code(values: Sequence[Any]) -> bool:
    """Whether the values look like flags, status codes or messages, rather than measurements or identifiers."""
    if not all(isinstance(value, int | str | None) for value in values):
        return False
    distinct = set(values)
    numbers = [value for value in distinct if type(value) is int]
    if numbers:
        return len(distinct) <= _CODES and (
            all(-1 <= n <= 1 for n in numbers) or all(200 <= n < 600 for n in numbers)
        )
    return len(distinct) <= _CODES or not distinct.isdisjoint((None, ""))


def _is_spellable(text: str) -> bool:
    """Whether a word can stand in a mapping."""
    return 0 < len(text) <= 24 and not set(text) & set(",=:*")


def _is_keyed_result(op: Op, value: Any) -> bool:
    return isinstance(op.value, list) and len(op.value) == 2 and op.value[1] == value


def _with_result(op: Op, value: Any) -> Op:
    """Set the answer; a read that holds ``[key, null]`` keeps its key."""
    return replace(op, value=[op.value[0], value] if op.f in READS and _is_keyed_result(op, None) else value)


def _versioned_answer(op: Op) -> Op:
    """The completion of a put with a version: true if it was applied, false if it was refused, or ``maybe``."""
    if op.type == "ok":
        return replace(op, f=VERSIONED_PUT, value=True)
    if outcome_of(op.error) in {"mismatch", "absent"}:
        return replace(op, f=VERSIONED_PUT, type="ok", value=False, error=None)
    if word(op.error) == "errmaybe":
        return replace(op, f=VERSIONED_PUT, type="ok", value="maybe", error=None)
    return replace(op, f=VERSIONED_PUT)
