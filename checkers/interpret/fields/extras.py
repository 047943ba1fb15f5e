"""Applies the fields that `Op` lacks if their meaning is certain, and reports the others.

    an ``ok`` completion             becomes
    write, with rc: "timeout"        an ``info``: its outcome is unknown
    cas, with swapped: false         a ``fail`` with the error "mismatch"
    read, with found: false          a read of null
    write, with shard: 3             nothing else; the field is reported as unused

Rules of this module
    1. The user's mapping decides first (`checkers.interpret.fields`).
    2. A field is applied without a mapping only if its name or all of its values show its role: ``ok: false``,
       ``rc: "timeout"``, ``found: false``, ``:final? true``, the version in the input of a put. A note reports that.
    3. Every other field is unused (`checkers.interpret.fields.unused_fields`).
    4. An outcome field only changes completions that are ``ok`` so far.
    5. For a user-defined model, the arguments and results are already in place (`checkers.interpret.recorded`).
    6. The events may be a sample. Code that looks at more than `interpret.fields.sampling` preserves must first call
       `FieldTable.need_all_values` or `FieldTable.need_all_events`.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.formats.positions import Where
from splitbrain.checkers.history import READS, WRITES, HistoryError, Op
from splitbrain.checkers.history.assumptions import (
    EITHER,
    INVALID,
    VALID,
    Alternative,
    Assumption,
    assume_field,
    assume_option,
    by_fields,
    field_options,
)
from splitbrain.checkers.history.calls import hashable
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.synonyms import ACKNOWLEDGED, REFUSABLE, REMOVALS
from splitbrain.checkers.history.values import FALSE, TRUE, freeze, same, show
from splitbrain.checkers.interpret.fields import (
    EXTRA_ROLES,
    MEANINGS,
    RESERVED,
    SCAN_ROLES,
    FieldMapping,
    Source,
    omitted,
    scan_bounds,
    vocabulary,
    word,
)
from splitbrain.checkers.interpret.fields.field_table import (
    CONDITIONAL,
    EMPTY,
    LOOKUPS,
    VALUE_RETURNING,
    Columns,
    FieldTable,
    Sample,
    are_status_codes,
    is_keyed_result,
    outcome_of_code,
    outcome_of_flag,
)
from splitbrain.checkers.interpret.fields.only_values import INCREMENTS
from splitbrain.checkers.interpret.fields.unused_fields import EchoedResults, UnusedFields
from splitbrain.checkers.interpret.fields.vocabulary import (
    OPERATIONS,
    is_creating,
    leaf,
    may_hold_answers,
    outcome_of,
)
from splitbrain.checkers.interpret.records import VALUE_STORING

EXTRA_FIELDS_MAX = 256
#: Updates that may return the previous value, so that null is a result too.
_REPLACING = WRITES | REMOVALS
#: How notes describe each role.
_ROLE_NAMES = {
    "old": "the value that a cas expects",
    "found": "a flag that says whether the key existed",
    "version": "the version that a put expects",
    "result": "each operation's return value",
}
VERSIONED_PUT = "versioned-put"
#: The answer of a versioned put that may have been applied.
MAYBE = "maybe"
_ECHOED_RESULTS = EchoedResults(
    "the result of each write, which is its own value and not the previous one,",
    VALID,
    (Alternative((assume_field("previous_values"),), meaning="if a write must return the previous value"),),
    remedy="give --model kv if it need not",
    chosen="was taken for an acknowledgment",
)


class Interpretation(NamedTuple):
    """The events with the extra fields applied, notes on what was applied, and the fields that were not."""

    lines: Sequence[Op]
    notes: tuple[str, ...] = ()
    assumptions: tuple[Assumption, ...] = ()


def column_for(columns: dict[str, list[Any]], name: str, count: int) -> list[Any]:
    """Return the column of a field, which is created with `count` empty positions if it is new.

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
    events: Sequence[Op],
    columns: Columns,
    mapping: FieldMapping,
    *,
    source: str,
    where: Where,
    is_whole: bool,
    sample: Sample | None = None,
) -> Interpretation:
    """Apply the rules of the module.

    Args:
        events: in the order of the file.
        columns: the extra fields of those events.
        mapping: the user's ``--field`` options.
        source: the name of the file.
        where: names the record of a line.
        is_whole: whether an invocation and its completion come from one record.
        sample: None if these are all events.

    Raises:
        HistoryError: a mapped field has a value that does not fit its role.
        SampleError: the sample is not enough.
    """
    if not (columns or mapping.sources or changes_results(mapping) or needs_interpretation(events)):
        return Interpretation(events)
    fields = _Fields(events, columns, source, where, mapping, is_whole=is_whole, sample=sample)
    fields.clear_repeated_arguments()
    fields.restore_flags(mapping)
    if mapping.terms is None:
        fields.assumptions += scan_bounds.apply_bounds(fields, mapping)
    fields.apply_mapping(mapping)
    fields.apply_certain()
    rest = UnusedFields(fields.events, fields.columns, where, is_whole=is_whole, sample=sample)
    return Interpretation(fields.events, tuple(fields.notes), (*fields.assumptions, *rest.unused()))


def changes_results(mapping: FieldMapping) -> bool:
    """Whether the user has declared something that changes results, even in a file without extra fields."""
    return omitted.ZEROS in mapping.ignored or "previous_values" in mapping.ignored


def needs_interpretation(events: Sequence[Op]) -> bool:
    """Whether an ``ok`` has an error or the value false or ``OK``, or a write is invoked without a value."""
    return any(
        (op.error is not None or op.value is False or (op.f == "cas" and op.value == "OK"))
        if op.type == "ok"
        else op.type == "invoke" and op.value is None and op.f in WRITES
        for op in events
    )


class _Fields(FieldTable):
    """The events of a file, which the methods change as they apply and remove its extra fields."""

    def __init__(
        self,
        events: Sequence[Op],
        columns: Columns,
        source: str,
        where: Where,
        mapping: FieldMapping,
        *,
        is_whole: bool,
        sample: Sample | None,
    ) -> None:
        self.terms, self.ignored = mapping.terms, mapping.ignored
        normalized = {
            name.removeprefix(RESERVED): _with_booleans(name, column) for name, column in columns.items()
        }
        super().__init__(events, normalized, where, is_whole=is_whole, sample=sample)
        for name in normalized:
            if (
                vocabulary.flag_outcome(name)
                or vocabulary.is_error_name(name)
                or vocabulary.is_found_flag(name)
            ):
                self.need_all_values(name)
        self.source = source
        self.notes: list[str] = []
        self.assumptions: list[Assumption] = []
        #: The flags that the file leaves out when they are false.
        self.restored: set[str] = set()
        #: The column of the versions that puts expect, if there is one.
        self.version: Sequence[Any] | None = None
        #: Columns that are false where a read found no key. They are applied after the answers.
        self.absences: list[Sequence[Any]] = []
        #: Flags of success that writes lack, so that on a read they may mean "found".
        self.lookup_flags: list[Sequence[Any]] = []
        #: Assumptions that a false flag on a read is a failure. They are kept unless the results show absent keys.
        self.on_failed_reads: list[Assumption] = []
        #: The outcomes by the user's mapping. They wait for `_apply_outcomes`, which applies ``info`` first.
        self.mapped: dict[str, dict[int, str]] = {}
        # An error on an ``ok`` completion contradicts its type, so it is examined like an extra field.
        errors = [op.error if op.type == "ok" and outcome_of(op.error) != "ok" else None for op in events]
        if any(errors):
            self.columns.setdefault("error", errors)

    @cached_property
    def _written(self) -> set[Hashable]:
        """The values that invocations carry, alone or as the end of a pair."""
        values = (
            self.events[position].value
            for position in self.client_positions
            if self.events[position].type == "invoke"
        )
        return {hashable(value[-1] if isinstance(value, list) and value else value) for value in values}

    @cached_property
    def _has_removals(self) -> bool:
        return any(op.f in REMOVALS for op in self.events)

    def restore_flags(self, mapping: FieldMapping) -> None:
        """Fill in the false flags that the recorder omitted, unless the user said what a missing one means."""
        roles = {source.path: source.role for source in mapping.sources}
        settled = mapping.ignored | {source.path for source in mapping.sources if "null" in source.words}
        for name in list(self.columns):
            outcome = vocabulary.flag_outcome(name)
            is_data = (may_hold_answers(name) or roles.get(name) == "result") and TRUE in self._written
            is_irrelevant = name not in roles and vocabulary.is_annotation(name)
            if is_data or is_irrelevant or not settled.isdisjoint((name, name.partition(".")[0])):
                continue
            if roles.get(name) == "outcome" or (outcome == "ok" and name not in roles):
                self.assumptions += omitted.assumptions_on_unflagged(self, name)
            is_known = (
                outcome == "ok" or vocabulary.is_found_flag(name) or roles.get(name) in {"outcome", "found"}
            )
            if omitted.restore_flag(self, name, includes_lookups=is_known) and is_known:
                self.restored.add(name)
                self.notes.append(
                    f'the field "{name}" is only true or missing, so missing was taken as false'
                )

    @property
    def _has_previous_values(self) -> bool:
        """Whether whole records are declared to have in a field what each write has found."""
        return self.is_whole and self.terms is None and "previous_values" in self.ignored

    def clear_repeated_arguments(self) -> None:
        """The completion of a whole record's write repeats its argument, which must not pass for a previous value."""
        if not self._has_previous_values:
            return
        self.need_all_events()
        for position in self.ok_positions():
            if self.events[position].f in WRITES:
                self.events[position] = replace(self.events[position], value=None)

    def apply_mapping(self, mapping: FieldMapping) -> None:
        """Apply the fields to which the user gave a role (rule 1)."""
        sources = [source for source in mapping.sources if source.role in EXTRA_ROLES]
        setters = {
            "key": self._set_key,
            "argument": self._set_argument,
            "old": self._set_old,
            "result": self._set_result,
            "error": self._set_error,
            "found": self.absences.append,
            "version": self._set_version,
            "final": self._set_final,
        }
        # Errors go first; the other roles follow in the order of `EXTRA_ROLES`.
        for source in sorted(sources, key=lambda source: ("error", *EXTRA_ROLES).index(source.role)):
            if (source.role, source.path) == ("result", "value") and source.path not in self.columns:
                continue  # a trial of `checkers.interpret.fields.only_values`; the completions have the value already
            column = self.columns.get(source.path, [None] * len(self.events))
            if source.words or source.role in {"outcome", "error", "found"}:
                self.need_all_values(source.path)
            if source.role == "result" and source.path != "value" and self.terms is None:
                self._doubt_echoed_writes(column, self._echoed_writes(column))
            if source.role == "outcome":
                self.mapped[source.path] = self._mapped_outcomes(source, column)
                self._keep_answers(source, column)
            elif source.role not in SCAN_ROLES:
                setters[source.role](list(map(source.translate, column)))
        # Drop the fields that are mapped or ignored, those nested in them, and those that no client's event has.
        claimed = mapping.ignored | {source.path for source in sources}
        self.columns = {
            name: column
            for name, column in self.columns.items()
            if claimed.isdisjoint((name, name.partition(".")[0]))
            and any(column[position] is not None for position in self.client_positions)
        }

    def _keep_answers(self, source: Source, column: Sequence[Any]) -> None:
        """Give reads and scans their results, if a field such as ``result`` holds those beside outcomes."""
        if not may_hold_answers(source.path) or self.terms is not None:
            return
        statuses = set()  # what the field holds on the operations that return no data
        for at in self.ok_positions():
            op = self.events[at]
            if op.f in SCAN_NAMES and isinstance(column[at], list | dict):
                self.events[at] = replace(op, value=column[at])
            elif op.f not in VALUE_RETURNING:
                statuses.add(hashable(column[at]))

        reads = self.reads_without_answers()
        answered = [at for at in reads if column[at] is not None and word(column[at]) not in source.words]
        for at in answered:
            value = column[at]
            # A value that nothing writes may be an initial one.
            is_status = (
                hashable(value) in statuses or outcome_of(value) is not None or isinstance(value, bool)
            )
            if hashable(value) in self._written or not is_status:
                for position in answered:
                    self.events[position] = _with_result(self.events[position], column[position])
                return

    def _mapped_outcomes(self, source: Source, column: Sequence[Any]) -> dict[int, str]:
        outcomes = {}
        is_conditional = self.is_about_conditions(column)
        for position in self.ok_positions():
            value = source.translate(column[position])
            if self.events[position].f in SCAN_NAMES and isinstance(column[position], list | dict):
                value = "ok"  # it is the scan's result
            if isinstance(value, bool):
                outcome: str | None = outcome_of_flag(source.path, value)
            elif value == "fail" and column[position] is False:
                outcome = "refused"
            elif value == "mismatch" and (
                column[position] is None or (column[position] is False and is_conditional)
            ):
                outcome = value if self.events[position].f in CONDITIONAL else "ok"
            else:
                outcome = value if value in MEANINGS else outcome_of_code(source.path, value)
            if outcome is None:
                raise HistoryError(
                    f"{self.source}: {self.where(position)} has {source.path} = "
                    f"{show(freeze(value), 40)}, which is not a known outcome; map it with --field "
                    f"outcome={source.path}:{word(value)}=MEANING, where MEANING is ok, fail or info"
                )
            outcomes[position] = outcome
        return outcomes

    def _set_outcomes(self, name: str, outcomes: Mapping[int, str]) -> None:
        """Change the outcomes of ``ok`` completions. A ``refused`` cas is a mismatch, unless writes are refused too.

        `outcomes` are by position. `name` is their field, which also serves as the error of an event that has none.
        """
        events = self.events
        refuses_non_cas = any(
            outcome == "refused" and events[position].type == "ok" and events[position].f != "cas"
            for position, outcome in outcomes.items()
        )
        mismatches = ("mismatch",) if refuses_non_cas else ("mismatch", "refused")
        for position, outcome in outcomes.items():
            op = events[position]
            if op.type != "ok":  # rule 4
                continue
            if outcome == "ok":
                # A user-defined model gets the outcome of a cas as its result: true here, and false below.
                if self.terms and op.f == "cas" and op.value in (None, ""):
                    events[position] = replace(op, value=True)
                continue

            # An absent key is an answer for an operation that looks for one.
            if outcome == "absent":
                if op.f in READS:
                    events[position] = _with_result(op, None)
                    continue
                if not self.terms:
                    if op.f in REMOVALS or op.f == "contains":
                        events[position] = replace(op, value=False)
                        continue
                    if op.f in VALUE_RETURNING:
                        events[position] = replace(op, value=None)
                        continue

            if op.f == "cas" and outcome in mismatches:
                if self.terms:
                    events[position] = replace(op, value=False)
                else:
                    events[position] = replace(op, type="fail", error="mismatch")
            elif outcome == "info":
                events[position] = replace(op, type="info", error=op.error or name)
            elif outcome == "mismatch":
                events[position] = replace(op, type="fail", error=op.error or "mismatch")
            elif outcome == "refused" and op.f in CONDITIONAL - {"cas"}:  # an answer, and no error
                events[position] = replace(op, type="fail")
            else:
                events[position] = replace(op, type="fail", error=op.error or name)

    def _set_key(self, column: Sequence[Any]) -> None:
        """Set the key, or qualify the one that an operation has."""
        if all(self.events[position].type != "invoke" for position in self.client_positions):
            for position in self.client_positions:
                self.events[position] = replace(self.events[position], key=column[position])
            return
        for position in self.client_positions:
            op, key = self.events[position], column[position]
            if op.type == "invoke" and key is not None:
                self.events[position] = replace(op, key=key if op.key is None else [key, op.key])
            elif op.type != "invoke":  # a completion may leave its key out
                self.events[position] = replace(op, key=None)

    def _pairs(self) -> Iterator[tuple[int, int | None]]:
        """Yield the positions of each invocation and its completion, as far as the order of the file tells."""
        running: dict[int | str, int] = {}
        for position in self.client_positions:
            op = self.events[position]
            invoked = running.pop(op.process, None)
            if invoked is not None:
                yield invoked, None if op.type == "invoke" else position
            if op.type == "invoke":
                running[op.process] = position
        yield from ((invoked, None) for invoked in running.values())

    def _set_argument(self, column: Sequence[Any]) -> None:
        for position in self.client_positions:
            op = self.events[position]
            if op.type == "invoke" and (self.terms or op.f not in READS) and column[position] is not None:
                self.events[position] = replace(op, value=column[position])

    def _set_old(self, column: Sequence[Any]) -> None:
        """Complete the pair of a cas, and make a cas of a write that expects a value."""
        # The new value comes from a field of its own, else from the pair [old, new], else it is the whole value.
        new_values = next((self.columns.pop(name) for name in ("new", "to") if name in self.columns), None)
        for invoked, completed in self._pairs():
            op, old = self.events[invoked], column[invoked]
            if op.f == "cas" or (op.f in WRITES and old not in (None, "")):
                is_pair = op.f == "cas" and isinstance(op.value, list) and len(op.value) == 2
                new = new_values[invoked] if new_values is not None else op.value[1] if is_pair else op.value
                self.events[invoked] = replace(op, f="cas", value=[old, new])
                if completed is not None:
                    # The completion repeats the pair, unless its false says that the cas was refused.
                    completion = self.events[completed]
                    self.events[completed] = replace(
                        completion, f="cas", value=completion.value is not False and [old, new]
                    )

    def _set_result(self, column: Sequence[Any]) -> None:
        """Take the column for the results. If only updates fill it, reads keep the results that they have."""
        events, ok_positions = self.events, self.ok_positions()
        updates_with_field = {
            events[position].f for position in ok_positions if column[position] is not None
        } - READS
        applies_to_reads = (
            not updates_with_field
            or bool(self.reads_without_answers())
            or any(column[position] not in EMPTY for position in ok_positions if events[position].f in READS)
        )
        for position in ok_positions:
            op = events[position]
            if self.terms is not None:
                events[position] = replace(op, value=column[position])
            elif (
                applies_to_reads
                if op.f in READS
                else column[position] is not None or op.f in updates_with_field & _REPLACING
            ):
                events[position] = _with_result(op, column[position])

    def _set_error(self, column: Sequence[Any]) -> None:
        """Turn each ``ok`` with an error into ``info``; but mark a read as absent if its error says "not found"."""
        found: list[bool | None] = [None] * len(column)
        for position in self.ok_positions():
            error, op = column[position], self.events[position]
            if error in EMPTY or outcome_of(error) == "ok":
                continue
            if op.f in READS and outcome_of(error) == "absent":
                found[position] = False
            else:
                self.events[position] = replace(op, type="info", error=str(error))
        self.absences.append(found)

    def _set_found(self, column: Sequence[Any]) -> None:
        """Apply a flag that says whether the key existed."""
        if self.terms is None and any(flag is True for flag in column):
            self.assumptions += omitted.restore_zeros(
                self, column, omits_false=bool(self.restored), ignores_zeros=omitted.ZEROS in self.ignored
            )
        # Go writes the flag as false on operations that never set it. Writes show whether this recorder does.
        is_on_writes = any(
            column[position] is not None
            for position in self.ok_positions()
            if self.events[position].f in WRITES
        )
        telling_values = (True,) if is_on_writes else (True, False)
        removals_with_flag = {
            self.events[position].f for position in self.ok_positions() if column[position] in telling_values
        } & REMOVALS
        for position in self.ok_positions():
            op = self.events[position]
            # For contains and for removals, the flag is the result. For lookups, false makes the result null.
            if (op.f == "contains" or (op.f in removals_with_flag and not self.terms)) and isinstance(
                column[position], bool
            ):
                self.events[position] = replace(op, value=column[position])
            elif (op.f in VALUE_RETURNING or (self.terms and op.value in EMPTY)) and word(
                column[position]
            ) in {
                "false",
                "0",
            }:
                self.events[position] = _with_result(op, None)

    def _set_final(self, column: Sequence[Any]) -> None:
        for position in self.client_positions:
            if column[position] is True:
                self.events[position] = replace(self.events[position], final=True)

    def _set_version(self, column: Sequence[Any]) -> None:
        """Remember the expected versions; they are applied last, when the outcomes are known."""
        self.version = column

    def apply_certain(self) -> None:
        """Apply the fields whose meaning is certain (rule 2)."""
        is_builtin_model = self.terms is None

        # Step 1: final reads, and the expected value of a cas that lacks its pair [old, new].
        self._apply_fields("final", lambda name: name == "final?", self._set_final, is_noted=False)
        lacks_pairs = any(
            self.events[position].f == "cas" and not isinstance(self.events[position].value, list | bool)
            for position in self.client_positions
        )
        if lacks_pairs:
            self._apply_fields("old", lambda name: name in {"old", "from", "expected"}, self._set_old)

        # Step 2: errors and results. A user-defined model already has its results (rule 5).
        self._apply_errors()
        if is_builtin_model:
            self._doubt_late_values()
            self._apply_nil_replies()
            self._apply_result_fields()

        # Step 3: outcomes. The "found" flags are set aside, so that they are not taken for outcomes or results.
        found_flags = {}
        for name in list(self.columns):
            if vocabulary.is_found_flag(name):
                found_flags[name] = self.columns.pop(name)
        has_flags = bool(found_flags or self.absences) or any(map(vocabulary.flag_outcome, self.columns))
        self._apply_outcomes()
        self._infer_result_field()
        if omitted.ZEROS in self.ignored:
            self.events[:] = omitted.without_zeros(self.events)

        # Step 4: absent keys, now that the reads have their results.
        self.columns |= found_flags
        self._apply_fields("found", found_flags.__contains__, self._set_found)
        for column in self.absences:
            self._set_found(column)
        if self.on_failed_reads and not self._reports_absent_keys():
            self.assumptions += self.on_failed_reads

        # Step 5: a result of false means that a cas or a lock was refused. It means the same for an enqueue or a
        # release, unless false is also an argument, which the result might repeat.
        refusable = CONDITIONAL
        if FALSE not in self._written:
            refusable = CONDITIONAL | (ACKNOWLEDGED - WRITES)
        refused = {}
        for position in self.ok_positions():
            op = self.events[position]
            if op.f in refusable and op.value is False:
                refused[position] = "refused"
        if is_builtin_model:
            self._set_outcomes("value", refused)
            self._doubt_missing_values(has_flags=has_flags)

        # Step 6: versions come last, because the answer of a versioned put depends on its outcome.
        if self.version is None:
            if self.terms is None or self.terms.mentions(VERSIONED_PUT):
                self._apply_fields("version", self._is_expected_version, self._set_version)
        if self.version is not None:
            self._apply_versions(self.version)

    def _apply_fields(
        self,
        role: str,
        fits: Callable[[str], bool],
        apply: Callable[[Sequence[Any]], None],
        *,
        is_noted: bool = True,
    ) -> None:
        """Apply and remove each field whose name `fits` the role."""
        for name in [name for name in self.columns if fits(name)]:
            apply(self.columns.pop(name))
            if is_noted:
                self.notes.append(
                    f'the field "{name}" was taken as {_ROLE_NAMES.get(role, role)}, as with '
                    f"{field_options([f'{role}={name}'])}"
                )

    def _apply_nil_replies(self) -> None:
        """Take a cas that returns null for refused, if others return ``OK``, as Redis's ``SET NX`` does."""
        events = self.events
        swaps = [at for at in self.ok_positions() if events[at].f == "cas"]
        if not swaps or "results" in self.ignored:
            return
        if any(op.error == "mismatch" for op in events):  # the file reports refusals in another way
            return

        # If every cas expects an absent key, it may be a SET with NX. Then the OK of a plain SET counts too.
        is_set_nx = all(
            isinstance(op.value, list) and op.value[:1] == [None]
            for op in events
            if op.f == "cas" and op.type == "invoke"
        )
        witnesses = list(swaps)
        if is_set_nx:
            setting_fs = {*WRITES, "set"}
            witnesses += [at for at in self.ok_positions() if events[at].f in setting_fs]

        # The replies are in a field such as "result", or else they are the values of the events.
        candidates = [self.columns[name] for name in filter(may_hold_answers, self.columns)]
        candidates.append([op.value for op in events])
        for replies in candidates:
            words = {word(replies[at]) for at in swaps}
            if not words <= {"ok", "null"}:
                continue
            if any(word(replies[at]) == "ok" for at in witnesses):
                refusals = {at: "mismatch" for at in swaps if replies[at] is None}
                self._set_outcomes("result", refusals)
                return

    def _doubt_missing_values(self, *, has_flags: bool) -> None:
        """Add assumptions if a missing value may be an omitted zero. In a file without flags, it is null."""
        if has_flags:
            self.assumptions += omitted.assumptions_on_empty_writes(self)
        for flag in self.lookup_flags:
            self.assumptions += omitted.assumptions_on_empty_reads(self, flag)

    def _doubt_late_values(self) -> None:
        """Add an assumption if a write's value is only in its completion, since it is taken for a write of null."""
        for invoked, completed in self._pairs():
            op = self.events[invoked]
            if op.f in WRITES and op.value is None and completed is not None:
                value = self.events[completed].value
                if value is not None:
                    self.need_all_events()
                if value is not None and self.events[completed].type == "ok" and outcome_of(value) is None:
                    subject = f"the value {show(freeze(value), 30)} of the write on {self.where(completed)}"
                    self.assumptions.append(
                        Assumption(subject, INVALID, remedy="record the value in the write's invocation too")
                    )
                    return

    def _apply_errors(self) -> None:
        """Apply the errors that say that a key is absent, and those on events that a flag also marks as not ok.

        If a ``fail`` or ``info`` has no error, and the field hints at an absent key or a mismatch, that text becomes
        its error. `checkers.interpret.fields.errors` later tries it as an answer.
        """
        flags = {name: column for name, column in self.columns.items() if vocabulary.flag_outcome(name)}
        for name in list(filter(vocabulary.is_error_name, self.columns)):
            # Errors move from `errors` to the events, or to `certain`. Those that are left stay in the column.
            errors = list(self.columns[name])
            certain: list[Any] = [None] * len(errors)
            for position in self.client_positions:
                op = self.events[position]
                if op.type not in {"fail", "info"} or op.error is not None:
                    continue
                if vocabulary.may_name_answer(errors[position]):
                    self.events[position] = replace(op, error=errors[position])
                    errors[position] = None

            for position in self.ok_positions():
                error = errors[position]
                if not isinstance(error, str):
                    continue
                # Does another field say that the operation was not ok: one that the user mapped, or a flag?
                is_flagged = False
                for outcomes in self.mapped.values():
                    if outcomes.get(position, "ok") != "ok":
                        is_flagged = True
                for flag_name, flag_column in flags.items():
                    flag = flag_column[position]
                    if isinstance(flag, bool) and outcome_of_flag(flag_name, flag) != "ok":
                        is_flagged = True

                if self.events[position].f in READS and outcome_of(error) == "absent":
                    is_certain = True
                else:  # `_set_error` makes the outcome unknown, so the text must not name another one
                    is_certain = is_flagged and outcome_of(error) in {None, "info"}
                if is_certain:
                    certain[position] = error
                    errors[position] = None

            self._set_error(certain)
            self.columns[name] = errors
            if all(errors[position] is None for position in self.client_positions):
                del self.columns[name]

    def _apply_result_fields(self) -> None:
        """Use a field such as ``result`` where it holds an answer; keep it where it may hold an outcome."""
        for name in list(filter(may_hold_answers, self.columns)):
            # What stays in the column. On an invocation, that is only what may be a write's missing argument.
            rest: list[Any] = [
                (value or None)
                if op.type == "invoke" and op.f in VALUE_STORING and op.value is None
                else None
                for op, value in zip(self.events, self.columns[name], strict=True)
            ]
            self._doubt_echoed_increments(name)
            echoes = set() if self._has_previous_values else self._echoed_writes(self.columns[name])
            self._doubt_echoed_writes(self.columns[name], echoes)
            found = self._values_found_by_creations(self.columns[name])
            for position in self.ok_positions():
                if position in found:
                    rest[position] = found[position]
                    continue
                rest[position] = (
                    None if position in echoes else self._apply_result(position, self.columns[name][position])
                )
            self._apply_results_of_updates(name, rest)
            self.columns[name] = rest
            if all(value is None for value in rest):
                del self.columns[name]

    def _values_found_by_creations(self, column: Sequence[Any]) -> dict[int, Any]:
        """Return the cells of writes such as ``setnx`` by position, if they are values that the key may have held.

        These stay in the column until the writes have become a cas. Before that, a cell that is null and one that
        repeats the argument would look the same.
        """
        creating_fs = set(filter(is_creating, {op.f for op in self.events})) if self.is_whole else set()
        if not creating_fs:
            return {}
        cells = {at: column[at] for at in self.ok_positions() if self.events[at].f in creating_fs}
        filled = {at: cell for at, cell in cells.items() if cell is not None}
        if not filled or any(isinstance(cell, bool) or cell in (0, 1) for cell in filled.values()):  # flags
            return {}
        stored = {hashable(op.value) for op in self.events if op.type == "invoke"}
        return cells if any(hashable(cell) in stored for cell in filled.values()) else {}

    def _doubt_echoed_writes(self, column: Sequence[Any], echoes: Iterable[int]) -> None:
        """Add an assumption if writes return their own values, unless the user has said what they must return."""
        is_declared = "results" in self.ignored or "previous_values" in self.ignored
        if not is_declared and any(column[position] is not None for position in echoes):
            self.assumptions.append(_ECHOED_RESULTS)

    def _doubt_echoed_increments(self, name: str) -> None:
        """Add an assumption if increments each return their amount, since they may have lost updates."""
        column, events = self.columns[name], self.events
        positions = [position for position in self.ok_positions() if events[position].f in INCREMENTS]
        if not self.is_whole or "results" in self.ignored:
            return
        are_echoes = all(
            type(column[position]) is int and column[position] == events[position].value
            for position in positions
        )
        if are_echoes and positions and self._repeats_a_key(positions):
            remedy = f"give --model add-and-get if it is the counter, or {assume_option('results')} if it is the amount"
            # A read would show a lost update. Without one, these results are all that could be checked.
            has_reads = any(events[position].f in READS for position in self.ok_positions())
            subject = self.subject(name, positions[0])
            self.assumptions.append(Assumption(subject, () if has_reads else VALID, remedy=remedy))

    def _repeats_a_key(self, positions: Sequence[int]) -> bool:
        if len({hashable(self.events[position].key) for position in positions}) < len(positions):
            return True
        self.need_all_events()
        return False

    def _apply_results_of_updates(self, name: str, rest: list[Any]) -> None:
        """Make the values that updates return their results, and clear them in `rest`, the remainder of the column.

        A value that no client wrote may stay in `rest`, because it may still be a status.
        """
        events, column = self.events, self.columns[name]
        updates = [position for position in self.ok_positions() if events[position].f in ACKNOWLEDGED]
        # The kinds of updates that return more than a flag or a word for an outcome.
        fs_with_results = set()
        for position in updates:
            value = rest[position]
            if not isinstance(value, bool | None) and outcome_of(value) is None:
                fs_with_results.add(events[position].f)
        if self._written <= {None}:  # the field may rather hold the written values
            fs_with_results -= VALUE_STORING
        if not fs_with_results:
            return
        self.need_all_events()

        # A receipt is a number that is no status: none is negative, and they are not all return codes or those of HTTP.
        numbers = {rest[position] for position in updates if type(rest[position]) is int}
        are_receipts = bool(numbers) and min(numbers) >= 0 and not are_status_codes(numbers)
        for position in updates:
            op, value = events[position], column[position]
            if isinstance(value, bool):
                if op.f == "cas":  # whether it swapped
                    events[position] = replace(op, value=value)
                    rest[position] = None
                continue
            if op.f not in fs_with_results:
                continue

            # These values are certainly results, so they leave the column.
            is_number = type(value) is int
            if are_receipts and is_number:
                rest[position] = None
            elif hashable(value) in self._written:  # such as the previous value of the key
                rest[position] = None
            elif op.f == "cas" and value in (0, 1):
                rest[position] = None
            # Any other value becomes the result too, unless it is a word for an outcome.
            if rest[position] is None or is_number or outcome_of_code(name, value) is None:
                events[position] = replace(op, value=value)

    def _echoed_writes(self, column: Sequence[Any]) -> set[int]:
        """Return the positions of the writes' completions if the column only repeats their arguments, else none.

        A false there is then a written value, not an outcome.
        """
        positions = set()
        for invoked, completed in self._pairs():
            if (
                completed is not None
                and self.events[completed].type == "ok"
                and self.events[invoked].f in WRITES
            ):
                if column[completed] is not None and not same(column[completed], self.events[invoked].value):
                    return set()
                positions.add(completed)
        return positions

    def _apply_result(self, position: int, value: Any) -> Any:
        """Make the value the answer of a line and return None; or return the value if it may be something else."""
        op = self.events[position]
        # A word such as "timeout" that no client wrote is an outcome, not a result.
        outcome = outcome_of(value) if op.f in OPERATIONS else None
        if outcome is not None and value not in self._written:
            if op.f in REMOVALS and outcome == "absent":  # it has removed nothing
                self.events[position] = replace(op, value=False)
                return None
            return value
        # A flag may say whether the update took effect, so it stays for `_apply_outcomes`.
        if isinstance(value, bool) and op.f in REFUSABLE:
            # The true of a removal may mean no more than this one.
            if value and op.f in WRITES and self._has_removals:
                self.events[position] = replace(op, value=True)
            return value
        # The line already holds all that the field says.
        if value is None or same(value, op.value) or is_keyed_result(op, value):
            return None

        # On an update, or a read that already has another result, the field's meaning is still open.
        if op.f in READS:
            is_open = op.value is not None and not is_keyed_result(op, None)
        else:
            is_open = op.f in ACKNOWLEDGED
        if is_open:
            return None if value == "" else value

        # An empty text is padding, except on a read, or on another lookup if a client wrote it.
        if value == "" and op.f not in READS:
            if op.f not in VALUE_RETURNING or value not in self._written:
                return None
        self.events[position] = _with_result(op, value)
        return None

    def _apply_outcomes(self) -> None:
        """Apply the mapped outcomes, and the fields that hold only outcomes.

        Fields that report an ``info`` go first, so that a timeout is not turned into a failure by another field.
        """
        ok_positions = self.ok_positions()
        certain = dict(self.mapped)
        for name, column in self.columns.items():
            if name == "error" or vocabulary.is_annotation(name) or self.is_known_early(column):
                continue
            outcomes = self._certain_outcomes(name, ok_positions)
            if outcomes is not None:
                certain[name] = outcomes
        for name, outcomes in sorted(certain.items(), key=lambda item: "info" not in item[1].values()):
            if name in self.mapped:
                self._set_outcomes(name, outcomes)
                continue
            self._doubt_refusals(name, outcomes)
            self._set_outcomes(name, outcomes)
            column = self.columns.pop(name)
            if column not in self.absences and all(self.events[p].f not in VALUE_STORING for p in outcomes):
                self.lookup_flags.append(column)
            if any(outcome != "ok" for outcome in outcomes.values()):
                self.notes.append(
                    f'the field "{name}" was taken as each operation\'s outcome (ok, fail or info), as with '
                    f"{field_options([f'outcome={name}'])}"
                )

    def _certain_outcomes(self, name: str, ok_positions: Sequence[int]) -> dict[int, str] | None:
        """Return the outcome at each position; None if the field is empty or has a value that is not an outcome."""
        column, outcomes = self.columns[name], {}
        is_flag = vocabulary.flag_outcome(name) is not None or may_hold_answers(name)
        is_conditional = (
            is_flag
            and vocabulary.flag_outcome(name) == "ok"
            and ("swap" in name or self.is_about_conditions(column))
        )
        for position in ok_positions:
            value, op = column[position], self.events[position]
            if value is None or value == "":
                continue
            if isinstance(value, bool) and is_flag:
                is_filler = is_conditional and op.f not in CONDITIONAL
                outcomes[position] = "ok" if is_filler else outcome_of_flag(name, value)
            elif (outcome := outcome_of(value)) is not None and value not in self._written:
                outcomes[position] = outcome
            else:
                return None
        if outcomes and not may_hold_answers(name):
            self.need_all_values(name)
        return outcomes or None

    def _doubt_refusals(self, name: str, outcomes: dict[int, str]) -> None:
        """Add an assumption if a false flag may also mean a timeout, or that a read or take found no value.

        If only lookups have the flag, false is taken to mean that the key was absent, and `outcomes` is changed.
        """
        events = self.events
        # Here "reads" include takes and peeks, and "writes" are all other operations except cas.
        refused_reads = []
        refused_writes = []
        succeeded_fs = set()
        for position, outcome in outcomes.items():
            op = events[position]
            if outcome == "ok":
                succeeded_fs.add(op.f)
            elif outcome == "refused" and op.type == "ok":
                if op.f in LOOKUPS:
                    refused_reads.append(position)
                elif op.f != "cas":
                    refused_writes.append(position)
        for position in self.ok_positions():
            if position not in outcomes:
                succeeded_fs.add(events[position].f)

        # The values of ``--field`` for each meaning that the flag may have.
        failed = f"outcome={name}:false=fail"
        unknown = f"outcome={name}:false=info"
        absent = f"found={name}"
        ignored = f"ignore={name}"

        if refused_writes:
            example = refused_writes[0]
            if any(events[position].f not in succeeded_fs for position in refused_writes):
                # Go writes every field of a struct, so the flag may be false only because these never set it.
                mappings = (absent, failed, unknown) if succeeded_fs & READS else (failed, unknown, absent)
                self.assumptions.append(self._ambiguity(name, example, EITHER, mappings, ignored))
            elif all(events[position].type != "info" for position in self.client_positions):
                # The file reports timeouts in no other way, so false may stand for them too.
                self.assumptions.append(self._ambiguity(name, example, INVALID, (failed, unknown), ignored))
            return
        if not refused_reads:
            return

        example = refused_reads[0]
        if all(events[position].f in LOOKUPS for position in outcomes):  # only lookups have the flag
            outcomes.update(dict.fromkeys(refused_reads, "absent"))
            if name not in self.restored:
                self.assumptions.append(self._ambiguity(name, example, INVALID, (absent, failed), ignored))
            self.absences.append(self.columns[name])
        elif leaf(name) == "ok" or name in self.restored or events[example].f not in READS:
            # It is taken as a failure. That constrains nothing, so "absent" must be tried on a pass.
            self.on_failed_reads.append(self._ambiguity(name, example, VALID, (failed, absent), ignored))

    def _reports_absent_keys(self) -> bool:
        """Whether a successful lookup has an empty result that no client wrote."""
        written = {value for value in omitted.written_values(self.events) if value in EMPTY}
        lookups = (op for op in self.events if op.type == "ok" and op.f in LOOKUPS)
        return any(op.value in EMPTY and op.value not in written for op in lookups)

    def _ambiguity(
        self,
        name: str,
        position: int,
        overturns: tuple[str, ...],
        mappings: tuple[str, ...],
        remedy_mapping: str,
    ) -> Assumption:
        """Return the assumption that a field is ambiguous. The judge tries `mappings`; `remedy_mapping` is advice."""
        return Assumption(
            self.subject(name, position),
            overturns,
            by_fields(mappings),
            field_options([remedy_mapping]),
            "is ambiguous",
        )

    def _infer_result_field(self) -> None:
        """If no read has a result, look for the results in a field of any name.

        It must be the only field that just the responses of reads have, and it must hold a value that was written.
        """
        reads = self.reads_without_answers()
        if not reads:
            return
        others = [position for position in self.ok_positions() if self.events[position].f not in READS]
        names = []
        for name, column in self.columns.items():
            if vocabulary.is_annotation(name):
                continue
            if all(column[position] is None for position in reads):
                continue
            if any(column[position] not in EMPTY for position in others):
                continue
            if not self.is_known_early(column):
                names.append(name)
        if len(names) != 1:
            return

        for position in reads:
            value = self.columns[names[0]][position]
            if value not in EMPTY and hashable(value) in self._written:
                self._apply_fields("result", names[0].__eq__, self._set_result)
                return
        self.need_all_events()

    def _is_expected_version(self, name: str) -> bool:
        if leaf(name) not in {"version", "expected_version", "if_version"}:
            return False
        puts = [
            p for p in self.client_positions if self.events[p].type == "invoke" and self.events[p].f in WRITES
        ]
        versions = [self.columns[name][position] for position in puts]
        # A plain "version" may be the one that a put created. No put creates 0, so a 0 shows that it is an input.
        is_input = name != "version" or (not self.is_whole and 0 in versions)
        return bool(puts) and is_input and all(type(version) is int for version in versions)

    def _apply_versions(self, expected: Sequence[Any]) -> None:
        """Rewrite puts and gets as the model ``versioned-kv`` takes them."""
        name = next((name for name in self.columns if leaf(name) == "version"), None)
        seen = expected if name is None else self.columns.pop(name)
        for position in self.client_positions:
            op = self.events[position]
            if op.f in READS and op.type == "ok":
                value = None if op.value is None else [op.value, seen[position]]
                self.events[position] = replace(op, value=value)
            elif op.f in WRITES and op.type == "invoke":
                self.events[position] = replace(op, f=VERSIONED_PUT, value=[op.value, expected[position]])
            elif op.f in WRITES:
                self.events[position] = _versioned_answer(op)
        self._ok = self.client_positions  # a refused put is an answer now


def _with_booleans(name: str, column: Sequence[Any]) -> Sequence[Any]:
    """Read 0, 1, ``"true"`` and ``"false"`` as booleans, in a field that is named like a flag and not mapped."""
    if name.startswith(RESERVED) or vocabulary.flag_outcome(name) is None or vocabulary.is_error_name(name):
        return column
    flags = {"1": True, "true": True, "0": False, "false": False, "null": None}
    words = [word(value) for value in column]
    return [flags[spelling] for spelling in words] if flags.keys() >= set(words) else column


def _with_result(op: Op, value: Any) -> Op:
    """Set the answer; a read that holds ``[key, null]`` keeps its key."""
    return replace(op, value=[op.value[0], value] if op.f in READS and is_keyed_result(op, None) else value)


def _versioned_answer(op: Op) -> Op:
    """Rewrite the completion of a versioned put: true if it was applied, false if it was rejected, or ``maybe``."""
    if op.type == "ok":
        return replace(op, f=VERSIONED_PUT, value=True)
    if outcome_of(op.error) in {"mismatch", "absent"}:
        return replace(op, f=VERSIONED_PUT, type="ok", value=False, error=None)
    if word(op.error) == "errmaybe":
        return replace(op, f=VERSIONED_PUT, type="ok", value=MAYBE, error=None)
    return replace(op, f=VERSIONED_PUT)
