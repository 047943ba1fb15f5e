"""Makes a failure that has shown easier to use: exact, small, explained, and tried on a real cluster."""

from __future__ import annotations

import itertools
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness import plan as plans
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.errors import ConfigError, SetupError, SplitbrainError
from splitbrain.harness.nightly import real_cluster
from splitbrain.harness.nightly.context import NightContext
from splitbrain.harness.nightly.findings import FAILING
from splitbrain.harness.nightly.recheck import Recheck
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import files
from splitbrain.harness.record.failure import Failure, is_same_failure
from splitbrain.harness.record.results import find_results
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.reproduce import exact_form, trials
from splitbrain.harness.reproduce.corpus import Saved
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.subjects.base import Result, StoredRun
from splitbrain.harness.verdict.signature import Signature

SHRINKING_SHARE = 0.4  # the fraction of the remaining time for one step
SHRINK_S_MAX = 60.0  # for one failure
#: The first `SHRUNK_LATE_MAX` failures get `SHRINK_S_MIN` even after the budget, so that the report has timelines.
SHRINK_S_MIN, SHRUNK_LATE_MAX = 10.0, 3
REAL_SHRINK_TRIES = 2  # for each candidate on real time
#: The fraction at which reruns on a real cluster end. The first rerun of a failure may start until the budget ends.
REAL_TRIES_END = 0.88


class Examiner:
    """The work on failures within one nightly run's budget."""

    def __init__(self, context: NightContext) -> None:
        self._context = context
        self._shrunk_count = 0

    def reduce(self, rechecks: Sequence[Recheck]) -> None:
        """Look for the exact form of each real failure, and shrink what no earlier nightly run has."""
        waiting = [
            recheck
            for recheck in rechecks
            if recheck.failure.needs_shrinking or _lacks_exact_tries(recheck.saved)
        ]
        for position, recheck in enumerate(waiting):
            least_s = SHRINK_S_MIN if self._shrunk_count < SHRUNK_LATE_MAX else 0.0
            self._shrunk_count += 1
            allowance = partial(self._allowance, len(waiting) - position)
            if _lacks_exact_tries(recheck.saved):
                self._find_exact_form(recheck, allowance(least_s))
            if recheck.failure.needs_shrinking:
                has_exact = recheck.saved.exact is not None
                is_done = not has_exact or self._shrink(recheck, allowance(least_s), is_exact_form=True)
                is_done &= self._shrink(recheck, allowance(0.0 if has_exact else least_s))
                recheck.update_record(needs_shrinking=not is_done)
        for recheck in rechecks:
            recheck.finding.exact_form = recheck.failure.exact_form or recheck.finding.exact_form

    def _allowance(self, failures_left: int, least_s: float) -> float:
        """Return the seconds for one step of an examination."""
        share_s = (self._context.time_after(SHRINKING_SHARE) - time.monotonic()) / failures_left
        return min(max(share_s, least_s), SHRINK_S_MAX)

    def _find_exact_form(self, recheck: Recheck, seconds: float) -> None:
        """Try a real cluster's failure on virtual time. Without a conclusion, the next nightly run tries again."""
        saved, finding = recheck.saved, recheck.finding
        failure = _stored_failure(finding.run_dir)
        try:
            config = exact_form.config_of(saved.plan.config)
            tasks = exact_form.tries(saved, config, failure and failure.key, self._context.night.seed)
            subject_of(config).validate((first := next(tasks)).draw())
        except SplitbrainError as error:
            finding.exact_form = f"not tried on virtual time: {error}"
            return
        until_s, results = time.monotonic() + seconds, []
        jobs = itertools.takewhile(
            lambda _: recheck.saved.exact is None and time.monotonic() < until_s,
            ((recheck, task) for task in itertools.chain([first], tasks)),
        )
        for _, task, result in self._context.run_jobs(jobs, is_parallel=True):
            results.append(result)
            if recheck.saved.exact is None and saved.failure.signature_in(result) == result.signature:
                recheck.update_record(needs_shrinking=True)
                self._context.save_plan(recheck, task.draw(), "", is_exact_form=True)
                recheck.record_original(result)
        finding.exact_form, is_final = exact_form.conclusion(recheck.saved, config.cluster, results)
        recheck.update_record(exact_form=finding.exact_form if is_final else "")
        self._context.log(f"saved failure {finding.name}: {finding.exact_form}")

    def _shrink(self, recheck: Recheck, seconds: float, *, is_exact_form: bool = False) -> bool:
        """Shrink the best plan or the exact form; return whether later nightly runs can leave it as it is."""
        saved, finding = recheck.saved, recheck.finding
        plan = saved.exact if saved.exact is not None and is_exact_form else saved.plan
        if seconds <= 0:
            return False
        try:
            with scratch.temporary("shrink") as directory:
                start, stored = self._start_of_shrinking(recheck, plan, Path(directory))
                reduction = subject_of(plan.config).shrink(start, seconds, stored)
        except (
            ConfigError,
            SetupError,
        ) as error:  # the failure is saved, and the other suites must still run
            self._context.night.add_problem(f"failure {finding.name} was not shrunk: {error}")
            return False
        if reduction is not None and reduction.is_interrupted and not reduction.search.cases:
            raise KeyboardInterrupt
        if reduction is None or (stored and not reduction.search.cases):
            return seconds >= SHRINK_S_MAX
        kept, wanted = reduction.failure, Signature.parse(finding.signature)
        if kept is not None and not is_same_failure((kept.check, kept.anomaly), wanted[:2]):
            return True  # the search has followed another bug of the same run
        finding.story = finding.story if is_exact_form else reduction.story
        self._context.save_plan(recheck, reduction.plan, reduction.story, is_exact_form=is_exact_form)
        self._context.log(
            f"saved failure {finding.name}: shrunk from {_size_text(plan)} to {_size_text(reduction.plan)} on "
            f"{plan.config.cluster}"
        )
        if reduction.is_interrupted:
            raise KeyboardInterrupt
        self._context.checkpoint(at_once=True)
        if is_exact_form or plan.config.repeatability == "checked":
            self._record_events(recheck)
        return seconds >= SHRINK_S_MAX or reduction.search.is_complete or not trials.is_parallel(plan.config)

    def _record_events(self, recheck: Recheck) -> None:
        """Run a shrunk plan for the digest with which replays are compared, as `explain` does for a simulated suite."""
        exact = recheck.saved.exact
        task = replace(trials.task_of(exact or recheck.saved.plan), keep=False)
        for _, _, result in self._context.run_jobs([(recheck, task)], is_parallel=True):
            recheck.record_original(result)
            if exact is not None and not result.is_failure:
                recheck.update_record(exact_form=f"recurs on {exact.config.cluster}, but not exactly")

    def _start_of_shrinking(
        self, recheck: Recheck, plan: Plan, directory: Path
    ) -> tuple[Plan, StoredRun | None]:
        """Return the plan to shrink and, for real servers, a run of it. A stored one saves running it once more."""
        kind, run_dir = plan.config.cluster_kind, recheck.finding.run_dir
        if kind.is_simulated or plan is recheck.saved.exact:
            return plan, None
        if kind.is_traced:
            return plan, StoredRun(Path(run_dir), directory, 1, lambda _step: None) if run_dir else None
        stored = StoredRun(recheck.saved.directory, directory, REAL_SHRINK_TRIES, lambda _step: None)
        ran = plans.read(Path(run_dir, files.PLAN), allow_code=True) if run_dir else None
        if run_dir and ran and not trials.is_parallel(ran.config):  # else it is a run of the exact form
            return self._context.suites[recheck.finding.suite].applied_to(ran), stored._replace(
                run_dir=Path(run_dir)
            )
        return plan, stored

    def explain(self) -> None:
        """Give each deterministic failure a run directory and a timeline, from today's code."""
        failing = [
            recheck
            for recheck in self._context.rechecks
            if recheck.finding.state in FAILING and recheck.saved.plan.config.repeatability == "exact"
        ]
        jobs = ((recheck, trials.task_of(recheck.saved.plan)) for recheck in failing)
        for recheck, task, result in (
            self._context.run_jobs(jobs, is_parallel=True, keep=True) if failing else ()
        ):
            finding = recheck.finding
            finding.run_dir = result.run_dir or finding.run_dir
            recheck.record_original(result)
            if not result.is_failure:
                why = f": {result.reason}" if result.reason else ""
                self._context.night.add_problem(
                    f"failure {finding.name}: it did not reproduce, so the run is nondeterministic{why}"
                )
            elif result.run_dir is None:
                self._context.night.add_problem(f"failure {finding.name}: {result.evidence[-1]}")
            elif not finding.story:
                finding.story = subject_of(task.config).timeline(recheck.saved.plan)
                if not recheck.saved.story:
                    self._context.save_plan(recheck, recheck.saved.plan, finding.story, is_exact_form=False)

    def try_on_real_cluster(self) -> None:
        """Rerun the virtual cluster's failures on a real cluster, in rotation."""
        # The results of each failure's reruns. `is_traced` identifies the virtual cluster.
        tries: dict[Recheck, list[Result]] = {
            recheck: []
            for recheck in self._context.rechecks
            if recheck.finding.state in FAILING and recheck.saved.plan.config.cluster_kind.is_traced
        }
        untried = [recheck for recheck in tries if not recheck.failure.real_cluster]
        for recheck in untried * real_cluster.TRIES_MAX:  # up to `TRIES_MAX` rounds of one rerun each
            results = tries[recheck]
            until_s = self._context.time_at(REAL_TRIES_END if results else 1.0)
            if time.monotonic() >= until_s or real_cluster.is_settled(recheck.failure, results):
                continue
            task = real_cluster.task_of(recheck.saved, recheck.finding.run_dir)
            results += [
                result for _, _, result in self._context.run_jobs([(recheck, task)], is_parallel=False)
            ]
        for recheck, results in tries.items():
            recheck.add_real_tries(results)
            self._context.log(f"saved failure {recheck.saved.name}: {recheck.finding.real_cluster}")


def _lacks_exact_tries(saved: Saved) -> bool:
    return not (saved.plan.config.cluster_kind.has_virtual_time or saved.exact or saved.failure.exact_form)


def _stored_failure(run_dir: str | None) -> Failure | None:
    results = find_results(Path(run_dir)) if run_dir else None
    return results.failure if results else None


def story_of(result: Result) -> str:
    """Return the timeline and the checks' output of a stored run. A simulated run gets its story when it is shrunk."""
    if result.run_dir is None:
        return ""
    failure = _stored_failure(result.run_dir)
    timeline = excerpt.read(Path(result.run_dir), failure).section() if failure else []
    return "".join(f"{line}\n" for line in (*timeline, *result.evidence))


def _size_text(plan: Plan) -> str:
    return f"{counted(len(plan.ops) + len(plan.final), 'operation')} and {counted(len(plan.faults), 'fault')}"
