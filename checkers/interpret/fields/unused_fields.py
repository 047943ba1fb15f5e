"""Fields that no reader used, and the roles that their names and values leave possible.

For example, most operations have ``reply: "done"``, and one write has ``reply: "dropped"``. That write may have failed,
so the field gets the mappings ``outcome=reply:dropped=fail,*=ok`` and ``outcome=reply:dropped=info,*=ok``. A field such
as ``latency_ms`` gets none.

A field that has the shape of an outcome, an argument, an answer, a version or a key gets the mappings that would read
it as one. `checkers.judge.trials` checks the history under each. A wrong guess here can therefore make the history be
refused as ambiguous, but cannot cause a wrong verdict. An assumption's ``overturns`` are the verdicts for which its
mappings must be tried; an assumption with only a subject just lists the field as unused.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.history import READS, WRITES, Op
from splitbrain.checkers.history.assumptions import (
    EITHER,
    INVALID,
    VALID,
    Assumption,
    by_fields,
    field_options,
    on_annotation,
    remedy_for_unread,
)
from splitbrain.checkers.history.synonyms import BEGIN, COMMIT, CONTROLS, REMOVALS
from splitbrain.checkers.history.values import same
from splitbrain.checkers.interpret.fields import vocabulary, word
from splitbrain.checkers.interpret.fields.field_table import (
    CONDITIONAL,
    EMPTY,
    RESULT_NAMES,
    VALUE_RETURNING,
    FieldTable,
    are_status_codes,
    outcome_of_code,
    outcome_of_flag,
)
from splitbrain.checkers.interpret.fields.span_fields import CLIENTS
from splitbrain.checkers.interpret.fields.vocabulary import (
    is_status_name,
    leaf,
    suggests_failure,
)

_LOCKING = frozenset({"acquire", "release", "lock", "unlock"})
_COUNTING = frozenset({"add", "subtract", "increment", "decrement"})
_CODE_NAMES = frozenset({*RESULT_NAMES, "ret", "res"})
_CONDITION_REMEDY = (
    "turn each conditional update into a cas with the value [old, new] by --convert FILE.py:FUNCTION "
    "(docs/convert.md), or check the condition in a model of your own (docs/own-model.md)"
)


class Expiry(Assumption, frozen=True):
    """The assumption that nothing expired. A named model or checker decides that question itself."""


class EchoedResults(Assumption, frozen=True):
    """The assumption that writes return their own values. It matters only to a model that expects the previous ones."""


class Unread(Assumption, frozen=True):
    """An unused field whose values suggest no role."""


class Unexplained(Unread, frozen=True):
    """An unused field that only some operations have, and that may thus have changed what they did."""


class UnusedFields(FieldTable):
    """The fields that are left after `checkers.interpret.fields.extras` has applied the others."""

    def unused(self) -> Iterator[Assumption]:
        """Yield each field with the mappings that could fit it."""
        for name, column in self.columns.items():
            yield replace(self._assumption_on(name, column), field=name)

    def _assumption_on(self, name: str, column: Sequence[Any]) -> Assumption:
        ok_positions = self.ok_positions()
        if assumption := self._as_condition(name) or self._as_expiry(name):
            return assumption
        if vocabulary.is_annotation(name):
            return on_annotation(name)
        if self._is_constant(name):
            return self._on_constant(name)

        # Collect the mappings for every role that the field may have.
        example_position, outcome_mappings = self._as_outcome(name, ok_positions)
        result_mappings = self._as_result_of_updates(name, ok_positions)
        mappings = [
            *self._as_argument(name),
            *self._as_answer(name, ok_positions),
            *self._as_count(name, ok_positions),
            *outcome_mappings,
            *self._as_version(name),
        ]
        overturns: tuple[str, ...] = EITHER
        is_in_only_answer = self._is_in_only_answer(name)
        if is_in_only_answer:  # without the results, the check may also have found nothing to decide
            overturns = (*EITHER, "unknown")
        if self._could_be_key(name):
            if vocabulary.is_key_name(name) or vocabulary.is_scope_name(name):
                mappings.insert(0, f"key={name}")
            else:
                # Only its values suggest a key, so that is tried last; as the only mapping, only on a violation.
                if not mappings:
                    overturns = INVALID
                mappings.append(f"key={name}")
        if result_mappings:
            if not mappings:  # further results can only add violations
                overturns = VALID
            mappings = list(dict.fromkeys((*result_mappings, *mappings)))

        if not mappings:
            return self._without_role(name)
        if example_position is None:
            example_position = next(at for at in self.client_positions if column[at] is not None)
        remedy = field_options([f"ignore={name}"])
        if is_in_only_answer or (f"result={name}" in mappings and self._is_only_answer(name)):
            remedy = "record the result of each read in the field result"
        return Assumption(
            self.subject(name, example_position),
            overturns,
            by_fields(mappings),
            remedy,
        )

    def _on_constant(self, name: str) -> Assumption:
        """Return the assumption on a field that is the same on every line."""
        remedy = f"give {field_options([f'ignore={name}'])}"
        if all(op.key is None for op in self.events):  # a history of one object has a constant key
            remedy += f", or {field_options([f'key={name}'])} if it is the key"
        return Assumption(f'the field "{name}"', remedy=remedy)

    def _without_role(self, name: str) -> Assumption:
        """Return the assumption on a field that no mapping fits."""
        if name in CLIENTS:  # a thread beside the process
            return on_annotation(name)
        column = self.columns[name]
        if self._is_on_all(column, "invoke") or self._is_on_all(column, "ok"):
            return Unread(f'the field "{name}"', remedy=self._remedy(name))
        return Unexplained(f'the field "{name}"', remedy=self._remedy(name))

    def _remedy(self, name: str) -> str:
        """Return the advice on a field that fits no role. It warns of one inside an object that only lookups have."""
        column = self.columns[name]
        fs = {self.events[at].f for at in self.client_positions if column[at] is not None}
        if "." in name and fs and fs <= VALUE_RETURNING:
            return f"it may be part of the result of {min(fs)}, so {remedy_for_unread(name)}"
        return remedy_for_unread(name)

    def _is_only_answer(self, name: str) -> bool:
        """Whether no read has a result, and of all unused fields only this one could hold them."""
        if not self.reads_without_answers():
            return False
        column = self.columns[name]
        if any(
            column[at] not in EMPTY for at in self.ok_positions() if self.events[at].f not in VALUE_RETURNING
        ):
            return False
        return [other for other in self.columns if self._as_answer(other, self.ok_positions())] == [name]

    def _is_on_all(self, column: Sequence[Any], event_type: str) -> bool:
        """Whether the column has a value for each event of a client that has this type."""
        return all(
            column[at] is not None for at in self.client_positions if self.events[at].type == event_type
        )

    def _as_condition(self, name: str) -> Assumption | None:
        """Return an assumption if the field makes updates conditional. Its remedy never drops the condition."""
        column, is_named = self.columns[name], vocabulary.is_condition_name(name)
        if not (is_named or leaf(name).startswith(("expect", "compare"))) or self._as_version(name):
            return None
        for position in self.client_positions:
            f = self.events[position].f
            is_update = f not in VALUE_RETURNING if is_named else f in REMOVALS
            if vocabulary.is_write_option(name) and (
                f not in {*WRITES, "set"} or (self.events[position].type != "invoke")
            ):
                continue
            if is_update and vocabulary.states_condition(name, column[position]):
                return Assumption(self.subject(name, position), EITHER, remedy=_CONDITION_REMEDY)
        return None

    def _as_expiry(self, name: str) -> Assumption | None:
        """Return an assumption if the field limits the life of a key or a lock."""
        column = self.columns[name]
        positions = self.client_positions if vocabulary.is_expiry_name(name) else ()
        position = next((p for p in positions if column[p] not in (*EMPTY, -1)), None)
        if position is None:
            return None
        return Expiry(
            f"{self.subject(name, position)} (only a model with expiry checks it: docs/own-model.md#expiry)",
            INVALID,
            remedy=f"give such a model with --model, or {field_options([f'ignore={name}'])} if nothing expired",
        )

    def _is_constant(self, name: str) -> bool:
        """Whether every line has the same text or number, and the name does not suggest an error or a version."""
        column = self.columns[name]
        is_plain = (
            type(column[0]) in {str, int}
            and not vocabulary.is_error_name(name)
            and not self._as_version(name)
        )
        return (
            is_plain and outcome_of_code(name, column[0]) is None and column.count(column[0]) == len(column)
        )

    def _as_outcome(self, name: str, ok_positions: Sequence[int]) -> tuple[int | None, list[str]]:
        """Return the position of a line on which the field may report a failure, and the mappings that say so.

        Return ``(None, [])`` if the field is not an outcome.
        """
        column = self.columns[name]
        if vocabulary.is_error_name(name):
            for position in ok_positions:
                if column[position] not in EMPTY:
                    return position, [f"error={name}"]
            return None, []
        if self.is_known_early(column) or not self._may_hold_statuses(name):
            return None, []
        self.need_all_values(name)
        if self._is_on_failures(column):
            return None, []

        # A flag that only cas and lock operations set: false means a mismatch.
        if self.is_about_conditions(column):
            for position in ok_positions:
                if column[position] is False and self.events[position].f in CONDITIONAL:
                    return position, [f"outcome={name}:false=mismatch,*=ok"]
            return None, []

        words = {position: word(column[position]) for position in ok_positions}
        outcomes = {words[position]: outcome_of_code(name, column[position]) for position in ok_positions}
        failure_sets = self._failure_words(name, words, outcomes)
        if not failure_sets:
            return None, []
        first = next(position for position in ok_positions if words[position] in failure_sets[0])

        # In general, each set of suspect words is tried as "fail" and as "info", unless a word's outcome is known.
        mappings = []
        for suspects in failure_sets:
            if not all(map(_is_spellable, suspects)):  # no mapping can name them, so they are tried as errors
                return first, [f"error={name}"]
            meanings = ["fail", "info"]
            if self._is_on_cas(words, suspects):
                meanings.insert(0, "mismatch")
            for meaning in meanings:
                translations = [f"{spelling}={outcomes[spelling] or meaning}" for spelling in suspects]
                mappings.append(f"outcome={name}:{','.join(translations)},*=ok")
        mappings = [*self._as_found_flag(name, ok_positions), *mappings]
        return first, list(dict.fromkeys(mappings))

    def _as_found_flag(self, name: str, ok_positions: Sequence[int]) -> list[str]:
        """Return the mappings for a flag that may mean "missing" or "found".

        Only lookups may set it, and one of its two values must always go with an empty result.
        """
        column = self.columns[name]
        lookups = []
        for position in ok_positions:
            if self.events[position].f in VALUE_RETURNING:
                lookups.append(position)
            elif column[position]:
                return []
        mappings = []
        for flag, mapping in ((True, f"found={name}:true=false,false=true"), (False, f"found={name}")):
            results = [self.events[position].value for position in lookups if column[position] is flag]
            if results and all(result in EMPTY for result in results):
                mappings.append(mapping)
        return mappings

    def _is_on_cas(self, words: Mapping[int, str], suspects: Sequence[str]) -> bool:
        """Whether only operations that compare a value have these words."""
        return all(self.events[at].f == "cas" for at, spelling in words.items() if spelling in suspects)

    def _may_hold_statuses(self, name: str) -> bool:
        """Whether the values may be flags, codes or messages, of which one means success."""
        column = self.columns[name]
        values = [column[position] for position in self.ok_positions()]
        if not all(isinstance(value, int | str | None) for value in values):
            return False
        numbers = {value for value in values if type(value) is int}
        if numbers and not is_status_name(name) and not are_status_codes(numbers):
            return False
        return len({word(column[position]) for position in self._reads_with_results()} - {"null", ""}) <= 1

    def _reads_with_results(self) -> list[int]:
        return [
            p for p in self.ok_positions() if self.events[p].f in READS and self.events[p].value not in EMPTY
        ]

    def _is_on_failures(self, column: Sequence[Any]) -> bool:
        """Whether known failures have the same value as reads with an answer, so that the field is no outcome."""
        events = self.events
        failed = {
            word(column[p])
            for p in self.client_positions
            if events[p].type == "fail" and events[p].f != "cas"
        }
        reads = self._reads_with_results()
        return any(column[position] is not None and word(column[position]) in failed for position in reads)

    def _failure_words(
        self, name: str, words: Mapping[int, str], outcomes: Mapping[str, str | None]
    ) -> list[list[str]]:
        """Return the alternative sets of words that may mean a failure, such as ``[["false"], ["true"]]``.

        `words` has the field's word at each position, and `outcomes` the known meaning of each word, or None. A word
        that occurs on a read with a result means success.
        """
        success_words = {words[position] for position in self._reads_with_results()}
        for spelling, outcome in outcomes.items():
            if outcome == "ok":
                success_words.add(spelling)
        stated_successes = success_words - {"null", ""}  # an empty field is no word
        if len(stated_successes) > 1:  # with several words for success, the field is data
            return []
        has_success_word = bool(stated_successes)
        others = [spelling for spelling in outcomes if spelling not in success_words]

        # A boolean: either value may mean a failure, unless the flag is constant.
        if set(others) <= {"true", "false"}:
            if len(others) == 1 and not has_success_word and self._depends_only_on_f(words):
                return []
            return [[spelling] for spelling in sorted(others)]

        suspects = []
        harmless = []
        for spelling in others:
            if outcomes[spelling] or suggests_failure(spelling):
                suspects.append(spelling)
            else:
                harmless.append(spelling)

        # In a status or a flag of 0 and 1, a harmless word may mean a failure too.
        if vocabulary.may_hold_answers(name):  # "result" may hold data, unless one of its words means success
            is_status = is_status_name(name) and has_success_word
        else:
            is_status = is_status_name(name)
        if is_status or self._may_flag_failures(words, others, success_words):
            # Some word must mean success. If the file does not show which, it is the first harmless one.
            if not has_success_word and self._some_operation_never_succeeds(words, success_words):
                harmless = harmless[1:]
            suspects += harmless
        if not suspects:
            return []
        return [suspects]

    def _may_flag_failures(
        self, words: Mapping[int, str], others: Sequence[str], success_words: set[str]
    ) -> bool:
        """Whether the words beside those for success are 0 or 1, and may mark the operations that failed."""
        if not set(others) <= {"0", "1"}:
            return False
        if self._depends_only_on_f(words):
            return False
        return len(self._words_of_committed_begins(words, success_words)) <= 1

    def _depends_only_on_f(self, words: Mapping[int, str]) -> bool:
        """Whether the field follows from the kind of operation."""
        pairs = {(self.events[position].f, spelling) for position, spelling in words.items()}
        return len(pairs) == len({f for f, _ in pairs})

    def _words_of_committed_begins(self, words: Mapping[int, str], success_words: set[str]) -> set[str]:
        """Return the words on the begins of committed transactions. None of those can have failed."""
        word_by_client: dict[Hashable, str] = {}
        found = set()
        for position, spelling in words.items():
            op = self.events[position]
            if op.f == BEGIN:
                word_by_client[op.process] = spelling
            elif op.f in CONTROLS and op.process in word_by_client:
                word_of_begin = word_by_client.pop(op.process)
                if op.f == COMMIT and spelling in success_words:
                    found.add(word_of_begin)
        return found

    def _some_operation_never_succeeds(self, words: Mapping[int, str], success_words: set[str]) -> bool:
        """Whether some kind of operation never has one of the `success_words`."""
        fs = {self.events[position].f for position in words}
        return fs != {
            self.events[position].f for position, spelling in words.items() if spelling in success_words
        }

    def _as_answer(self, name: str, ok_positions: Sequence[int]) -> list[str]:
        """Return the mapping that takes the field for the results of reads, if it may hold them."""
        column = self.columns[name]
        has_answers = any(
            column[position] not in (None, "") and self.events[position].f in VALUE_RETURNING
            for position in ok_positions
        )
        is_candidate = has_answers
        if has_answers and leaf(name) not in RESULT_NAMES:
            is_candidate = bool(self.reads_without_answers())
        if self._is_in_only_answer(name):  # the whole object, such as a document
            return [f"result={name.partition('.')[0]}", *([f"result={name}"] if is_candidate else [])]
        is_flag = all(isinstance(column[position], bool | None) for position in ok_positions)
        return [f"result={name}"] if is_candidate and not is_flag and not self.is_known_early(column) else []

    def _is_in_only_answer(self, name: str) -> bool:
        """Whether no read has a result, but some have an object of which this field is a member."""
        column = self.columns[name]
        return "." in name and any(column[position] is not None for position in self.reads_without_answers())

    def _as_result_of_updates(self, name: str, ok_positions: Sequence[int]) -> list[str]:
        """Return the mapping for a field that may hold a previous value, or a flag for a change."""
        column = self.columns[name]
        filled_positions = [position for position in ok_positions if column[position] is not None]
        fs = {self.events[position].f for position in filled_positions}
        numbers = {
            column[position] if isinstance(column[position], int) else None for position in filled_positions
        }
        fits = (vocabulary.is_update_result_name(name) and not fs <= VALUE_RETURNING) or (
            fs <= {*REMOVALS, "add", "insert"} and numbers <= {0, 1} and not self.is_known_early(column)
        )
        return [f"result={name}"] if filled_positions and fits else []

    def _as_argument(self, name: str) -> list[str]:
        """Return the mapping for a field that may hold a write's expected value, a lock's owner, or an amount."""
        column = self.columns[name]
        invocations = [
            (self.events[position], column[position])
            for position in self.client_positions
            if self.events[position].type == "invoke"
        ]
        filled = [(op, value) for op, value in invocations if value not in (None, "")]
        if vocabulary.is_old_name(name) and any(op.f in WRITES for op, _ in filled):
            return [f"old={name}"]
        if not filled or any(op.value is not None for op, _ in filled):
            return []
        is_owner = vocabulary.is_owner_name(name) and all(op.f in _LOCKING for op, _ in filled)
        is_amount = all(op.f in _COUNTING and type(value) is int for op, value in filled)
        return [f"argument={name}"] if is_owner or is_amount else []

    def _as_count(self, name: str, ok_positions: Sequence[int]) -> list[str]:
        """Return the mapping for a field that may hold the number that an addition returns, or a fencing token."""
        column = self.columns[name]
        filled_positions = [
            position for position in ok_positions if column[position] is not None and column[position] != 0
        ]
        fs = {self.events[position].f for position in filled_positions}
        fits = (
            fs <= _COUNTING or fs <= {"acquire", "lock"} or (fs <= _LOCKING and re.search("token|fenc", name))
        )
        is_number = bool(filled_positions) and all(
            type(column[position]) is int for position in filled_positions
        )
        # An amount that the invocation already has is an argument, not a result.
        is_argument = not self.is_whole and self.is_known_early(column) and fs <= _COUNTING
        return [f"result={name}"] if fits and is_number and not is_argument else []

    def _as_version(self, name: str) -> list[str]:
        """Return the mapping for a field that may hold the version that a put expects. No put creates version 0."""
        column = self.columns[name]
        versions = [
            column[p]
            for p in self.client_positions
            if self.events[p].type == "invoke" and self.events[p].f in WRITES
        ]
        is_version = leaf(name).startswith(("ver", "expect", "if_")) and all(
            type(version) is int for version in versions
        )
        return [f"version={name}"] if is_version and 0 in versions else []

    def _could_be_key(self, name: str) -> bool:
        """Whether the field may divide the operations among objects, as a key or a table's name does."""
        invocations = [
            position
            for position in self.client_positions
            if self.events[position].type == "invoke" and self.events[position].f not in CONTROLS
        ] or self.client_positions
        keys = [self.columns[name][position] for position in invocations]
        has_keys = any(self.events[position].key is not None for position in invocations)
        if (has_keys and not vocabulary.is_scope_name(name)) or any(
            type(key) not in {int, str} for key in keys
        ):
            return False
        distinct = len(set(keys))
        if distinct < 2:
            return False
        has_repeats = distinct < len(keys) or (self.sample is not None and self.sample.has_repeats(name))
        return has_repeats or vocabulary.is_key_name(name) or has_keys


def could_matter(name: str, value: Any, op: Op) -> bool:
    """Whether one extra field could change a verdict, for a reader that sees a single line."""
    if vocabulary.is_annotation(name):
        return False
    if vocabulary.is_scope_name(name):
        return True
    if op.type == "invoke":
        is_version = (
            leaf(name).endswith("version")
            or vocabulary.is_old_name(name)
            or (vocabulary.is_condition_name(name) and not vocabulary.is_write_option(name))
        ) and op.f in WRITES | REMOVALS
        return (
            is_version
            or (op.key is None and vocabulary.is_key_name(name))
            or (op.f in WRITES and op.value is None)
        )
    if op.type != "ok":
        return op.error is None and vocabulary.is_error_name(name) and vocabulary.may_name_answer(value)
    if vocabulary.is_update_result_name(name) and op.f not in VALUE_RETURNING:
        return True
    return value != "" and not same(value, op.value) and _could_change_answer(name, value, op)


def _could_change_answer(name: str, value: Any, op: Op) -> bool:
    """Whether an extra field of an ``ok`` completion may hold its real outcome or result."""
    if isinstance(value, bool):
        is_known = vocabulary.flag_outcome(name) is not None or vocabulary.is_found_flag(name)
        return not is_known or outcome_of_flag(name, value) != "ok"
    outcome = outcome_of_code(name, value)
    if outcome is not None:
        return outcome != "ok"
    is_answer = op.f in READS and (op.value is None or leaf(name) in RESULT_NAMES)
    is_code = (
        op.f not in READS
        and isinstance(value, str | int)
        and (leaf(name) in _CODE_NAMES or is_status_name(name) or suggests_failure(word(value)))
    )
    return is_answer or is_code or (vocabulary.is_error_name(name) and value not in EMPTY)


def _is_spellable(text: str) -> bool:
    """Whether a word can stand in a mapping."""
    return 0 < len(text) <= 24 and not set(text) & set(",=:*")
