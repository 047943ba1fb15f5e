"""Gives a saved failure the plan that `splitbrain shrink` has found, unless that fails less often.

A smaller plan can depend on a narrower timing. It would then need more tries in `replay`, and more trials in `confirm`.
So it first runs some trials (`harness.reproduce.trials`), and is compared with the saved plan:

    shrunk plan   saved plan    result
    5 of 5        not needed    replaced
    4 of 5        6 of 10       replaced
    2 of 5        6 of 10       more trials: replaced as soon as it reaches that rate, and else not
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.plan import Plan
from splitbrain.harness.record.circumstance import evident_difference
from splitbrain.harness.record.divergence import events_sha256
from splitbrain.harness.reproduce import corpus, failpoints, trials
from splitbrain.harness.reproduce.corpus import Saved
from splitbrain.harness.reproduce.evidence import Evidence
from splitbrain.harness.reproduce.forms import FormName, FormState
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.shrink import edits
from splitbrain.harness.subjects import subject_of
from splitbrain.harness.subjects.base import Reduction, Result
from splitbrain.harness.subjects.cluster import summarize, summarize_in_full
from splitbrain.harness.subjects.environment import environment_of
from splitbrain.harness.verdict.signature import Signature

TRIALS_MIN = 5  # of each plan whose rate is needed
#: Of the shrunk plan, by whether runs are deterministic: True for the simulator, False for real servers.
TRIALS_MAX = {True: 40, False: 10}


class Refusal(NamedTuple):
    """Why a failure keeps its plan."""

    reason: str


class Improvement(NamedTuple):
    """Whether the folder has got the shrunk plan, and why."""

    is_saved: bool
    reason: str


def admit(saved: Saved, result: Result, *, is_accepted: bool) -> Saved | Refusal:
    """Decide by the run of a shrunk plan whether a failure may take that plan; if so, return the failure to write.

    A search may drop a kill, and so follow a newer bug that needs none. A folder that is accepted must not cover that.
    """
    signature = saved.failure.signature_in(result)
    if signature is None:
        return Refusal("the shrunk run fails in another way")
    seen = result.circumstances_of(signature)
    if not is_accepted:
        return saved.with_circumstances(seen)
    if difference := evident_difference(saved.circumstances, seen, is_reproduced=True):
        return Refusal(f"the shrunk run has another bug than the accepted one: {difference}")
    return saved


def improve(
    saved: Saved, reduction: Reduction, execution: Execution, log: Callable[[str], None], *, is_accepted: bool
) -> Improvement:
    """Replace the best plan of a saved failure. `execution` is a stored run of the shrunk plan.

    Raises:
        SetupError: the folder cannot be written.
    """
    old, new = saved.plan, reduction.plan
    if saved.failure.state == "fixed":
        return Improvement(False, "the failure is marked as fixed")
    if reduction.is_interrupted:
        return Improvement(False, "the search was interrupted")
    admitted = admit(saved, summarize_in_full(execution), is_accepted=is_accepted)
    if isinstance(admitted, Refusal):
        return Improvement(False, admitted.reason)
    saved = admitted
    if edits.size(new) >= edits.size(old) and edits.limit_ms(new) >= edits.limit_ms(old):
        return Improvement(False, "the search found no smaller one")

    runner = _TrialRunner(saved, log)
    new_rate = runner.measure(new, "shrunk", Evidence(), TRIALS_MIN)
    reason = f"the shrunk plan failed in {_in_words(new_rate)}"
    if new_rate.reproduced < new_rate.trials:
        old_rate = runner.measure(old, "saved", saved.failure.of_kind(trials.BEST), TRIALS_MIN)
        trials_max = TRIALS_MAX[new.config.repeatability == "exact"]
        while _is_lower(new_rate, old_rate) and new_rate.trials < trials_max:
            new_rate = runner.measure(new, "shrunk", new_rate, new_rate.trials + 1)
        reason = (
            f"the shrunk plan failed in {_in_words(new_rate)}, and the saved one in {_in_words(old_rate)}"
        )
        if _is_lower(new_rate, old_rate):
            return Improvement(False, reason)

    failure = replace(saved.failure, next_trial=runner.next_number)
    _save(saved._replace(failure=failure), reduction, execution, new_rate, is_accepted=is_accepted)
    return Improvement(True, reason)


class _TrialRunner:
    """Runs the trials that `confirm` would run if a plan were the saved one."""

    def __init__(self, saved: Saved, log: Callable[[str], None]) -> None:
        self._saved, self._log = saved, log
        self.next_number = saved.failure.next_trial

    def measure(self, plan: Plan, label: str, rate: Evidence, trials_wanted: int) -> Evidence:
        """Add trials to a rate until it has so many. One without a verdict is a miss: it has not shown the failure."""
        saved = self._saved.with_plan(FormName.BEST, plan)
        if saved.plan_of(FormName.ORIGINAL) is None:  # as after `corpus.update`
            saved = saved.with_plan(FormName.ORIGINAL, self._saved.plan)
        kind = next(kind for kind in trials.kinds_of(saved) if kind.name == trials.BEST)
        while rate.trials < trials_wanted:
            trial = kind.trial(saved, self.next_number, rate.trials).draw()
            self.next_number += 1
            has_failed = _shows(trial, Signature.parse(saved.failure.signature))
            rate = Evidence(rate.reproduced + has_failed, rate.trials + 1)
            if not kind.is_deterministic:  # simulated trials are over at once
                self._log(f"  with varied timing, the {label} plan has failed in {_in_words(rate)}")
        return rate


def _shows(plan: Plan, signature: Signature) -> bool:
    return any(map(signature.names, subject_of(plan.config).rerun(plan).failures))


def _is_lower(rate: Evidence, other: Evidence) -> bool:
    return rate.reproduced * other.trials < other.reproduced * rate.trials


def _in_words(rate: Evidence) -> str:
    return f"{rate.reproduced} of {rate.trials} trials"


def _save(
    saved: Saved, reduction: Reduction, execution: Execution, rate: Evidence, *, is_accepted: bool
) -> None:
    """Write the plan with its timeline, its rate, and the description of its run with which replays are compared."""
    config = reduction.plan.config
    # A night goes on with an unfinished search, except on real time, where that is too slow.
    is_final = reduction.search.is_complete or not trials.is_parallel(config)
    is_shrunk = is_final or saved.form(FormName.BEST).state is FormState.SHRUNK
    # The old rate must not outlive its plan, even if the process is killed before the new one is written.
    by_kind = {
        name: counts for name, counts in saved.failure.by_kind.items() if not name.startswith(trials.BEST)
    }
    saved = corpus.mark(saved, replace(saved.failure, by_kind=by_kind))
    state = FormState.SHRUNK if is_shrunk else FormState.UNSHRUNK
    saved = corpus.update(saved, FormName.BEST, reduction.plan, reduction.story, state)

    before = saved.failure.evidence
    failure = replace(
        saved.failure,
        by_kind=by_kind | {trials.BEST: rate},
        evidence=Evidence(before.reproduced + rate.reproduced, before.trials + rate.trials, before.clean),
    )
    result = summarize(execution)
    # By its programs, a night sees whether the server has changed since the failure was accepted.
    if trials.is_parallel(config) and (not is_accepted or result.programs == failure.programs):
        failure = replace(
            failure,
            events_sha256=events_sha256(execution.run_dir),
            programs=result.programs,
            environment=environment_of(config) | execution.results.facts.environment,
            sites_digest=failpoints.sites_digest(result),
        )
    corpus.mark(saved, failure)
