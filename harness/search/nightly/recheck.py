"""The recheck of one saved failure during a nightly run: which run comes next, and what the results mean.

The failure's saved plans run first. Then come trials, which are reruns with varied timing (`harness.search.reproduce`),
until the failure shows or enough of each kind (`quotas`) are clean: the check that had failed passes. Once it has
shown, further trials measure its rate. Whether it is fixed is decided only at the end of the nightly run, because a
newly drawn seed may still show it.

A run *shows* the failure (a *sighting*) if it fails with the same signature, the short text that says how a run failed.
The *evidence* is the counts of the failure's trials over all nightly runs. `Recheck.failure` is the stored record,
whose state is "open" or "fixed"; `Recheck.finding` has the state in this nightly run, which is in `FAILING` after a
sighting.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.checks.progress.load import Load
from splitbrain.harness.search.nightly import quotas
from splitbrain.harness.search.nightly.findings import FAILING, Finding, Uncovered
from splitbrain.harness.search.reproduce import failpoints, slow_motion, trials
from splitbrain.harness.search.reproduce.corpus import VERSION, FailureRecord, Saved
from splitbrain.harness.search.reproduce.evidence import MEASURE_S, MEASURED_TIMES, Evidence
from splitbrain.harness.search.reproduce.forms import FormName, FormState, Move, Step, next_step
from splitbrain.harness.search.reproduce.trials import Kind, Outcome
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.subjects.environment import environment_of
from splitbrain.harness.store.check_kinds import check_kind

# The keys of these are `Config.repeatability`.
#: A kind of trial is given up after this many in a row that neither show the failure nor are clean.
USELESS_MAX = {"exact": 40, "checked": 10, "statistical": 4}
#: On real time a good plan can pass by chance, so another replaces it only after so many passes.
REAL_MISSES_MAX = 3


class Recheck:
    """One nightly run's work on one failure. It updates the finding in memory; `night` writes that to the corpus.

    Args:
        suite_kinds: the kinds of trial that run new seeds of its suite.
        code: the digest of the code under test. Trials that passed on other code no longer count.

    Attributes:
        finding: the failure's state so far.
        other_failures: the first of its runs with each other bug that is not accepted. That becomes a separate
            finding, unless the rechecked failure fails the nightly run anyway.
        written: the record as it is on disk.
        misses: how often `plan.json` has passed in this nightly run.
        seeds_failed: how many of the suite's fresh seeds have shown it.
        postponed: the steps that have had their time in this nightly run.
        has_new_options: the suite configures its system differently than the saved plan did.
    """

    def __init__(self, finding: Finding, suite_kinds: Sequence[Kind], code: str) -> None:
        self.finding = finding
        self.other_failures: dict[str, tuple[Task, Result]] = {}
        self.written = self.failure
        self.misses = self.seeds_failed = 0
        self.postponed: set[Step] = set()
        self.has_new_options = False
        self._system = self.failure.programs, self.failure.server_version
        self._suite_kinds, self._code = suite_kinds, code
        self._in_flight: Counter[str] = Counter()  # by kind: trials whose results have not arrived
        self._turns = Counter(
            {name: counts.clean + counts.trials for name, counts in self.failure.by_kind.items()}
        )
        self._useless_in_a_row: Counter[str] = Counter()
        self._unfired: list[str] | None = None  # see `trials.kinds_of`
        self._measured_s = 0.0  # spent on trials after the failure had shown
        if finding.state in FAILING:
            self.update_record(code=code, failing_code=code)
        elif self.failure.state == "open" and self.failure.code != code:
            if clean := self.failure.evidence.clean:
                finding.notes.append(
                    f"the code has changed, so its earlier passing reruns ({clean}) no longer count"
                )
            finding.saved = self.saved._replace(failure=replace(self.failure.reopened(), code=code))
        # Without a list of other signatures, the search that left the plan as it was may have followed another bug.
        if self.failure.other_signatures is None and self.saved.plan == self.saved.plan_of(FormName.ORIGINAL):
            self.set_state(FormName.BEST, FormState.UNSHRUNK)
        self._plan_trials()

    @property
    def saved(self) -> Saved:
        """The failure with its plans."""
        assert self.finding.saved is not None, "only saved failures are rechecked"
        return self.finding.saved

    @property
    def failure(self) -> FailureRecord:
        """The current record, written or not."""
        return self.saved.failure

    def update_record(self, **fields: object) -> None:
        self.finding.saved = self.saved._replace(failure=replace(self.failure, **fields))

    def set_state(self, name: FormName, state: FormState) -> None:
        self.finding.saved = self.saved.with_state(name, state)

    def record_move(self, name: FormName, move: Move) -> None:
        """Record the tries on another kind of cluster. Without a conclusion, a later nightly run tries again."""
        self.finding.moves[name] = move.description
        if move.state is not FormState.UNTRIED:
            self.set_state(name, move.state)
            self.update_record(
                **{"exact_form" if name is FormName.EXACT else "real_cluster": move.description}
            )

    def next_step(self) -> Step | None:
        """Return the work that is due, if the failure has shown in this nightly run."""
        if self.finding.state not in FAILING:
            return None
        return next_step(self.saved.forms, self.postponed, is_measured=self._is_measured())

    @property
    def is_unfinished(self) -> bool:
        """Whether it has shown in this nightly run, and its best plan is not yet both shrunk and measured."""
        return self.finding.state in FAILING and not (self.saved.is_shrunk and self._is_measured())

    def plans_to_run(self) -> list[tuple[Kind, Plan]]:
        """Return the saved plans that run as they are before any trial, the cheapest first."""
        runs: list[tuple[Kind, Plan]] = []
        for kind in self.finding.all_kinds:
            if kind.plan is None:
                continue
            # Each `confirm` with a small budget would spend all of it on a long plan.
            has_passed = kind.runs_only_once and self.finding.passed(kind) > 0
            if not (has_passed and self.saved.confirmation and self.failure.state == "open"):
                runs.append((kind, kind.plan))
        return runs

    def form_to_replace(self, task: Task) -> FormName | None:
        """Return the form that should take the plan of this nightly run's first sighting, if any."""
        saved = self.saved
        known = {
            form.name for form in saved.forms if form.plan and task.plan == trials.task_of(form.plan).plan
        }
        is_parallel = trials.is_parallel(task.config)
        if is_parallel and not trials.is_parallel(saved.plan.config):
            return None if known or saved.confirmation else FormName.EXACT
        if saved.confirmation:  # it only adds files
            return None if known else FormName.RECURRENCE
        has_missed = FormName.BEST not in known and (is_parallel or self.misses >= REAL_MISSES_MAX)
        return FormName.BEST if has_missed or not saved.story else None

    def replace_plans(self, saved: Saved) -> None:
        """Continue with other plans, and forget the rates that were measured on those that they replace."""
        old = {kind.name: kind.plan for kind in self.finding.all_kinds}
        self.finding.saved, self._unfired = saved, None
        changed = {kind.name for kind in trials.kinds_of(saved) if kind.plan != old.get(kind.name)}
        self.update_record(
            by_kind={name: counts for name, counts in self.failure.by_kind.items() if name not in changed}
        )
        self._plan_trials()

    def _plan_trials(self) -> None:
        load_s = self.saved.needed_load_s
        short_kinds = filter(None, (trials.shortened(kind, load_s) for kind in self._suite_kinds))
        saved_kinds = trials.kinds_of(self.saved, self._unfired)
        slow_kinds = slow_motion.kinds_of(saved_kinds, self._suite_kinds, self.failure.check)
        self.finding.all_kinds = [*saved_kinds, *slow_kinds, *short_kinds, *self._suite_kinds]

    def next_kind(self, *, is_parallel: bool) -> Kind | None:
        """Return the kind of the trial that would add most to what is known; None if none would."""
        finding = self.finding
        if self.failure.state == "fixed":
            return None
        if finding.state in FAILING:
            kinds = self._measuring_kinds()
            if self.next_step() is not Step.MEASURE or kinds[0].is_parallel is not is_parallel:
                return None
            return min(
                kinds,
                key=lambda kind: (
                    (self.failure.of_kind(kind.name).trials + self._in_flight[kind.name] + 1) / kind.weight
                ),
            )
        needed = finding.quotas
        kinds = [kind for kind in self._usable_kinds() if needed[kind.name]]
        shares_left = {
            kind.name: (needed[kind.name] - finding.passed(kind) - self._in_flight[kind.name])
            / needed[kind.name]
            for kind in kinds
        }
        wanted = (kind for kind in kinds if kind.is_parallel is is_parallel and shares_left[kind.name] > 0)
        # The other seeds draw most values of the options anyway.
        return max(wanted, key=lambda kind: (not kind.is_option, shares_left[kind.name]), default=None)

    def _usable_kinds(self) -> list[Kind]:
        return [kind for kind in self.finding.kinds if kind.name not in self.finding.uncovered]

    def _measuring_kinds(self) -> list[Kind]:
        """Return the kinds of the cheapest group of saved plans."""
        kinds = [kind for kind in self._usable_kinds() if kind.group in ("saved", "exact")]
        return [kind for kind in kinds if kind.group == kinds[0].group]

    def _is_measured(self) -> bool:
        if not (kinds := self._measuring_kinds()):
            return True
        is_deterministic = kinds[0].is_deterministic
        return (
            quotas.measured(self.failure, kinds).reproduced >= MEASURED_TIMES[is_deterministic]
            or self._measured_s >= MEASURE_S[is_deterministic]
        )

    def next_trial(self, kind: Kind) -> Task:
        """Return a trial that has never been run."""
        task = kind.trial(self.saved, self.failure.next_trial, self._turns[kind.name])
        self.update_record(next_trial=self.failure.next_trial + 1)
        self.expect(kind)
        # A trial that only measures the rate is not stored, which saves its second run and its page.
        return replace(task, keep=self.finding.state not in FAILING)

    def expect(self, kind: Kind) -> None:
        """Count a trial whose result will be added."""
        self._in_flight[kind.name] += 1
        self._turns[kind.name] += 1

    def record_original(self, result: Result) -> None:
        """Record a failing run of `plan.json` or `exact.json` as the one with which replays are compared."""
        if result.provenance.events_sha256:
            environment = environment_of(self.saved.repeatable_plan.config) | result.provenance.environment
            self.update_record(
                events_sha256=result.provenance.events_sha256,
                programs=result.provenance.programs,
                environment=environment,
                sites_digest=failpoints.sites_digest(result),
            )

    def is_same_system(self, result: Result) -> bool:
        """Whether nothing suggests that a failing run has another system than the accepted failure had."""
        return not self.finding.is_accepted_by_folder or (
            not self.has_new_options
            and (result.provenance.programs, result.provenance.server_version) == self._system
        )

    def record_seeds(self, seeds: int, seconds: float) -> None:
        """Record how many fresh seeds its suite has run, in a nightly run that saw the failure."""
        if seeds := max(seeds, self.seeds_failed):
            before = self.failure.in_suite
            self.update_record(
                in_suite=Evidence(before.reproduced + self.seeds_failed, before.trials + seeds),
                trial_seconds=self.failure.trial_seconds | {"suite": round(seconds / seeds, 2)},
            )

    def add(self, kind: Kind, task: Task, result: Result, signature: str | None, *, is_trial: bool) -> bool:
        """Take the result of a saved plan or of a trial; return whether it shows this failure.

        `signature` comes from `Triage.signature_in`.
        """
        is_open = self.failure.state == "open"
        self._record_finished(kind, result, is_trial=is_trial)

        # On real time every run differs, so a saved plan counts as a trial too. A fixed failure gathers no evidence.
        counts_as_trial = is_trial or not kind.is_parallel
        evidence_kind = None  # the kind to whose counts this run adds
        if counts_as_trial and is_open:
            evidence_kind = kind
            has_failed_to_start = result.valid == "unknown" and not result.totals.ops
            if not has_failed_to_start:
                self.update_record(
                    trial_seconds=self.failure.trial_seconds | {kind.name: round(result.wall_seconds, 2)}
                )

        # Without an anomaly to compare, any failure of its saved plan is taken for this one.
        if not signature and not is_trial and self.failure.names_only_check and result.is_failure:
            signature = result.signature
        if signature:
            self._useless_in_a_row[kind.name] = 0
            self.record_sighting(result, signature, evidence_kind)
            return True

        self._record_miss(kind, task, result, evidence_kind, is_trial=is_trial)
        return False

    def _record_finished(self, kind: Kind, result: Result, *, is_trial: bool) -> None:
        """Record the time and the server's version of a run, whatever it showed."""
        finding = self.finding
        finding.seconds += result.wall_seconds
        if kind.group != "exact" and result.provenance.server_version:
            finding.server_version = result.provenance.server_version
        if is_trial:
            self._in_flight[kind.name] -= 1
            if finding.state in FAILING:  # the failure has shown already, so this trial measures its rate
                self._measured_s += result.wall_seconds

    def _record_miss(
        self, kind: Kind, task: Task, result: Result, evidence_kind: Kind | None, *, is_trial: bool
    ) -> None:
        """Record a run that did not show this failure. If it is clean, it adds to the counts of `evidence_kind`."""
        finding = self.finding
        is_open = self.failure.state == "open"
        outcome = trials.outcome_of(result, self.failure)
        if outcome is Outcome.STARVED:  # it stays missing, so another trial takes its place
            self._record_useless(kind, result.reason, is_excused=False)
            return
        if kind.name == trials.BEST:
            self.misses += 1
            if is_open and not is_trial:
                self._check_failpoints(result)

        # A pass is no evidence of a fix if the run was harmless. A failure that is fixed already needs none.
        has_passed = outcome is Outcome.PASSED
        why_harmless = trials.why_harmless(task.plan, result) if task.plan else ""
        if has_passed and (not why_harmless or self.failure.state == "fixed"):
            self._useless_in_a_row[kind.name] = 0
            if is_open and kind.runs_only_once and not finding.passed(kind):
                evidence_kind = kind  # so that `plans_to_run` can leave it out
            if evidence_kind is not None:
                self._count_for_other_kinds(kind, task.seed)
            self._record_clean(evidence_kind)
        elif result.is_failure:
            self._record_other_failure(kind, result)
        elif outcome is Outcome.UNCONFIRMED:
            self._restart_counts(kind, result.reason, self.failure.by_kind)
            self._record_useless(kind, result.reason, is_excused=False)
        else:
            why = why_harmless if has_passed else result.reason
            # A fix may leave a saved plan without a verdict, and so may a cut, but the suite must have one.
            self._record_useless(kind, why, is_excused=kind.group != "suite" or kind.is_short)

    def _check_failpoints(self, result: Result) -> None:
        """After `plan.json` has passed, aim its failpoints again if the server's sites are no longer the same."""
        plan, digest = self.saved.plan, self.failure.sites_digest
        if (
            not failpoints.named_sites(plan)
            or not result.figures[Load].load_s
            or digest == failpoints.sites_digest(result)
        ):
            return
        self._unfired = failpoints.unfired(plan, result)
        change = (
            f"its saved failpoint at {self._unfired[0]} no longer fires"
            if self._unfired
            else "the calls around its saved failpoints may have changed"
        )
        self.finding.notes.append(f"{change}; reruns aim at nearby calls, and how often it recurs is unknown")
        self._plan_trials()

    def may_be_same_bug(self, kind: Kind, result: Result) -> bool:
        """Timing can decide whether one bug is a stale read or a lost write, so a shrunk plan must show neither."""
        is_shrunk = kind.name.startswith((trials.BEST, trials.EXACT))
        return is_shrunk and check_kind(self.failure.check).has_model and self.failure.check in result.broken

    def _record_other_failure(self, kind: Kind, result: Result) -> None:
        why = f"the runs failed in a different way: {result.signature}"
        if self.may_be_same_bug(kind, result):
            self._restart_counts(kind, why, [kind.name])
        self._record_useless(kind, why, is_excused=True)

    def _restart_counts(self, kind: Kind, why: str, names: Iterable[str]) -> None:
        """After a run that may have shown this failure, give up its kind, and forget the passes of the named kinds."""
        if self.finding.state not in FAILING:
            counts = {name: replace(self.failure.of_kind(name), clean=0) for name in names}
            self.finding.uncovered[kind.name] = Uncovered(why)
            self.update_record(by_kind=self.failure.by_kind | counts)

    def _record_useless(self, kind: Kind, why: str, *, is_excused: bool) -> None:
        """Record a run that neither showed the failure nor was clean."""
        finding = self.finding
        if finding.state == "unclear":
            finding.why = finding.why or (why,)
        self._useless_in_a_row[kind.name] += 1
        useless_max = 1 if kind.group == "slow" else USELESS_MAX[kind.config.repeatability]
        if self._useless_in_a_row[kind.name] >= useless_max:
            finding.uncovered.setdefault(kind.name, Uncovered(why, is_excused))

    def _count_for_other_kinds(self, kind: Kind, seed: int) -> None:
        """Count a clean seed both for its kind of run, and for the values of the options that it has drawn."""
        names = [other.name for other in self._suite_kinds if other.includes(kind, seed)]
        counts = {name: self.failure.of_kind(name).after_clean() for name in names}
        self.update_record(by_kind=self.failure.by_kind | counts)

    def _record_clean(self, kind: Kind | None) -> None:
        """Record a run in which the check passed; with a kind, it counts as a trial.

        If the failure has shown in this nightly run, the bug is there, so the trial only lowers its measured rate.
        """
        finding, failure = self.finding, self.failure
        if finding.state == "unclear":
            finding.state = "passes" if failure.state == "fixed" else "not-reproduced"
            finding.why = ()
        if kind is not None:
            failure = failure.after_clean(kind.name)
            if finding.state in FAILING:
                failure = failure.after_sighting()
            finding.saved = self.saved._replace(failure=failure)

    def record_sighting(self, result: Result, signature: str, kind: Kind | None = None) -> None:
        """Record that a run shows this failure; with a kind, it counts as a trial."""
        finding, failure = self.finding, self.failure
        if failure.state == "fixed":  # those clean trials may have been made without the bug
            finding.state, finding.saved = "back", self.saved._replace(failure=failure.reopened())
        elif finding.state not in FAILING:
            finding.state = "known"
        # An edit, such as half a fix, has made the bug rarer or has hidden it from the saved plan.
        is_hidden = self._unfired is not None or (finding.state == "back" and self.misses)
        if failure.failing_code != self._code and (is_hidden or self.failure.evidence.contradicts_rate):
            self.update_record(
                by_kind={name: Evidence(clean=counts.clean) for name, counts in self.failure.by_kind.items()}
            )
        # The user accepts what the first report and the saved plan show, and not what joins them later.
        if finding.state == "new" or not (finding.count or finding.is_accepted_by_folder):
            finding.saved = self.saved.with_circumstances(result.circumstances_of(signature))
        if not finding.count:
            finding.why, finding.is_crash = result.evidence, result.valid != "invalid"
            self.update_record(last_seen=dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds"))
        finding.count += 1
        finding.signature = signature = failure.updated_signature(signature)
        self.update_record(signature=signature, version=VERSION, code=self._code, failing_code=self._code)
        if self.failure.check != failure.check:  # its signature named only a check, and another one
            self._plan_trials()
        finding.saved = self.saved._replace(failure=self.failure.after_sighting(kind.name if kind else None))

    def conclude(self, day: str) -> None:
        """Mark the failure as fixed on this day if the evidence is sufficient. Called at the end of the nightly run."""
        finding = self.finding
        has_quota = any(kind.weight for kind in finding.kinds)  # basic checks alone prove too little
        if finding.state == "not-reproduced" and has_quota and not any(map(finding.missing, finding.kinds)):
            finding.state = "fixed"
            self.update_record(state="fixed", fixed=day)
