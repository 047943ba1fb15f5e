"""Tests a verdict under the meanings that the user has left open, and asks where it depends on one.

    the model kv passes a history, in which   the meaning that is tried     if the history passes that too   if not
    each put returns a number                 --model kv-with-results       the pass stands                  a question
    a read fails with "no such key"           --field 'absent=no such key'  the pass stands                  a question
    each put returns an ID                    none: no model checks IDs                                      a question

Rules
    1. A `Doubt` names something that the history leaves open, and its other meanings: stricter ones if it concerns a
       pass, and weaker ones if it concerns a violation. They are tried on the same events.
    2. The doubt is settled if one of those gives the same verdict. For a pass, that check must not have the same doubt.
       For a violation, it is also settled if none of them fits the history.
    3. Meanings add up: further doubts are tried under the declarations that have held so far, and the check under a
       meaning may have doubts of its own. With ``cas-register``, "no such key" becomes a read of null, which that model
       excuses, and so ``etcd-register`` is tried next.
    4. All doubts that are not settled form one question.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.history import AmbiguousHistoryError, History, refusal
from splitbrain.checkers.history.assumptions import Alternative, Doubt
from splitbrain.checkers.judge.trials import AMBIGUOUS, INAPPLICABLE, Trial


class Outcome(NamedTuple):
    """The verdict of a check, and the doubts about it."""

    validity: str
    doubts: Sequence[Doubt] = ()


@dataclass(slots=True)
class Inquiry:
    """The test of one verdict.

    Attributes:
        validity: that verdict.
        recheck: checks the same events under another meaning.
        settled, unsettled: the doubts that were tried, by their topics.
    """

    validity: str
    recheck: Callable[[Alternative], Outcome]
    settled: dict[str, Trial] = field(default_factory=dict)
    unsettled: dict[str, Trial] = field(default_factory=dict)
    _outcomes: dict[Alternative, Outcome] = field(default_factory=dict)

    def test(self, doubts: Iterable[Doubt], held: Alternative = Alternative()) -> None:  # noqa: B008 - it is frozen
        """Try each doubt that could overturn the verdict, in addition to the meaning `held` (rule 3)."""
        relevant = [doubt for doubt in doubts if self.validity in doubt.overturns and not doubt.is_advice]
        # Declarations come first, since they change the events that another model would get.
        for doubt in sorted(relevant, key=lambda doubt: not doubt.mappings):
            if doubt.topic in self.settled or doubt.topic in self.unsettled:
                continue
            meanings = tuple(map(held.combined, doubt.alternatives))
            meaning = self._first_that_holds(replace(doubt, alternatives=meanings))
            if meaning is not None:
                held = replace(held, fields=meaning.fields)
                further = self._outcome(meaning).doubts
                if self.validity == "invalid" and meaning.target is not None:
                    # A doubt that the chosen model has too is tried with that, so that no other model is offered.
                    topics = {one.topic for one in relevant}
                    further = [one for one in further if one.topic not in topics]
                self.test(further, meaning)

    def _first_that_holds(self, doubt: Doubt) -> Alternative | None:
        """Record whether the doubt is settled (rule 2), and return the meaning that settles it."""
        verdicts: dict[str, str] = {}
        for meaning in doubt.alternatives:
            validity, doubts = self._outcome(meaning)
            if validity == self.validity == "valid" and any(other.topic == doubt.topic for other in doubts):
                validity = INAPPLICABLE
            verdicts[meaning.option] = validity
            if validity == self.validity:
                self.settled[doubt.topic] = Trial(doubt, verdicts)
                return meaning
        if self.validity == "invalid" and set(verdicts.values()) == {INAPPLICABLE}:
            self.settled[doubt.topic] = Trial(doubt, verdicts)
        else:
            self.unsettled[doubt.topic] = Trial(doubt, verdicts)
        return None

    def _outcome(self, meaning: Alternative) -> Outcome:
        key = replace(
            meaning, target=repr(meaning.target), meaning=""
        )  # a checker's options are not hashable
        if key not in self._outcomes:
            try:
                self._outcomes[key] = self.recheck(meaning)
            except AmbiguousHistoryError:
                self._outcomes[key] = Outcome(AMBIGUOUS)
            except ValueError:  # the events do not fit that model
                self._outcomes[key] = Outcome(INAPPLICABLE)
        return self._outcomes[key]


def question(history: History, validity: str, unsettled: Sequence[Trial]) -> AmbiguousHistoryError:
    """Return the error that withholds the verdict `validity`, and names the options that settle each doubt."""
    parts = dict.fromkeys(_part_of_question(trial, validity) for trial in unsettled)
    error = refusal(history, ". Also, ".join(parts))
    error.trials = unsettled
    return error


def _part_of_question(trial: Trial, validity: str) -> str:
    doubt = trial.assumption
    offers = []
    for meaning in doubt.alternatives:
        other = trial.outcomes[meaning.option]
        if other == INAPPLICABLE:
            continue
        if not meaning.option:
            offers.append(f"{other} {meaning.meaning}")
        elif meaning.meaning:
            offers.append(f"{other} with {meaning.option} ({meaning.meaning})")
        else:
            offers.append(f"{other} with {meaning.option}")
    if not offers:
        return f"{doubt.subject} {doubt.chosen}, but could change the verdict; {doubt.remedy}"
    found = f"the verdict depends on {doubt.subject}, which {doubt.chosen}. The history is {validity} as it was read"
    listed = "; ".join(dict.fromkeys(offers))
    if any(meaning.option for meaning in doubt.alternatives):
        return f"{found}, but {listed}. Pass the option that describes your history, or {doubt.remedy}"
    return f"{found}, but {listed}; {doubt.remedy}"
