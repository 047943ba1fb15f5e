"""The availability checker `answered`: a required fraction of operations must succeed."""

from __future__ import annotations

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import calls_of
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import counted
from splitbrain.checkers.workloads.findings import Findings

ANSWERED = "answered"


def check_answered(history: History, *, share: float = 1.0) -> Verdict:
    """Check that at least the fraction `share` of all operations succeeded.

    An operation without a completion was cut off by the end of the run. If the result depends on such operations, the
    verdict is unknown.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    calls = calls_of(history)
    # A `Call` without a completion has its invocation in that place too.
    pending = sum(call.complete is call.invoke for call in calls)
    unsuccessful = [call for call in calls if call.status != "ok" and call.complete is not call.invoke]
    # If all pending operations were to succeed.
    best_share = 1 - len(unsuccessful) / len(calls) if calls else 0.0
    if calls and best_share < share:
        first = unsuccessful[0]
        findings.add(
            "unanswered",
            first.complete.index,
            f"{best_share - pending / len(calls):.2%} of the operations succeeded, but {share:.2%} are "
            f"required; the first unsuccessful one was the {first.f} {first.span} of process "
            f"{first.process} ({first.complete.error or 'no response'})",
        )
    cause = "" if calls else "there were no requests: there is nothing to check"
    if pending and best_share - pending / len(calls) < share:
        cause = (
            f"the history ends with {counted(pending, 'request')} in flight, so it is unknown "
            "whether the required fraction succeeded"
        )
    return findings.verdict(
        ANSWERED, len(calls), 1, cause, code="truncated-history" if calls else "nothing-to-check"
    )
