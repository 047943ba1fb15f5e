"""Checks a history from etcd's robustness tests: linearizability in revision order, and the guarantees of watches.

The cheap checks come first: each watch by itself (`watches`), and revisions against real time (`timing`). Then `replay`
compares every response and watch event with a model of the store.

A *revision* is etcd's counter of changes to the store; every response names one. A *watch* is a subscription to the
changes of some keys. An *indeterminate* operation has no response, and may or may not have taken effect.

Reports omit the duration of leases and the requested sort order. So leases are assumed never to expire, and a range may
be in any order. A watch event may lack the previous value, as after a compaction.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from splitbrain.checkers.budget import now_s
from splitbrain.checkers.etcd.observations import Observations
from splitbrain.checkers.etcd.operations import Operation, Watch, operations_of
from splitbrain.checkers.etcd.replay import BudgetError, Replay
from splitbrain.checkers.etcd.schema import CHECKER, FIRST_REVISION
from splitbrain.checkers.etcd.timing import timing_violations
from splitbrain.checkers.etcd.violations import Violation
from splitbrain.checkers.etcd.watches import Deliveries, omitted_previous_values, stream_violation
from splitbrain.checkers.history import History
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import counted

_VIOLATIONS_SHOWN = 4
#: The attempt limit of the second search, which ignores watches and only chooses the violation to report.
_SECOND_SEARCH_ATTEMPTS = 50_000


def check_etcd(history: History, *, seconds: float = math.inf) -> Verdict:
    """Check the operations and the watches of a report; the search may take `seconds` of CPU time.

    Raises:
        HistoryError: the history does not come from an etcd report.
    """
    operations, watches = operations_of(history)
    verdict = Verdict(valid="valid", checker=CHECKER, operations=len(operations) + len(watches))
    stream_violations = {watch: violation for watch in watches if (violation := stream_violation(watch))}
    # Stage 1: the checks that need no model of the store.
    violations = list(timing_violations(operations))
    violations += [
        Violation(
            "wrong revision",
            f"operation {op.call.span} changed a key but reported the initial revision",
            (op,),
        )
        for op in operations
        if op.revision == FIRST_REVISION and op.changed_keys()
    ]
    # Stage 2: the replay, which relies on consistent revisions, and uses only the well-formed watches.
    if not violations:
        try:
            violations = _replay(
                operations, [watch for watch in watches if watch not in stream_violations], seconds
            )
        except BudgetError as error:
            cause = (
                f"the search for the indeterminate operations that took effect reached its limit at {error}; give "
                "more --seconds, or record a watch of all keys, whose events identify them"
            )
            verdict = replace(verdict, valid="unknown", code="over-budget", cause=cause)
    violations += stream_violations.values()
    if violations:
        return _invalid_verdict(verdict, violations, history)
    if not any(op.revision for op in operations):
        return replace(
            verdict,
            valid="unknown",
            code="no-success",
            cause="no operation succeeded: there is nothing to check",
        )
    return replace(verdict, notes=_notes(operations, watches)) if verdict.valid == "valid" else verdict


def _replay(operations: Sequence[Operation], watches: Sequence[Watch], seconds: float) -> list[Violation]:
    """Search for an order that explains all responses and watch events; return no violation or one.

    If there is no such order, search again without the watches. A violation among the requests alone is preferred,
    because a wrong response would otherwise be blamed on a watch.
    """
    observations, deliveries = Observations(operations), Deliveries(watches)
    deadline_s = now_s() + seconds
    violation = Replay(observations, deliveries, checks_watches=True, deadline_s=deadline_s).run()
    if violation is None:
        return []
    # If no watch received anything, a search without watches would find the same violation.
    if deliveries.furthest is None:
        return [violation]
    try:
        without_watches = Replay(observations, deliveries, checks_watches=False, deadline_s=deadline_s)
        return [without_watches.run(_SECOND_SEARCH_ATTEMPTS) or violation]
    except BudgetError:
        return [violation]


def _invalid_verdict(verdict: Verdict, violations: Sequence[Violation], history: History) -> Verdict:
    """Return the verdict as invalid, with the earliest violations as its evidence."""
    shown = sorted(violations, key=lambda violation: violation.at)[:_VIOLATIONS_SHOWN]
    omitted_count = len(violations) - len(shown)
    return replace(
        verdict,
        valid="invalid",
        cause=None,
        evidence=(
            *(line for violation in shown for line in violation.lines(history)),
            *([f"and {counted(omitted_count, 'more violation')}"] if omitted_count else []),
        ),
        at=tuple(sorted({violation.at for violation in violations})),
        anomalies=dict(sorted(Counter(violation.name for violation in violations).items())),
        figure=shown[0].figure(),
        proof=tuple(member.call.invoke.index for member in shown[0].members),
        reason=shown[0].sentence,
    )


def _notes(operations: Sequence[Operation], watches: Sequence[Watch]) -> tuple[str, ...]:
    """Describe what was checked, for a valid verdict."""
    indeterminate_count = sum(op.call.status == "info" for op in operations)
    event_count = sum(1 for watch in watches for _ in watch.events())
    notes = [
        (
            f"{counted(len(operations), 'request')} ({indeterminate_count} with unknown outcome) can be "
            "linearized in revision order"
        ),
        (
            f"checked {counted(len(watches), 'watch', 'watches')} with {counted(event_count, 'event')} against "
            "etcd's watch guarantees"
        )
        if watches
        else "the etcd report contains no watches, so the watch guarantees were not checked",
    ]
    if omitted := omitted_previous_values(watches):
        notes.append(
            f"{counted(omitted, 'watch event')} lacked the requested previous value; etcd permits this "
            "after a compaction"
        )
    return tuple(notes)
