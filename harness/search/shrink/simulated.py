"""The shrink passes for a plan in the simulator.

A simulated cluster is chaotic. Without one operation its messages are gone, every later message on their links draws
another delay, and another node may win the next election. So even an irrelevant step cannot be removed with nothing
else changing: each candidate is a new chance, and the search needs many. Attempts get cheaper as plans shrink, from a
second to milliseconds, so the passes that save the most time come first:

    1. Cut off what is planned after the violation. This is repeated after each success.
    2. Cut off the start, or keep a few turns of a leader churn (`leader_churn`).
    3. Run the systematic passes of `_systematic_passes`, mostly delta debugging.
    4. While the plan is still large, try random `mutations`; then go back to 3.
    5. Let Hypothesis reduce the remaining `numbers`.

A candidate succeeds if it shows the same anomaly of the same check; the key and the operation may change. The seed is
kept, and the random passes draw from its streams, so the same plan and number of attempts give the same result.

A step is a planned operation or fault. A plan "fails" if it reproduces the failure, which is a success for the search;
otherwise it is a miss. `consider` runs a candidate, and makes it `best` if it fails (see `driver`). A plan is large
while it has more than `SMALL_OPS` operations or `SMALL_FAULTS` faults. Final reads run after the load has ended. The
system's limits are its numeric options: with lower ones, fewer operations reach the code behind them.
"""

from __future__ import annotations

import contextlib
import itertools
import random
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import Op
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.definition.plan.search import nondefault_settings
from splitbrain.harness.errors import SetupError
from splitbrain.harness.report.timeline.roles import NodeRoles, Role
from splitbrain.harness.run.checks.failures import STORED_CONFIGURATIONS_MAX, violations_of
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.shrink.attempt import Attempt, try_candidate
from splitbrain.harness.search.shrink.driver import Budget, BudgetSpent, Shrinker, Shrunk, Step
from splitbrain.harness.search.shrink.leader_churn import fewer_turns, turns_of
from splitbrain.harness.search.shrink.mutations import mutate
from splitbrain.harness.seeds import Streams, below
from splitbrain.harness.store.failure import LIVENESS, Failure
from splitbrain.nemesis.draws import shuffled

ROUNDS_MAX = 100
START_WINDOWS_MS = (50, 150, 500, 1_000, 2_000, 4_000, 8_000, 16_000)  # how much of the plan's end to keep
ROUNDING_STEPS_MS = (100, 50, 20, 10, 5)  # times are rounded to the first of these that still fails
SMALL_OPS, SMALL_FAULTS = 12, 5  # a plan of this size is easy to read
# A pass over a large plan ends after STALL_MIN + STALL_OPS / operations misses in a row.
STALL_MIN, STALL_OPS = 6, 1_500
FINE_SIZE_MAX = 80  # above this size, mutations remove more per second than passes over single steps
REGISTER_OPS = ("read", "write", "cas")  # their keys and values can be renamed freely
KEEP_MIN, KEEP_MAX = 0.5, 0.95  # the fraction of a plan that a mutation keeps
MUTATIONS_PER_LEVEL = 12  # after each batch of this many mutations, that fraction grows
MUTATIONS_MAX, LAST_MUTATIONS = 100_000, 80  # candidates of `_halvings` and of `_last_mutations`
SETTINGS_DRAWS, CHURN_DRAWS = 40, 300  # candidates of the other random passes
CHURN_SHARE = 0.4  # the fraction of the budget for `_leader_churn`


class Complexity(NamedTuple):
    """The order on plans: a round of passes has made progress if this decreased."""

    steps: int
    nodes: int
    settings: int
    clients: int
    deciseconds: int


class _Stalled(Exception):
    """Ends a pass that has missed too often in a row."""


def shrink(
    plan: Plan,
    budget: Budget,
    report: Callable[[Step[Plan]], None] | None = None,
    *,
    history: Sequence[Op] = (),
    wanted: Signature | None = None,
    final_index: int | None = None,
) -> Shrunk[Plan, Attempt] | None:
    """Shrink a plan, or return None if it does not fail.

    With the `history` and `final_index` of an earlier run, the part of the plan after its violation is never run.
    If the plan has several violations, the search keeps the `wanted` one, or else the first.
    """
    known = (
        violations_of(history, plan.config, configurations=STORED_CONFIGURATIONS_MAX, final_index=final_index)
        if history
        else ()
    )
    known = tuple(filter(wanted.names, known)) if wanted else known
    # First try the plan cut off at the known violation; if that passes, the whole plan with any violation.
    starts = [(edits.cut_off_end(plan, history, known[0]), known[0])] if known else []
    for start, target in (*starts, (plan, None)):
        shrunk = PlanShrinker(start, budget, report, origin=plan, target=target, wanted=wanted).shrink()
        if shrunk.cases:
            return shrunk
        if shrunk.is_interrupted:
            raise KeyboardInterrupt
    return None


class PlanShrinker(Shrinker[Plan, Attempt]):
    """The search in the simulator.

    Args:
        origin: the whole plan, from which the random passes take operations and faults.
        target: the kind of violation to keep; by default the first one of the plan's run.
        wanted: without a target, selects it among those of that run.
    """

    def __init__(
        self,
        plan: Plan,
        budget: Budget,
        report: Callable[[Step[Plan]], None] | None = None,
        *,
        origin: Plan,
        target: Failure | None = None,
        wanted: Signature | None = None,
    ) -> None:
        super().__init__(plan, budget, report)
        self._origin = origin
        self._target, self._wanted = target, wanted
        self._role: Role | None = None  # of the node that answered
        self._misses = 0

    def reproduce(self, candidate: Plan) -> Attempt | None:
        """Run a candidate in memory; the result lists only the violations of the target's kind."""
        assert self._target is not None, "the first run has set it"
        misses_max = STALL_MIN + STALL_OPS // (1 + len(self.best.ops))  # small plans are cheap, and get more
        if self._misses > misses_max and _is_large(self.best):
            raise _Stalled
        run = try_candidate(candidate, wanted=self._target.what, anomaly=self._target.anomaly)
        return run.with_only(self._target, self._role)

    def consider(self, candidate: Plan) -> bool:
        """Run a candidate, with the recovery time that even a correct system needs."""
        if edits.needs_final_reads(self._origin):
            candidate = edits.with_final_reads_of(candidate, self._origin)
        return super().consider(edits.with_recovery_of(candidate, self._origin))

    def record(self, candidate: Plan, run: Attempt | None) -> None:
        """Count an attempt. After a success, cut off what follows the violation."""
        super().record(candidate, run)
        self._misses = self._misses + 1 if run is None else 0
        if (
            run is not None
            and (shorter := edits.cut_off_end(candidate, run.ops, run.violations[0])) != candidate
        ):
            interrupted_stage, self.stage = self.stage, "end"
            self.consider(shorter)
            self.stage = interrupted_stage

    def search(self) -> bool:
        """Run the passes in the order of the module's docstring; return whether none can shrink the plan further."""
        if not self._run_original():
            return False
        if turns_of(self.best):  # the plan is a leader churn: each election triggers the next faults
            self._leader_churn()
        else:
            self._run_pass(self._start)
        self._systematic_passes()
        halvings = self._halvings()
        for _ in range(ROUNDS_MAX):
            # Mutate until the plan is small, or the mutations are used up.
            while _is_large(self.best) and next(halvings, False):
                pass
            before = _complexity(self.best)
            self._systematic_passes()
            # A small plan that no longer improves gets two last chances; if neither helps, the search ends.
            if self._is_small_and_stuck(before):
                self._settings_on_other_nodes()
            if self._is_small_and_stuck(before) and not self._last_mutations():
                self._numbers()
                return True
        return False

    def _is_small_and_stuck(self, before: Complexity) -> bool:
        return _complexity(self.best) >= before and not _is_large(self.best)

    def _run_original(self) -> bool:
        """Run the initial plan, and return whether it fails. Drop its liveness check unless that is what fails."""
        first = try_candidate(self.best, anomaly=self._wanted.anomaly if self._wanted else "")
        if first.error is not None:
            raise SetupError(f"the run cannot be repeated: {first.error}")
        if self._target is None and first.violations:
            named = filter(self._wanted.names, first.violations) if self._wanted else iter(())
            self._target = next(named, first.violations[0])
        run = first.with_only(self._target) if self._target is not None else None
        if run is None:
            return False
        self._role = NodeRoles(run.ops, run.node_events).of_failure(run.violations[0])
        self.record(self.best, run)
        if run.violations[0].what != LIVENESS:
            self.stage = "liveness check"
            self._origin = edits.without_liveness_check(self._origin)
            if self.best.liveness is not None:
                self.consider(edits.without_liveness_check(self.best))
        return True

    @property
    def _best_attempt(self) -> Attempt:
        assert self.best_run is not None, "passes run only after the original has failed"
        return self.best_run

    # -- random passes: each candidate is independent, so they never stall --------------------------------------

    def _begin_stage(self, name: str) -> None:
        self.stage, self._misses = name, 0

    def _stream(self, name: str) -> random.Random:
        return Streams(self.best.seed).stream(f"shrink/{name}")

    def _leader_churn(self) -> None:
        """Draw plans with fewer turns; a turn is the faults that one election triggers."""
        spent_max = self.spent() + CHURN_SHARE
        rng = self._stream("turns")
        self._run_pass(self._untriggered_faults)
        for _ in range(CHURN_DRAWS):
            self._begin_stage("leader churn")
            if self.spent() > spent_max or len(turns_of(self.best)) < 2:
                return
            candidate = fewer_turns(self.best, self._origin, rng)
            if len(candidate.faults) < len(self.best.faults) and self.consider(candidate):
                self._run_pass(self._untriggered_faults)

    def _halvings(self) -> Iterator[bool]:
        """Mutate the plan, and yield True each time that it has halved or become small.

        Mutations keep more of the plan as time passes, and less again after each success.
        """
        rng = self._stream("guesses")
        kept_fraction = KEEP_MIN
        size_at_last_yield = edits.size(self.best)
        for number in range(MUTATIONS_MAX):
            self._begin_stage("mutation")
            if number % MUTATIONS_PER_LEVEL == MUTATIONS_PER_LEVEL - 1:
                kept_fraction = min(KEEP_MAX, kept_fraction + 0.05)
            candidate = mutate(self.best, rng, kept_fraction)
            if candidate is not None and self.consider(candidate):
                kept_fraction = max(KEEP_MIN, kept_fraction - 0.15)
                if edits.size(self.best) <= size_at_last_yield // 2 or not _is_large(self.best):
                    yield True
                    size_at_last_yield = edits.size(self.best)

    def _settings_on_other_nodes(self) -> None:
        """Try to drop a setting that matters only by chance, while renaming the nodes.

        Random streams are keyed by node name, so renamed nodes draw other delays and timeouts: a new chance to fail.
        """
        rng = self._stream(f"settings/{self.attempts}")
        for _ in range(SETTINGS_DRAWS):
            kept_settings = list(nondefault_settings(self.best.config))
            if not kept_settings:
                return
            del kept_settings[below(rng, len(kept_settings))]
            new_node_names = dict(zip(self.best.nodes, shuffled(rng, self._origin.nodes), strict=False))
            self._begin_stage("settings")
            self.consider(edits.renamed(edits.keep_settings(self.best, kept_settings), new_node_names))

    def _last_mutations(self) -> bool:
        """Look for a smaller plan that no removal of a single step reaches."""
        rng = self._stream(f"last/{self.attempts}")
        for _ in range(LAST_MUTATIONS):
            self._begin_stage("mutation")
            candidate = mutate(self.best, rng, KEEP_MIN)
            if (
                candidate is not None
                and _complexity(candidate) < _complexity(self.best)
                and self.consider(candidate)
            ):
                return True
        return False

    def _numbers(self) -> None:
        from splitbrain.harness.search.shrink import numbers  # noqa: PLC0415 - Hypothesis would delay every run

        def consider_quietly(candidate: Plan) -> bool:  # Hypothesis would take an exception for a failure
            self._begin_stage("numbers")
            with contextlib.suppress(BudgetSpent, _Stalled):
                return self.consider(candidate)
            return False

        numbers.shrink_numbers(self.best, consider_quietly)
        consider_quietly(edits.whole_milliseconds(self.best))

    # -- systematic passes --------------------------------------------------------------------------------------

    def _systematic_passes(self) -> None:
        passes = [
            self._ineffective_steps,
            self._start,
            self._keys,
            self._nodes,
            self._operation_kinds,
            self._faults,
            self._clients,
            self._liveness_clients,
            self._settings,
        ]
        if edits.size(self.best) <= FINE_SIZE_MAX:
            passes += [self._operations, self._final_reads, self._names, self._gaps, self._values]
        for shrink_pass in passes:
            self._run_pass(shrink_pass)

    def _run_pass(self, shrink_pass: Callable[[], None]) -> None:
        """Run a systematic pass until it ends or stalls. The progress display shows the name of its method."""
        self._begin_stage(shrink_pass.__name__.replace("_", " ").strip())
        with contextlib.suppress(_Stalled):
            shrink_pass()

    def _untriggered_faults(self) -> None:
        if self._best_attempt.record is not None:
            self.consider(edits.without_untriggered(self.best, self._best_attempt.record.faults))

    def _ineffective_steps(self) -> None:
        self._untriggered_faults()
        self.consider(edits.without_failed(self.best, self._best_attempt.ops))

    def _start(self) -> None:
        """Keep only the shortest window before the violation that still fails."""
        limit_ms = edits.limit_ms(self.best)
        windows = [window for window in START_WINDOWS_MS if window < limit_ms]
        windows += [limit_ms // 2, limit_ms * 3 // 4]
        self.consider_first(edits.cut_off_start(self.best, limit_ms - window) for window in sorted(windows))

    def _keys(self) -> None:
        """Keep only the key of one violation, or else as few keys as possible."""
        if self.consider_first(
            edits.keep_keys(self.best, [violation.key]) for violation in self._best_attempt.violations
        ):
            return
        keys = list(dict.fromkeys(op.key for op in (*self.best.ops, *self.best.final)))
        if len(keys) > 1:
            self.minimize(keys, lambda kept: edits.keep_keys(self.best, kept) if kept else self.best)

    def _nodes(self) -> None:
        nodes = self.best.nodes
        subsets = (kept for count in range(1, len(nodes)) for kept in itertools.combinations(nodes, count))
        self.consider_first(edits.keep_nodes(self.best, kept) for kept in subsets)

    def _operation_kinds(self) -> None:
        """Remove all operations of one kind. In a large plan, also replace each cas by a write, which cannot fail."""
        for kind in sorted({op.f for op in self.best.ops}):
            self.consider(edits.without_kind(self.best, kind))
        if _is_large(self.best):
            self.consider(edits.writes_for_cas(self.best))

    def _faults(self) -> None:
        self.minimize(
            (event.id for event in self.best.faults), lambda kept: edits.keep_faults(self.best, kept)
        )

    def _clients(self) -> None:
        workers = sorted({op.worker for op in self.best.ops})
        self.minimize(workers, lambda kept: edits.keep_ops(self.best, lambda op: op.worker in kept))
        self.consider_first(edits.pack_workers(self.best, keep_homes=keep) for keep in (True, False))

    def _liveness_clients(self) -> None:
        workers = dict.fromkeys(op.worker for op in self.best.liveness.ops) if self.best.liveness else {}
        if len(workers) > 1:
            self.consider_first(edits.keep_liveness_client(self.best, worker) for worker in workers)

    def _settings(self) -> None:
        """Reset settings to their defaults. In a large plan, first try lower limits, which need fewer operations."""
        if _is_large(self.best):
            self.consider_first(edits.lowest_limits(self.best, everywhere=flag) for flag in (False, True))
        if edits.size(self.best) > FINE_SIZE_MAX:
            self.consider(edits.keep_settings(self.best, []))
        else:
            self.minimize(
                nondefault_settings(self.best.config), lambda kept: edits.keep_settings(self.best, kept)
            )

    def _operations(self) -> None:
        def keep(identities: list[str]) -> Plan:
            kept = set(identities)
            return edits.keep_ops(self.best, lambda op: _identity(op) in kept)

        self.minimize(map(_identity, self.best.ops), keep)

    def _final_reads(self) -> None:
        """Remove the final reads, or shorten the recovery before them."""
        if self.best.final and not self.consider(replace(self.best, final=())):
            config = self.best.config
            shorter = (
                time_s for time_s in (0.0, 0.5, 1.0, config.recovery_s / 2) if time_s < config.recovery_s
            )
            self.consider_first(
                replace(self.best, config=replace(config, recovery_s=time_s)) for time_s in shorter
            )

    def _names(self) -> None:
        """Renumber the keys and values of registers. Elsewhere they carry meaning, such as a prefix or an amount."""
        if edits.needs_final_reads(self._origin):
            return  # the final reads are restored by their keys
        if all(op.f in REGISTER_OPS for op in (*self.best.ops, *self.best.final)):
            self.consider(edits.renumbered_values(self.best))
            self.consider(edits.renumbered_keys(self.best))

    def _gaps(self) -> None:
        """Shorten the idle times between steps, the longest first."""
        for _ in range(ROUNDS_MAX):
            shorter = (
                edits.shorten_gap(self.best, gap.start_ms, by_ms)
                for gap in sorted(edits.gaps(self.best), reverse=True)
                if gap.length_ms >= 20
                for by_ms in (
                    gap.length_ms - 1,
                    gap.length_ms * 3 // 4,
                    gap.length_ms // 2,
                    gap.length_ms // 4,
                )
            )
            if not self.consider_first(shorter):
                return

    def _values(self) -> None:
        """Make faults milder, replace a cas by a write, and round the times."""
        for event in self.best.faults:
            self.consider_first(edits.simpler_faults(self.best, event))
        self.consider_first(edits.simpler_ops(self.best))
        self.consider_first(edits.round_times(self.best, step_ms) for step_ms in ROUNDING_STEPS_MS)


def _complexity(plan: Plan) -> Complexity:
    settings = len(nondefault_settings(plan.config))
    return Complexity(
        edits.size(plan), len(plan.nodes), settings, plan.config.concurrency, edits.limit_ms(plan) // 100
    )


def _is_large(plan: Plan) -> bool:
    return len(plan.ops) + len(plan.final) > SMALL_OPS or len(plan.faults) > SMALL_FAULTS


def _identity(op: PlannedOp) -> str:
    return f"{op.at_us} {op.worker} {op.f} {op.key}"
