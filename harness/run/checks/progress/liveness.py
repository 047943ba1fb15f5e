"""The check `liveness`: a healthy majority must serve, during the whole run and in the phase of `--liveness`.

The flag `--liveness` adds a *phase* after the workload, in which a majority is healed and must answer each of its
clients. `stalls` finds the stalls, and `starvation` says when the machine is to blame.

The first of these cases that applies gives the result:

    in the phase, a client completed too few operations                       invalid, unless it was starved
    a stall of 12 s with a bound of 10 s, in which nothing was starved        invalid
    four transfers of leadership were accepted, and none happened             invalid
    that stall, if starvation was not measured, and polls were late           unknown: the machine may have been busy
    that stall, of which a later fault of the adapter was active for 3 s      unknown: it may have prolonged the stall
    a stall of 9 s, with 11 s between the successes around it                 unknown: too few requests to tell
    that stall, or that phase, while the nodes or the clients were starved    unknown: starved
    the run had the phase                                                     valid
    otherwise                                                                 the run has no such check
"""

from __future__ import annotations

import contextlib
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated

import msgspec

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config import Config, availability
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import liveness
from splitbrain.harness.definition.plan.liveness import LivenessRecord
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.base import Check, Finding, anomaly_details
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.run.checks.figures import AllFigures, Figures, if_known
from splitbrain.harness.run.checks.findings import IgnoredTransfers, NoProgress
from splitbrain.harness.run.checks.progress.availability import last_successful_update
from splitbrain.harness.run.checks.progress.disruptions import Disruption, Disruptions
from splitbrain.harness.run.checks.progress.load import Load
from splitbrain.harness.run.checks.progress.outages import OUTAGE_S_MIN, Outages
from splitbrain.harness.run.checks.progress.stalls import NEAR_MISS_SHARE, Request, Stalls, requests_of
from splitbrain.harness.run.checks.progress.starvation import Starvation, Symptom
from splitbrain.harness.run.checks.spans import Span, spans_in, spans_of
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import LIVENESS, STALL, Failure
from splitbrain.harness.store.node_events import leaderships
from splitbrain.harness.store.stall import Outage, Stall
from splitbrain.nemesis.excuses import Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = LIVENESS
# Where starvation cannot be measured, a machine has kept its pace if:
POLL_GAP_S_MAX = 3.5  # each node answered polls of its status this often
LATE_S_MAX = 0.5  # and no request ended this long after its timeout
REMEDY = "if the system may need that long, raise --liveness-bound, or set stall_bound_s in its adapter"
LATER_FAULTS = "later faults of the adapter may have prolonged it; give the system more time between faults"
TOO_FEW_REQUESTS = "it may have lasted {:.1f} s, from one success to the next; raise --rate to find out"
#: The words for each kind of disruption, and what it counts.
_DISRUPTIONS = {
    Disruption.FAILED_TRANSFER: ("{} of leadership failed in a healthy cluster", "transfer"),
    Disruption.DEPOSED_ON_RETURN: ("a returning node deposed {}", "leader"),
    Disruption.KEPT_LEADING: ("{} did not step down while cut off", "leader"),
    Disruption.SNAPSHOT_LOOP: ("{} installed the same snapshot again and again", "follower"),
}


def _longer(one: Stall, other: Stall) -> Stall:
    return max(one, other, key=lambda period: (period.seconds, period.seed or 0))


class Interruptions(Figures, frozen=True):
    """The longest times without service, and what disturbed it without need."""

    longest_stall: Annotated[Stall | None, if_known(_longer)] = None
    longest_outage: Annotated[Outage | None, if_known(_longer)] = None
    #: The time under load in runs whose `longest_outage` is known.
    searched_s: float = 0.0
    #: The count of each `Disruption`.
    disruptions: dict[str, int] = {}
    #: The measured wait for a silent follower, if a verdict has depended on it.
    follower_wait_s: Annotated[float, max] = 0.0

    def in_basic_check(self, name: str, /) -> Interruptions:
        return self.labelled(basic_check=name)

    def labelled(self, **labels: object) -> Interruptions:
        """Return a copy in which the stall and the outage name their run in another way."""
        stall, outage = self.longest_stall, self.longest_outage
        return msgspec.structs.replace(
            self,
            longest_stall=stall and msgspec.structs.replace(stall, **labels),
            longest_outage=outage and msgspec.structs.replace(outage, **labels),
        )


class Recovered(Figures, frozen=True):
    """The result of the phase of `--liveness`."""

    is_reported = False
    counts_basic_checks = False

    #: How long the healed majority of a simulated phase took to answer all its clients.
    recovered_ms: Annotated[float | None, if_known(max)] = None


def count(run: FinishedRun) -> Iterator[Figures]:
    figures = Interruptions(follower_wait_s=run.record.follower_wait.seconds)
    # These affect no verdict, so after an exception the outage is only reported as not known.
    with contextlib.suppress(Exception):
        progress = run.once(progress_of)
        disruptions = dict(progress.disruptions.counts)
        figures = msgspec.structs.replace(figures, longest_stall=progress.longest, disruptions=disruptions)
        outage, searched_s = progress.longest_outage(), round(run.load_ns / 1e9, 3)
        figures = msgspec.structs.replace(figures, longest_outage=outage, searched_s=searched_s)
    yield figures
    phase = run.record.liveness
    if phase is not None and phase.recovered_ns is not None and run.config.repeatability == "exact":
        yield Recovered(round(phase.recovered_ns / 1e6, 3))


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    progress = run.once(progress_of)
    checks = progress.check()
    if any(check.valid != "valid" for check in checks) or not (used := progress.used_excuses()):
        return checks
    return (replace(checks[0] if checks else Check(LIVENESS, "valid"), excuses=used),)


def progress_of(run: FinishedRun) -> Progress:
    return Progress(run.ops, run.system, run.config, run.record, run.once(spans_in))


class Progress:
    """The stalls and disruptions of a run. Each is computed when it is first needed."""

    def __init__(
        self, ops: Sequence[Op], system: Driver, config: Config, record: RunRecord, spans: Sequence[Span] = ()
    ) -> None:
        self._spans = spans  # those of `ops`, if the caller has them
        self._system = system
        self._ops = ops
        self._config = config
        self._record = record
        self._design = design_of(system, config, record)
        self._requests = requests_of(ops, system, config, record)
        self._starvation = Starvation(system, config, record)

    @cached_property
    def _search(self) -> Stalls:
        return Stalls(self._requests, self._system, self._config, self._record)

    @cached_property
    def _stalls(self) -> list[Stall]:
        return self._search.all()

    @cached_property
    def _outages(self) -> Outages:
        spans = self._spans or spans_of(self._ops)
        return Outages(self._ops, spans, self._config, self._record, self._search)

    def longest_outage(self) -> Outage | None:
        """Return the longest outage, judged or not, if there was any."""
        return self._outages.longest(self._stalls)

    def used_excuses(self) -> tuple[Grant, ...]:
        """Return the excuses without which some outage would have been too long."""
        if self._record.problems:  # such a run has no bound, and does not pass
            return ()
        for_length = (grant for stall in self._stalls for grant in self._search.excuses_for_length(stall))
        return (*self._outages.used_excuses(), *for_length, *self._search.excuses_of_nodes())

    @property
    def longest(self) -> Stall | None:
        """The longest stall, if there was any."""
        return max(self._stalls, key=lambda stall: stall.seconds, default=None)

    @cached_property
    def disruptions(self) -> Disruptions:
        """The needless changes of leader, the failed transfers of leadership, and the repeated snapshots."""
        writes = [request for request in self._requests if request.kind == "update" and request.served_by]
        writes_s = [write.end_ns / 1e9 for write in writes]
        return Disruptions(self._record, self._design, writes_s)

    def depends_on_follower_wait(self) -> bool:
        """Whether the check does not pass, and a stall exceeds a bound that would grow with that wait."""
        may_grow = any(stall.may_be_violation and stall.give_up_s is not None for stall in self._stalls)
        return may_grow and any(check.valid != "valid" for check in self.check())

    def check(self) -> tuple[Check, ...]:
        """Return the check `liveness`, if progress was lacking or the run had the phase of `--liveness`; else ()."""
        phase = self._record.liveness
        phase_check = None if phase is None else self._check_phase(phase)
        if phase_check is not None and phase_check.valid == "invalid":
            return (phase_check,)

        suspects = list(self._suspects())
        too_long = [stall for stall in suspects if stall.is_violation]
        violations = [stall for stall in too_long if not self._may_be_due_to_later_faults(stall)]
        certain = [stall for stall in violations if self._has_kept_pace(stall)]
        if certain or self.disruptions.ignored_transfers:
            return (self._failed_check(certain),)

        if violations:  # none of them is certain
            # This is the advice itself if the virtual cluster works on this machine, and else why it does not.
            advice = availability.advice_for("virtual", "replay it with --cluster virtual")
            doubt = f"polls or clients were late too, so the machine may be at fault; {advice}"
            return (_unconfirmed(violations[0], doubt),)
        if too_long:
            return (_unconfirmed(too_long[0], LATER_FAULTS),)
        if suspects:
            return (_unconfirmed(suspects[0], TOO_FEW_REQUESTS.format(suspects[0].possible_s)),)
        if starved := next(filter(self._is_starved, self._stalls), None):
            check = Check(LIVENESS, "invalid", starved.lines())
            return (self._starvation.excused(check, [self._starvation.of_stall(starved)]),)
        return () if phase_check is None else (phase_check,)

    def _failed_check(self, stalls: Sequence[Stall]) -> Check:
        """Return the check for these violations, and for any ignored transfers of leadership."""
        findings: list[Finding] = [*stalls]
        if self.disruptions.ignored_transfers:
            findings.append(IgnoredTransfers(self.disruptions.ignored_transfers))
        lines = list(findings[0].lines())
        if stalls:
            first = stalls[0]
            lines += self.node_lines(first.kind, first.from_s, first.to_s)
            lines.append(REMEDY)
        details = anomaly_details(finding.anomaly() for finding in findings)
        return Check(LIVENESS, "invalid", tuple(lines), details, tuple(findings))

    def _check_phase(self, phase: LivenessRecord) -> Check:
        check = check_liveness(phase)
        if not phase.stuck:  # the clients that completed too few operations
            return check
        # The phase's deadline is the time of the failure.
        deadline_s = self._config.time_limit_s + phase.plan.bound_ms / 1000
        check = replace(check, details={**check.details, "deadline_s": deadline_s})
        return self._starvation.excused(
            check, [Symptom(self._config.time_limit_s, deadline_s, phase.plan.core)]
        )

    def _is_starved(self, stall: Stall) -> bool:
        return stall.may_be_violation and self._starvation.explains([self._starvation.of_stall(stall)])

    def _may_be_due_to_later_faults(self, stall: Stall) -> bool:
        """Return whether a stall is within its bound, apart from the adapter's faults that it had to wait out."""
        times_ns = round(1e9 * stall.from_s), round(1e9 * stall.to_s)
        active_s = self._search.granted.ns_under_lasting_faults(*times_ns) / 1e9
        return stall.bound_s is not None and stall.seconds - active_s <= stall.bound_s

    def _suspects(self) -> Iterator[Stall]:
        """Yield the stalls that may exceed their bound, except those that are starved or reported in another way."""
        recovery = self._record.recovery
        has_failed_to_recover = recovery is not None and recovery.is_stuck
        if self._starvation.explains(self._starvation.of_recovery()):  # that check then blames nothing
            has_failed_to_recover = False
        suspects = [stall for stall in self._stalls if stall.may_be_violation and not self._is_starved(stall)]
        suspects.sort(key=lambda stall: not stall.is_violation)  # so that a doubt hides no violation
        for position, stall in enumerate(suspects):
            # One outage may stall updates, reads and single nodes. Only the first of these is reported.
            if any(_overlap(stall, other) for other in suspects[:position]):
                continue
            # At `lost_ns` the harness lost its connection to a host, which killed the node there. From then on, the
            # majority may not have been healthy.
            if self._record.lost_ns is not None and stall.to_s > self._record.lost_ns / 1e9:
                continue
            # A stall that never ended is left to the check `recovery`.
            if has_failed_to_recover and self._last_success_s(stall) < stall.to_s:
                continue
            yield stall

    def _last_success_s(self, stall: Stall) -> float:
        """Return the last time in the whole run at which what has stalled was served; 0 if it never was."""
        served = [request for request in self._requests if request.served_by]
        if stall.kind == "node":
            times_ns = [request.end_ns for request in served if request.served_by in stall.nodes]
        else:
            times_ns = [request.end_ns for request in served if request.kind == stall.kind]
        return max(times_ns, default=0) / 1e9

    def _has_kept_pace(self, stall: Stall) -> bool:
        """Return whether the machine ran the nodes and the clients promptly during a stall, and so did not cause it."""
        if self._config.cluster_kind.has_virtual_time:
            return True  # a busy machine does not show in virtual time
        if self._starvation.is_measured(self._starvation.of_stall(stall)):
            return True  # it was not starved, so late polls are the system's doing

        # The harness polls the status of each node. A node that gets CPU time answers, even if it serves no client.
        for node in stall.nodes:
            all_polls_s = self._record.answered_polls_s.get(node, ())
            polls_s = [at_s for at_s in all_polls_s if stall.from_s < at_s < stall.to_s]
            for before_s, after_s in pairwise([stall.from_s, *polls_s, stall.to_s]):
                if after_s - before_s > POLL_GAP_S_MAX:
                    return False

        # A client that gets CPU time ends each request by its timeout.
        too_late_s = self._config.op_timeout_ms / 1000 + LATE_S_MAX
        for request in self._requests_between(stall.from_s, stall.to_s):
            if (request.end_ns - request.start_ns) / 1e9 >= too_late_s:
                return False
        return True

    def _requests_between(self, from_s: float, to_s: float) -> list[Request]:
        """Return the requests that started in this time, including both of its ends."""
        return [request for request in self._requests if from_s <= request.start_ns / 1e9 <= to_s]

    def lines_since_success(self, kind: str) -> list[str]:
        """Return the `node_lines` from the last success of this kind of request until the end of the run."""
        last_success_ns = 0
        for request in self._requests:
            if request.served_by and request.kind == kind:
                last_success_ns = max(last_success_ns, request.end_ns)
        return self.node_lines(kind, last_success_ns / 1e9, self._record.end_ns / 1e9)

    def node_lines(self, kind: str, from_s: float, to_s: float) -> list[str]:
        """Give each node's role and its commonest error in a time, the leader first; [] if no node had an error.

        `kind` is that of a stall: "update" or "read" counts only such requests, and "node" counts both. Nodes with the
        same role and error share a line:

            n1 (leader): timeout (13 times)
            n2, n3 (not leading): no leader (26 times)
        """
        record = self._record
        errors_by_node: dict[str, Counter[str]] = {node: Counter() for node in record.nodes}
        for request in self._requests_between(from_s, to_s):
            if kind not in ("node", request.kind):
                continue
            for node, error in request.errors.items():
                if node in errors_by_node:
                    errors_by_node[node][error] += 1
        if not any(errors_by_node.values()):
            return []

        all_leaderships = [] if self._design.is_leaderless else leaderships(record.events)
        leaders = set()  # at `to_s`
        for leadership in all_leaderships:
            has_ended = leadership.end is not None and leadership.end.at_s < to_s
            if leadership.start_s <= to_s and not has_ended:
                leaders.add(leadership.node)

        nodes_by_role_and_error: dict[tuple[str, str], list[str]] = {}
        leaders_first = sorted(record.nodes, key=lambda node: node not in leaders)
        for node in leaders_first:
            if node in leaders:
                role = " (leader)"
            elif all_leaderships:
                role = " (not leading)"
            else:  # no node has ever led
                role = ""
            counts = errors_by_node[node]
            commonest_error = max(counts, key=counts.__getitem__, default="")
            nodes_by_role_and_error.setdefault((role, commonest_error), []).append(node)

        lines = []
        for (role, error), nodes in nodes_by_role_and_error.items():
            if error:
                count = sum(errors_by_node[node][error] for node in nodes)
                outcome = f"{error} ({counted(count, 'time')})"
            else:
                outcome = "no request failed there"
            lines.append(f"{', '.join(nodes)}{role}: {outcome}")
        return lines


def _unconfirmed(stall: Stall, doubt: str) -> Check:
    return Check(LIVENESS, "unknown", (*stall.lines(), doubt), code="unconfirmed-stall")


def _overlap(stall: Stall, other: Stall) -> bool:
    return other.from_s < stall.to_s and stall.from_s < other.to_s


def check_liveness(record: LivenessRecord) -> Check:
    """Check that the healed majority (`plan.core`) answered its clients in the phase of `--liveness`.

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


def locate(check: Check, default: Failure, ops: Sequence[Op], _record: RunRecord) -> Iterator[Failure]:
    """Yield the failures of an invalid check, each with its time.

    Each is a copy of `default`, the failure that the check gets if nothing more is known.
    The phase fails at its deadline, a stall when it reaches its bound, and ignored transfers at the end of the run.
    """
    if "deadline_s" in check.details:
        yield replace(default, time_ns=min(default.time_ns, round(check.details["deadline_s"] * 1e9)))
        return
    for finding in check.findings:
        failure = replace(default, what=STALL, anomaly=finding.anomaly(), reason=finding.lines()[0])
        if isinstance(finding, Stall):
            earlier_ops = ops[: bisect_right(ops, 1e9 * finding.from_s, key=lambda op: op.time_ns)]
            failure = replace(
                failure,
                time_ns=round(1e9 * (finding.from_s + (finding.bound_s or 0.0))),
                nodes=finding.nodes if finding.kind == "node" else (),
                update=last_successful_update(earlier_ops),
            )
        yield failure


def _is_near_miss(stall: Stall) -> bool:
    """Without a bound, a stall is compared with the least one. Or else a long partition's outage would hide it."""
    return stall.seconds > NEAR_MISS_SHARE * (stall.bound_s or Config().liveness_bound_s)


def _is_part_of(stall: Stall, outage: Outage) -> bool:
    is_same_run = (stall.seed, stall.basic_check) == (outage.seed, outage.basic_check)
    return is_same_run and _overlap(stall, outage)


def pass_lines(all_figures: AllFigures) -> Iterator[Line]:
    """Yield the lines for the summary of a pass: the longest outage, and notes on near misses."""
    figures = all_figures[Interruptions]
    outage, stall = figures.longest_outage, figures.longest_stall
    is_known = figures.searched_s >= all_figures[Load].load_s  # or else some run has no finished search
    if outage is None:
        text, details = f"none of {OUTAGE_S_MIN:g} s or more" if is_known else "not known", ""
    else:
        unknown = "" if is_known else "that of some runs is not known"
        text = "; ".join(filter(None, (outage.brief(), unknown)))
        details = "; ".join(filter(None, (outage.summary(), outage.no_bound, unknown)))
    yield Row("outage", text, title="longest outage", details=details)
    if stall is not None and _is_near_miss(stall) and not (outage and _is_part_of(stall, outage)):
        no_limit = "" if stall.bound_s else " (not judged)"
        yield f"note: healthy nodes stalled too: {stall.summary()}{no_limit}"
    if figures.follower_wait_s:
        yield (
            f"note: this passes only because the system waits {figures.follower_wait_s:g} s for a silent follower; "
            "to forbid that, add `stall_bound_s = SECONDS` to the adapter"
        )
    disruptions = []
    for kind, (template, noun) in _DISRUPTIONS.items():
        if times := figures.disruptions.get(kind):
            disruptions.append(template.format(counted(times, noun)))
    if disruptions:
        yield f"note: {'; '.join(disruptions)}"
