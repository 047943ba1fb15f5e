"""States how far a run or a campaign on real servers has reached; `gaps` lists what it has not."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.obstacles import label_of
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.coverage import gaps
from splitbrain.harness.run.checks.coverage.broken_requests import kind_lines
from splitbrain.harness.run.checks.coverage.failover import Failovers
from splitbrain.harness.run.checks.coverage.gaps import Coverage, Variety
from splitbrain.harness.run.checks.coverage.remarks import Remarks
from splitbrain.harness.run.checks.coverage.targets import ArmedFaults, Services, Sites
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.run.checks.nodes.completion import Exits
from splitbrain.harness.run.checks.nodes.participation import Answers
from splitbrain.harness.run.checks.progress.load import Load
from splitbrain.harness.run.checks.progress.request_counts import Requests

GAPS_NAMED = 3
NODES_SHOWN = 9
_CHANGES = {
    Situation.MEMBER_REMOVED: "removed member",
    Situation.MEMBER_ADDED: "added member",
    Situation.LEADER_TRANSFER: "leadership transfer",
    Situation.SNAPSHOT_INTERRUPTED: "interrupted snapshot",
}


def to_json(coverage: Coverage, *, is_campaign: bool = False) -> dict[str, Any] | None:
    """Return the reach; None in the simulator."""
    figures = coverage.figures
    variety = figures[Variety]
    if not variety.profile:
        return None
    crashed, seen = figures[Sites].crashed()
    listed = gaps.gaps_of(coverage, is_campaign=is_campaign)
    return {
        "profile": variety.profile,
        "sites_seen": seen,
        "sites_crashed": crashed,
        "gaps": {str(gap.key): str(gap.obstacle) for gap in listed if gap.key},
        "kinds": variety.kinds,
        "backgrounds": variety.backgrounds,
        "left_out": {kind: str(obstacle) for kind, obstacle in coverage.skipped.items()},
        "workloads": variety.workloads,
        "situations": variety.situations,
        "never_fired": figures[ArmedFaults].never_fired(),
        "unaimed": figures[ArmedFaults].unaimed,
        "service_faults": figures[Services].service_faults,
        "refused_calls": figures[Exits].refused_calls,
        "not_tested": [
            {"subject": gap.title, "cause": gap.obstacle.cause.value, "remedy": str(gap.obstacle)}
            for gap in listed
        ],
    }


def lines(coverage: Coverage, *, is_campaign: bool = False) -> list[str]:
    """Return the reach and all gaps, for a full report."""
    figures = coverage.figures
    if not figures[Variety].profile:
        return []
    untested = gaps.lines(gaps.gaps_of(coverage, is_campaign=is_campaign), is_campaign=is_campaign)
    return [*_reached(figures), *untested, *(f"note: {hint}" for hint in figures[Remarks].hints)]


def _with_counts(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items())


def _reached(figures: AllFigures) -> Iterator[str]:
    variety = figures[Variety]
    yield f"profile: {variety.profile}"
    if by_label := {label_of(name): count for name, count in variety.kinds.items()}:
        yield f"seeds by kind of run: {_with_counts(by_label)}"
    if variety.backgrounds:
        yield f"runs by background fault: {_with_counts(variety.backgrounds)}"
    crashed, seen = figures[Sites].crashed()
    if seen:
        yield f"reach: nodes were crashed at {crashed} of {counted(seen, 'site')}"
    yield from kind_lines(figures)
    if variety.situations:
        yield _replication_line(variety.situations, has_leader=figures[Failovers].leader_changes is not None)
    if changes := _changes(figures):
        yield f"members and snapshots: {', '.join(changes)}"
    if unaimed := figures[ArmedFaults].unaimed:
        faults = (f"{name} ({counted(count, 'time')})" for name, count in unaimed.items())
        yield f"injected at its deadline, because the event did not come: {', '.join(faults)}"
    if by_service := figures[Services].service_faults:
        services = (f"{name} ({', '.join(kinds) or 'none'})" for name, kinds in by_service.items())
        yield f"faults by service: {', '.join(services)}"
    drawn = {name: count for name, count in variety.workloads.items() if count}
    if len(drawn) > 1:
        yield f"runs by workload: {_with_counts(drawn)}"


def statistics(figures: AllFigures) -> str:
    """Return the main figures as one line; without load, only the excused exits."""
    load, exits, answers = figures[Load], figures[Exits], figures[Answers].answers
    excused = f"{counted(exits.excused_exits, 'exit')} excused by a fault"
    if not load.load_s:
        return f"run statistics: {excused}" if exits.excused_exits else ""
    events = [counted(exits.restarts, "restart")]
    if (leader_changes := figures[Failovers].leader_changes) is not None:
        events.insert(0, counted(leader_changes, "leader change"))
    if exits.excused_exits:
        events.append(excused)
    parts = [", ".join(events)]
    if any(answers.values()):
        shown = [f"{node}={count}" for node, count in answers.items()]
        if len(shown) > NODES_SHOWN:
            shown[NODES_SHOWN:] = ["..."]
        parts.append(f"responses by node: {', '.join(shown)}")
    parts.append(
        f"{counted(load.concurrent_pairs, 'pair')} of concurrent operations, "
        f"{load.contending_pairs / load.concurrent_pairs:.0%} on the same key"
        if load.concurrent_pairs
        else "no concurrent operations"
    )
    parts.append(
        f"unavailable {load.outage_s / load.load_s:.0%} of the time, for up to {load.longest_outage_s:.1f} s"
        if load.outage_s
        else "no complete outage of 2 s or more"
    )
    if unreached := [name for name, count in figures[Services].services.items() if not count]:
        parts.append(f"no fault reached {', '.join(unreached)}")
    return f"run statistics: {'; '.join(parts)}"


def tested_lines(figures: AllFigures) -> list[Line]:
    """Return one line with the main events and the operations that succeeded; none in the simulator."""
    if not (successes := figures[Requests].successes):
        return []
    counts = {"leader change": figures[Failovers].leader_changes, "restart": figures[Exits].restarts}
    events = [*(counted(count, noun) for noun, count in counts.items() if count), *_changes(figures)]
    operations = f"successful operations: {_with_counts(dict(sorted(successes.items())))}"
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


def _changes(figures: AllFigures) -> list[str]:
    situations = figures[Variety].situations
    return [counted(n, noun) for name, noun in _CHANGES.items() if (n := situations.get(name))]


def _replication_line(counts: Mapping[str, int], *, has_leader: bool) -> str:
    deposed = f"{counted(counts[Situation.DEPOSED_LEADER], 'live leader')} deposed, " if has_leader else ""
    return (
        f"replication: {deposed}{counted(counts[Situation.FULL_RESTART], 'restart')} of all nodes, "
        f"{counted(counts[Situation.LAGGING_FOLLOWER], 'lagging follower' if has_leader else 'lagging replica')} "
        f"({counts[Situation.SNAPSHOT_TRANSFER]} logged a snapshot), "
        f"each node served in a smallest majority in {counted(counts[Situation.BARE_MAJORITIES], 'run')}"
    )
