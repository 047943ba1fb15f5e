"""Check transactions that write a value to a key more than once, so that a read does not identify its writer.

Each such read is a *choice* among the writes of its value, which get unique labels (`checkers.transactions.labels`).
With every choice made, the dependency graph decides. The history is valid if and only if some set of choices is.
Omitting a read only removes constraints, so a violation with some choices omitted holds however those are made.

These steps come first, because one of them decides nearly every history:
    - A *guess* at all choices may pass. It comes from a replay in real time (`checkers.transactions.replay`).
    - The history may be invalid without any choice, or with only those that have a single label.
    - It may break an invariant of all orders (`checkers.transactions.invariants`).
    - A second guess may pass, from an order that need not keep real time (`checkers.transactions.value_order`).
    - A linearization satisfies every model, and a sequentially consistent order every model without real time.

Then a search over choices learns from conflicts, like a SAT solver. An invalid set of choices is shrunk to a
*conflict*: a subset that is invalid by itself, and that later sets avoid. If conflicts exclude every label of one
choice, their other members form a new conflict. The empty conflict refutes the history. Conflicts are sought first
among the transactions of earlier counterexamples, which are few.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import Any

from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history import History, collector_paused
from splitbrain.checkers.linear import check_linearizable
from splitbrain.checkers.transactions import TransactionHistory, causal
from splitbrain.checkers.transactions.invariants import broken_invariant
from splitbrain.checkers.transactions.isolation import forbids, models_in
from splitbrain.checkers.transactions.labels import Choices, LabelledHistory
from splitbrain.checkers.transactions.replay import likely_views
from splitbrain.checkers.transactions.value_order import ordered_views
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.sequential import check_sequential

#: The search for a serial order may explore this many nodes (`Budget.configurations`), plus so many for each event.
_SEARCH_STEPS, _STEPS_PER_EVENT = 200_000, 20
_CACHED_VERDICTS = 32  # while a conflict is shrunk, many subsets omit the same reads
_CHECK_STEPS_MIN = 200  # the cost of checking a few transactions
_LABELS_NOTE = (
    "some values are written more than once, and 5#2 means the second write of 5 to its key. The example shows one "
    "way to match reads with those writes; every other way also violates the model"
)

#: Choices that cannot be made together, and those of the counterexample that shows it.
_Conflict = tuple[Choices, Choices]


def check_repeated(
    history: History, check: Callable[[History], Verdict], budget: Budget, *, model: str, allow: str
) -> Verdict:
    """Check a history with repeated values by means of `check`, a transaction checker that needs unique values.

    `model` and `allow` repeat the options that `check` was configured with.
    """
    with collector_paused():
        steps = _Steps(history, check, budget, model, allow)
    return steps.verdict()


class _Steps:
    """The steps of one check. Each returns the verdict if it decides the history, and else None.

    `base` is always the verdict without any choice.
    """

    def __init__(
        self, history: History, check: Callable[[History], Verdict], budget: Budget, model: str, allow: str
    ) -> None:
        self._history = history
        self._check = check
        self._budget = budget
        self._model = model
        self._allow = allow
        # Whether it had scans, deletes or initial rows; see `checkers.transactions.rows`.
        self._is_rewritten = isinstance(history, TransactionHistory)
        self._forbidden: set[str] = set()
        for name in models_in(model):
            self._forbidden |= forbids(causal.BASE if name == causal.MODEL else name)
        # Every model that respects real time forbids this.
        self._has_real_time = "G0-realtime" in self._forbidden
        self._has_snapshots = "G2-item" not in self._forbidden or bool(allow)
        # An allowed anomaly may be the one on which a shortcut relies.
        self._labelled = LabelledHistory(history, () if allow else self._forbidden)

    def verdict(self) -> Verdict:
        """Run the steps until one decides, the cheap ones first."""
        labelled = self._labelled
        if self._is_rewritten or not labelled.has_lists:
            verdict = self._by_replay()
            if verdict is not None:
                return verdict

        base = self._check(labelled.history({}))  # no choice is made, so all ambiguous reads are omitted
        is_open = base.valid == "valid" or base.code == "nothing-to-check"
        if not is_open or not labelled.places:
            return self._for_all_choices(base)

        if not labelled.has_lists:
            for step in (self._by_invariants, self._by_forced_choices, self._by_order, self._by_serial_order):
                verdict = step(base)
                if verdict is not None:
                    return verdict
        return self._for_all_choices(_Search(labelled, self._check, self._budget).run(base))

    def _by_replay(self) -> Verdict | None:
        """Try the choices of a replay in real time."""
        labelled = self._labelled
        # Up to read-committed, the first labels suffice without a replay.
        if not labelled.has_lists and not self._forbidden.isdisjoint(("OTV", "lost-update")):
            with collector_paused():
                labelled.views = likely_views(
                    labelled.transactions, labelled.initial_value, has_snapshots=self._has_snapshots
                )
        return self._pass_of_likely_choices()

    def _by_order(self, _base: Verdict) -> Verdict | None:
        """Try the choices of an order that keeps as much of real time as it can."""
        labelled = self._labelled
        with collector_paused():
            views = ordered_views(
                labelled.transactions, labelled.initial_value, self._model, has_snapshots=self._has_snapshots
            )
        if views is None:
            return None
        replayed_views, labelled.views = labelled.views, views
        verdict = self._pass_of_likely_choices()
        # Only the replay knows blind deletes and keys without values, so the search starts from its guess.
        if self._is_rewritten:
            labelled.views = replayed_views
        return verdict

    def _pass_of_likely_choices(self) -> Verdict | None:
        with collector_paused():
            verdict = self._check(self._labelled.history(self._labelled.likely_choices()))
        return self._for_all_choices(verdict) if verdict.valid == "valid" else None

    def _by_forced_choices(self, _base: Verdict) -> Verdict | None:
        """Look for a violation with the choices that have a single label."""
        forced = self._labelled.forced_choices()
        if not forced:
            return None
        verdict = self._check(self._labelled.history(forced))
        return self._for_all_choices(verdict) if verdict.valid == "invalid" else None

    def _by_invariants(self, base: Verdict) -> Verdict | None:
        """Look for a broken invariant."""
        if self._allow:
            return None
        anomaly = broken_invariant(self._labelled.transactions, self._history.initial, self._forbidden)
        if anomaly is None:
            return None
        message, *details = anomaly.lines
        return replace(
            base,
            valid="invalid",
            cause=None,
            reason=message,
            evidence=(f"{anomaly.name}: {message}", *(f"  {line}" for line in details)),
            anomalies={anomaly.name: 1},
            proof=anomaly.proof,
            violated=(base.model,),
            notes=(),
        )

    def _by_serial_order(self, base: Verdict) -> Verdict | None:
        """Search for a serial order of the original values."""
        if self._is_rewritten:  # the searches take only plain registers
            return None
        serial = forbids("strong-serializable" if self._has_real_time else "strong-session-serializable")
        # Finding no serial order proves a violation only if the model is exactly serializability. It proves nothing if
        # the history has an initial value: a read of null then stands for that value, which the search does not know.
        is_exact = self._forbidden == serial and not self._allow and self._history.initial is None
        history = self._labelled.with_original_values()
        budget = self._budget
        if not (is_exact and self._has_real_time):  # the search is only a shortcut, so limit it
            steps = _SEARCH_STEPS + _STEPS_PER_EVENT * len(history)
            budget = replace(budget, configurations=min(budget.configurations, steps))
        search = check_linearizable if self._has_real_time else check_sequential
        verdict = search(history, model="strict-multi-register", budget=budget, explain=is_exact)
        is_decided = verdict.valid == "valid" or (is_exact and verdict.valid == "invalid")
        if not is_decided:
            return None
        return replace(
            verdict,
            checker=base.checker,
            model=base.model,
            keys=base.keys,
            failing_keys=(),
            notes=(),
            violated=(base.model,) if verdict.valid == "invalid" else (),
        )

    def _for_all_choices(self, verdict: Verdict) -> Verdict:
        """Remove from a verdict what holds only for the choices with which it was reached."""
        if verdict.valid != "invalid":
            return replace(verdict, notes=(), anomalies={})
        # Drop the line that names the weakest violated models: other choices may satisfy those. The causal check has
        # no such line.
        evidence = verdict.evidence if verdict.violated == (causal.MODEL,) else verdict.evidence[1:]
        shows_labels = (self._labelled.places and not self._is_rewritten) or any(
            "#" in line for line in evidence
        )
        return replace(
            verdict,
            notes=(_LABELS_NOTE,) if shows_labels else (),
            evidence=evidence,
            violated=(verdict.model,),
            also_violated=(),
            at=(),
        )


class _Search:
    """Searches for valid choices by backtracking, in the order of their numbers. Each invalid set gives a conflict."""

    def __init__(
        self, labelled: LabelledHistory, check: Callable[[History], Verdict], budget: Budget
    ) -> None:
        self._labelled, self._check, self._budget = labelled, check, budget
        self._steps_left = budget.configurations
        self._choices = labelled.likely_choices()
        #: By the last choice of a conflict and its label, the rest of the conflict.
        self._conflicts: dict[int, dict[Any, list[_Conflict]]] = {}
        self._suspects: frozenset[int] = frozenset()  # transactions
        self._verdict_with = lru_cache(_CACHED_VERDICTS)(self._checked)

    def run(self, base: Verdict) -> Verdict:
        """`base` is the verdict without any choice."""
        labelled = self._labelled
        while self._steps_left > 0 and self._budget.seconds_left() > 0:
            if (conflict := self._choose()) is None:
                numbers = labelled.choices_in(self._suspects)
                if not (numbers and self._is_invalid(numbers)):
                    verdict = self._checked(self._choices.items(), ())
                    if verdict.valid != "invalid":
                        return verdict
                    numbers = self._suspect(verdict)
                example = {number: self._choices[number] for number in _minimal(numbers, self._is_invalid)}
                conflict = example, example
            members, counterexample = conflict
            if not members:  # the empty conflict: no set of choices is valid
                return self._check(labelled.history(counterexample))
            last = max(members)
            rest = {number: label for number, label in members.items() if number != last}
            self._conflicts.setdefault(last, {}).setdefault(members[last], []).append((rest, counterexample))
        cause = (
            "values are written more than once, and the search for the write that each read saw reached its limit; "
            "raise --seconds and --configurations, or write unique values and delete each key at most once"
        )
        return replace(base, valid="unknown", code="over-budget", cause=cause)

    def _checked(self, choices: Iterable[tuple[int, Any]], members: Collection[int]) -> Verdict:
        history = self._labelled.history(dict(choices), members)
        self._steps_left -= max(len(history.transactions), _CHECK_STEPS_MIN if members else 0)
        return self._check(history)

    def _is_invalid(self, numbers: Sequence[int]) -> bool:
        effective = self._labelled.effective({number: self._choices[number] for number in numbers})
        return self._verdict_with(frozenset(effective.items()), self._suspects).valid == "invalid"

    def _suspect(self, verdict: Verdict) -> list[int]:
        """Return invalid choices: those of the counterexample if they suffice, and else all."""
        shown = self._labelled.transactions_in(verdict)
        if not self._labelled.has_lists:
            self._suspects |= shown
        if self._is_invalid(numbers := self._labelled.choices_in(shown)):
            return numbers
        self._suspects = frozenset()
        return list(self._choices)

    def _choose(self) -> _Conflict | None:
        """Give each choice its first label without a conflict, or return the earlier choices that exclude all."""
        for number, known in sorted(self._conflicts.items()):
            excluding: list[_Conflict] = []
            for label in self._labelled.labels(number):
                self._steps_left -= 1
                conflict = next(
                    (one for one in known.get(label, ()) if one[0].items() <= self._choices.items()), None
                )
                if conflict is None:
                    self._choices[number] = label
                    break
                excluding.append(conflict)
            else:
                return {n: label for rest, _ in excluding for n, label in rest.items()}, excluding[0][1]
        return None


def _minimal(numbers: list[int], is_invalid: Callable[[Sequence[int]], bool]) -> list[int]:
    """Shrink an invalid set of choices to a minimal one.

    Find the shortest prefix that is invalid together with the choices already kept. Its last choice is needed, and no
    later one is. Keep that choice, and repeat with the prefix before it.
    """
    needed: list[int] = []
    size = len(numbers)
    while size := bisect_left(range(size), True, key=lambda n: is_invalid([*numbers[:n], *needed])):
        size -= 1
        needed.append(numbers[size])
    return needed
