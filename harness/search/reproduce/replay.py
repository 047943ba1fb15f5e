"""The tries of `splitbrain replay`: which run comes next, which runs are kept, and the verdict.

A try is one run that looks for the failure, and a miss is a try that does not show it. What follows a miss depends on
`Config.repeatability`:

    statistical   Real time. The same plan is tried until the failure shows.
    checked       The virtual cluster (real servers on simulated time). The same plan would pass again, so each later
                  try has another seed and slightly shifted times. Any change of a server shifts its timing, so the
                  verdict is valid only after `TRIES_REAL` tries.
    exact         The simulator. A stored run has one try.

A stored run with a cut (`harness.search.shrink.cut`) is replayed with that. After a first miss, its whole plan has one
try.

A failure from the regression corpus is next tried with its other plans, and then with trials, which vary the seed and
the times (`harness.search.reproduce.trials`). If it has an exact form, that has a `Replay` of its own (`forms_of`).

Unlike a nightly run, a replay adds no evidence to the corpus.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from splitbrain.checkers.verdict.unknown import STARVED
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.paths import with_absolute_paths
from splitbrain.harness.definition.config.validation import require_runnable
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SplitbrainError, Valid
from splitbrain.harness.run.checks.migrations import signature_of
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.search.reproduce import corpus, exact_form, failpoints, trials
from splitbrain.harness.search.reproduce.corpus import FailureRecord, Saved
from splitbrain.harness.search.reproduce.forms import FormName
from splitbrain.harness.search.reproduce.trials import Outcome
from splitbrain.harness.search.shrink import cut
from splitbrain.harness.search.subjects import run_task, single_run
from splitbrain.harness.search.subjects.base import CRASH_SIGNATURE, Result, Task
from splitbrain.harness.search.subjects.cluster import summarize
from splitbrain.harness.search.subjects.starved_runs import StarvedRuns, replacements
from splitbrain.harness.seeds import Streams, below
from splitbrain.harness.store import files, links, store
from splitbrain.harness.store.performed import performed
from splitbrain.harness.store.results import read_results

#: The default numbers of tries. With 99 % probability, 44 show a bug that fails 10 % of runs, and 228 one of 2 %.
TRIES_REAL, TRIES_SIMULATED = 44, 228
UNKNOWN_IN_A_ROW_MAX = 5  # on real nodes, unless the number of tries is given


class Replay:
    """The replay of a run directory, a saved failure or a plan file.

    Args:
        cluster: another kind of cluster on which to look for the same failure.
        until_s: the time at which to stop.
        system_options: options to set in addition to the plan's, or in their place.
        image: an image or an archive in place of the plan's.
        debugged_node: the node to debug at `until_s`.
        is_exact_form: replay the exact form of a saved failure.
        saved: the failure in the folder `source`, if the caller has read it already.
        hosts: the nodes of an external cluster, in place of the plan's.

    Attributes:
        is_moved: it runs on another kind of cluster than the source did.
        is_run: the source is a run directory.
        form: that of a saved failure which the first try runs.
        cut: the cut of that run, if the replay uses it.
        saved: the failure to look for; with None any failure counts.
        tries_max: the requested number of tries, or else the default for this source; plus those that replace starved
            ones.
        starved: the tries that the machine has starved.
        tries: how many tries were made.
        reproduced: how many of them showed the failure.
        notes: remarks for the user.
        clean: how many of them are evidence against the failure (`trials.is_clean`).
        is_interrupted: the user or `--until` has stopped the last try.

    Raises:
        SplitbrainError: the source cannot be read, or its plan cannot run here.
    """

    def __init__(  # noqa: PLR0913 - the options of the command
        self,
        source: Path,
        tries: int | None = None,
        cluster: str | None = None,
        until_s: float | None = None,
        system_options: Mapping[str, Any] | None = None,
        image: str | None = None,
        debugged_node: str | None = None,
        *,
        is_exact_form: bool = False,
        saved: Saved | None = None,
        hosts: Sequence[str] = (),
    ) -> None:
        self.is_run = source.is_dir() and not (source / files.FAILURE).exists()
        if self.is_run:
            plan, self.saved = _read_run(source, cluster)
        else:
            plan, self.saved = _read_plan(source, saved)

        self.form = FormName.BEST
        if self.saved is not None and source.is_dir() and not self.is_run:
            best = next(form for form in self.saved.ranked_forms if form.name is not FormName.EXACT)
            self.form, plan = best.name, trials.for_replay(best.plan or plan)

        # Apply the user's changes to the first plan, and to those that later tries may take.
        plan = _with_options(_on_hosts(plan, hosts), system_options, image)
        if self.saved is not None:
            exact = self.saved.plan_of(FormName.EXACT)
            self.saved = self.saved.with_plans(
                lambda other: _with_options(_on_hosts(other, hosts), system_options, image)
            )
            if is_exact_form and exact is not None:
                config_of = exact_form.config_of if cluster is None else exact_form.requested_config_of
                plan = _with_options(exact, system_options, config_of(plan.config).image)
                self.saved, self.form = self.saved.with_plan(FormName.EXACT, plan), FormName.EXACT
        self._group = "exact" if is_exact_form else "saved"
        self._unfired: list[str] | None = None
        self.notes: list[str] = []

        self.is_moved = cluster not in (None, plan.config.cluster)
        if cluster is not None and self.is_moved:
            plan = trials.moved(plan, cluster)
        _require_debuggable(plan, until_s, debugged_node)
        self._whole_plan = single_run.validate_plan(
            replace(plan, until_s=until_s, debugged_node=debugged_node)
        )
        self.plan = self._whole_plan
        self.cut = cut.recorded_in(source) if self.is_run and until_s is None else None
        if self.cut is not None:
            self.plan = cut.at(self.plan, self.cut.end_ms)
            self.notes.append(
                f"the plan was shortened to {self.cut.end_ms / 1000:.1f} s; for all of it, replay {source / files.PLAN}"
            )
        self._next_plan = self.plan

        # Decide whether a miss is followed by the same plan, or by another.
        self._is_deterministic = plan.config.repeatability == "exact"
        is_from_corpus = source.is_dir() and not self.is_run and not self.is_moved
        if self._is_deterministic:  # the same plan would miss again
            self._varies_plans = True
        elif is_from_corpus:
            # On real time, a requested number of tries measures how often one plan fails.
            self._varies_plans = plan.config.cluster_kind.is_traced or tries is None
        else:
            self._varies_plans = False

        self._stops_early = tries is None  # a requested number of tries is always made in full
        is_exact_rerun = self.is_run and self._is_deterministic and not system_options
        if tries:
            self.tries_max = tries
        elif self.saved is None or is_exact_rerun or until_s is not None:  # there is nothing to search for
            self.tries_max = 1
        elif self._is_deterministic:
            self.tries_max = TRIES_SIMULATED
        else:
            self.tries_max = TRIES_REAL

        self.tries = self.reproduced = self.clean = self._unknown_in_a_row = 0
        self.starved = StarvedRuns()
        self._tries_wanted = self.tries_max
        self._shown: tuple[Outcome, Execution] | None = None
        self._has_failed_first = self._was_stopped_by_user = self.is_interrupted = False

    def run(
        self,
        execute: Callable[[Plan], Execution],
        reruns: Callable[[Iterable[Plan]], Iterator[tuple[int, Execution]]] | None = None,
    ) -> Iterator[Result]:
        """Make the tries and yield their results. `execute` runs a plan in a new run directory.

        On real time, `reruns` makes the tries after the first, several at a time.
        """
        while self._wants_try(self.tries + 1):
            if reruns is not None and self.tries:
                yield from self._side_by_side(reruns)
                continue  # the last ones may have been starved
            self.tries += 1
            yield self._counted(*self._try(execute))

    def _wants_try(self, number: int) -> bool:
        is_hopeless = self._unknown_in_a_row >= UNKNOWN_IN_A_ROW_MAX and not self._is_deterministic
        is_decided = self._stops_early and (self.reproduced or is_hopeless)
        return number <= self.tries_max and not (self.is_interrupted or is_decided)

    def _counted(self, result: Result, outcome: Outcome) -> Result:
        self.clean += outcome is Outcome.PASSED
        self.reproduced += outcome is Outcome.REPRODUCED
        self._has_failed_first |= self.reproduced == self.tries
        has_no_verdict = outcome in (Outcome.STARVED, Outcome.UNDECIDED, Outcome.UNCONFIRMED)
        self._unknown_in_a_row = self._unknown_in_a_row + 1 if has_no_verdict else 0
        if outcome is Outcome.STARVED:
            self.starved.add(result, f"try {self.tries}")
            self.tries_max = self._tries_wanted + replacements(len(self.starved.runs), self._tries_wanted)
        return result

    def _side_by_side(
        self, reruns: Callable[[Iterable[Plan]], Iterator[tuple[int, Execution]]]
    ) -> Iterator[Result]:
        """Make the remaining tries. Those that have begun when one shows the failure count too."""
        started: list[Plan] = []

        def next_plans() -> Iterator[Plan]:
            for number in itertools.takewhile(self._wants_try, itertools.count(self.tries + 1)):
                task = self._later_task(number)
                started.append(self.plan if task is None else task.draw())
                yield started[-1]

        try:
            for position, execution in reruns(next_plans()):
                self.tries += 1
                yield self._counted(*self._judge_and_keep(started[position], execution))
        except KeyboardInterrupt:
            self.is_interrupted = self._was_stopped_by_user = True

    def _try(self, execute: Callable[[Plan], Execution]) -> tuple[Result, Outcome]:
        """Make try number `self.tries`, which the caller has already counted."""
        plan = self._next_plan
        if (task := self._later_task(self.tries)) is not None:
            if self._is_deterministic and self._shown is not None:
                # Most of them pass, so run without storing. Only a failure that outranks `shown` is run again below.
                result = run_task(replace(task, keep=False))
                outcome = self._judge(task.plan, result)
                if outcome <= max(self._shown[0], Outcome.UNDECIDED):
                    return result, outcome
            plan = task.draw()
        result, outcome = self._judge_and_keep(plan, execute(plan))
        # After a miss on the virtual cluster, change the seed and the times.
        if plan.config.repeatability == "checked" and outcome is not Outcome.REPRODUCED:
            if self.tries == 1 and self.tries_max > 1 and (unfired := failpoints.unfired(plan, result)):
                self._unfired = unfired
                self.notes.append(
                    f"the failpoint at {unfired[0]} no longer fires; later tries aimed at nearby calls"
                )
            rng = Streams(self.plan.seed).stream(f"replay/{self.tries}")
            seed = below(rng, trials.SEED_MAX)
            self._next_plan = trials.varied(self.plan, seed, self.tries, rng, unfired=self._unfired).draw()
            # A change of the server may have delayed the failure.
            if self.tries == 1 and self.cut is not None:
                self._next_plan = self._whole_plan
        return result, outcome

    def _later_task(self, number: int) -> Task | None:
        """Return the task of a try that follows a miss, if the plans vary.

        Each of the other saved plans runs as it is, and then trials of each kind take turns.
        """
        has_missed = self.reproduced < number - 1
        if self.saved is None or not (self._varies_plans and has_missed):
            return None
        kinds = [kind for kind in trials.kinds_of(self.saved, self._unfired) if kind.group == self._group]
        saved_plans = [kind.plan for kind in kinds if kind.plan is not None]
        if number <= len(saved_plans):
            return trials.task_of(saved_plans[number - 1])
        rotation = [kind for kind in kinds for _ in range(int(kind.weight))]
        turn, position = divmod(number - len(saved_plans) - 1, len(rotation))
        return rotation[position].trial(self.saved, number, turn + position)

    def _judge_and_keep(self, plan: Plan, execution: Execution) -> tuple[Result, Outcome]:
        result = summarize(execution)
        self.is_interrupted = execution.results.interrupted
        self._was_stopped_by_user = execution.was_stopped_by_user
        outcome = self._judge(plan, result)
        self._keep(outcome, execution)
        return result, outcome

    def _judge(self, plan: Plan | None, result: Result) -> Outcome:
        """Judge a try. A pass that could not have shown an open failure is no evidence against it."""
        failure = self.saved.failure if self.saved else None
        outcome = trials.outcome_of(result, failure)
        if outcome is not Outcome.PASSED or plan is None or failure is None or failure.state == "fixed":
            return outcome
        if not (why := trials.why_harmless(plan, result)):
            return outcome
        if (note := f"a try does not count if {why}") not in self.notes:
            self.notes.append(note)
        return Outcome.UNDECIDED

    def _keep(self, rank: Outcome, execution: Execution) -> None:
        """Let `shown` be the more relevant of this run and the previous `shown`; delete the other if it may go."""
        if self._shown is None:
            self._shown = rank, execution
            return
        shown_rank, _ = self._shown
        # A pass must not hide a run without a verdict. Of two equally relevant runs, the later is shown.
        if (rank, execution.results.valid is not True) >= (shown_rank, self.shown.results.valid is not True):
            other_rank, other = self._shown
            self._shown = rank, execution
        else:
            other_rank, other = rank, execution
        if other_rank in (Outcome.PASSED, Outcome.UNDECIDED):
            store.discard(other.run_dir)
            store.link_newest(other.run_dir.parent, self.shown.run_dir.name)

    @property
    def shown(self) -> Execution:
        """The most relevant run."""
        assert self._shown is not None, "there was at least one try"
        return self._shown[1]

    @property
    def valid(self) -> Valid:
        """The verdict of the replay, which is that of `shown` with these exceptions.

        Too few tries on the virtual cluster make a pass unknown, and so do too many that could not have shown the
        failure, or were starved. A shrunk plan from the corpus is often too small for every check to reach a verdict,
        so it is valid if the check that had failed passes in most tries, and no try shows any failure.
        """
        verdict = self.shown.results.verdict
        if self._needs_more_tries and verdict != "invalid":
            return "unknown"
        if verdict == "valid" and not self._is_clean:
            return "unknown"
        may_be_small = self.saved is not None and (
            not self.is_run or self.shown.results.code == "nothing-to-check"
        )
        return "valid" if verdict == "unknown" and may_be_small and self._is_clean else verdict

    @property
    def _has_failed(self) -> bool:
        return self._shown is not None and self._shown[0] > Outcome.UNDECIDED

    @property
    def _is_clean(self) -> bool:
        if self._has_failed or self.is_interrupted or self._starvation_gap:
            return False
        return 2 * self.clean > self._unstarved_tries

    @property
    def _unstarved_tries(self) -> int:
        return self.tries - len(self.starved.runs)

    @property
    def _starvation_gap(self) -> str:
        return self.starved.gap(self._unstarved_tries)

    @property
    def code(self) -> str:
        """Why the replay is unknown (`checkers.verdict.unknown`); "" if it has another verdict."""
        if self.valid != "unknown":
            return ""
        if self._starvation_gap and not (self.is_interrupted or self._has_failed):
            return STARVED
        return (
            self.shown.results.code or "too-few-tries"
        )  # if that run has a verdict, only more tries are missing

    def starvation_notes(self) -> list[str]:
        """Name the starved tries, and say so if they rule out a pass."""
        gap = self._starvation_gap if self.valid == "unknown" else ""
        return [*self.starved.notes(), f"note: {gap}"] if gap else self.starved.notes()

    @property
    def _needs_more_tries(self) -> bool:
        return (
            self.saved is not None and self.plan.config.repeatability == "checked" and self.tries < TRIES_REAL
        )

    def outcome(self, *, is_identical: bool) -> str:
        """Name the result, given whether the first try had the events of the original."""
        if not self.reproduced:
            return "interrupted" if self._was_stopped_by_user else "not reproduced"
        return "identical" if is_identical and self._has_failed_first else "found again"

    @property
    def conclusion(self) -> str:
        """The count of reproductions in words, or of failures if the source had none."""
        tries, others = counted(self.tries, "try", "tries"), self.tries - self.clean - self.reproduced
        if self.saved is None:
            return f"{self.reproduced} of {tries} failed" + (f"; {others} had no verdict" if others else "")
        if self.reproduced:
            return f"the failure was reproduced in {self.reproduced} of {tries}"
        if self.is_interrupted:
            return f"interrupted in try {self.tries} of {self.tries_max}, before any had shown the failure"
        remark = f"; {others} of them had no verdict, or failed in a different way" if others else ""
        if self._needs_more_tries and self.valid == "unknown":
            remark += (
                f"; the verdict is unknown: any change shifts the timing, so a pass takes {TRIES_REAL} tries"
            )
        return f"the failure was not reproduced in {tries}{remark}"


def forms_of(
    source: Path,
    tries: int | None,
    cluster: str | None,
    until_s: float | None,
    saved: Saved | None = None,
    **options: Any,
) -> tuple[list[Replay], list[str]]:
    """Return the replays of a source, its exact form first, and a note for a form that cannot run here.

    The arguments are those of `Replay`. `tries`, `cluster` and `until_s` each select one form.
    """
    if saved is None and (source / files.EXACT).exists():
        saved = corpus.read(source)
    replay = partial(Replay, source, tries, cluster, until_s, saved=saved, **options)
    if saved is None or (exact := saved.plan_of(FormName.EXACT)) is None:
        return [replay()], []
    if (tries, cluster, until_s) != (None, None, None):
        return [replay(is_exact_form=cluster == exact.config.cluster if cluster else until_s is not None)], []
    replays: list[Replay] = []
    notes: list[str] = []
    for form in ("real", "exact"):  # checking the real form builds the image that both use
        try:
            replays.insert(0, replay(is_exact_form=form == "exact"))
        except SplitbrainError as error:
            if notes:
                raise
            notes.append(f"it was not replayed on {'virtual' if form == 'exact' else 'real'} time: {error}")
    return replays, notes


def _on_hosts(plan: Plan, hosts: Sequence[str]) -> Plan:
    """Move an external plan to other addresses. Its own addresses keep their nodes, in whatever order they come."""
    named, stored = set(hosts), set(plan.config.hosts)
    if not plan.config.cluster_kind.is_external or named <= stored or named >= stored:
        return plan
    if len(hosts) != len(plan.nodes):
        raise ConfigError(
            f"--node names {', '.join(hosts)}, but the plan has {counted(len(plan.nodes), 'node')}; give one address "
            f"for each of {', '.join(plan.nodes)}"
        )
    return replace(plan, config=replace(plan.config, hosts=tuple(hosts)))


def _with_options(plan: Plan, options: Mapping[str, Any] | None, image: str | None) -> Plan:
    if image is not None:
        if not plan.config.has_containers:
            raise ConfigError("--image replaces the image of a run, but this one has none; remove --image")
        config = with_absolute_paths(replace(plan.config, image=image))
        require_runnable(config)
        plan = replace(plan, config=replace(plan.config, image=config.image))
    if not options:
        return plan
    if not plan.config.subject_kind.has_system:
        raise ConfigError(
            f"a {plan.config.subject_kind.name} starts its own nodes, and has no system options; remove --system-option"
        )
    return replace(
        plan, config=replace(plan.config, system_options={**plan.config.system_options, **options})
    )


def _read_plan(source: Path, saved: Saved | None) -> tuple[Plan, Saved | None]:
    """Read a plan file or a saved failure's folder; return the plan, and the failure to look for if there is one."""
    folder = source if source.is_dir() else source.parent
    if not (folder / files.FAILURE).exists():
        return plans.read(source, allow_code=True), None
    saved = saved or corpus.read(folder)
    plan = saved.plan if source.is_dir() else plans.read(source, allow_code=True)
    if not source.is_dir() and plan.config.repeatability == "exact":  # that very plan was asked for
        return plan, None
    return trials.for_replay(plan), saved


def _require_debuggable(plan: Plan, until_s: float | None, debugged_node: str | None) -> None:
    if until_s is not None and not plan.config.cluster_kind.is_traced:
        remedy = "remove --until"
        if availability.available("virtual"):
            remedy += ", or first reproduce the run with --cluster virtual"
        raise ConfigError(
            f"--until needs a virtual cluster, and this run is on cluster {plan.config.cluster!r}; {remedy}"
        )
    if debugged_node not in (None, *plan.nodes):
        raise ConfigError(
            f"debug is {debugged_node!r}, which is no node; give one of {', '.join(plan.nodes)}"
        )


def _read_run(run_dir: Path, cluster: str | None) -> tuple[Plan, Saved | None]:
    """Read a run directory; return the plan that repeats it, and its failure (if any) as a `Saved`."""
    links.require_contained(run_dir)
    plan = plans.read(run_dir / files.PLAN, allow_code=True)
    # Another kind of cluster gets the plan as it was really carried out (`performed`).
    is_same_cluster = cluster in (None, plan.config.cluster)
    plan = trials.reproduction_of(plan, run_dir) if is_same_cluster else performed(plan, run_dir)
    with contextlib.suppress(ConfigError):  # a run that was killed has no results
        signature = signature_of(run_dir)
        results = read_results(run_dir)
        if signature.startswith(CRASH_SIGNATURE) or results.valid is False:
            failure = FailureRecord(
                suite="", signature=signature, since="", found_by="", version=corpus.VERSION,
                server_version=results.facts.server_version,
            )  # fmt: skip
            return plan, Saved(run_dir, failure, plan)
    return plan, None
