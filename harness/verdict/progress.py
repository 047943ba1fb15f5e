"""The check `liveness`: a healthy majority must serve, during the whole run and in the phase of `--liveness`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.config import Config, availability
from splitbrain.harness.plan import liveness
from splitbrain.harness.plan.liveness import LivenessRecord
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.record.failure import LIVENESS
from splitbrain.harness.record.node_events import leaderships
from splitbrain.harness.record.stall import Stall
from splitbrain.harness.verdict.checks import Check, Finding, anomaly_details
from splitbrain.harness.verdict.disruptions import Disruptions
from splitbrain.harness.verdict.findings import IgnoredTransfers, NoProgress
from splitbrain.harness.verdict.stalls import Stalls, requests_of

#: On real time, a machine has kept its pace if each node answered polls this often, and no timeout came this late.
POLL_GAP_S_MAX, LATE_S_MAX = 3.5, 0.5
REMEDY = "if the system may need that long, raise --liveness-bound, or set stall_bound_s in its adapter"


class Progress:
    """The stalls and disruptions of a run.

    Attributes:
        longest: its longest stall, if it had any.
    """

    def __init__(self, ops: Sequence[Op], config: Config, record: RunRecord) -> None:
        self._config, self._record = config, record
        self._requests = requests_of(ops, config, record)
        self._stalls = Stalls(self._requests, config, record).all()
        self.longest = max(self._stalls, key=lambda stall: stall.seconds, default=None)
        self.disruptions = Disruptions(record, config.failover_s or 0.0)

    def check(self) -> tuple[Check, ...]:
        """Return the check, if progress was lacking or the run had the phase of `--liveness`."""
        phase = self._record.liveness
        if phase is not None and phase.stuck:  # the phase's deadline is the time of the failure
            check = check_liveness(phase)
            deadline_s = self._config.time_limit_s + phase.plan.bound_ms / 1000
            return (replace(check, details={**check.details, "deadline_s": deadline_s}),)
        stalls = list(self._violations())
        certain = [stall for stall in stalls if self._has_kept_pace(stall)]
        findings: list[Finding] = [*certain]
        if count := self.disruptions.ignored_transfers:
            findings.append(IgnoredTransfers(count))
        if findings:
            lines = [*findings[0].lines()]
            if certain:
                lines += [*self.node_lines(certain[0].kind, certain[0].from_s, certain[0].to_s), REMEDY]
            details = anomaly_details(finding.anomaly() for finding in findings)
            return (Check(LIVENESS, "invalid", tuple(lines), details, tuple(findings)),)
        if stalls:
            advice = availability.advice_for("virtual", "replay it with --cluster virtual")
            doubt = f"polls or clients were late too, so the machine may be at fault; {advice}"
            return (Check(LIVENESS, "unknown", (*stalls[0].lines(), doubt), code="unconfirmed-stall"),)
        return () if phase is None else (check_liveness(phase),)

    def _violations(self) -> Iterator[Stall]:
        """Yield each outage once, and leave one that never ended to the check `recovery`."""
        recovery, found = self._record.recovery, list[Stall]()
        for stall in (stall for stall in self._stalls if stall.is_violation):
            is_known = any(other.from_s < stall.to_s and stall.from_s < other.to_s for other in found)
            found.append(stall)
            is_final = recovery is not None and recovery.is_stuck and self._last_success_s(stall) < stall.to_s
            if not (is_known or is_final):
                yield stall

    def _last_success_s(self, stall: Stall) -> float:
        served = (
            request.end_ns
            for request in self._requests
            if (
                request.served_by in stall.nodes
                if stall.kind == "node"
                else request.served_by and request.kind == stall.kind
            )
        )
        return max(served, default=0) / 1e9

    def _has_kept_pace(self, stall: Stall) -> bool:
        if self._config.cluster_kind.has_virtual_time:
            return True
        for node in stall.nodes:
            polls_s = [
                at_s
                for at_s in self._record.answered_polls_s.get(node, ())
                if stall.from_s < at_s < stall.to_s
            ]
            if any(
                after - before > POLL_GAP_S_MAX
                for before, after in pairwise([stall.from_s, *polls_s, stall.to_s])
            ):
                return False
        return all(
            (request.end_ns - request.start_ns) / 1e9 < self._config.op_timeout_ms / 1000 + LATE_S_MAX
            for request in self._requests
            if stall.from_s <= request.start_ns / 1e9 <= stall.to_s
        )

    def lines_since_success(self, kind: str) -> list[str]:
        """Return the `node_lines` of a cluster that has stopped serving this kind of request."""
        served_ns = (
            request.end_ns for request in self._requests if request.served_by and request.kind == kind
        )
        return self.node_lines(kind, max(served_ns, default=0) / 1e9, self._record.end_ns / 1e9)

    def node_lines(self, kind: str, from_s: float, to_s: float) -> list[str]:
        """Give each node's role and its commonest error in a period, the leader first. Equal nodes share a line."""
        record = self._record
        errors: dict[str, Counter[str]] = {node: Counter() for node in record.nodes}
        for request in self._requests:
            if from_s <= request.start_ns / 1e9 <= to_s and kind in (request.kind, "node"):
                for node in request.errors.keys() & errors.keys():
                    errors[node][request.errors[node]] += 1
        periods = [] if record.facts.is_leaderless else leaderships(record.events)
        leaders = {
            one.node for one in periods if one.start_s <= to_s and not (one.end and one.end.at_s < to_s)
        }
        groups: dict[tuple[bool, str], list[str]] = {}
        for node in sorted(record.nodes, key=lambda node: node not in leaders):
            error = max(errors[node], key=errors[node].__getitem__, default="")
            groups.setdefault((node in leaders, error), []).append(node)
        lines = []
        for (leads, error), nodes in groups.items():
            role = " (leader)" if leads else " (not leading)" if periods else ""
            times = counted(sum(errors[node][error] for node in nodes), "time")
            lines.append(
                f"{', '.join(nodes)}{role}: {f'{error} ({times})' if error else 'no request failed there'}"
            )
        return lines if any(errors.values()) else []


def check_liveness(record: LivenessRecord) -> Check:
    """Check that the healthy majority (`plan.core`) answered its clients in time.

    `record.stuck` holds the clients that completed too few operations; `NoProgress` describes the other figures.
    """
    if not record.stuck:
        return Check("liveness", "valid", (), liveness.details(record))
    plan = record.plan
    finding = NoProgress(
        healthy=plan.core,
        clients=len(record.answered),
        needed=plan.needed,
        bound_s=plan.bound_ms / 1000,
        stuck=dict(record.stuck),
        unanswered=record.silent,
        faults=record.outside,
    )
    return Check.of("liveness", "invalid", [finding], **liveness.details(record))
