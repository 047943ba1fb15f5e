"""States how far a run or a campaign on real servers has reached; `gaps` lists what it has not."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.obstacles import label_of
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks import gaps
from splitbrain.harness.run.checks.exercise import Exercise

GAPS_NAMED = 3
_CHANGES = {
    Situation.MEMBER_REMOVED: "removed member",
    Situation.MEMBER_ADDED: "added member",
    Situation.LEADER_TRANSFER: "leadership transfer",
    Situation.SNAPSHOT_INTERRUPTED: "interrupted snapshot",
}


def to_json(figures: Exercise | None, *, is_campaign: bool = False) -> dict[str, Any] | None:
    """Return the reach; None in the simulator."""
    if figures is None or not figures.profile:
        return None
    crashed, seen = figures.crashed_sites()
    listed = gaps.gaps_of(figures, is_campaign=is_campaign)
    return {
        "profile": figures.profile,
        "sites_seen": seen,
        "sites_crashed": crashed,
        "gaps": {str(gap.key): str(gap.obstacle) for gap in listed if gap.key},
        "kinds": figures.kinds,
        "backgrounds": figures.backgrounds,
        "left_out": {kind: str(obstacle) for kind, obstacle in figures.skipped.items()},
        "workloads": figures.workloads,
        "situations": figures.situations,
        "never_fired": figures.never_fired(),
        "unaimed": figures.unaimed,
        "service_faults": figures.service_faults,
        "refused_calls": figures.refused_calls,
        "not_tested": [
            {"subject": gap.title, "cause": gap.obstacle.cause.value, "remedy": str(gap.obstacle)}
            for gap in listed
        ],
    }


def lines(figures: Exercise | None, *, is_campaign: bool = False) -> list[str]:
    """Return the reach and all gaps, for a full report."""
    if figures is None or not figures.profile:
        return []
    untested = gaps.lines(gaps.gaps_of(figures, is_campaign=is_campaign), is_campaign=is_campaign)
    return [*_reached(figures), *untested, *(f"note: {hint}" for hint in figures.hints)]


def _with_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items())


def _reached(figures: Exercise) -> Iterator[str]:
    yield f"profile: {figures.profile}"
    if by_label := {label_of(name): count for name, count in figures.kinds.items()}:
        yield f"seeds by fault mix: {_with_counts(by_label)}"
    if figures.backgrounds:
        yield f"runs by background fault: {_with_counts(figures.backgrounds)}"
    crashed, seen = figures.crashed_sites()
    if seen:
        yield f"reach: nodes were crashed at {crashed} of {counted(seen, 'site')}"
    if figures.situations:
        yield _replication_line(figures.situations, has_leader=figures.leader_changes is not None)
    if changes := _changes(figures):
        yield f"members and snapshots: {', '.join(changes)}"
    if unaimed := [f"{name} ({counted(count, 'time')})" for name, count in figures.unaimed.items()]:
        yield f"injected at its deadline, because the event did not come: {', '.join(unaimed)}"
    if services := [
        f"{name} ({', '.join(kinds) or 'none'})" for name, kinds in figures.service_faults.items()
    ]:
        yield f"faults by service: {', '.join(services)}"
    if len(drawn := [f"{name} {count}" for name, count in figures.workloads.items() if count]) > 1:
        yield f"runs by workload: {', '.join(drawn)}"


def tested_lines(figures: Exercise) -> list[Line]:
    """Return one line with the main events and the operations that succeeded; none in the simulator."""
    if not figures.successes:
        return []
    counts = {"leader change": figures.leader_changes, "restart": figures.restarts}
    events = [*(counted(count, noun) for noun, count in counts.items() if count), *_changes(figures)]
    operations = "successful operations: " + ", ".join(
        f"{f} {n}" for f, n in sorted(figures.successes.items())
    )
    if not events:
        return [Row("tested", operations, title="")]
    return [Row("tested", f"{', '.join(events)}; {operations}")]


def untested_lines(listed: Sequence[gaps.Gap], where: str) -> list[Line]:
    """Return a row that names the most valuable gaps that the user can close. `where` has the whole list."""
    closable = [gap.title for gap in listed if gap.is_closable]
    if not closable:
        return []
    rest = len(closable) - GAPS_NAMED
    more = f" and {rest} more" if rest > 0 else ""
    return [Row("untested", f"{', '.join(closable[:GAPS_NAMED])}{more}; see {where}")]


def _changes(figures: Exercise) -> list[str]:
    return [counted(n, noun) for name, noun in _CHANGES.items() if (n := figures.situations.get(name))]


def _replication_line(counts: Mapping[str, int], *, has_leader: bool) -> str:
    deposed = f"{counted(counts[Situation.DEPOSED_LEADER], 'live leader')} deposed, " if has_leader else ""
    return (
        f"replication: {deposed}{counted(counts[Situation.FULL_RESTART], 'restart')} of all nodes, "
        f"{counted(counts[Situation.LAGGING_FOLLOWER], 'lagging follower' if has_leader else 'lagging replica')} "
        f"({counts[Situation.SNAPSHOT_TRANSFER]} logged a snapshot), "
        f"each node served in a smallest majority in {counted(counts[Situation.BARE_MAJORITIES], 'run')}"
    )
