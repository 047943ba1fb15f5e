"""Gives a saved failure its shrunk plan. `admit` is the guard of every search, in a night or in `splitbrain shrink`.

After its search, that command also does the next step of a night: it measures how often the plan fails with varied
timing (`harness.search.reproduce.trials`). Without that rate, `confirm` would need many more trials. Each step is
written at once, so Ctrl-C loses nothing.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.checks.signature import Signature
from splitbrain.harness.run.execute import Execution
from splitbrain.harness.search.reproduce import corpus, failpoints, trials
from splitbrain.harness.search.reproduce.corpus import Saved
from splitbrain.harness.search.reproduce.evidence import MEASURE_S, MEASURED_TIMES, Evidence
from splitbrain.harness.search.reproduce.forms import Form, FormName, FormState
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.search.subjects import subject_of
from splitbrain.harness.search.subjects.base import Reduction, Result
from splitbrain.harness.search.subjects.cluster import summarize_in_full
from splitbrain.harness.search.subjects.environment import environment_of
from splitbrain.harness.store.circumstance import evident_difference


class Refusal(NamedTuple):
    """Why a failure keeps its plan."""

    reason: str


class Improvement(NamedTuple):
    """Whether the folder has got the shrunk plan, and a remark on that."""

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
    saved: Saved,
    start: Form,
    reduction: Reduction,
    execution: Execution,
    log: Callable[[str], None],
    *,
    is_accepted: bool,
    until_s: float,
) -> Improvement:
    """Save what a search from the form `start` has found, and measure it until the monotonic time `until_s`.

    `execution` is a stored run of that plan.

    Raises:
        SetupError: the folder cannot be written.
    """
    if saved.failure.state == "fixed":
        return Improvement(False, "the failure is marked as fixed")
    result = summarize_in_full(execution)
    admitted = admit(saved, result, is_accepted=is_accepted)
    if isinstance(admitted, Refusal):
        return Improvement(False, admitted.reason)

    name = FormName.EXACT if start.name is FormName.EXACT else FormName.BEST
    # The user has had the search that they asked for, so no night repeats it.
    state = saved.form(name).state if reduction.is_interrupted else FormState.SHRUNK
    # If the search started from another form, the best plan no longer fails.
    is_better = start.name is not name or _is_smaller(reduction.plan, saved.plan_of(name))
    if is_better:
        saved = _with_plan(admitted, name, reduction, state)
        # By its programs, a night sees whether the server has changed since the failure was accepted.
        if result.provenance.events_sha256 and (
            not is_accepted or result.provenance.programs == saved.failure.programs
        ):
            saved = _with_original(saved, name, result)
    else:
        saved = saved.with_state(name, state)
    saved = corpus.mark(saved, saved.failure.after_sighting())
    if reduction.is_interrupted:
        return Improvement(is_better, "the search was interrupted; the next one goes on from there")

    rate = _measure(saved, _kind_name(name), log, until_s - execution.results.wall_seconds)
    remark = (
        f"with varied timing it failed in {_in_words(rate)}"
        if rate.trials
        else "no time was left to measure it"
    )
    return Improvement(is_better, remark if is_better else f"the search found no smaller one; {remark}")


def _is_smaller(plan: Plan, other: Plan | None) -> bool:
    return (
        other is None or edits.size(plan) < edits.size(other) or edits.limit_ms(plan) < edits.limit_ms(other)
    )


def _kind_name(name: FormName) -> str:
    return trials.EXACT if name is FormName.EXACT else trials.BEST


def _with_plan(saved: Saved, name: FormName, reduction: Reduction, state: FormState) -> Saved:
    """Write a plan with its timeline. The old rate must not outlive its plan, even if the process is killed."""
    by_kind = {
        kind: counts
        for kind, counts in saved.failure.by_kind.items()
        if not kind.startswith(_kind_name(name))
    }
    saved = corpus.mark(saved, replace(saved.failure, by_kind=by_kind))
    return corpus.update(saved, name, reduction.plan, reduction.story, state)


def _with_original(saved: Saved, name: FormName, result: Result) -> Saved:
    """Describe the run with which replays are compared."""
    if saved.plan_of(name) is not saved.repeatable_plan:
        return saved
    failure = replace(
        saved.failure,
        events_sha256=result.provenance.events_sha256,
        programs=result.provenance.programs,
        environment=environment_of(saved.repeatable_plan.config) | result.provenance.environment,
        sites_digest=failpoints.sites_digest(result),
    )
    return saved._replace(failure=failure)


def _measure(saved: Saved, kind_name: str, log: Callable[[str], None], until_s: float) -> Evidence:
    """Run and record trials as a night does, and return their rate. One without a verdict is a miss."""
    kind = next(kind for kind in trials.kinds_of(saved) if kind.name == kind_name)
    signature = Signature.parse(saved.failure.signature)
    until_s = min(until_s, time.monotonic() + MEASURE_S[kind.is_deterministic])
    rate = saved.failure.of_kind(kind.name)
    with contextlib.suppress(KeyboardInterrupt):
        while rate.reproduced < MEASURED_TIMES[kind.is_deterministic] and time.monotonic() < until_s:
            failure, started_s = saved.failure, time.monotonic()
            if _shows(kind.trial(saved, failure.next_trial, rate.trials).draw(), signature):
                failure = failure.after_sighting(kind.name)
            else:
                failure = failure.after_clean(kind.name).after_sighting()
            failure = replace(
                failure,
                next_trial=failure.next_trial + 1,
                trial_seconds=failure.trial_seconds | {kind.name: round(time.monotonic() - started_s, 2)},
            )
            saved = corpus.mark(saved, failure)
            rate = failure.of_kind(kind.name)
            if not kind.is_deterministic:  # simulated trials are over at once
                log(f"with varied timing, it has failed in {_in_words(rate)}")
    return rate


def _shows(plan: Plan, signature: Signature) -> bool:
    return any(map(signature.names, subject_of(plan.config).rerun(plan).failures))


def _in_words(rate: Evidence) -> str:
    return f"{rate.reproduced} of {rate.trials} reruns"
