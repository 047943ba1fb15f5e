"""The shrink driver: runs candidates within a budget, and keeps the last one that reproduces the failure.

A subclass says how a candidate is run (`reproduce`) and which candidates to try (`search`):

>>> class Sum(Shrinker[list[int], int]):
...     def reproduce(self, candidate):
...         return sum(candidate) if sum(candidate) > 10 else None
...
...     def search(self):
...         self.minimize(self.best, list)
...         return True
>>> shrunk = Sum([1, 9, 3, 7], Budget()).shrink()
>>> shrunk.case, shrunk.run, shrunk.is_complete
([9, 3], 12, True)

A pass proposes only candidates that it considers simpler than `Shrinker.best`; the driver does not compare them.
"""

from __future__ import annotations

import hashlib
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, NamedTuple, TypeVar

import msgspec

from splitbrain.harness.run.checks.history.ddmin import ddmin_by

Case = TypeVar("Case")
Run = TypeVar("Run")
Item = TypeVar("Item")

ATTEMPTS_MAX = 1_000_000


class BudgetSpent(Exception):
    """Ends the search with the best case so far."""


@dataclass(frozen=True, slots=True)
class Budget:
    """The limits of a search. Only a limit on attempts gives the same result on every machine."""

    seconds: float = 60.0
    attempts: int = ATTEMPTS_MAX
    clock: Callable[[], float] = time.monotonic


class Step(NamedTuple, Generic[Case]):
    """One attempt, for a progress display."""

    number: int
    stage: str
    candidate: Case
    fails: bool


@dataclass(frozen=True, slots=True)
class Shrunk(Generic[Case, Run]):
    """The result of a search.

    Attributes:
        cases: the candidates that reproduced the failure, in order; empty if none did.
        run: the run of the last of them.
        tries: how often that one was run until it failed.
        is_complete: no pass finds a smaller case.
    """

    cases: tuple[Case, ...]
    run: Run | None
    tries: int
    attempts: int
    seconds: float
    is_complete: bool
    is_interrupted: bool
    is_out_of_budget: bool = False

    @property
    def case(self) -> Case:
        """The smallest case."""
        return self.cases[-1]


class Shrinker(ABC, Generic[Case, Run]):
    """A search for a smaller failing case. A case is any value that msgspec can encode.

    Attributes:
        best: the last case that reproduced the failure; at first the original.
        best_run: its run; None until a case has failed.
        tries_allowed: how often one candidate may be run. More than once is useful only for nondeterministic runs.
        stage: the name of the current pass, for the progress display.
    """

    def __init__(
        self, case: Case, budget: Budget, report: Callable[[Step[Case]], None] | None = None
    ) -> None:
        self.best = case
        self.best_run: Run | None = None
        self.attempts = 0
        self.tries_allowed = 1
        self.stage = "original"
        self._budget = budget
        self._report = report
        self._started_s = budget.clock()
        self._tries: Counter[bytes] = Counter()
        self._accepted: list[Case] = []

    @abstractmethod
    def reproduce(self, candidate: Case) -> Run | None:
        """Run a candidate, and return the run if it fails in the same way as the original."""

    @abstractmethod
    def search(self) -> bool:
        """Run the passes, and return whether they reached a case that none of them can shrink."""

    def shrink(self) -> Shrunk[Case, Run]:
        """Search until the passes are done, the budget is spent or the user interrupts."""
        is_complete = is_interrupted = is_out_of_budget = False
        try:
            is_complete = self.search()
        except BudgetSpent:
            is_out_of_budget = True
        except KeyboardInterrupt:
            is_interrupted = True
        return Shrunk(
            cases=tuple(self._accepted),
            run=self.best_run,
            tries=max(1, self._tries[_digest(self.best)]),
            attempts=self.attempts,
            seconds=self._budget.clock() - self._started_s,
            is_complete=is_complete,
            is_interrupted=is_interrupted,
            is_out_of_budget=is_out_of_budget,
        )

    def spent(self) -> float:
        """Return the fraction of the budget that is used."""
        elapsed_s = self._budget.clock() - self._started_s
        return max(
            elapsed_s / self._budget.seconds if self._budget.seconds else 1.0,
            self.attempts / self._budget.attempts,
        )

    def is_due(self, candidate: Case) -> bool:
        """Whether a candidate may be run once more; if so, count that try.

        Raises:
            BudgetSpent: the search is over.
        """
        digest = _digest(candidate)
        if self._tries[digest] >= self.tries_allowed:
            return False
        if self.attempts and self.spent() >= 1:
            raise BudgetSpent
        self._tries[digest] += 1
        return True

    def consider(self, candidate: Case) -> bool:
        """Run a candidate if it `is_due`. Return whether it reproduced the failure; if so, it becomes the best case."""
        if not self.is_due(candidate):
            return False
        run = self.reproduce(candidate)
        self.record(candidate, run)
        return run is not None

    def record(self, candidate: Case, run: Run | None) -> None:
        """Count an attempt; `run` is None if it did not reproduce the failure."""
        self.attempts += 1
        if run is not None:
            self.best, self.best_run = candidate, run
            self._accepted.append(candidate)
        if self._report is not None:
            self._report(Step(self.attempts, self.stage, candidate, run is not None))

    def first_failing(self, candidates: Iterable[Case]) -> int | None:
        """Run the candidates in order until one fails, and return its position."""
        return next((number for number, case in enumerate(candidates) if self.consider(case)), None)

    def consider_first(self, candidates: Iterable[Case]) -> bool:
        """Run the candidates in order until one fails, and return whether one did."""
        return self.first_failing(candidates) is not None

    def minimize(self, items: Iterable[Item], keep: Callable[[list[Item]], Case]) -> bool:
        """Remove items by delta debugging, and return whether any was removed. `keep` builds the case for a sublist."""
        everything = list(items)
        kept = ddmin_by(everything, lambda sublists: self.first_failing(map(keep, sublists)))
        return len(kept) < len(everything)


def _digest(case: object) -> bytes:
    return hashlib.sha256(msgspec.json.encode(case)).digest()
