"""How an operation ended, by its fields for outcomes, its error and its result.

    record                               outcome
    put, status: 200                     ok
    put, error: "timeout"                info: it may take effect at any later time
    get, error: "key not found"          absent: a read of null
    cas, swapped: false                  mismatch: it found another value
    get, error: "E17"                    a question, since that may mean an absent key
    put, error: "duplicate key"          a question, since that may mean a rejection
    put, error: "E0", as each put has    a question, since that may stand for no error
    put, error: 204                      a question, for the same reason
    put, ok: false                       a question, since it may have timed out
    get, status: 200, applied: false     ok, if that flag is true on no get
    cas, status: 200, applied: false     mismatch
    put, status: 200, error: "E17"       a question, since they contradict each other

Go's ``omitempty`` leaves out false. So a flag that is missing is false, if other such operations have it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from splitbrain.checkers.history.assumptions import assume_option, field_options
from splitbrain.checkers.history.synonyms import CONTROLS, LOOKUPS
from splitbrain.checkers.history.values import freeze, show
from splitbrain.checkers.interpret.habits import Shape, is_answer, is_padding
from splitbrain.checkers.interpret.layout import Cells, Layout
from splitbrain.checkers.interpret.meanings import REASONS, declared_meaning
from splitbrain.checkers.interpret.names import FLAGS, role_of, spelling, word, words_of
from splitbrain.checkers.interpret.options import MEANINGS, FieldMapping, Source
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.words import (
    CONDITIONAL,
    CONSTRAINED,
    hints_at,
    is_observing,
    outcome_of,
    rules_out,
)

#: A word that says only that the operation did not succeed. Its error may say more.
_UNSURE = "unsure"
#: Recorders write these whatever the cause, also after a timeout.
_VAGUE_WORDS = frozenset({"false", "null", "failed", "failure", "error", "exception"})
#: This flag says whether an operation has changed something. Others, such as ``ok``, say whether it was answered.
_APPLIED = "applied"
#: If two fields disagree, the outcome that comes first here holds.
_PRECEDENCE = ("info", "absent", "mismatch", "fail", _UNSURE, "ok")
_HTTP_SUCCESS = re.compile("2[0-9][0-9]")
_NO_ERROR: tuple[Any, ...] = (None, "", 0, {}, [])
#: What programs print in place of an error, as `word` spells it.
_NO_ERROR_WORDS = frozenset(
    {"<nil>", "%!s(<nil>)", "nil", "null", "none", "no_error", "noerror", "no", "false", "0", "_"}
    | {"n/a", "na", "\\n", "undefined"}
)


def error_text(error: Any) -> str | None:
    """Return the text of an error; None for a value that says that there was none, such as 0 or ``OK``."""
    if error in _NO_ERROR or word(error) in _NO_ERROR_WORDS or outcome_of(error) == "ok":
        return None
    return str(error).removeprefix(":")


class Outcomes:
    """The outcomes of one file. `completions` are the shapes of its completions or whole records."""

    def __init__(
        self,
        layout: Layout,
        mapping: FieldMapping,
        questions: Questions,
        completions: Iterable[Shape],
    ) -> None:
        self._layout, self._mapping, self._questions = layout, mapping, questions
        #: By path, the operations on which that field ever reports a success, and the fields that do so with true.
        self._succeeding: dict[str, set[str]] = defaultdict(set)
        self._flags: set[str] = set()
        #: The operations that ever end without an error.
        self._without_error: set[str] = set()
        #: The reads that ever show their success, by an answer or by a field for outcomes.
        self._answered: set[str] = set()
        fs = set()
        for shape in completions:
            f, cells = shape.f, shape.cells
            fs.add(f)
            if is_observing(f) and (shape.type == "ok" or _has_answer(shape)):
                self._answered.add(f)
            if not any(error_text(one.translate(cells.get(one.path))) for one in layout.sources("error")):
                self._without_error.add(f)
            for source in layout.sources("outcome"):
                cell = self._cell(source, cells)
                if cell is True or (cell is not None and _meaning(source, cell) == "ok"):
                    self._succeeding[source.path].add(f)
                    if cell and is_observing(f):
                        self._answered.add(f)
                if cell is True:
                    self._flags.add(source.path)
        #: The flags that only a cas or a lock ever sets, beside other operations. Their false is a refusal.
        self._conditions = {
            path for path in self._flags if self._succeeding[path] <= CONDITIONAL and fs - CONDITIONAL
        }

    def _cell(self, source: Source, cells: Cells) -> Any:
        cell = cells.get(source.path)
        name = spelling(source.path)
        is_flag = role_of(source.path) == "outcome" and "status" not in name and name != "outcome"
        if is_flag and cell is not None and word(cell) not in source.words:
            if name == "timeout" and word(cell) not in FLAGS and not isinstance(cell, str):
                return None  # the client's time limit
            return FLAGS.get(word(cell), cell)
        return None if cell == "" else cell

    def of(self, f: str, shape: Shape, error: str | None, result_word: str | None) -> str | None:
        """Return one of `MEANINGS`; None if the record states no outcome, and has no error.

        `result_word` is its result, if that is a word for an outcome.
        """
        stated, success = self._all_stated(f, shape, result_word)
        if f == "cas" and success is not None and _UNSURE in stated and _is_unapplied(*stated[_UNSURE]):
            stated["mismatch"] = stated.pop(_UNSURE)  # it was answered, and has not swapped
        outcome = min(stated, key=_PRECEDENCE.index, default=None)
        if outcome == "info":
            if success is None and shape.type == "ok":
                success = self._layout.path("type")
            self._ask_about_unknown(f, *stated[outcome], shape.cells, success, shape)

        if error is not None and outcome in (None, "ok", _UNSURE):
            by_error = self._by_error(f, error, stated.get(_UNSURE), shape)
            contradicts_success = by_error == "info" and outcome == "ok" and success is not None
            if contradicts_success and not self._layout.is_declared("error"):
                path = self._layout.path("error")
                observation = f'the {f} on {shape} succeeded by its field "{success}"'
                self._ask_about_doubt(observation, path, f"error={path}")
            return by_error

        # A flag is false after a timeout too.
        is_false_flag = outcome in ("fail", "mismatch") and stated[outcome][1] is False
        if is_false_flag and error is not None and (outcome == "mismatch" or rules_out("mismatch", error)):
            return self._by_error(f, error, None, shape)

        if outcome == _UNSURE:
            path, cell = stated[outcome]
            if isinstance(cell, str):  # "failed" or "error", and nothing else is known
                return outcome_of(cell) or "info"
            self._ask_about_failure(f, path, cell, shape)
            return "info"
        return outcome

    def _all_stated(
        self, f: str, shape: Shape, result_word: str | None
    ) -> tuple[dict[str, tuple[str, Any]], str | None]:
        """Return, by outcome, the field that states it and its value; and the field that states a success outright.

        A false ``timed_out`` states the outcome ``ok``, but not outright.
        """
        stated, success = {}, None
        for source in self._layout.sources("outcome"):
            found = self._stated(source, f, shape)
            if found is None:
                continue
            outcome, cell = found
            stated[outcome] = source.path, cell
            if outcome == "ok" and cell:
                success = source.path
        if result_word is not None and all(cell != result_word for _, cell in stated.values()):
            path = self._layout.path("result")
            outcome = _meaning(Source("outcome", path, {}), result_word) or "ok"
            stated.setdefault(outcome, (path, result_word))
        return stated, success

    def _stated(self, source: Source, f: str, shape: Shape) -> tuple[str, Any] | None:
        """Return the outcome that one field states, and its value."""
        if is_observing(f) and self._layout.has_role(source.path, "found"):
            return None
        cell, succeeding = self._cell(source, shape.cells), self._succeeding[source.path]
        # A flag that only a cas or a lock ever sets is padding on the other operations.
        is_filler = f not in CONDITIONAL and f not in succeeding and succeeding <= CONDITIONAL
        if cell is None and succeeding and succeeding.issubset(CONTROLS) and f not in CONTROLS:
            return None  # the field is about whole transactions, whatever its absence was declared to mean
        if cell is None and "null" not in source.words:
            if source.path in self._flags:
                if f not in succeeding and (is_filler or is_observing(f)):
                    return None
                cell = False
            elif f not in succeeding or role_of(source.path) == "result":
                return None
        if role_of(source.path) == "result" and is_observing(f) and not _is_outcome_of_read(source, cell):
            return None  # it is what the read returned
        if _is_unapplied(source.path, cell) and f in self._answered and succeeding and f not in succeeding:
            return None  # the flag is about updates, since reads succeed without it

        meaning = _meaning(source, cell)
        if cell is False and meaning == _UNSURE and source.path in self._conditions:
            meaning = "mismatch"
        if meaning == "mismatch" and cell in (None, False) and is_filler:
            return None
        if cell is False and meaning == _UNSURE and source in self._mapping.sources:
            return "fail", cell
        if meaning is None and self._questions.is_new(f"{source.path}={word(cell)}"):
            self._ask_about_word(f, source.path, cell, shape)
        return meaning or "info", cell

    def _ask_about_word(self, f: str, path: str, cell: Any, shape: Shape) -> None:
        def option(meaning: str) -> str:
            return field_options([f"outcome={path}:{word(cell)}={meaning}"])

        offers = f"{option('info')} if the operation may have taken effect"
        if is_observing(f) and _has_answer(shape):  # as `info`, it would hide what the read has found
            offers = f"{option('ok')} if the {f} was answered, {offers}"
        others = [source.path for source in self._layout.sources("outcome") if source.path != path]
        otherwise = ""
        if others and not self._succeeding[path]:
            otherwise = (
                f'; or {field_options([f"ignore={path}"])} if only "{others[0]}" says how operations ended'
            )
        self._questions.ask(
            f"{path}={word(cell)}",
            f"{shape} has the {path} {show(freeze(cell), 40)}, which is not a known outcome: give {offers}, "
            f"{option('fail')} if it had none, or ok, mismatch or absent in place of fail{otherwise}",
        )

    def _by_error(self, f: str, error: str, failure: tuple[str, Any] | None, where: Shape) -> str:
        """Return the outcome of an operation that has an error, and at most a vague `failure` beside it."""
        named = declared_meaning(f, error, self._mapping) or outcome_of(error)
        if named in ("absent", "mismatch"):
            return named
        is_conditional = f == "cas" or (f in CONSTRAINED and hints_at("mismatch", error))
        meaning = "mismatch" if is_conditional else "absent"
        if rules_out(meaning, error) or REASONS in self._mapping.ignored:
            return "info"
        if f in LOOKUPS or is_conditional:
            self._ask_about_meaning(f, error, meaning, where)
        elif failure is not None and outcome_of(failure[1]) != "info":
            self._ask_about_failure(f, *failure, where)
        elif not self._layout.is_declared("error"):
            if where.f not in self._without_error:
                observation = f"no {f} ends without an error, and that on {where} has {show(error, 60)}"
                self._ask_about_placeholder(observation, error)
            elif _HTTP_SUCCESS.fullmatch(error):
                self._ask_about_placeholder(f"the error {error} on {where} is a success in HTTP", error)
        return "info"

    def _ask_about_meaning(self, f: str, error: str, meaning: str, where: object) -> None:
        """Ask if an error has this meaning, ``absent`` or ``mismatch``."""
        description = "the value was not the expected one" if meaning == "mismatch" else "there was no value"
        # The numbers in a text, such as a port, vary. A code is a number alone.
        topic = f"{meaning}={error if error.isdigit() else re.sub('[0-9]+', '0', error)}"
        if self._questions.is_new(topic):
            self._questions.ask(
                topic,
                f"the verdict depends on the error {show(error, 60)} of the {f} on {where}: give "
                f"{field_options([f'{meaning}={error[:200]}'])} if it means that {description} (the text may "
                f"contain *), or {assume_option(REASONS)} if it says nothing about the data",
            )

    def _ask_about_placeholder(self, observation: str, error: str) -> None:
        """Ask if a text in the field for errors stands for no error."""
        path = self._layout.path("error")
        self._questions.ask(
            path,
            f"{observation}: give "
            f"{field_options([f'error={path}:{word(error)[:60]}=null'])} if that stands for no error, or "
            f"{field_options([f'error={path}'])} if the outcome is unknown",
        )

    def _ask_about_unknown(
        self, f: str, path: str, cell: Any, cells: Cells, success: str | None, where: object
    ) -> None:
        """Ask if the field that makes an outcome unknown may be a time limit, or contradicts the field `success`."""
        if path in self._mapping.paths or not self._questions.is_new(f"{path}={word(cell)}"):
            return
        may_be_limit = spelling(path) == "timeout" and word(cells.get(path)) == "1"
        if may_be_limit or success is not None:
            words = {word(cell): "info", **words_of(path)}
            self._ask_about_doubt(
                f"the {f} on {where} "
                + ("may have a time limit" if may_be_limit else f'succeeded by its field "{success}"'),
                path,
                f"outcome={path}:{','.join(map('='.join, words.items()))}",
            )

    def _ask_about_doubt(self, observation: str, path: str, declaration: str) -> None:
        """Ask before a field makes an outcome unknown, against this observation."""
        self._questions.ask(
            path,
            f'{observation}, but its field "{path}" would make its outcome unknown: give '
            f"{field_options([declaration])} if it is unknown, or {field_options([f'ignore={path}'])} if that field "
            "does not say how operations ended",
        )

    def _ask_about_failure(self, f: str, path: str, cell: Any, where: object) -> None:
        if not self._questions.is_new(path):
            return
        choices = {"fail": "it had no effect", "info": "it may have timed out"}
        if cell is None:
            choices["ok"] = "it succeeded"
        if f == "cas":
            choices["mismatch"] = "a cas found another value"
        offers = [
            f"{field_options([f'outcome={path}:{word(cell)}={meaning}'])} if {case}"
            for meaning, case in choices.items()
        ]
        if f in LOOKUPS and cell is False:
            offers.append(f"{field_options([f'found={path}'])} if a read found no key")
        state = {None: "missing", False: "false or missing"}.get(cell, show(cell, 30))
        self._questions.ask(
            path, f'the field "{path}" of the {f} on {where} is {state}: give {", or ".join(offers)}'
        )


def _is_unapplied(path: str, cell: Any) -> bool:
    return cell is False and spelling(path) == _APPLIED


def _has_answer(read: Shape) -> bool:
    """Whether a read has found a value."""
    cells = (read.row.get("value"), read.row.get("result"))
    return any(is_answer(cell) and cell != {} and outcome_of(cell) is None for cell in cells)


def _is_outcome_of_read(source: Source, result: Any) -> bool:
    """Whether an option makes the result of a read an outcome. A 0 that is a code on updates is data on a read."""
    meaning = source.words.get(word(result))
    return meaning == "absent" if is_padding(result) else meaning is not None


def _meaning(source: Source, cell: Any) -> str | None:
    """Return the outcome that a value of a field stands for; None if that is not known."""
    text = word(cell)
    if source.words and (text in source.words or (cell is not None and "*" in source.words)):
        meaning = source.translate(cell)
        return meaning if meaning in MEANINGS else None
    if text in _VAGUE_WORDS:
        return _UNSURE
    if text == "true" or _HTTP_SUCCESS.fullmatch(text):
        return "info" if text == "202" else "ok"  # in HTTP, 202 promises only a later attempt
    return "info" if re.fullmatch("5[0-9][0-9]", text) else outcome_of(text)
