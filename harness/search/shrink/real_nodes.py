"""The shrink passes for a plan on real nodes.

A run takes as long as its plan and differs each time, so there are dozens of attempts instead of thousands, and a
candidate that passes may only have been lucky. The search therefore has rounds. In each one every candidate runs once,
the most aggressive first; the next round gives those that passed another try. A failing run is itself the result, so it
never has to be reproduced. It stays in the store (the directory of runs), and the search deletes its other runs.
On real time it also keeps the first run with each other failure, which no rerun could bring back.

Operations and faults keep their distances in time, since the bug may depend on them. Final reads are those that run
after the load has ended. The same passes serve the virtual cluster, which runs real servers on simulated time;
`Config.repeatability` is "statistical" only on real time.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from msgspec.structs import replace

from splitbrain.checkers import Op, read_history
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.report.timeline.roles import NodeRoles, Role
from splitbrain.harness.run.checks.failures import STORED_CONFIGURATIONS_MAX, violations_of
from splitbrain.harness.run.checks.migrations import failures_in
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.run.rerun import Reruns, stored_rerun
from splitbrain.harness.search.shrink import counterexample, cut, edits
from splitbrain.harness.search.shrink.cut import LENGTH_SHARE_MAX
from splitbrain.harness.search.shrink.driver import Budget, BudgetSpent, Shrinker, Step
from splitbrain.harness.seeds import MAX_SEED
from splitbrain.harness.store import files, node_events, store
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.performed import read_performance
from splitbrain.harness.store.results import Results
from splitbrain.nemesis.plan.faults import Hold

LONG_MS = 30_000  # a longer plan is first shortened to the time around its failure
SIZE_SHARE_MAX = 0.75  # a `counterexample` candidate that keeps more of the steps is not worth an attempt
GAP_MS_MIN = 2_000  # closing a shorter gap saves too little


@dataclass(frozen=True, slots=True)
class FailingRun:
    """A stored run with the violation to keep; `execution` is None for the original.

    Attributes:
        positions: the index in `Plan.ops` of each invocation, by its index in the history.
        role: that of the node which answered, which smaller runs must keep.
    """

    ops: Sequence[Op] = field(repr=False)
    results: Results | None = field(repr=False)
    violation: Failure
    execution: Execution | None = None
    positions: Mapping[int, int] = field(default_factory=dict, repr=False)
    role: Role | None = None

    @classmethod
    def find(
        cls,
        plan: Plan,
        ops: Sequence[Op],
        results: Results | None,
        like: Failure | None = None,
        *,
        run_dir: Path | None = None,
        role: Role | None = None,
    ) -> Self | None:
        """Return the run with its first violation of the same kind as `like`, or None if it has none.

        Without `like`, the kind is that of the main failure in `results`, or else any.
        """
        final_index = results.final_index if results is not None else None
        violations = [
            *violations_of(
                ops, plan.config, configurations=STORED_CONFIGURATIONS_MAX, final_index=final_index
            )
        ]
        if results is not None:
            stored = failures_in(results, ops)
            violations += [
                violation for violation in stored if violation.key is None or 0 <= violation.index < len(ops)
            ]
            like = like or results.failure
        roles = NodeRoles(ops, node_events.read(run_dir / files.EVENTS) if run_dir else ())
        violations = roles.with_role(violations, role)
        first = next((violation for violation in violations if like is None or violation.is_like(like)), None)
        if first is None:
            return None
        if first.key is not None and first.time_ns > plan.config.time_limit_s * 1e9:
            # Of the final reads, prefer one whose key lost all its writes: their exact times matter least.
            empty = (
                violation
                for violation in violations
                if violation.is_like(first) and ops[violation.index].value in (None, [])
            )
            first = next(empty, first)
        return cls(ops, results, first, role=roles.of_failure(first))


def _is_large_gain(candidate: Plan, best: Plan) -> bool:
    size, best_size = edits.size(candidate), edits.size(best)
    is_shorter = edits.limit_ms(candidate) < LENGTH_SHARE_MAX * edits.limit_ms(best)
    return size < SIZE_SHARE_MAX * best_size or (size <= best_size and is_shorter)


class RealNodeShrinker(Shrinker[Plan, FailingRun]):
    """The search on real nodes.

    Args:
        directory: the store.
        tries: the number of rounds.
        reruns: runs the candidates of one step side by side; without it, they run one after another.

    Attributes:
        other_runs: the runs that were kept for a failure which the original does not have.
    """

    best_run: FailingRun

    def __init__(
        self,
        plan: Plan,
        budget: Budget,
        report: Callable[[Step[Plan]], None] | None = None,
        *,
        original: FailingRun,
        directory: Path,
        tries: int,
        reruns: Reruns | None = None,
    ) -> None:
        super().__init__(plan, budget, report)
        self.best_run = original
        self.other_runs: list[Execution] = []
        self._seen_failures = [original.violation, *((original.results and original.results.failures) or ())]
        self._origin = plan
        check = original.violation.what  # the name of the model or checker that was violated
        # A checker that cannot judge a prefix of a history would report lost writes if the final reads were removed.
        self._needs_final_reads = edits.needs_final_reads(plan) or (
            check in CHECKERS and not CHECKERS[check].judges_prefixes
        )
        self._directory, self._reruns = directory, reruns
        self._run_s = 0.0  # how long the last run took
        self._rounds, self._round, self._first_seed = tries, 1, plan.seed

    def spent(self) -> float:
        """Count the next run too, so that it ends in time. A failure on virtual time runs once more at the end."""
        runs = 1 if self.best.config.repeatability == "statistical" else 2
        return super().spent() + runs * self._run_s / (self._budget.seconds or 1.0)

    def reproduce(self, candidate: Plan) -> FailingRun | None:
        """Run a candidate in a new run directory, which stays if the run fails."""
        return self._failing(candidate, stored_rerun(candidate, self._directory))

    def _failing(self, candidate: Plan, execution: Execution) -> FailingRun | None:
        """Return a stored run if it has the violation, and else dispose of it."""
        results, run_dir, role = execution.results, execution.run_dir, self.best_run.role
        self._run_s = results.wall_seconds
        if results.valid is not True:
            ops = read_history(run_dir / files.HISTORY).lines
            like = self.best_run.violation
            if run := FailingRun.find(candidate, ops, results, like, run_dir=run_dir, role=role):
                positions = read_performance(run_dir).positions
                return FailingRun(ops, results, run.violation, execution, positions, role)
        self._dispose(execution)
        return None

    def _dispose(self, execution: Execution) -> None:
        """Remove a run that the search does not need, unless it is the only evidence of a failure."""
        failures: Sequence[Failure] = ()
        if self._origin.config.repeatability == "statistical":
            failures = execution.results.failures or ()
        new = [failure for failure in failures if not any(map(failure.is_like, self._seen_failures))]
        if new:
            self._seen_failures += new
            self.other_runs.append(execution)
        else:
            store.discard(execution.run_dir)

    def record(self, candidate: Plan, run: FailingRun | None) -> None:
        """Count an attempt. A failing run replaces the best one in the store."""
        replaced = self.best_run.execution if run is not None else None
        super().record(candidate, run)
        if replaced is not None:
            self._dispose(replaced)

    def consider(self, candidate: Plan) -> bool:
        """Run a candidate, and return whether it reproduced the failure."""
        return (plan := self._to_run(candidate)) is not None and super().consider(plan)

    def first_failing(self, candidates: Iterable[Plan]) -> int | None:
        """Start candidates until one has failed, wait for all, and return the position of the first that has."""
        if self._reruns is None:
            return super().first_failing(candidates)
        started: list[tuple[int, Plan]] = []
        first: int | None = None

        def plans() -> Iterator[Plan]:
            with contextlib.suppress(BudgetSpent):  # the runs in flight still count
                for position, candidate in enumerate(candidates):
                    if first is not None:
                        return
                    if (plan := self._to_run(candidate)) is not None and self.is_due(plan):
                        started.append((position, plan))
                        yield plan

        for number, execution in self._reruns(plans(), self._directory):
            position, plan = started[number]
            if first is not None and first < position:
                self._dispose(execution)
                continue
            run = self._failing(plan, execution)
            self.record(plan, run)
            first = first if run is None else position
        if first is None and self.attempts and self.spent() >= 1:
            raise BudgetSpent
        return first

    def _to_run(self, candidate: Plan) -> Plan | None:
        """Return the plan that runs for a candidate; None if it has no operations at all."""
        candidate = self._with_needed_final_reads(candidate)
        if not self.best_run.violation.inside:  # the probes of majorities follow the whole history
            candidate = replace(
                candidate, majority_writes=(), config=replace(candidate.config, bare_majorities=False)
            )
        return self._reseeded(candidate) if candidate.ops or candidate.final else None

    def _with_needed_final_reads(self, candidate: Plan) -> Plan:
        return edits.with_final_reads_of(candidate, self._origin) if self._needs_final_reads else candidate

    def _reseeded(self, candidate: Plan) -> Plan:
        """Give a virtual cluster's candidate the seed of this round; with the same seed it would only pass again."""
        if candidate.config.repeatability == "statistical":
            return candidate
        seed = (self._first_seed + self._round - 1) % MAX_SEED
        return replace(candidate, seed=seed, config=replace(candidate.config, seed=seed))

    def search(self) -> bool:
        """Repeat the passes in each round until none of them succeeds."""
        for round_number in range(1, self._rounds + 1):
            self._round = round_number
            self.tries_allowed = round_number if self.best.config.repeatability == "statistical" else 1
            while self._all_passes():
                pass
        return self._has_reproduced

    @property
    def _has_reproduced(self) -> bool:
        """Whether a run of this search has failed; until then `best_run` is the stored original."""
        return self.best_run.execution is not None

    def _all_passes(self) -> bool:
        """Run the passes, and return whether any succeeded. Most of them wait until some rerun has failed."""
        if edits.limit_ms(self.best) > LONG_MS and (self._cut_end() or self._cut_start()):
            return True
        if (self._has_reproduced and self._holds()) or self._counterexample() or self._cut_end():
            return True
        if not self._has_reproduced:
            self.stage = "original plan"
            return self.consider(self.best)
        if self._cut_start():  # it makes every later attempt cheaper
            return True
        passes = (self._faults, self._operations, self._final_reads, self._gaps, self._simplify)
        successes = [shrink_pass() for shrink_pass in passes]  # a list, so that every pass runs
        return any(successes)

    def _counterexample(self) -> bool:
        run, best = self.best_run, self.best

        def large_gains() -> Iterator[Plan]:
            for name, candidate in counterexample.candidates(
                best, run.ops, run.results, run.violation, run.positions
            ):
                self.stage = name
                if _is_large_gain(candidate, best):
                    yield candidate

        return self.consider_first(large_gains())

    def _span(self) -> cut.Span:
        run = self.best_run
        final_index = run.results.final_index if run.results is not None else None
        # A stored failure names the operations that prove it; a quick check of the history may not.
        stored = (run.results.failures or ()) if run.results is not None else ()
        failure = next((other for other in stored if other == run.violation), run.violation)
        return cut.span_of(failure, self.best, run.ops, final_index)

    def _cut_end(self) -> bool:
        self.stage = "remove the end of the run"
        plan = self.best
        return self.consider_first(cut.at(plan, end_ms) for end_ms in cut.ends_ms(plan, self._span()))

    def _cut_start(self) -> bool:
        self.stage = "remove the start of the run"
        candidates = (edits.cut_off_start(self.best, start_ms) for start_ms in cut.starts_ms(self._span()))
        return self.consider_first(
            candidate for candidate in candidates if candidate.ops or not self.best.ops
        )

    def _holds(self) -> bool:
        """Most faults of a run with failpoints are brief holds, which few failures need."""
        self.stage = "remove all holds"
        kept = tuple(event for event in self.best.faults if not isinstance(event.fault, Hold))
        return 0 < len(kept) < len(self.best.faults) and self.consider(replace(self.best, faults=kept))

    def _faults(self) -> bool:
        self.stage = "remove faults"
        return self.minimize(self.best.faults, lambda kept: replace(self.best, faults=tuple(kept)))

    def _operations(self) -> bool:
        self.stage = "remove operations"
        return self.minimize(self.best.ops, lambda kept: replace(self.best, ops=tuple(kept)))

    def _final_reads(self) -> bool:
        self.stage = "remove final operations"
        return not self._needs_final_reads and self.minimize(
            self.best.final, lambda kept: replace(self.best, final=tuple(kept))
        )

    def _gaps(self) -> bool:
        """Halve each gap as often as possible. The last comes first, so that the others keep their times."""
        self.stage = "shorten idle time"
        before = self.best
        for length_ms, start_ms in reversed(edits.gaps(before)):
            left_ms = length_ms
            while left_ms >= GAP_MS_MIN and self.consider(
                edits.shorten_gap(self.best, start_ms, left_ms // 2)
            ):
                left_ms -= left_ms // 2
        return self.best is not before

    def _simplify(self) -> bool:
        self.stage = "simplify operations"
        simpler = edits.pack_workers(edits.writes_for_cas(self.best), keep_homes=True)
        return self._with_needed_final_reads(simpler) != self.best and self.consider(simpler)
