"""States how far a run or a campaign on real servers has reached, and which settings would take it further."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.config.situations import Situation
from splitbrain.harness.verdict.exercise import Exercise
from splitbrain.nemesis.sites import KILL, POWER_LOSS, can_inject

#: The keys of `Exercise.gaps` that are no kind of fault.
FAILPOINTS, PAYLOADS, REWRITES = "failpoints", "payloads", "rewritten-files"
DIGESTS, LEADS, TERMS = "digests", "leads", "terms"
DELETES, SCANS = "deletes", "scans"
WIPES = "wiped-members"
#: In `Exercise.left_out`, the reason for a kind of run that more seeds would reach.
TOO_FEW_SEEDS = "too few seeds ran"
_DESCRIPTIONS = {
    FAILPOINTS: "no node was crashed between two system calls",
    PAYLOADS: "all values were small integers",
    DELETES: "deletes were not tested",
    SCANS: "scans were not tested",
    REWRITES: "no file was truncated, renamed or removed under load, as in a checkpoint or compaction",
    Situation.DEPOSED_LEADER: "no leader was replaced while it was alive",
    Situation.FULL_RESTART: "the nodes were never all restarted at once",
    Situation.BARE_MAJORITIES: "not every node had to serve in a bare majority after the faults",
    Situation.LONG_PARTITION: "no partition lasted 10 s, so failure detectors may not have fired",
    Situation.LEADER_CLOCK: "the clock of a cut-off leader was never set back, so leases may rely on it",
    Situation.MEMBER_REMOVED: "no change of members succeeded",
    Situation.MEMBER_ADDED: "no removed node became a voter again",
    Situation.LEADER_TRANSFER: "no transfer of leadership succeeded",
    Situation.SNAPSHOT_INTERRUPTED: "no transfer of a snapshot was interrupted",
    WIPES: "no node joined with an empty disk",
    DIGESTS: "replicas were not compared",
    LEADS: "no fault was aimed at a leader",
    TERMS: "election safety was not checked",
}
_CHANGES = {
    Situation.MEMBER_REMOVED: "removed member",
    Situation.MEMBER_ADDED: "added member",
    Situation.LEADER_TRANSFER: "leadership transfer",
    Situation.SNAPSHOT_INTERRUPTED: "interrupted snapshot",
}
#: For `brief_lines`, the gaps whose keys would be unclear.
_BRIEF_NAMES = {
    PAYLOADS: "large values",
    REWRITES: "compactions",
    DIGESTS: "equal replicas",
    LEADS: "faults of a leader",
    TERMS: "election safety",
    Situation.DEPOSED_LEADER: "deposed leaders",
    Situation.FULL_RESTART: "total outages",
    Situation.BARE_MAJORITIES: "bare majorities",
    Situation.LEADER_CLOCK: "leader clocks",
    Situation.MEMBER_REMOVED: "changes of members",
    Situation.MEMBER_ADDED: "changes of members",
}


def to_json(figures: Exercise | None) -> dict[str, Any] | None:
    """Return the reach; None in the simulator."""
    if figures is None or not figures.profile:
        return None
    sites = {site: counts for site, counts in figures.site_faults.items() if can_inject(KILL, site)}
    return {
        "profile": figures.profile,
        "sites_seen": len(sites),
        "sites_crashed": sum(KILL in counts or POWER_LOSS in counts for counts in sites.values()),
        # Without sites, nothing is known about the files.
        "gaps": {name: remedy for name, remedy in figures.gaps.items() if sites or name != REWRITES},
        "kinds": figures.kinds,
        "left_out": figures.left_out,
        "workloads": figures.workloads,
        "situations": figures.situations,
        "never_fired": {name: count for name, count in figures.armed.items() if not figures.fired.get(name)},
        "unaimed": figures.unaimed,
        "service_faults": figures.service_faults,
        "refused_calls": figures.refused_calls,
    }


def lines(figures: Exercise | None) -> list[str]:
    """Return the reach for a summary."""
    if figures is None or (reach := to_json(figures)) is None:
        return []
    gaps, seen, crashed = reach["gaps"], reach["sites_seen"], reach["sites_crashed"]
    text = [f"profile: {reach['profile']}", *_kind_lines(reach["kinds"], reach["left_out"])]
    if seen:
        remedy = "; a sweep with more --seeds aims at the others" if crashed < seen else ""
        text.append(f"reach: nodes were crashed at {crashed} of {counted(seen, 'site')}{remedy}")
    if figures.situations:
        text.append(_replication_line(figures.situations, has_leader=figures.leader_changes is not None))
    if changes := _changes(figures):
        text.append(f"members and snapshots: {', '.join(changes)}")
    for label, counts in (
        ("armed, but never fired", reach["never_fired"]),
        ("injected without its aim, because the event had not come", reach["unaimed"]),
    ):
        if named := [f"{name} ({counted(count, 'time')})" for name, count in counts.items()]:
            text.append(f"{label}: {', '.join(named)}")
    if services := [
        f"{name} ({', '.join(kinds) or 'none'})" for name, kinds in reach["service_faults"].items()
    ]:
        text.append(f"faults by service: {', '.join(services)}")
    if faults := [f"{name} ({remedy})" for name, remedy in gaps.items() if name not in _DESCRIPTIONS]:
        text.append(f"faults not tried: {', '.join(faults)}")
    text += _workload_lines(reach["workloads"])
    text += fallbacks(reach["refused_calls"])
    text += [f"not reached: {gap}; {gaps[name]}" for name, gap in _DESCRIPTIONS.items() if name in gaps]
    return text + [f"note: {hint}" for hint in figures.hints]


def tested_lines(figures: Exercise) -> list[str]:
    """Return one line with the main events and the operations that succeeded; none in the simulator."""
    if not figures.successes:
        return []
    counts = {"leader change": figures.leader_changes, "restart": figures.restarts}
    events = [*(counted(count, noun) for noun, count in counts.items() if count), *_changes(figures)]
    operations = "successful operations: " + ", ".join(
        f"{f} {n}" for f, n in sorted(figures.successes.items())
    )
    return [f"tested: {', '.join(events)}; {operations}" if events else operations]


def _changes(figures: Exercise) -> list[str]:
    return [counted(n, noun) for name, noun in _CHANGES.items() if (n := figures.situations.get(name))]


def _replication_line(counts: Mapping[str, int], *, has_leader: bool) -> str:
    deposed = f"{counted(counts[Situation.DEPOSED_LEADER], 'live leader')} deposed, " if has_leader else ""
    return (
        f"replication: {deposed}{counted(counts[Situation.FULL_RESTART], 'restart')} of all nodes, "
        f"{counted(counts[Situation.LAGGING_FOLLOWER], 'lagging follower' if has_leader else 'lagging replica')} "
        f"({counts[Situation.SNAPSHOT_TRANSFER]} logged a snapshot), "
        f"each node in a bare majority in {counted(counts[Situation.BARE_MAJORITIES], 'run')}"
    )


def _workload_lines(runs: Mapping[str, int]) -> Iterator[str]:
    if len(drawn := [f"{name} {count}" for name, count in runs.items() if count]) > 1:
        yield f"runs by workload: {', '.join(drawn)}"
    if unused := [name for name, count in runs.items() if not count]:
        yield f"supported workloads that did not run: {', '.join(unused)}; give --workload, or list `sweep_workloads`"


def _kind_lines(seeds: Mapping[str, int], left_out: Mapping[str, str]) -> Iterator[str]:
    if seeds:
        yield f"seeds by kind of run: {', '.join(f'{name} {count}' for name, count in seeds.items())}"
    for reason in dict.fromkeys(left_out.values()):
        yield f"left out, because {reason}: {', '.join(name for name, why in left_out.items() if why == reason)}"


def fallbacks(refused_calls: list[str]) -> list[str]:
    """Return a line on the refused calls that the nodes went on without, if there are any."""
    if not (calls := ", ".join(refused_calls)):
        return []
    return [
        f"not reached: the code that needs {calls}, which the virtual cluster refused; --cluster local tests it"
    ]


def brief_lines(figures: Exercise | None) -> list[str]:
    """Return one line that names the gaps of `lines`, without their remedies; none if there are no gaps."""
    if figures is None or (reach := to_json(figures)) is None:
        return []
    gaps = [*dict.fromkeys(_BRIEF_NAMES.get(name, name.replace("-", " ")) for name in reach["gaps"])]
    gaps += (f"faults of {name}" for name, count in figures.services.items() if not count)
    gaps += (f"the code that needs {call}" for call in reach["refused_calls"])
    if uncrashed := reach["sites_seen"] - reach["sites_crashed"]:
        gaps.append(f"crashes at {uncrashed} of {counted(reach['sites_seen'], 'site')}")
    if reach["never_fired"]:
        gaps.append(f"{counted(len(reach['never_fired']), 'armed fault')} that never fired")
    if unused := sum(not count for count in reach["workloads"].values()):
        gaps.append(counted(unused, "other workload"))
    if reach["left_out"]:
        gaps.append(f"{counted(len(reach['left_out']), 'kind')} of run")
    return [f"not tested: {', '.join(gaps)} (see --verbose)"] if gaps else []
