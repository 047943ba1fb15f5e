"""The record of how an assumption was tested, and the rule of ``--strict``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from splitbrain.checkers.history import History, refusal
from splitbrain.checkers.history.assumptions import Assumption, remedy_for_unread
from splitbrain.checkers.verdict.unchecked import Unchecked

#: The outcome of an alternative that does not fit the history.
INAPPLICABLE = "not applicable"
#: The outcome of one that leads to another question.
AMBIGUOUS = "ambiguous"


class Trial(NamedTuple):
    """An assumption, and the outcome of each alternative that had to be tried, by its option."""

    assumption: Assumption
    outcomes: dict[str, str]


def require_certainty(history: History, unchecked: Sequence[Unchecked], trials: Sequence[Trial]) -> None:
    """Apply ``--strict`` to a pass.

    Raises:
        AmbiguousHistoryError: some data is unchecked, or there is an assumption. The message lists them.
    """
    problems: list[str] = [part.note() for part in unchecked]
    for assumption in (trial.assumption for trial in trials if not trial.assumption.is_advice):
        remedy = assumption.remedy or remedy_for_unread(assumption.field or "NAME")
        others = "".join(f"; or {alternative.option}" for alternative in assumption.alternatives)
        problems.append(f"{assumption.subject} {assumption.chosen} (to settle that: {remedy}{others})")
    if problems:
        listed = ". Also, ".join(dict.fromkeys(problems))
        error = refusal(history, f"no violation was found, but --strict rejects the history because {listed}")
        error.trials = trials
        error.unused_fields = [trial.assumption.field for trial in trials if trial.assumption.field]
        raise error
