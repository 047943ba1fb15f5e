"""Shortens a long plan to the time around its failure. Healing, settling and the final reads stay.

Suppose that an element is added at 131 s of a load of 250 s, and that only a final read shows its loss:

    0 s                  131 s                    250 s
    |-- load and faults ---+----------------------| final reads     the whole plan
    |-- load and faults ---+-| final reads                          `ends_ms` gives this *cut*
                        |--+-| final reads                          and `starts_ms` this window

These are the first steps of the search on unmodified servers (`harness.search.shrink.real_nodes`). On virtual time, a
run is the same up to its cut. So the second run of a failure (`harness.search.subjects.exactness`) takes the first step
at no cost, and if the failure recurs, the results record that (`Facts.cut`).
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import paired_places
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.checks.history.final_state import load_end_of
from splitbrain.harness.search.shrink import edits
from splitbrain.harness.store.cluster_facts import Cut
from splitbrain.harness.store.failure import Failure
from splitbrain.harness.store.performed import final_of_used_keys
from splitbrain.harness.store.results import find_results

#: A run with other timing may reach the failure later. So a cut leaves a share of the time before it, and a second.
SLACK_SHARE, SLACK_SHARE_MS_MAX, SLACK_MS = 0.25, 4_000, 1_000
LENGTH_SHARE_MAX = 0.9  # a cut that keeps a larger fraction of the load is not worth a run
#: A cut that saves less of the load hardly shortens a run, with its start and its final reads.
SAVED_MS_MIN = 10_000
WINDOWS_MS = (4_000, 8_000, 16_000, 32_000)  # how much to keep before or after an operation


class Span(NamedTuple):
    """The part of the load in which a failure happened.

    Attributes:
        is_proved: the failure had shown by `last_ns`. If only the final reads show it, a later fault may be its cause.
    """

    first_ns: int
    last_ns: int
    is_proved: bool


def span_of(failure: Failure, plan: Plan, history: Sequence[Op], final_index: int | None) -> Span:
    """Return the time of a failure, or if it showed after the load, that of the load's operations which it names."""
    first_final = load_end_of(history, plan.config, final_index).first_index
    named = [index for index in (*failure.operations, failure.update) if index is not None]
    if failure.time_ns < edits.limit_ms(plan) * 1_000_000 and all(index < first_final for index in named):
        return Span(failure.time_ns, failure.time_ns, is_proved=True)
    of_load = [index for index in named if index < first_final]
    if not of_load:  # it may be any
        last_us = max((op.at_us for op in plan.ops), default=0)
        return Span(0, last_us * 1000, is_proved=False)
    completions = dict(paired_places(History(history)))
    last = max(completions.get(index) or index for index in of_load)
    return Span(history[min(of_load)].time_ns, history[last].time_ns, is_proved=False)


def ends_ms(plan: Plan, span: Span) -> list[int]:
    """Return the times at which the load may end, the likeliest first."""
    ends = [end_ms_after(span.last_ns)]
    if not span.is_proved:
        ends += [span.first_ns // 1_000_000 + window_ms for window_ms in WINDOWS_MS]
    return [end_ms for end_ms in ends if end_ms < LENGTH_SHARE_MAX * edits.limit_ms(plan)]


def starts_ms(span: Span) -> list[int]:
    """Return the times at which the load may start, the latest first."""
    starts = (span.first_ns // 1_000_000 - window_ms for window_ms in WINDOWS_MS)
    return [start_ms for start_ms in starts if start_ms > SLACK_MS]


def end_ms_after(failure_ns: int) -> int:
    """Return when the load can end, if a failure happened at this time.

    >>> end_ms_after(5_600_000_000), end_ms_after(131_000_000_000)
    (8000, 136000)
    """
    failure_ms = failure_ns / 1_000_000
    return round(failure_ms + min(SLACK_SHARE * failure_ms, SLACK_SHARE_MS_MAX)) + SLACK_MS


def at(plan: Plan, end_ms: int) -> Plan:
    """Drop the operations and faults from this time on. The phases after the load stay, for the keys that are left."""
    if end_ms >= edits.limit_ms(plan):
        return plan
    shorter = edits.until(plan, end_ms)
    # A deadline may have ended the load of the stored run, which matters only if that was before the cut.
    load_end_ms = plan.load_end_ms if plan.load_end_ms is not None and plan.load_end_ms < end_ms else None
    return replace(shorter, final=final_of_used_keys(plan, shorter.ops), load_end_ms=load_end_ms)


def recorded_in(run_dir: Path) -> Cut | None:
    """Return the cut with which a stored run has failed again; None if it has none."""
    results = find_results(run_dir)
    return None if results is None else results.facts.cut


def of_run(plan: Plan, run_dir: Path) -> Plan:
    """Return a stored run's plan without the end that its failures do not need."""
    recorded = recorded_in(run_dir)
    return plan if recorded is None else at(plan, recorded.end_ms)
