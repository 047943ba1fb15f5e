"""Checking a history in one call: by the model or the checkers that are named, else by those that its header names.

>>> from splitbrain.checkers.history import Op
>>> lines = [
...     Op(0, 10, 0, "invoke", "write", value=1), Op(1, 20, 0, "ok", "write", value=1),
...     Op(2, 30, 1, "invoke", "read"), Op(3, 40, 1, "ok", "read", value=2),
... ]
>>> check(lines).valid
'invalid'
"""

from __future__ import annotations

import copy
import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from splitbrain.checkers.address_space import OUT_OF_MEMORY
from splitbrain.checkers.formats import read_history
from splitbrain.checkers.formats.records import ALONE
from splitbrain.checkers.given import Lines, history_of
from splitbrain.checkers.history import CheckerCall, CheckerCallError, History, HistoryError
from splitbrain.checkers.linear import Budget, check_linearizable
from splitbrain.checkers.linear.check import tells_revisions
from splitbrain.checkers.models import Model, default_model, model_by_name
from splitbrain.checkers.models.vetted import vetted
from splitbrain.checkers.own_checker import given_checker, is_own
from splitbrain.checkers.own_code import absolute, is_place, made
from splitbrain.checkers.recorded import said_of_the_run
from splitbrain.checkers.touching import apart
from splitbrain.checkers.verdict import Verdict, merge


def check(
    history: str | Path | History | Lines,
    model: str | Model | None = None,
    *,
    checkers: Any = (),
    initial: Any = None,
    budget: Budget | None = None,
) -> Verdict:
    """Whether a correct system could have produced the history.

    Args:
        history: a file by its path or open, a history that was read, or lines in memory: `Op`, or dicts as in a JSON
            file.
        model: the name of a model (docs/models.md) or a model of your own. Without one the header of the history
            decides, else the operations that it has.
        checkers: other checkers in the place of a model, one or a list: names (docs/workloads.md) such as
            `"list-append:model=serializable"`, or objects of your own (docs/own-workload.md).
        initial: what each object holds before the history, for a model that is named.
        budget: time and memory after which the verdict is `unknown`.

    Raises:
        HistoryError: the history cannot be read, or no model fits its operations.
        ValueError: an unknown model or checker, or both of them given.
    """
    one = isinstance(checkers, str) or not isinstance(checkers, Iterable)
    calls = [] if checkers is None else [call_of(call) for call in ([checkers] if one else checkers)]
    if model is not None and calls:
        raise ValueError("check was given a model and checkers: give one of them")
    read = _history_of(history)
    if initial is not None:
        if not isinstance(model, str | None):
            raise ValueError(
                "initial is for models that are named: a model of your own has an initial() of its own"
            )
        read = copy.copy(read)
        read.initial = initial
    return judge(read, model, checkers=calls, budget=budget).verdict(read)


#: Checkers that a run names in its header beside those of its workload: told where they alone find something.
BESIDE = frozenset({"revisions"})


@dataclass(frozen=True, slots=True)
class Judged:
    """What was said of a history.

    Attributes:
        verdicts: of the model first, where there is one, then of the checkers.
        model: the one that it was checked with.
        why: a sentence on where that comes from, if the user did not name it.
    """

    verdicts: list[Verdict]
    model: Model | None = None
    why: str = ""

    def verdict(self, history: History) -> Verdict:
        """All of them together, as far as the history tells enough, with what the run said of itself."""
        return merge([*(as_known(one, history) for one in self.verdicts), *said_of_the_run(history.source)])


def judge(
    history: History,
    model: str | Model | None = None,
    *,
    checkers: Sequence[CheckerCall] = (),
    budget: Budget | None = None,
    algorithm: str = "auto",
) -> Judged:
    """Checks the history with what the user names, else with what its header names, else with the model that fits.

    Raises:
        HistoryError: the history cannot be checked so.
        ValueError: an unknown model or checker.
    """
    history = apart(history)
    calls = checkers or (() if model is not None else history.checkers)
    if not checkers and any(call.name in BESIDE for call in calls) and not tells_revisions(history):
        calls = [
            call for call in calls if call.name not in BESIDE
        ] or calls  # as where every read found nothing
    verdicts = [_by_checker(call, history) for call in calls]
    if verdicts and (checkers or history.model is None):
        return Judged(verdicts if checkers else _told(verdicts))
    chosen, why = (model, "") if model is not None else default_model(history)
    if isinstance(chosen, str):
        chosen = own_model(chosen) if is_place(chosen) else model_by_name(chosen, history.initial)
    linearizable = check_linearizable(
        history, chosen, budget=budget, algorithm=algorithm, confirm="counterexample"
    )
    return Judged(_told([linearizable, *verdicts]), chosen, why)


def _told(verdicts: Sequence[Verdict]) -> list[Verdict]:
    """Without those beside, unless they alone have found something."""
    others = [one for one in verdicts if one.checker not in BESIDE]
    if others and merge(others).valid == "invalid":
        return others
    return [one for one in verdicts if one in others or one.valid != "valid"] or [*verdicts]


def own_model(place: str) -> Model:
    """The user's model at FILE.py:CLASS: an object, or a class that can be called without arguments.

    Raises:
        ValueError: there is nothing like that; one sentence that names the place, the fault and the remedy.
    """
    found = made("--model", place, "docs/own-model.md")
    try:
        return vetted(found)
    except Exception as error:
        raise ValueError(
            f"--model {place}: {type(error).__name__}: {error}; give a class without arguments, see docs/own-model.md"
        ) from error


def _by_checker(call: CheckerCall, history: History) -> Verdict:
    from splitbrain.checkers.catalogue import run_checker  # noqa: PLC0415 - most histories need none of these

    try:
        return run_checker(call, history, confirm="counterexample")
    except (HistoryError, CheckerCallError):
        raise
    except MemoryError:
        return Verdict(valid="unknown", checker=call.name, cause=OUT_OF_MEMORY)
    except Exception as error:  # noqa: BLE001 - a checker that crashes is never a pass
        cause = (
            f"the checker {call.name} failed with {type(error).__name__}: {error}; does the history hold the "
            "operations that it reads (docs/workloads.md)? Else this is a fault of splitbrain"
        )
        return Verdict(valid="unknown", checker=call.name, cause=cause)


def _history_of(given: str | Path | History | Lines) -> History:
    if isinstance(given, History):
        return given
    if isinstance(given, str | Path):
        return read_history(given)
    return history_of(given)


def as_known(verdict: Verdict, history: History) -> Verdict:
    """The verdict, as far as the history tells enough for it.

    The beginning of a history that is cut off may be wrong, and then the whole is, but never valid. Neither is one that
    does not say when its operations began.
    """
    if verdict.valid != "valid":
        return verdict
    if history.truncated:
        cause = "what stands before the cut is valid, and the rest is not there"
        return replace(verdict, valid="unknown", cause=cause)
    if ALONE in history.notes:
        cause = "nothing contradicts it, but a stale answer would not show: write the invocation of each operation"
        return replace(verdict, valid="unknown", cause=cause)
    return verdict


def call_of(text: Any) -> CheckerCall:
    """A checker as it is written on the command line: NAME or NAME:OPTION=VALUE,OPTION=VALUE, or FILE.py:CLASS.

    A program may give an object with a method `check` instead, or a function.

    >>> call_of("list-append:model=serializable").options
    {'model': 'serializable'}
    """
    if isinstance(text, CheckerCall):
        return text
    if not isinstance(text, str):
        return given_checker(text)
    if is_own(text):
        return CheckerCall(absolute(text))
    name, _, given = text.partition(":")
    try:
        return CheckerCall(name, dict(map(setting, filter(None, given.split(",")))))
    except ValueError as error:
        raise CheckerCallError(f"checker {text!r}: {error}") from None


def setting(text: str) -> tuple[str, Any]:
    """An option as it is typed: NAME=VALUE, the value as JSON where it is that, else as a word.

    Raises:
        ValueError: it is not of that form.

    >>> setting("keys=3"), setting("model=serializable")
    (('keys', 3), ('model', 'serializable'))
    """
    name, sign, value = text.partition("=")
    if not sign or not name:
        raise ValueError(f"{text!r} is not NAME=VALUE")
    try:
        return name, json.loads(value)
    except json.JSONDecodeError:
        return name, value
