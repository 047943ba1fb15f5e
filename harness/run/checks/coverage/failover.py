"""The check `exercised`: if faults hit the leader, another node must take over at least once.

Otherwise the system's failover code has not run, and the check is unknown. But if the run is one of many, as in a
sweep, the check passes with a note, because another run may have a failover:

>>> run = Failovers(leader_hits=12, leader_changes=0)
>>> run.gap()[:74]
'no failover was tested: the leader was isolated, paused or killed 12 times'
>>> (run + Failovers(leader_changes=1)).gap()
''

No failover is needed if the system has no leader, or declares a fixed primary. Faults may also be too short for one. If
the failover time is unknown, none is needed unless ten faults hit the leader, or one lasts for `--liveness-bound`. Nor
is one needed if a run of the built-in Raft store under 10 s has default or combined faults.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.requirements import Requirements
from splitbrain.harness.errors import Valid
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.figures import Figures, if_known
from splitbrain.harness.store.facts import RunRecord
from splitbrain.nemesis.excuses import NO_FAILOVER, Grant
from splitbrain.nemesis.plan.timing import FAULT_LENGTH_FACTORS, Timing

if TYPE_CHECKING:
    from splitbrain.harness.definition.drivers.base import Driver
    from splitbrain.harness.run.checks.design import Design
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "exercised"
#: If the failover time is unknown, a few faults may all happen to be too short for one. So a missing failover is
#: reported only after this many faults on the leader.
LEADER_HITS_MIN = 10


class Failovers(Figures, frozen=True):
    """The faults on the leader, and what came of them."""

    #: The failover time on which the faults' durations are based; 0 without failover, None if unknown.
    failover_s: Annotated[float | None, if_known(lambda _earlier, later: later)] = None
    #: How often another node became the leader; None if the system has no single leader.
    leader_changes: Annotated[int | None, if_known(operator.add)] = None
    #: How many faults separated the leader from a running majority.
    leader_hits: int = 0

    def gap(self) -> str:
        """Return a message if the faults should have caused a failover but tested none; else ""."""
        failover_s = self.failover_s
        hits_min = LEADER_HITS_MIN if failover_s is None else 1
        # No gap if the system has no failover, has no single leader (None), did fail over, or was hit too rarely.
        if failover_s == 0 or self.leader_changes != 0 or self.leader_hits < hits_min:
            return ""
        remedy = (
            "To make the faults last long enough, pass the system's failover time as --failover"
            if failover_s is None
            else f"The faults were timed for a failover of {failover_s:g} s; give a longer time as --failover"
        )
        return (
            "no failover was tested: the leader was isolated, paused or killed "
            f"{counted(self.leader_hits, 'time')}, but no other node took over. {remedy}. If the system "
            "has no failover, add `failover_s = 0` to the adapter, or pass --failover 0"
        )


def evaluate(run: FinishedRun) -> Iterator[Check]:
    from splitbrain.harness.run.checks.adapters.hints import hints_for  # noqa: PLC0415 - not for a scenario

    # An earlier check may have failed only because the user has not declared something about the system.
    hints = tuple(hints_for(run.checks, run.ops, run.components, run.record))
    figures = failovers_of(run.system, run.config, run.record, run.design)
    valid: Valid = "valid"
    if figures.gap() and Requirements.of_run(run.config).failover:
        valid = "unknown"
    lines = (*_untested(figures, run.config, run.record), *hints)
    used = (Grant(NO_FAILOVER),) if _uses_no_failover(run.config, figures) else ()
    yield Check(CHECK, valid, lines, hints=hints, code="no-failover", excuses=used)


def count(run: FinishedRun) -> Iterator[Figures]:
    yield failovers_of(run.system, run.config, run.record, run.design)


def failovers_of(system: Driver, config: Config, record: RunRecord, design: Design) -> Failovers:
    failover_s = config.failover_s
    # In a fault plan, no failover time has set the lengths of the faults.
    if design.has_one_leader and failover_s is None:
        expected_s = design.failover_s
        if expected_s is None and system.adapter is not None:
            expected_s = config.liveness_bound_s / min(FAULT_LENGTH_FACTORS)
        if expected_s == 0 or (expected_s and _has_outlasted_failover(record, expected_s)):
            failover_s = expected_s
    if record.is_test_driven and failover_s:
        # A user's test may end during any fault, so even a fault that is long enough need not cause a failover.
        failover_s = None
    return Failovers(
        failover_s=failover_s,
        leader_changes=None if design.is_leaderless else record.leader_changes,
        # A fault that was meant for another node may be too short for a failover.
        leader_hits=sum(fault.hit_leader and not fault.is_unaimed for fault in record.faults),
    )


def _has_outlasted_failover(record: RunRecord, failover_s: float) -> bool:
    """Whether a fault has hit the leader for as long as one that is timed for this failover would."""
    length_ms = min(FAULT_LENGTH_FACTORS) * Timing(1000 * failover_s, 0).unit_ms
    hits = (fault.event for fault in record.faults if fault.hit_leader)
    return any(hit.stop_ms - hit.start_ms >= length_ms for hit in hits)


def _uses_no_failover(config: Config, figures: Failovers) -> bool:
    """Return whether faults hit the leader, no other node took over, and none had to."""
    if config.nodes == 1 or not figures.leader_hits or figures.leader_changes != 0:
        return False
    return figures.failover_s == 0 or config.require_failover is False


def _untested(figures: Failovers, config: Config, record: RunRecord) -> Iterator[str]:
    """Yield a line on the faults, and on each part of leadership, that a run did not test."""
    if late := sum(fault.is_late and not fault.event.episode for fault in record.faults):
        yield (
            f"{late} of {len(record.faults)} faults were not injected: outages or slow injections delayed them until "
            "the load was over; a longer run has time for them"
        )
    if skipped := {fault.event.episode for fault in record.faults if fault.is_late} - {0}:
        episodes = {fault.event.episode for fault in record.faults} - {0}
        yield f"the recoveries left time for {len(episodes - skipped)} of {len(episodes)} episodes of faults"
    if failover_gap := figures.gap():
        yield failover_gap
    elif config.failover_s == 0 and figures.leader_changes:
        yield (
            "the leader changed, but the faults were timed for a system without failover; give the "
            "system's failover time with --failover"
        )
