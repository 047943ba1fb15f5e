"""Tests whether a verdict depends on an assumption, by checking the history under each alternative."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from typing import NamedTuple

from splitbrain.checkers.history import AmbiguousHistoryError, History, refusal
from splitbrain.checkers.history.assumptions import Alternative, Assumption, remedy_for_unread
from splitbrain.checkers.verdict.unchecked import Unchecked

#: Combinations of alternatives that are tried for one history.
READINGS_MAX = 32
#: The outcome of an alternative that does not fit the history.
INAPPLICABLE = "not applicable"
#: The outcome of one that leads to another question.
AMBIGUOUS = "ambiguous"
_LISTED_MAX = 6


class Trial(NamedTuple):
    """An assumption, and the outcome of each alternative that had to be tried, by its option."""

    assumption: Assumption
    outcomes: dict[str, str]


def settle(
    history: History,
    assumptions: Sequence[Assumption],
    validity: str,
    recheck: Callable[[Alternative], str],
    as_command: Callable[[Alternative], str] | None = None,
) -> tuple[Trial, ...]:
    """Try the alternatives that could overturn the verdict `validity`, alone and combined.

    `as_command` is slower than `recheck`, and gives the verdict that a message may promise for an alternative.

    Raises:
        AmbiguousHistoryError: the verdict depends on an assumption. The message names the options that decide.
    """
    outcomes = _Outcomes(history, assumptions, validity, recheck)
    promises = _Outcomes(history, assumptions, validity, as_command) if as_command else outcomes
    doubts = [
        assumption
        for assumption in assumptions
        if validity in assumption.overturns and not assumption.is_advice
    ]
    for doubt in doubts:
        if not doubt.alternatives:
            raise outcomes.disagreement([doubt], promises)
    # Each combination of the alternatives must agree, or not apply.
    for count, (involved, alternative) in enumerate(_combinations(doubts)):
        if count == READINGS_MAX:
            remedies = "; ".join(doubt.remedy for doubt in doubts)
            subjects = ", ".join(doubt.subject for doubt in doubts)
            raise outcomes.refusal(f"the verdict could depend on {subjects}: {remedies}")
        if outcomes.verdict_under(alternative) not in {validity, INAPPLICABLE}:
            raise outcomes.disagreement(involved, promises)
    return outcomes.trials()


def require_certainty(history: History, unchecked: Sequence[Unchecked], trials: Sequence[Trial]) -> None:
    """Apply ``--strict`` to a pass.

    Raises:
        AmbiguousHistoryError: some data is unchecked, or there is an assumption. The message lists them.
    """
    problems = [part.note() for part in unchecked]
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


def _combinations(doubts: Sequence[Assumption]) -> Iterator[tuple[Sequence[Assumption], Alternative]]:
    """Yield each set of assumptions with each choice of their alternatives, the smallest sets first."""
    for size in range(1, len(doubts) + 1):
        for involved in itertools.combinations(doubts, size):
            yield from ((involved, alternative) for alternative in _choices(involved))


def _choices(involved: Sequence[Assumption]) -> Iterator[Alternative]:
    """Yield each way to pick one alternative of every assumption, combined into a single alternative."""
    for chosen in itertools.product(*(doubt.alternatives for doubt in involved)):
        yield reduce(Alternative.combined, chosen)


class _Outcomes:
    """The verdicts under alternatives, each computed once."""

    def __init__(
        self,
        history: History,
        assumptions: Sequence[Assumption],
        validity: str,
        recheck: Callable[[Alternative], str],
    ) -> None:
        self._history, self._validity, self._recheck = history, validity, recheck
        self._assumptions = assumptions
        self._known: dict[str, str] = {}

    def verdict_under(self, alternative: Alternative) -> str:
        option = alternative.option
        if option not in self._known:
            try:
                self._known[option] = self._recheck(alternative)
            except AmbiguousHistoryError:
                self._known[option] = AMBIGUOUS
            except ValueError:  # the events do not pair that way, or do not fit the model
                self._known[option] = INAPPLICABLE
        return self._known[option]

    def trials(self) -> tuple[Trial, ...]:
        return tuple(map(self._trial_of, self._assumptions))

    def refusal(self, message: str) -> AmbiguousHistoryError:
        """Return the error that withholds a verdict, with the trials so far attached."""
        error = refusal(self._history, message)
        error.trials = self.trials()
        return error

    def _trial_of(self, assumption: Assumption) -> Trial:
        options = (alternative.option for alternative in assumption.alternatives)
        return Trial(assumption, {option: self._known[option] for option in options if option in self._known})

    def disagreement(self, involved: Sequence[Assumption], promises: _Outcomes) -> AmbiguousHistoryError:
        """Return the error that says how the verdict depends on these assumptions."""
        is_about_field = any(doubt.field for doubt in involved)
        offers = []
        for other in itertools.islice(_choices(involved), _LISTED_MAX):
            promised = promises.verdict_under(other)
            if INAPPLICABLE in (self.verdict_under(other), promised):
                continue
            if is_about_field and promised in (self._validity, AMBIGUOUS):  # then the option settles nothing
                continue
            meaning = f" ({other.meaning})" if other.meaning else ""
            offers.append(f"{promised} with {other.option}{meaning}")

        remedies = " and ".join(doubt.remedy for doubt in involved)
        if offers:
            subjects = ", and on ".join(f"{doubt.subject}, which {doubt.chosen}" for doubt in involved)
            error = self.refusal(
                f"the verdict depends on {subjects}. The history is {self._validity} as it was read, but "
                f"{'; '.join(offers)}. Pass the option that describes your history, or {remedies}",
            )
        elif is_about_field and any(doubt.alternatives for doubt in involved):
            fields = [one.subject for one in self._assumptions if one.field and one.alternatives]
            error = self.refusal(
                f"no single option reads this file, since {' and '.join(fields)} could change the verdict; "
                "translate it with --convert FILE.py:FUNCTION (docs/convert.md)"
            )
        else:
            stated = " and ".join(f"{doubt.subject} {doubt.chosen}" for doubt in involved)
            error = self.refusal(f"{stated}, but could change the verdict; {remedies}")
        if is_about_field:
            error.unused_fields = [one.field for one in self._assumptions if one.field]
        return error
