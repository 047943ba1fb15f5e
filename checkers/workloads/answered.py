"""Did the system answer often enough?"""

from __future__ import annotations

from splitbrain.checkers.calls import calls_of
from splitbrain.checkers.history import History
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings

ANSWERED = "answered"


def check_answered(history: History, *, share: float = 1.0) -> Verdict:
    """Whether at least that share of all operations succeeded.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    calls = calls_of(history)
    failed = [call for call in calls if call.status != "ok"]
    found = 1 - len(failed) / len(calls) if calls else 0.0
    if calls and found < share:
        first = failed[0]
        findings.add(
            "unanswered",
            first.complete.index,
            f"{found:.2%} of the operations succeeded, and {share:.2%} must; the first that did not is the {first.f} "
            f"{first.span} of process {first.process} ({first.complete.error or 'no answer'})",
        )
    return findings.verdict(
        ANSWERED, len(calls), 1, "" if calls else "there were no requests: there is nothing to check"
    )
