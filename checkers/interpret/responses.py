"""The result of an operation, and the outcome that it implies.

    record                                      for a built-in model
    get, result: 7                              ok, 7
    get, found: false                           ok, null
    get, result: "timeout"                      a question, unless that word is written
    put, value: 1, result: "timeout"            info
    put, value: 1, result: ""                   ok; the completion repeats the argument, as in Jepsen
    delete, error: "not found"                  ok, false
    cas, result: false                          fail, with the error "mismatch"
    setnx, result: 0                            the same, as in Redis

A user's model gets the result of the record, or its value if no such operation has a result.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from splitbrain.checkers.history import READS, WRITES
from splitbrain.checkers.history.assumptions import field_options
from splitbrain.checkers.history.scans import SCAN_NAMES
from splitbrain.checkers.history.synonyms import ACKNOWLEDGED, LOOKUPS, REMOVALS
from splitbrain.checkers.history.values import FALSE, freeze, same, show
from splitbrain.checkers.interpret.context import Context
from splitbrain.checkers.interpret.habits import (
    Entry,
    Shape,
    is_answer,
    is_key_alone,
    is_padding,
    response_of,
)
from splitbrain.checkers.interpret.names import ANNOTATION, RESPONSES, field_of, role_of, word
from splitbrain.checkers.interpret.outcomes import Outcomes, error_text
from splitbrain.checkers.interpret.records import Record
from splitbrain.checkers.interpret.requests import VERSIONED_PUT
from splitbrain.checkers.interpret.words import (
    ACQUIRING,
    CONDITIONAL,
    OPERATIONS,
    is_observing,
    is_outcome_word,
    outcome_of,
)

#: A result of false means that these did not take effect. A write may only repeat its argument.
REFUSED_BY_FALSE = CONDITIONAL | (ACKNOWLEDGED - WRITES)
#: What a versioned put returns after each outcome or error.
_VERSIONED_ANSWERS = {"ok": True, "mismatch": False, "absent": False, "errmaybe": "maybe"}


class Responses:
    """The responses of one file."""

    def __init__(self, context: Context, outcomes: Outcomes) -> None:
        self._context, self._outcomes = context, outcomes
        self._layout, self._habits = context.layout, context.habits
        self._is_built_in = context.mapping.terms is None
        result_paths = {source.path for source in self._layout.sources("result")}
        #: The roles that options give to the field for results.
        self._declared = {source.role for source in context.mapping.sources if source.path in result_paths}

    def complete(self, entry: Entry, shape: Shape) -> None:
        """Give an invocation the outcome and the result of its record."""
        row = shape.row
        if shape.type in ("fail", "info"):
            entry.type, entry.result = shape.type, row.get("value")
            entry.error = None if row.get("error") is None else str(row["error"]).removeprefix(":")
            if entry.f == VERSIONED_PUT:
                _answer_versioned_put(entry, outcome_of(entry.error) or word(entry.error))
            return

        if self._layout.is_whole and row.get("return") is None and row.get("duration") is None:
            entry.type, entry.result, entry.error = "info", entry.argument, error_text(row.get("error"))
            return

        error, result_word = error_text(row.get("error")), self._word_of_result(shape)
        if shape.type == "ok" and error is not None:
            if self._context.is_jepsen:
                entry.error, error = error, None
            elif outcome_of(error) != "absent":
                self._context.ask_about(shape, "error", "error", "an error that makes the outcome unknown")
        if result_word is not None and is_observing(entry.f):
            self._ask_about_word(shape, result_word, error)
        outcome = self._outcomes.of(entry.f, shape, error, result_word)
        entry.result = self._result(entry, shape, None if result_word else row.get("result"))
        if outcome in (None, "ok"):
            outcome = self._outcome_by_flag(entry, shape) or self._outcome_by_result(entry, shape) or outcome
        if self._is_built_in and not self._declared and not self._context.is_jepsen and result_word is None:
            entry.is_unexplained = row.get("result") not in (None, "", {}) and entry.result is not True
        self._set_outcome(entry, outcome or "ok", error)
        if (
            entry.type == "ok"
            and entry.f in READS
            and entry.result is not None
            and self._layout.has("version")
        ):
            entry.result = [entry.result, row.get("seen_version", row.get("version"))]

    def _word_of_result(self, shape: Shape) -> str | None:
        """Return the result if it is a word for an outcome, and no value."""
        result = shape.row.get("result")
        if not is_outcome_word(result):
            return None
        if is_observing(shape.f) and self._is_declared_outcome(shape, result):
            return result
        is_sentinel = shape.f in LOOKUPS and result in self._context.mapping.sentinels
        is_written = result in self._habits.written and shape.f not in self._habits.answering_beside
        if is_sentinel or is_written or "result" in self._declared:
            return None
        if not self._is_built_in:
            return result if self._context.shorthands.allow(f"the result {result} as an outcome") else None
        if "outcome" in self._declared and not is_observing(shape.f):
            return None  # `Outcomes` reads that field itself
        # An object that we do not know may have such answers. A commit has its own rule for "aborted".
        return (
            result if shape.f in OPERATIONS or is_observing(shape.f) or outcome_of(result) == "info" else None
        )

    def _is_declared_outcome(self, shape: Shape, result: Any) -> bool:
        """Whether an option makes this word an outcome, or the whole field, if such reads have no data there."""
        return any(
            word(result) in source.words if source.words else shape.f not in self._habits.reporting
            for source in self._layout.sources("outcome")
            if role_of(source.path) == "result" and shape.cells.get(source.path) == result
        )

    def _ask_about_word(self, shape: Shape, result: str, error: str | None) -> None:
        """Ask whether a read has returned this word as data, unless its record or an option settles that."""
        if shape.f in self._habits.answering_beside:
            return
        meaning = outcome_of(result)
        has_value = is_answer(shape.row.get("value")) and shape.f not in SCAN_NAMES
        if meaning == "absent" or (meaning == "ok" and has_value) or self._is_declared_outcome(shape, result):
            return
        if self._outcomes.of(shape.f, shape, error, None) in (None, "ok"):
            paths = [source.path for source in self._layout.sources("result")]
            path = next((path for path in paths if shape.cells.get(path) == result), paths[0])
            self._context.questions.ask(
                f"{path}={word(result)}",
                f"the {shape.f} on {shape} returns {show(result, 50)}, which no operation writes: give "
                f"{field_options([f'result={path}'])} if that is a value, or "
                f"{field_options([f'outcome={path}:{word(result)}={meaning}'])} if it says how the {shape.f} ended",
            )

    def _result(self, entry: Entry, shape: Shape, result: Any) -> Any:
        """Return the value of a successful completion. `result` is from the field for results."""
        value = shape.row.get("value")
        if not self._is_built_in:
            has_results = shape.f in self._habits.with_results and result is shape.row.get("result")
            return result if has_results else value
        if result == {} and not self._habits.stores_maps:  # a response that omits all its fields
            result = None
        if is_observing(entry.f):
            return self._result_of_query(entry, shape, result)
        if self._context.declares_value_as("result") and (
            entry.argument is None or self._layout.has("argument")
        ):
            return value

        if self._declared.isdisjoint(("outcome", "rows")):
            pads = self._habits.pads_writes and (shape.f in ACKNOWLEDGED or shape.f in REMOVALS)
            if result is not None and result != "" and not (pads and is_padding(result)):
                return result
            returns_previous = (
                shape.f in self._habits.reporting or "previous_values" in self._context.mapping.ignored
            )
            if returns_previous and self._layout.has("result") and (shape.f in WRITES or shape.f in REMOVALS):
                return None  # its key had no value
        if entry.f in ACQUIRING and shape.f in self._habits.acknowledging and "outcome" not in self._declared:
            return response_of(shape)  # a null beside OK may be a refusal, which the judge tries
        if self._layout.is_whole:
            return entry.argument
        is_echo = entry.f != shape.f and same(value, shape.row.get("invoked"))
        return entry.argument if is_echo and "previous_values" not in self._context.mapping.ignored else value

    def _result_of_query(self, entry: Entry, shape: Shape, result: Any) -> Any:
        value: Any = shape.row.get("value")
        has_field = "result" in shape.row
        if entry.f in SCAN_NAMES and has_field and (self._layout.is_whole or result is not None):
            return result  # the value may hold its bounds
        if result is None:
            # If the field for results says how the read ended, a 0 beside it is what the read found.
            is_for_data = (
                has_field and shape.row["result"] in (None, {}) and shape.f in self._habits.with_results
            )
            is_for_data &= shape.f not in self._habits.answering_beside
            return None if is_for_data and is_padding(value) else value
        if is_key_alone(value):
            return [value[0], result]
        if value is not None and not is_padding(value) and not same(value, result):
            self._context.ask_about(
                shape, "result", "result", f"what it returned, and not {show(freeze(value), 30)}"
            )
        return result

    def _outcome_by_flag(self, entry: Entry, shape: Shape) -> str | None:
        """Apply the flag ``found``. Return the outcome that it shows, if any."""
        f, flag = shape.f, shape.row.get("found")
        if flag is None:
            has_result = entry.result is not None and entry.result is not entry.argument
            if f not in self._habits.finding or has_result:
                return None
        elif not is_observing(f) and self._layout.has_role(self._layout.path("found"), "outcome"):
            return None
        is_found = bool(flag)
        # Go writes false on operations that never set the flag. Writes show whether this recorder does.
        is_set = f in self._habits.finding or not self._habits.flags_writes
        if f == "contains" or (f in REMOVALS and is_set and self._is_built_in):
            entry.result = is_found
            return "ok"
        if not is_found:
            is_empty = not self._is_built_in and (entry.result is None or is_padding(entry.result))
            return "absent" if is_observing(f) or is_empty else None
        if f in LOOKUPS and entry.result is None:
            self._context.ask_about_zero(shape, "found its key, but has no value")
        elif self._is_built_in and not is_observing(f):
            self._context.ask_about(shape, "found", "result", "what it returned")
        return None

    def _outcome_by_result(self, entry: Entry, shape: Shape) -> str | None:
        """Return the outcome that the result shows, if any."""
        if not self._is_built_in:
            return None
        result, recorded = entry.result, shape.row.get("result", {})
        if entry.f in READS and result is None and recorded == {} and self._may_omit_zeros():
            self._context.ask_about_zero(shape, "has no result, although 0 or the empty string is stored")
        if result is False and entry.f in REFUSED_BY_FALSE:
            if entry.f in CONDITIONAL or FALSE not in self._habits.written:
                self._context.shorthands.allow("a result of false as a refusal")
                return "mismatch" if entry.f == "cas" else "fail"
        if entry.f != "cas":
            return None
        if "previous_values" in self._context.mapping.ignored:
            return None
        if shape.f != "cas" and type(result) is int and result in (0, 1):
            entry.result = entry.argument
            return "ok" if result else "mismatch"
        may_be_nil = shape.f != "cas" or self._layout.has("result")
        if may_be_nil and response_of(shape) is None and shape.f in self._habits.acknowledging:
            return "mismatch"  # as the nil of Redis's SET NX
        reports = self._layout.has("outcome") or self._layout.has("error") or "cas" in self._habits.reporting
        if shape.row.get("result") == {} and not reports:
            path = self._layout.path("result")
            self._context.questions.ask(
                "swapped",
                f"the cas on {shape} has an empty response, and none says that it swapped: give "
                f"--field outcome={path}.swapped:null=mismatch if a missing flag means a refusal, or else null=ok",
            )
        return None

    def _may_omit_zeros(self) -> bool:
        """Whether the field for results may leave out 0 and "", since those are stored, and never read."""
        has_field = self._layout.has("result") and not self._context.is_jepsen
        return has_field and self._habits.stores_padding and not self._habits.reads_padding

    def _set_outcome(self, entry: Entry, outcome: str, error: str | None) -> None:
        entry.type = "ok"
        if entry.f == VERSIONED_PUT and _answer_versioned_put(
            entry, word(error) if outcome == "info" else outcome
        ):
            return
        has_no_argument = entry.argument is None or is_padding(entry.argument)
        if outcome == "ok":
            # A user's model gets the outcome of a cas as its result.
            if (
                not self._is_built_in
                and entry.f == "cas"
                and entry.result in (None, "")
                and self._layout.has("outcome")
            ):
                entry.result = True
        elif outcome == "absent" and (is_observing(entry.f) or (not self._is_built_in and has_no_argument)):
            entry.result = None
        elif outcome == "absent" and (entry.f in REMOVALS or entry.f == "contains"):
            entry.result = False
        elif outcome == "mismatch" and entry.f == "cas":
            if self._context.shorthands.turns_refusals_into_failures():
                entry.type, entry.result, entry.error = "fail", entry.argument, "mismatch"
            else:
                entry.result = False
        elif outcome == "fail" or (outcome == "mismatch" and error is None):
            entry.type, entry.error = "fail", error
        else:
            entry.type, entry.error = "info", error or (None if outcome == "info" else outcome)


def ask_about_maps(context: Context, shapes: Sequence[Shape], records: Sequence[Record]) -> None:
    """Ask if a map that a read returns was taken for a response, and may be data whose keys are named like fields.

    It is a response if such reads have their data in it or beside it, and never return a map as a whole.
    """
    settled = {"output", *(path.partition(".")[0] for path in context.mapping.paths)}
    split: dict[tuple[str, str], list[Shape]] = defaultdict(list)  # by operation and field
    whole = set()
    for shape, record in zip(shapes, records, strict=True):
        for name, value in record.items() if is_observing(shape.f) else ():
            if value and isinstance(value, dict) and (group := field_of(name)) in RESPONSES:
                if group in shape.cells:
                    whole.add((shape.f, group))
                elif group not in settled:
                    split[shape.f, group].append(shape)
    for (f, group), found in split.items():
        may_be_data = (f, group) in whole or (group == "result" and context.habits.stores_maps)
        if not may_be_data and any(map(_has_data, found)):
            continue
        for path in found[0].cells:
            if path.startswith(f"{group}.") and (role := role_of(path)) not in (None, ANNOTATION):
                context.questions.ask(
                    group,
                    f'the field "{group}" of the {f} on {found[0]} may be data, or a response: give '
                    f"{field_options([f'result={group}'])} if the whole map is what the {f} returned, or "
                    f"{field_options([f'{role}={path}'])} if it is a response",
                )


def _has_data(shape: Shape) -> bool:
    if shape.f in SCAN_NAMES:
        return isinstance(shape.row.get("result"), list | dict)
    return shape.row.get("result") is not None or shape.row.get("value") is not None


def _answer_versioned_put(entry: Entry, outcome: str) -> bool:
    """Make the outcome of a versioned put its result, unless it has that already. Return whether this was done."""
    has_answer = outcome == "ok" and (isinstance(entry.result, bool) or entry.result == "maybe")
    if outcome not in _VERSIONED_ANSWERS or has_answer:
        return False
    entry.type, entry.result, entry.error = "ok", _VERSIONED_ANSWERS[outcome], None
    return True
