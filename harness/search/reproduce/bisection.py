"""Finds when a failure became inevitable, by rerunning it with new randomness from chosen times.

A rerun repeats the original up to its time. From then on the network, the disks, the scheduler and the nodes draw other
random numbers (`Plan.reseed`), and each start and end of a fault that is still to come moves by up to the fault's
length. The operations stay. A rerun counts only if its history equals the original's up to that time. It fails if it
has the same anomaly on the same key, at most `SLACK_MS` later.

The symptom is the event that reveals the failure. A sample is a batch of reruns from one time, with the count of those
that failed. Two binary searches share their samples: one for the last time from which reruns rarely fail, and one for
the first from which they are certain to fail (`harness.store.inevitability` has the thresholds). Both assume that the
probability of failing grows with time, which the stored counts let a reader verify.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import Rerun
from splitbrain.harness.seeds import MAX_SEED, Reseed, Streams, below, between
from splitbrain.harness.store import divergence
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.inevitability import Inevitability, Sample
from splitbrain.harness.store.migrations import same_values
from splitbrain.harness.store.results import find_results
from splitbrain.nemesis.plan.schedule import FaultEvent

SLACK_MS = 1_000
# The number of evenly spaced candidate times, in addition to the time just after each event of the history.
GRID_POINTS = 64


class Bisection:
    """The search for one stored run.

    Args:
        tries: the number of reruns for each time.

    Attributes:
        failure: the failure that reruns are compared with.
        result: the samples so far; it stays valid if the search is interrupted.

    Raises:
        ConfigError: the run was interrupted, does not fail, or does not replay exactly.
    """

    def __init__(self, plan: Plan, run_dir: Path, tries: int, budget_s: float) -> None:
        self._deadline_s = time.monotonic() + budget_s
        self._subject, self._tries = subject_of(plan.config), tries
        self._subject.validate(plan)
        if (results := find_results(run_dir)) is not None and results.interrupted:
            # A rerun would perform the whole plan, however long, and could not match the history.
            raise ConfigError(f"run {run_dir}: it was interrupted; replay or shrink it, and give the new run")
        original = self._subject.rerun(plan)
        if not same_values(divergence.events_of(run_dir), original.history):
            raise ConfigError(
                f"run {run_dir}: it does not replay exactly; `splitbrain replay` shows where it diverges, and stores a "
                "new run that you can give instead"
            )
        if not original.failures:
            raise ConfigError(
                f"run {run_dir}: it does not fail; give a run that is invalid or in which a node crashed"
            )
        self.failure, self._history = original.failures[0], original.history
        # Final reads have no fixed time, so `SLACK_MS` does not apply to a failure in them.
        self._is_in_final_reads = self.failure.time_ns > plan.config.time_limit_s * 1e9
        self._plan = self._shortened(plan)
        self.result = Inevitability(self.failure.time_ns / 1e9)
        # The times from which a rerun may start: 0, just after each event, and a grid; all before the symptom.
        symptom_us = self.failure.time_ns // 1000
        after_events = (time_ns // 1000 + 1 for time_ns in divergence.event_times_ns(self._history))
        grid = (symptom_us * point // GRID_POINTS for point in range(GRID_POINTS))
        self._candidate_times_us = sorted(
            {0, *(at_us for at_us in (*after_events, *grid) if 0 < at_us < symptom_us)}
        )

    def _shortened(self, plan: Plan) -> Plan:
        """Remove what is planned after the symptom, unless that changes the run."""
        end_ms = self.failure.time_ns // 1_000_000 + SLACK_MS
        if not plan.config.subject_kind.has_workload or end_ms >= edits.limit_ms(plan):
            return plan
        shorter = replace(edits.until(edits.without_liveness_check(plan), end_ms), final=())
        rerun = self._subject.rerun(shorter)
        return (
            shorter if self._prefix_test(self.failure.time_ns // 1000)(rerun) and self._fails(rerun) else plan
        )

    def search(self, report: Callable[[Sample], None]) -> None:
        """Take samples until both ends of the interval are found or the budget is spent; `report` gets each one."""
        while (at_us := self._next_time_us()) is not None:
            sample = self._sample(at_us)
            if sample is None:
                return
            samples = sorted((*self.result.samples, sample), key=lambda sample: sample.at_s)
            self.result = replace(self.result, samples=tuple(samples))
            report(sample)
        self.result = replace(self.result, is_complete=True)

    def _next_time_us(self) -> int | None:
        """Return the next time to sample, or None if both searches are done.

        Each search has a gap between two sampled times: one gap follows the last rarely failing sample, and the other
        precedes the first certain one. The result is the middle candidate time of the gap that has more of them.
        """
        if not self.result.samples:
            return 0
        sampled_us = [round(sample.at_s * 1e6) for sample in self.result.samples]
        rare_us, certain_us = (round(at_s * 1e6) for at_s in self.result.interval_s)
        before_certain_us = max((at_us for at_us in sampled_us if at_us < certain_us), default=certain_us)
        gaps = [(before_certain_us, certain_us)]
        if self.result.rare is not None:  # some sample has rarely failed
            after_rare_us = min((at_us for at_us in sampled_us if at_us > rare_us), default=certain_us)
            gaps.append((rare_us, after_rare_us))
        candidates = max(
            ([at_us for at_us in self._candidate_times_us if low < at_us < high] for low, high in gaps),
            key=len,
        )
        return candidates[len(candidates) // 2] if candidates else None

    def _sample(self, at_us: int) -> Sample | None:
        """Rerun from this time; return None if the budget ends first."""
        rng = Streams(self._plan.seed).stream(f"bisect/{at_us}")
        runs = failures = 0
        has_same_prefix = self._prefix_test(at_us)
        for _ in range(self._tries):
            if time.monotonic() > self._deadline_s:
                return None
            rerun = self._subject.rerun(branch(self._plan, at_us, rng))
            if has_same_prefix(rerun):
                runs += 1
                if self._fails(rerun):
                    failures += 1
        return Sample(at_us / 1e6, runs, failures)

    def _prefix_test(self, at_us: int) -> Callable[[Rerun], bool]:
        """Return a test of whether a rerun's history equals the original's up to this time."""
        prefix = divergence.before(self._history, at_us / 1e6)
        return lambda rerun: divergence.before(rerun.history, at_us / 1e6) == prefix

    def _fails(self, rerun: Rerun) -> bool:
        return any(map(self._is_same_failure, rerun.failures))

    def _is_same_failure(self, other: Failure) -> bool:
        is_timely = self._is_in_final_reads or other.time_ns <= self.failure.time_ns + SLACK_MS * 1_000_000
        return self.failure.is_like(other) and other.key == self.failure.key and is_timely


def branch(plan: Plan, at_us: int, rng: random.Random) -> Plan:
    """Return a plan whose run equals this one's up to a time, and has new randomness after it."""
    now_ms = at_us // 1000 + 1
    limit_ms = max((edits.limit_ms(plan), *(event.stop_ms for event in plan.faults)))

    def moved(time_ms: int, shift_max_ms: int, earliest_ms: int) -> int:
        """Draw a time within `shift_max_ms` of `time_ms`: at least `earliest_ms`, and if possible within the plan."""
        low_ms = max(earliest_ms, time_ms - shift_max_ms)
        return round(between(rng, low_ms, max(low_ms, min(limit_ms, time_ms + shift_max_ms))))

    def redrawn(event: FaultEvent) -> FaultEvent:
        """Move the start and the end of a fault, as far as they are still to come."""
        if event.stop_ms * 1000 < at_us:  # already over
            return event
        length_ms = event.stop_ms - event.start_ms
        start_ms = (
            event.start_ms if event.start_ms * 1000 < at_us else moved(event.start_ms, length_ms, now_ms)
        )
        stop_ms = moved(start_ms + length_ms, length_ms, max(now_ms, start_ms + 1))
        return replace(event, start_ms=start_ms, stop_ms=stop_ms)

    faults = sorted(map(redrawn, plan.faults), key=lambda event: event.start_ms)
    return replace(plan, faults=tuple(faults), reseed=Reseed(at_us, below(rng, MAX_SEED)))
