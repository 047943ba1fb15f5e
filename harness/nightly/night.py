"""One nightly run, phase by phase; see the package.

Workers run the tasks, and only this process writes the corpus. No run starts after the budget, except that each saved
plan and each suite runs once, and the first new failures are shrunk.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import itertools
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TypeVar

from msgspec.structs import replace

import splitbrain
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.campaign import pool
from splitbrain.harness.campaign.loop import run_tasks
from splitbrain.harness.config import Config
from splitbrain.harness.errors import SetupError, SplitbrainError
from splitbrain.harness.nightly import real_cluster, schedule
from splitbrain.harness.nightly.findings import FAILING, Finding, Night, SuiteCampaign
from splitbrain.harness.nightly.recheck import Recheck
from splitbrain.harness.nightly.settings import Settings, Suite
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import store
from splitbrain.harness.record.version import checkout_commit
from splitbrain.harness.reproduce import corpus, trials
from splitbrain.harness.reproduce.corpus import FailureRecord
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.subjects.base import DISAGREEMENT, Result, Task
from splitbrain.harness.subjects.fitting import fitted
from splitbrain.harness.verdict.signature import describe

#: The shares of the budget by which the rechecks, the fresh seeds and the shrinking end. The rest measures rates.
RECHECKS_END, FRESH_END, SHRINKING_END = 0.5, 0.8, 0.95
REAL_TRIES_END = 0.88  # but the first try of each failure may start until the budget ends
SHRINK_S_MAX = 60.0
SHRINK_S_MIN, SHRUNK_LATE_MAX = 10.0, 3  # even after the budget: readers come for the timeline
RUNS_KEPT = 3  # run directories of one finding
NEW_MAX = 100  # findings of one night
SAVE_EVERY_S = 10.0
PROGRESS_EVERY_S, PROGRESS_SHARE = 10.0, 0.1

Owner = TypeVar("Owner")
Log = Callable[[str], None]
Save = Callable[[Night], None]


def run(settings: Settings, seed: int, jobs: int, log: Log, save: Save = lambda _night: None) -> Night:
    """Run a night; after Ctrl-C it holds what was found until then.

    Args:
        settings: what to do.
        seed: the root of the fresh seeds.
        jobs: how many simulations run at a time.
        log: takes lines of progress.
        save: writes the reports; called now and then.
    """
    started = dt.datetime.now(dt.UTC).isoformat(timespec="seconds")
    night = Night(
        seed, started, list(map(SuiteCampaign, settings.suites)), commit=checkout_commit(settings.folder)
    )
    runner = _NightRunner(settings, night, jobs, log, save)
    try:
        runner.run()
    except KeyboardInterrupt:
        night.interrupted = True
    except Exception as error:  # noqa: BLE001 - our own bug: what was found until then is reported all the same
        last = traceback.extract_tb(error.__traceback__)[-1]
        night.trouble(
            f"the nightly run ended early: {error!r} in {last.name}; this is a bug of splitbrain, please report "
            "it"
        )
    runner.finish()
    return night


class _NightRunner:
    def __init__(self, settings: Settings, night: Night, jobs: int, log: Log, save: Save) -> None:
        self._settings = settings
        self._night = night
        self._jobs = jobs
        self._log = log
        self._save = save
        self._suites = {suite.name: suite for suite in settings.suites}
        self._rechecks: list[Recheck] = []
        self._recheck_runs = 0
        self._unshrunk: list[Recheck] = []
        self._started_s = time.monotonic()
        self._saved_s = self._logged_s = 0.0

    def run(self) -> None:
        self._checkpoint(at_once=True)
        self._fit_suites()
        own = self._load_corpus()
        self._run_saved_plans(own)
        self._run_trials(own, self._time_at(RECHECKS_END))
        for recheck in own:
            self._log(f"saved failure {recheck.saved.name}: {recheck.finding.status}")
            if recheck.other is not None and recheck.finding.state not in FAILING:
                self._add_failure(recheck.finding.suite, *recheck.other)
        self._run_fresh_seeds(self._time_at(FRESH_END))
        self._try_on_real_cluster()
        self._shrink(self._time_at(SHRINKING_END))
        self._explain()
        failing = [recheck for recheck in self._rechecks if recheck.finding.state in FAILING]
        self._run_trials(failing, self._time_at(1.0))
        self._conclude()

    def finish(self) -> None:
        self._write_evidence()
        self._night.ended = True
        self._night.seconds = time.monotonic() - self._started_s

    def _fit_suites(self) -> None:
        """Fit the faults of each suite on real nodes to its system, which may have to be measured first."""
        for campaign in self._night.campaigns:
            suite = campaign.suite
            if suite.config.cluster_kind.is_simulated and suite.config.scenario is None:
                continue
            try:
                config = fitted(suite.config, suite.stated, partial(self._log_of, suite))
            except SplitbrainError as error:
                self._night.trouble(f"suite {suite.name}: {error}")
            else:
                campaign.suite = self._suites[suite.name] = replace(suite, config=config)

    def _log_of(self, suite: Suite, line: str) -> None:
        self._log(f"suite {suite.name}: {line}")

    # -- saved failures -------------------------------------------------------------------------------------------

    def _load_corpus(self) -> list[Recheck]:
        """Read the failures of tonight's suites; return those that this shard rechecks."""
        own = []
        for saved in corpus.read_all(self._settings.failures):
            if isinstance(saved, str):
                self._night.trouble(saved)
            elif (suite := self._suites.get(saved.failure.suite)) is not None:
                failure = saved.failure
                finding = Finding(
                    suite.name, saved.name, failure.signature, "unclear", failure.since, saved=saved
                )
                recheck = self._track(finding)
                if suite.rechecks(saved.name):
                    own.append(recheck)
                    self._night.findings.append(finding)
            elif saved.failure.suite not in self._settings.other_suites:
                self._night.trouble(
                    f"failure {saved.name}: there is no suite {saved.failure.suite!r}; add it, or remove the folder"
                )
        return own

    def _track(self, finding: Finding) -> Recheck:
        suite, saved = self._suites[finding.suite], finding.saved
        assert saved is not None, "only saved failures are rechecked"
        original = saved.original and suite.applied_to(saved.original)
        finding.saved = saved._replace(plan=suite.applied_to(saved.plan), original=original)
        finding.accepted = self._settings.reason_to_accept(finding.name, finding.signature)
        self._rechecks.append(Recheck(finding, schedule.task_of(suite, is_long=False)))
        return self._rechecks[-1]

    def _run_saved_plans(self, rechecks: Sequence[Recheck]) -> None:
        """Run the best reproduction of each failure, then the original of those that did not fail."""
        for turn in (0, 1):
            waiting = [recheck for recheck in rechecks if recheck.finding.state not in FAILING]
            for group in _by_kind(waiting):
                jobs = [
                    (one, task) for one in group for task in trials.exact_tasks(one.saved)[turn : turn + 1]
                ]
                if turn == 0:
                    self._log(f"rechecking {counted(len(group), 'saved failure')}")
                self._recheck(jobs, group, is_trial=False)

    def _run_trials(self, rechecks: Sequence[Recheck], until_s: float) -> None:
        """Give trials in turn to the failures that want them. The simulated ones leave time for those on real nodes."""
        groups = _by_kind(rechecks)
        for place, group in enumerate(groups):
            now_s = time.monotonic()
            ends_s = now_s + (until_s - now_s) / (len(groups) - place)

            def jobs(
                group: Sequence[Recheck] = group, ends_s: float = ends_s
            ) -> Iterator[tuple[Recheck, Task]]:
                while waiting := [recheck for recheck in group if recheck.wants_trial]:
                    if time.monotonic() >= ends_s:
                        return
                    recheck = min(waiting, key=lambda one: one.finding.seconds)
                    yield recheck, recheck.next_trial()

            # The last results of a batch may call for more trials.
            while time.monotonic() < ends_s and any(recheck.wants_trial for recheck in group):
                self._recheck(jobs(), group, is_trial=True)
                if self._night.has_disagreement:
                    return

    def _recheck(
        self, jobs: Iterable[tuple[Recheck, Task]], group: Sequence[Recheck], *, is_trial: bool
    ) -> None:
        for recheck, task, result in self._run(jobs, is_parallel=_is_parallel(group[0].saved.plan.config)):
            self._recheck_runs += 1
            was_failing = recheck.finding.state in FAILING
            if not recheck.add(task, result, is_trial=is_trial):
                if result.run_dir is not None and (recheck.other is None or recheck.other[1] is not result):
                    store.discard(Path(result.run_dir))
            elif was_failing:
                self._keep_run(recheck.finding, result)
            else:
                self._on_reproduction(recheck, task, result)

    def _on_reproduction(self, recheck: Recheck, task: Task, result: Result) -> None:
        """A saved failure shows for the first time tonight. Keep the run, and its plan if that is a new one."""
        finding = recheck.finding
        finding.accepted = finding.accepted or self._settings.reason_to_accept(
            finding.name, finding.signature
        )
        if finding not in self._night.findings:  # another shard rechecks it
            self._night.findings.append(finding)
        is_new_plan = task.plan != trials.task_of(recheck.saved.plan).plan
        if is_new_plan or not (recheck.saved.story or task.config.repeatability == "exact"):
            with self._writing():
                finding.saved = corpus.update(
                    recheck.saved, *_reproduction(self._suites[finding.suite], task, result)
                )
        if task.config.cluster_kind.has_virtual_time and (is_new_plan or not recheck.saved.story):
            self._unshrunk.append(recheck)
        self._keep_run(finding, result)
        self._checkpoint(at_once=True)

    def _conclude(self) -> None:
        """A new failure may be an old one with another signature, so none beside it becomes fixed tonight."""
        new = [finding for finding in self._night.findings if finding.state == "new"]
        for recheck in self._rechecks:
            finding = recheck.finding
            if not any(one.suite == finding.suite or one.signature == finding.signature for one in new):
                recheck.conclude(self._night.day)

    # -- fresh seeds ----------------------------------------------------------------------------------------------

    def _run_fresh_seeds(self, until_s: float) -> None:
        campaigns = self._night.campaigns
        shares_left = sum(campaign.suite.share for campaign in campaigns)
        for is_parallel in (True, False):
            group = {
                one.suite.name: one for one in campaigns if _is_parallel(one.suite.config) is is_parallel
            }
            if not group:
                continue
            shares, now_s = sum(one.suite.share for one in group.values()), time.monotonic()
            ends_s = now_s + (until_s - now_s) * shares / shares_left
            shares_left -= shares
            tasks = schedule.fresh_tasks(
                list(group.values()), self._night.seed, ends_s, self._settings.runs_max
            )
            jobs = ((group[task.suite], task) for task in tasks)
            for campaign, task, result in self._run(jobs, is_parallel=is_parallel):
                finding = self._add_failure(campaign.suite.name, task, result) if result.is_failure else None
                if finding is not None and campaign.first_failure_s is None:
                    campaign.first_failure_s = time.monotonic() - self._started_s
                is_accepted = finding is not None and finding.accepted is not None
                campaign.add(
                    replace(result, valid="valid", signature="", checks={}) if is_accepted else result
                )

    def _add_failure(self, suite: str, task: Task, result: Result) -> Finding | None:
        """Count a failing run toward the known failure with its signature, or save it as a new one at once."""
        known = [recheck for recheck in self._rechecks if recheck.finding.suite == suite]
        for recheck in sorted(known, key=lambda one: one.finding.state not in FAILING):
            if recheck.failure.signature_in(result) == result.signature:
                was_failing = recheck.finding.state in FAILING
                recheck.seen(result, result.signature)
                if was_failing:
                    self._keep_run(recheck.finding, result)
                else:
                    self._on_reproduction(recheck, task, result)
                return recheck.finding
        new = [finding for finding in self._night.findings if finding.state == "new"]
        finding = next((one for one in new if (one.suite, one.signature) == (suite, result.signature)), None)
        if finding is not None:  # the corpus could not be written
            finding.count += 1
        elif len(new) < NEW_MAX:
            finding = self._save_new(suite, task, result)
        self._keep_run(finding, result)
        return finding

    def _save_new(self, suite: str, task: Task, result: Result) -> Finding:
        night = self._night
        finding = Finding(
            suite, f"{suite} seed {result.seed}", result.signature, "new", night.day, 1, result.evidence,
            result.run_dir, seconds=result.wall_seconds, command=result.command, is_crash=result.valid != "invalid",
        )  # fmt: skip
        failure = FailureRecord(
            suite=suite, signature=result.signature, since=night.day, found_by=splitbrain.__version__,
            commit=night.commit, server_version=result.server_version, version=corpus.VERSION,
            programs=result.programs,
        )  # fmt: skip
        with self._writing():
            finding.saved = corpus.save(
                self._settings.failures, failure, *_reproduction(self._suites[suite], task, result)
            )
            finding.name = finding.saved.name
            recheck = self._track(finding)
            self._unshrunk += [recheck] * (task.config.cluster_kind.has_virtual_time)
        night.findings.append(finding)
        self._log(f"new failure: {describe(finding.signature)}; saved as {finding.name}")
        self._checkpoint(at_once=True)
        return finding

    def _keep_run(self, finding: Finding | None, result: Result) -> None:
        if result.run_dir is None:
            return
        if finding is None or finding.count > RUNS_KEPT:
            store.discard(Path(result.run_dir))
        else:
            finding.run_dir = finding.run_dir or result.run_dir

    def _try_on_real_cluster(self) -> None:
        """Try the virtual failures in turn. This precedes shrinking, which leaves a plan that needs exact timing."""
        tries: dict[Recheck, list[Result]] = {
            one: []
            for one in self._rechecks
            if one.finding.state in FAILING and one.saved.plan.config.cluster_kind.is_traced
        }
        untried = [one for one in tries if not one.failure.real_cluster]
        for recheck in untried * real_cluster.TRIES_MAX:
            results = tries[recheck]
            until_s = self._time_at(REAL_TRIES_END if results else 1.0)
            if time.monotonic() >= until_s or real_cluster.is_settled(recheck.failure, results):
                continue
            task = real_cluster.task_of(recheck.saved, recheck.finding.run_dir)
            results += [result for _, _, result in self._run([(recheck, task)], is_parallel=False)]
        for recheck, results in tries.items():
            recheck.add_real_tries(results)
            self._log(f"saved failure {recheck.saved.name}: {recheck.finding.real_cluster}")

    # -- shrinking and explaining ---------------------------------------------------------------------------------

    def _shrink(self, until_s: float) -> None:
        for place, recheck in enumerate(self._unshrunk):
            left_s = (until_s - time.monotonic()) / (len(self._unshrunk) - place)
            left_s = max(left_s, SHRINK_S_MIN) if place < SHRUNK_LATE_MAX else left_s
            saved, finding = recheck.saved, recheck.finding
            reduction = (
                subject_of(saved.plan.config).shrink(saved.plan, min(left_s, SHRINK_S_MAX))
                if left_s > 0
                else None
            )
            if reduction is None:
                continue
            finding.story = reduction.story
            with self._writing():
                finding.saved = corpus.update(saved, reduction.plan, reduction.story)
            self._log(
                f"saved failure {finding.name}: shrunk from {_size(saved.plan)} to {_size(reduction.plan)}"
            )
            self._checkpoint(at_once=True)
            if reduction.is_interrupted:
                raise KeyboardInterrupt

    def _explain(self) -> None:
        """Give each deterministic failure a run directory and a timeline, from today's code."""
        failing = [
            one
            for one in self._rechecks
            if one.finding.state in FAILING and one.saved.plan.config.repeatability == "exact"
        ]
        jobs = ((recheck, trials.task_of(recheck.saved.plan)) for recheck in failing)
        for recheck, task, result in self._run(jobs, is_parallel=True, keep=True) if failing else ():
            finding = recheck.finding
            finding.run_dir = result.run_dir or finding.run_dir
            if not result.is_failure:
                why = f": {result.reason}" if result.reason else ""
                self._night.trouble(
                    f"failure {finding.name}: it did not reproduce, so the run is nondeterministic{why}"
                )
            elif result.run_dir is None:
                self._night.trouble(f"failure {finding.name}: {result.evidence[-1]}")
            elif not finding.story:
                finding.story = subject_of(task.config).timeline(recheck.saved.plan)

    # -- running and saving ---------------------------------------------------------------------------------------

    def _run(
        self, jobs: Iterable[tuple[Owner, Task]], *, is_parallel: bool, keep: bool = False
    ) -> Iterator[tuple[Owner, Task, Result]]:
        """Run tasks on workers; yield each result with its owner and task.

        Real clusters get the machine for themselves, and their failing runs are always stored: they cannot be repeated.
        """
        in_flight: dict[str, tuple[Owner, Task]] = {}

        def tasks() -> Iterator[Task]:
            for label, (owner, task) in zip(map(str, itertools.count()), jobs, strict=False):
                in_flight[label] = owner, task
                yield replace(task, suite=label, keep=keep or task.config.repeatability != "exact")

        if self._night.has_disagreement:
            return
        workers = pool.local_workers(self._jobs) if is_parallel else pool.local_workers(1, queued=0)
        with contextlib.closing(run_tasks(tasks(), workers, idle=self._checkpoint)) as results:
            for result in results:
                if result.signature == DISAGREEMENT:
                    self._night.has_disagreement = True
                    self._night.trouble(result.evidence[0])
                yield *in_flight.pop(result.suite), result
                self._checkpoint()

    def _time_at(self, share: float) -> float:
        return self._started_s + share * self._settings.budget_s

    def _checkpoint(self, *, at_once: bool = False) -> None:
        """Write the evidence and the reports now and then, so that a night that is killed leaves what it found."""
        night = self._night
        night.seconds = time.monotonic() - self._started_s
        if at_once or night.seconds - self._saved_s >= SAVE_EVERY_S:
            self._saved_s = night.seconds
            self._write_evidence()
            self._save(night)
        if night.seconds - self._logged_s >= max(PROGRESS_EVERY_S, self._settings.budget_s * PROGRESS_SHARE):
            self._logged_s = night.seconds
            runs = sum(campaign.tally.seeds for campaign in night.campaigns)
            rechecks = f"{counted(self._recheck_runs, 'run')} of saved failures and " * bool(
                self._recheck_runs
            )
            self._log(f"{rechecks}{counted(runs, 'new seed')} tested in {night.seconds:.0f} s")

    def _write_evidence(self) -> None:
        for recheck in self._rechecks:
            if recheck.failure != recheck.written:
                with self._writing():
                    recheck.written = corpus.mark(recheck.saved, recheck.failure).failure

    @contextlib.contextmanager
    def _writing(self) -> Iterator[None]:
        """If the corpus cannot be written, the night goes on and reports it."""
        try:
            yield
        except SetupError as error:
            self._night.trouble(str(error))


def _is_parallel(config: Config) -> bool:
    return config.repeatability != "statistical"


def _by_kind(rechecks: Sequence[Recheck]) -> list[list[Recheck]]:
    """Return the simulated failures and then those on real nodes, without an empty group."""
    groups = (
        [one for one in rechecks if _is_parallel(one.saved.plan.config) is kind] for kind in (True, False)
    )
    return [group for group in groups if group]


def _reproduction(suite: Suite, task: Task, result: Result) -> tuple[Plan, str]:
    """Return the plan to save for a failing run. A run on real nodes is not shrunk; its story is the counterexample."""
    plan = suite.applied_to(subject_of(task.config).draw(task))
    if result.run_dir is not None:
        plan = trials.reproduction_of(plan, Path(result.run_dir))
    return plan, "" if plan.config.cluster_kind.is_simulated else "".join(
        f"{line}\n" for line in result.evidence
    )


def _size(plan: Plan) -> str:
    return f"{counted(len(plan.ops) + len(plan.final), 'operation')} and {counted(len(plan.faults), 'fault')}"
