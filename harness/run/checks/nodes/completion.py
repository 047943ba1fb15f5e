"""The check `harness`: the run must go as planned, and no node may crash.

what happened                                              result
a node died of SIGSEGV, or exited during a restart         invalid
a node exited, and no fault excuses that                   unknown, but it counts as a bug and has a signature
nodes exited only after the cluster had refused a call     unknown
a fault could not be injected, or the user pressed Ctrl-C  unknown

A fault excuses an exit that it explains, as a failing disk does.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.run.checks.adapters.refusals import refusal_check
from splitbrain.harness.run.checks.base import Check, anomaly_details
from splitbrain.harness.run.checks.figures import Figures, union
from splitbrain.harness.run.checks.findings import NodeCrashed
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import CRASH, Failure
from splitbrain.harness.store.refused_calls import without_probes
from splitbrain.nemesis.node_exits import NodeExit, count_excused

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "harness"
PROBLEMS_SHOWN = 10


class Exits(Figures, frozen=True):
    """How the lives of nodes ended, apart from crashes."""

    #: How often a node came back after a fault had killed it.
    restarts: int = 0
    #: How often a node exited by itself because of a fault.
    excused_exits: int = 0
    #: The calls that a virtual cluster refused, other than harmless probes.
    refused_calls: Annotated[list[str], union] = []


def count(run: FinishedRun) -> Iterator[Figures]:
    record = run.record
    yield Exits(
        _restarts(record), count_excused(record.exits).total(), without_probes(record.facts.refused_calls)
    )


def _restarts(record: RunRecord) -> int:
    """Count the kills. Of a real node, no more count than it has come back from: it may have been down already."""
    kills = Counter(node for fault in record.faults for node in fault.killed)
    observed = record.facts.restarts_by_node
    return sum(min(times, observed.get(node, times)) for node, times in kills.items())


def evaluate(run: FinishedRun) -> Iterator[Check]:
    yield check_harness(run.record)


def check_harness(record: RunRecord) -> Check:
    """Judge the problems of the harness, an interrupt, and the exits of nodes."""
    # All that did not go as planned, such as a fault that could not be injected.
    problems = _problem_lines(record)
    unexcused = [node_exit for node_exit in record.exits if node_exit.excuse is None]
    # An exit that no fault excuses is a crash, unless the harness has refused a call that the node needed.
    crashes = [node_exit for node_exit in unexcused if not node_exit.refused_calls]
    if unexcused and not crashes:
        calls = [call for node_exit in unexcused for call in node_exit.refused_calls]
        return refusal_check(CHECK, calls, problems)
    # Without problems, this check passes. It misses no crash that way, since each crash is listed as a problem too.
    # The exception is a user's simulated test, whose crashes the check `nodes` reports.
    if not problems:
        return Check(CHECK, "valid")
    if not crashes:
        code = "interrupted" if record.interrupted else record.problem_code
        return Check(CHECK, "unknown", tuple(problems), code=code)

    # The first crash gives the signature, so those that are certainly bugs (`is_violation`: a signal such as
    # SIGSEGV, or a failed restart) go before the others.
    crashes.sort(key=lambda crash: not crash.is_violation)
    findings = _findings(crashes)
    details = anomaly_details(finding.anomaly() for finding in findings)
    first = crashes[0]
    if not first.is_violation:
        return Check(CHECK, "unknown", tuple(problems), details, findings, code="node-crashed", is_crash=True)
    others = [problem for problem in problems if problem != first.message]
    return Check(CHECK, "invalid", (_headline(first), first.message, *others), details, findings)


def _problem_lines(record: RunRecord) -> list[str]:
    """Return a line on an interrupt, the first distinct problems, and a count of the others."""
    lines = []
    if record.interrupted:
        lines.append(f"interrupted at {record.end_ns / 1e9:.1f} s; what was recorded up to there was checked")
    shown = list(dict.fromkeys(record.problems))[:PROBLEMS_SHOWN]
    lines += shown
    if omitted := len(record.problems) - len(shown):
        lines.append(f"and {counted(omitted, 'more such problem')}")
    return lines


def _findings(crashes: Sequence[NodeExit]) -> tuple[NodeCrashed, ...]:
    """Return a finding for each of the first `PROBLEMS_SHOWN` crashes, and for each later crash of a new kind.

    That way, a node that crashes again and again cannot hide another bug.
    """
    findings = []
    anomalies = set()
    for number, crash in enumerate(crashes):
        finding = NodeCrashed.of(crash)
        if number < PROBLEMS_SHOWN or finding.anomaly() not in anomalies:
            findings.append(finding)
        anomalies.add(finding.anomaly())
    return tuple(findings)


def _headline(crash: NodeExit) -> str:
    return f"{crash.node} could not restart" if crash.is_failed_restart else f"{crash.node} crashed"


def locate(check: Check, default: Failure, _ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Yield a failure for each crash, at its time. This check shows no other kind of bug.

    Each is a copy of `default`, the failure that the check gets if nothing more is known.
    """
    default = replace(default, what=CRASH)
    if not check.findings:
        yield default
    unexcused = [node_exit for node_exit in record.exits if node_exit.excuse is None]
    for finding in check.findings:
        assert isinstance(finding, NodeCrashed)
        crash = next(node_exit for node_exit in unexcused if NodeCrashed.of(node_exit) == finding)
        if finding.function:  # in which an exception was raised
            reason = f"{_headline(crash)}: {finding.error} in {finding.function}"
        elif finding.error == crash.signal:
            reason = f"{_headline(crash)}: {finding.error}"
        else:  # the error is only what the node printed last, and need not be the cause
            reason = f"{_headline(crash)}; last output: {finding.error}"
        yield replace(
            default, time_ns=crash.at_ns, anomaly=finding.anomaly(), reason=reason, nodes=(crash.node,)
        )
