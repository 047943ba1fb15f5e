"""The checker of the ``echo`` workload."""

from __future__ import annotations

from typing import Any

from splitbrain.checkers.history import History
from splitbrain.checkers.history.calls import calls_of, hashable
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.workloads.findings import Findings, format_values

ECHO = "echo"


def check_echo(history: History) -> Verdict:
    """Check that every ok ``echo`` returned the value that it sent.

    Raises:
        HistoryError: the history is malformed.
    """
    findings = Findings()
    calls = [call for call in calls_of(history) if call.f == ECHO]
    answered = [call for call in calls if call.status == "ok"]
    for call in answered:
        if hashable(call.argument) not in map(hashable, _payloads(call.result)):
            received, sent = format_values([call.result]), format_values([call.argument])
            findings.add(
                "altered",
                call.complete.index,
                f"operation {call.span} of process {call.process} sent <{sent}>, but the reply was <{received}>",
            )
    cause = "" if answered else "no echo request succeeded: there is nothing to check"
    return findings.verdict(ECHO, len(calls), 1, cause)


def _payloads(answer: Any) -> list[Any]:
    """Return the response itself, and its ``echo`` field if it has one: Maelstrom records the whole body."""
    fields = answer if isinstance(answer, dict) else {}
    return [answer, *(fields[name] for name in (":echo", "echo") if name in fields)]
