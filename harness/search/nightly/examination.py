"""Makes a failure that has shown easier to use: short, exact, small, explained, and tried on a real cluster."""

from __future__ import annotations

import itertools
import math
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers.verdict.text import printable
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.report.artifacts import present_shrunk
from splitbrain.harness.report.timeline import excerpt
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.run.progress import positions_to
from splitbrain.harness.search.nightly import real_cluster
from splitbrain.harness.search.nightly.context import NightContext
from splitbrain.harness.search.nightly.findings import FAILING
from splitbrain.harness.search.nightly.recheck import Recheck
from splitbrain.harness.search.reproduce import exact_form, improvement, trials
from splitbrain.harness.search.reproduce.forms import FormName, FormState, Move, Step
from splitbrain.harness.search.shrink import cut
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import Reduction, Result, StoredRun, Task
from splitbrain.harness.search.subjects.cluster import summarize_in_full
from splitbrain.harness.seeds import Streams
from splitbrain.harness.store import files, store
from splitbrain.harness.store.circumstance import Circumstance
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.results import find_results

SHRINKING_SHARE = 0.6  # the fraction of the remaining time for one step
SHRINK_S_MAX = 60.0  # for one failure
#: A failure that makes the night red gets so many times as long, if its best plan runs unmodified servers.
SERVERS_FACTOR = 5
#: The first `SHRUNK_LATE_MAX` failures get `SHRINK_S_MIN` even after the budget, so that the report has timelines.
SHRINK_S_MIN, SHRUNK_LATE_MAX = 10.0, 3
REAL_SHRINK_TRIES = 2  # for each candidate on real time
#: The fraction at which reruns on a real cluster end. The first rerun of a failure may start until the budget ends.
REAL_TRIES_END = 0.88
_SHRUNK_BY = {Step.SHRINK_EXACT: FormName.EXACT, Step.SHRINK_BEST: FormName.BEST}
_REDUCING = (Step.MOVE_TO_VIRTUAL_TIME, *_SHRUNK_BY)


class Examiner:
    """Performs the steps of `harness.search.reproduce.forms`, except for measuring, and allots their time."""

    def __init__(self, context: NightContext) -> None:
        self._context = context
        self._shrunk_count = 0

    def keep_cut(self, recheck: Recheck, result: Result) -> None:
        """Save the cut of a failure's first run in this nightly run, if its second run has shown that this fails."""
        if result.run_dir is None or (recorded := cut.recorded_in(Path(result.run_dir))) is None:
            return
        ran, cut_s = plans.read(Path(result.run_dir, files.PLAN), allow_code=True), recorded.end_ms / 1000
        # `confirm` only adds files.
        name = FormName.RECURRENCE if recheck.saved.confirmation else FormName.BEST
        form = recheck.saved.form(name)
        if form.plan is None or form.state is FormState.SHRUNK or not _is_same_run(ran, form.plan):
            return
        self._context.save_form(
            recheck, name, cut.at(form.plan, recorded.end_ms), recheck.finding.story, form.state
        )
        if recheck.saved.repeatable_plan.config.time_limit_s == cut_s:  # it could be written
            recheck.update_record(events_sha256=recorded.events_sha256)
        recheck.finding.details.append(
            f"its plan was shortened from {ran.config.time_limit_s:g} s to {cut_s:.1f} s"
        )

    def reduce(self, rechecks: Sequence[Recheck], until_s: float = math.inf) -> None:
        """Look for the exact form of each real failure, and shrink what no earlier nightly run has, until `until_s`."""
        waiting = [recheck for recheck in rechecks if recheck.next_step() in _REDUCING]
        for position, recheck in enumerate(waiting):
            least_s = SHRINK_S_MIN if self._shrunk_count < SHRUNK_LATE_MAX else 0.0
            self._shrunk_count += 1
            while (step := recheck.next_step()) and step in _REDUCING and time.monotonic() < until_s:
                recheck.postponed.add(step)
                seconds = min(self._allowance(len(waiting) - position, least_s), _seconds_max(recheck, step))
                seconds = min(seconds, until_s - time.monotonic())
                if step is Step.MOVE_TO_VIRTUAL_TIME:
                    self._find_exact_form(recheck, seconds)
                elif seconds > 0 and self._fits(recheck.saved.plan_of(_SHRUNK_BY[step]), seconds):
                    self._shrink(recheck, step, seconds)
                    least_s = 0.0  # one timeline is enough for the report
        for position, recheck in enumerate(rechecks):
            # On real time, even the shortest run takes seconds to start and to remove its nodes.
            may_be_late = position < SHRUNK_LATE_MAX and trials.is_parallel(recheck.saved.plan.config)
            if may_be_late or time.monotonic() < min(until_s, self._context.time_at(1.0)):
                self.try_without_faults([recheck])

    def try_without_faults(self, rechecks: Sequence[Recheck]) -> None:
        """Find out whether failures need their plans' faults; only once, since a later run may show a new bug."""
        runs = runs_without_faults(rechecks)
        is_tried = {recheck: False for recheck, _ in runs}

        def jobs() -> Iterator[tuple[Recheck, Task]]:
            for recheck, plan in runs:
                if recheck not in is_tried or Circumstance.NO_FAULT in recheck.saved.circumstances:
                    continue
                if recheck.finding.is_accepted_by_folder or self._fits(plan):
                    yield recheck, replace(trials.task_of(plan), keep=False)
                else:
                    del is_tried[recheck]  # a later nightly run tries again

        for recheck, _, result in self._run_jobs(jobs(), is_parallel=False) if runs else ():
            self._context.triage.follow_renaming(recheck, result)
            if recheck in is_tried and not result.is_starved:
                is_tried[recheck] |= result.valid != "unknown" or result.totals.answered > 0
            # Without a completed search, nothing says that it needed its faults on the system as it was.
            is_unshrunk = recheck.saved.form(FormName.BEST).state is not FormState.SHRUNK
            if recheck.is_same_system(result) or (is_unshrunk and not recheck.has_new_options):
                self._context.triage.add_run_without_faults(recheck, result)
        for recheck, value in is_tried.items():
            recheck.update_record(is_tried_without_faults=value)

    def _fits(self, plan: Plan | None, beside_s: float = 0.0) -> bool:
        """Whether a run of a plan fits the budget. A search of `beside_s` may begin one just before it ends."""
        return plan is None or self._context.budget.fits(trials.task_of(plan), beside_s)

    def _allowance(self, failures_left: int, least_s: float) -> float:
        """Return the seconds for one step of an examination."""
        share_s = (self._context.time_after(SHRINKING_SHARE) - time.monotonic()) / failures_left
        return max(share_s, least_s)

    def _find_exact_form(self, recheck: Recheck, seconds: float) -> None:
        """Try a real cluster's failure on virtual time. Without a conclusion, the next nightly run tries again."""
        saved, finding = recheck.saved, recheck.finding
        failure = _stored_failure(finding.run_dir, finding.signature)
        rng = Streams(self._context.night.seed).stream(f"exact/{saved.name}")
        tries = exact_form.tries(saved.plan, saved.first_plan, failure and failure.key, rng)
        if isinstance(tries, Move):
            recheck.record_move(FormName.EXACT, tries)
            return
        until_s, misses, is_found = time.monotonic() + seconds, [], False
        jobs = itertools.takewhile(
            lambda job: not is_found and time.monotonic() < until_s and self._context.budget.fits(job[1]),
            ((recheck, task) for task in tries.tasks),
        )
        for _, task, result in self._run_jobs(jobs, is_parallel=True, is_optional=True):
            if self._context.triage.signature_in(result, recheck) != result.signature:
                misses.append(result)
            elif not is_found:
                is_found = True
                self._context.save_form(
                    recheck, FormName.EXACT, trials.plan_to_save(task, result), "", FormState.UNSHRUNK
                )
                if recheck.saved.plan_of(FormName.EXACT):  # it could be written
                    recheck.record_move(FormName.EXACT, exact_form.success(tries.cluster))
                    self._context.triage.list_signatures(recheck, result)
                    recheck.record_original(result)
            if result.run_dir is not None:
                store.discard(Path(result.run_dir))
        if not is_found:
            recheck.record_move(
                FormName.EXACT, exact_form.conclusion(saved.failure.check, tries.cluster, misses)
            )

    def _shrink(self, recheck: Recheck, step: Step, seconds: float) -> None:
        """Shrink a form. It counts as shrunk if the search kept the failure, and more time would not help."""
        finding, name = recheck.finding, _SHRUNK_BY[step]
        plan = recheck.saved.plan_of(name)
        assert plan is not None, "`next_step` shrinks only forms with a plan"
        activity = f"shrinking {finding.signature} on {plan.config.cluster} for up to {seconds:.0f} s"
        self._context.show_progress(activity)
        try:
            with positions_to(
                lambda position: self._context.show_progress(f"{activity}, an attempt is {position}")
            ):
                start, stored = self._start_of_shrinking(recheck, plan)
                reduction = subject_of(plan.config).shrink(start, seconds, stored, finding.signature)
                for other in reduction.other_runs if reduction else ():
                    self._context.note_other_bugs(
                        [recheck], trials.task_of(other.plan), summarize_in_full(other)
                    )
                is_kept = False
                is_interrupted = reduction is not None and reduction.is_interrupted
                if reduction is not None and (reduction.search.cases or not (stored or is_interrupted)):
                    is_kept = self._keep_reduction(recheck, name, plan, reduction)
                if (
                    reduction
                    and reduction.execution
                    and str(reduction.execution.run_dir) != finding.story_dir
                ):
                    store.discard(reduction.execution.run_dir)
        except (ConfigError, SetupError) as error:  # the other suites must still run
            self._context.night.add_problem(f"failure {finding.name} was not shrunk: {error}")
            return
        is_final = seconds >= _seconds_max(recheck, step)
        if reduction is not None and is_kept:
            is_final |= reduction.search.is_complete or not trials.is_parallel(plan.config)
        if is_interrupted:
            raise KeyboardInterrupt
        if not is_kept:
            finding.details.append(
                f"not shrunk on {plan.config.cluster}: the search found no smaller plan with this failure"
            )
        if is_final:
            recheck.set_state(name, FormState.SHRUNK if is_kept else FormState.REPRODUCED)
        self._context.checkpoint(at_once=True)

    def _keep_reduction(self, recheck: Recheck, name: FormName, plan: Plan, reduction: Reduction) -> bool:
        """Replace a form's plan. Return false if the search has followed another bug of the same run."""
        finding = recheck.finding
        if reduction.failure is not None and not Signature.parse(finding.signature).names(reduction.failure):
            return False
        result: Result | None
        if reduction.execution is not None:
            result = summarize_in_full(reduction.execution)
        else:  # `explain` stores a simulated run
            result = self._run(recheck, reduction.plan, keep=plan.config.repeatability != "exact")
        if result is None:
            return False
        admitted = improvement.admit(recheck.saved, result, is_accepted=finding.is_accepted_by_folder)
        if isinstance(admitted, improvement.Refusal):
            return False
        finding.saved = admitted
        self._context.save_form(recheck, name, reduction.plan, reduction.story, FormState.UNSHRUNK)
        finding.notes.append(
            f"shrunk from {_size_text(plan)} to {_size_text(reduction.plan)} on {plan.config.cluster}"
        )
        self._context.triage.list_signatures(recheck, result)
        recheck.record_original(result)  # replays are compared with this run
        # A deterministic copy of a real failure explains more, since it has the messages between the nodes.
        if name is FormName.EXACT or not recheck.saved.form(FormName.EXACT).story:
            finding.story, finding.story_dir = reduction.story, result.run_dir
            if reduction.execution is not None:
                present_shrunk(reduction.execution, reduction.story)
        return True

    def _run_jobs(
        self,
        jobs: Iterable[tuple[Recheck, Task]],
        *,
        is_parallel: bool,
        keep: bool = False,
        is_optional: bool = False,
    ) -> Iterator[tuple[Recheck, Task, Result]]:
        for recheck, task, result in self._context.run_jobs(
            jobs,
            lambda _recheck, task: f"a saved failure on {task.config.cluster}",
            is_parallel=is_parallel,
            keep=keep,
            is_optional=is_optional,
        ):
            self._context.note_rerun(recheck, result)
            self._context.note_other_bugs([recheck], task, result)
            yield recheck, task, result

    def _run(self, recheck: Recheck, plan: Plan, *, keep: bool = False) -> Result | None:
        """Run a plan, and with `keep` store its failure; None if the nightly run starts no more runs."""
        job = recheck, replace(trials.task_of(plan), keep=keep)
        results = [result for _, _, result in self._run_jobs([job], is_parallel=False, keep=keep)]
        return results[0] if results else None

    def _start_of_shrinking(self, recheck: Recheck, plan: Plan) -> tuple[Plan, StoredRun | None]:
        """Return the plan to shrink and, for real servers, a run of it. A stored one saves running it once more."""
        kind, run_dir = plan.config.cluster_kind, recheck.finding.run_dir
        directory = Path(self._context.suites[recheck.finding.suite].config.store)
        if kind.is_simulated or plan is not recheck.saved.plan:
            return plan, None
        ran = plans.read(Path(run_dir, files.PLAN), allow_code=True) if run_dir else None
        if kind.is_traced:
            # The stored history is that of the whole plan.
            if run_dir and ran and cut.recorded_in(Path(run_dir)):
                plan = self._context.suites[recheck.finding.suite].applied_to(ran)
            return plan, StoredRun(Path(run_dir), directory, 1, lambda _step: None) if run_dir else None
        reruns = self._context.sharing.reruns(plan.config)
        stored = StoredRun(recheck.saved.directory, directory, REAL_SHRINK_TRIES, lambda _step: None, reruns)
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
        for recheck, task, result in self._run_jobs(jobs, is_parallel=True, keep=True) if failing else ():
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
            elif finding.story_dir is not None or not finding.story:  # the story is not yet that of this plan
                finding.story_dir = None
                finding.story = subject_of(task.config).timeline(recheck.saved.plan, finding.signature)
                if not recheck.saved.story:
                    state = recheck.saved.form(FormName.BEST).state
                    self._context.save_form(recheck, FormName.BEST, recheck.saved.plan, finding.story, state)

    def try_on_real_cluster(self) -> None:
        """Rerun the virtual cluster's failures on a real cluster, in rotation."""
        for recheck in self._context.rechecks:
            recheck.postponed.update((*_REDUCING, Step.MEASURE))
        tries: dict[Recheck, list[Result]] = {
            recheck: []
            for recheck in self._context.rechecks
            if recheck.next_step() is Step.MOVE_TO_REAL_CLUSTER and recheck.finding.accepted is None
        }
        for recheck in [*tries] * real_cluster.TRIES_MAX:  # up to `TRIES_MAX` rounds of one rerun each
            results = tries[recheck]
            until_s = self._context.time_at(REAL_TRIES_END if results else 1.0)
            if time.monotonic() >= until_s or real_cluster.is_settled(recheck.failure, results):
                continue
            task = real_cluster.task_of(recheck.saved, recheck.finding.run_dir)
            if self._context.budget.fits(task):
                runs = self._run_jobs([(recheck, task)], is_parallel=False, is_optional=True)
                results += [result for _, _, result in runs]
        for recheck, results in tries.items():
            recheck.record_move(FormName.REAL, real_cluster.conclusion(recheck.saved, results))


def runs_without_faults(rechecks: Iterable[Recheck]) -> list[tuple[Recheck, Plan]]:
    """Return the runs that `try_without_faults` may need. Those on real time come first, to share the machine."""
    runs = [
        (recheck, plan)
        for recheck in rechecks
        if not (
            recheck.failure.is_tried_without_faults or Circumstance.NO_FAULT in recheck.saved.circumstances
        )
        for plan in trials.without_faults(recheck.saved)
    ]
    return sorted(runs, key=lambda run: trials.is_parallel(run[1].config))


def _seconds_max(recheck: Recheck, step: Step) -> float:
    """Return the time after which a step has had enough. An attempt on unmodified servers takes seconds."""
    best = recheck.saved.ranked_forms[0]
    is_slow = best.plan is not None and not best.plan.config.cluster_kind.is_simulated
    is_urgent = recheck.finding.accepted is None and _SHRUNK_BY.get(step) is best.name
    return SHRINK_S_MAX * SERVERS_FACTOR if is_slow and is_urgent else SHRINK_S_MAX


def _is_same_run(plan: Plan, other: Plan) -> bool:
    """Whether two plans have the same steps on the same kind of cluster. A suite or a trial replaces some settings."""
    is_same_cluster = plan.config.cluster == other.config.cluster
    return is_same_cluster and (plan.seed, plan.ops, plan.faults) == (other.seed, other.ops, other.faults)


def _stored_failure(run_dir: str | None, signature: str) -> Failure | None:
    """Return a stored run's failure with this signature, or else its first."""
    if run_dir is None or (results := find_results(Path(run_dir))) is None:
        return None
    return next(filter(Signature.parse(signature).names, results.failures or ()), results.failure)


def story_of(result: Result) -> str:
    """Return the timeline and the checks' output of a stored run. A simulated run gets its story when it is shrunk."""
    if result.run_dir is None:
        return ""
    failure = _stored_failure(result.run_dir, result.signature)
    timeline = excerpt.read(Path(result.run_dir), failure).section() if failure else []
    return printable("".join(f"{line}\n" for line in (*timeline, *result.evidence)))


def _size_text(plan: Plan) -> str:
    return f"{counted(len(plan.ops) + len(plan.final), 'operation')} and {counted(len(plan.faults), 'fault')}"
