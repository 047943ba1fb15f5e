"""The figures of what a run exercised: leader changes, restarts, answers by node, contention and outage.

A fault can be active and still test nothing. If the leader is cut off again and again and no other node ever takes
over, the system's failover code has not run. The figures of several runs add up, so that a sweep over many seeds or a
nightly run is judged as a whole.

>>> run = Exercise(leader_hits=12, leader_changes=0)
>>> run.failover_gap()[:74]
'no failover was tested: the leader was isolated, paused or killed 12 times'
>>> (run + Exercise(leader_changes=1)).failover_gap()
''
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from itertools import islice

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.obstacles import Cause, Obstacle
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.stall import Outage, Stall
from splitbrain.nemesis.sites import KILL, POWER_LOSS, SITES_MAX, SiteFaults, added, can_inject

CHECK = "exercised"
#: If the failover time is unknown, a few faults may all happen to be too short for one. So a missing failover is
#: reported only after this many faults on the leader.
LEADER_HITS_MIN = 10
#: So many isolated errors without a success are no accident, even in one run of many, or if they are mismatches.
MANY_ERRORS = 20
ERRORS_KEPT = 20  # for each kind of operation
NODES_SHOWN = 9
CAVEATS_MAX = 12
KIND_WORDS = 5  # two notes that begin with the same words, apart from numbers, are of one kind
BUSY_LOAD = 2.0  # the load average for each core at which a task waits as long as it runs


class Disruption(StrEnum):
    """A needless disturbance of leadership or replication; see `harness.run.checks.disruptions`."""

    FAILED_TRANSFER = "failed-transfers"
    DEPOSED_ON_RETURN = "leaders-deposed-on-return"
    KEPT_LEADING = "cut-off-leaders-kept"
    SNAPSHOT_LOOP = "snapshot-loops"


class Exercise(msgspec.Struct, frozen=True, omit_defaults=True):
    """The figures of one run, or the sum of several.

    Attributes:
        failover_s: the failover time on which the faults' durations are based; 0 without failover, None if unknown.
        leader_changes: how often another node became the leader; None if the system has no single leader.
        leader_hits: how many faults separated the leader from a running majority.
        restarts: how often a node came back after a fault had killed it.
        answers: how many operations each node answered.
        concurrent_pairs: the pairs of operations that were in flight together under load.
        contending_pairs: those of them that shared a key.
        load_s: the time under load.
        outage_s: the part of it in outages of two seconds or more.
        excused_exits: how often a node exited by itself because of a fault.
        sites: each failpoint site (`nemesis.sites`) that a node passed, with the number of faults injected there.
        services: each service of a deployment, with the number of faults that affected it or its traffic.
        site_faults: the faults of each kind at each site.
        profile: the profile of real servers, with the reason for it.
        obstacles: by subject, why no run on real servers has tried it; see `harness.run.checks.gaps`.
        situations: for a replicated system, how often each `harness.definition.config.situations.Situation` arose.
        armed, fired: by description, how many faults waited for an event, and how many of those were injected.
        unaimed: likewise, how many were injected at their deadline, because the event had not come.
        service_faults: the kinds of fault that affected each service or role.
        refused_calls: the calls that a virtual cluster refused, other than harmless probes.
        disk_limits: what the crash model leaves out (`harness.run.checks.disk.model_limits`).
        name_words: of a single run; see `nemesis.live.site_names.SiteNames.words`.
        kinds: in a search of real servers, the number of seeds of each kind of run
            (`harness.definition.plan.run_table`).
        backgrounds: the number of runs under each background (`harness.definition.plan.run_table`).
        skipped: the kinds that the search skips, or of which no seed has run, each with the reason.
        hints: declarations that would explain a failure (`harness.run.checks.hints`).
        workloads: on real servers, the number of runs of each workload that the system supports.
        successes: on real servers, the number of `ok` operations of each kind.
        isolated_errors: see the function of that name in `harness.run.checks.request_gaps`.
        switches: for each of those kinds of operation, the setting that turns it off, if there is one.
        narrowing: the setting that keeps a campaign from choosing its faults, if there is one.
        awaited: for each description in `armed`, the fault and the event in words.
        sweep_workloads: those of the `workloads` that a sweep draws.
        silent_nodes: the error of each node that never answered a client.
        disruptions: the count of each `Disruption`.
        longest_outage: see `harness.run.checks.outages`. `longest_outage_s` counts only complete outages under load.
        searched_s: the part of `load_s` in runs whose `longest_outage` is known.
        caveats: the notes of the checks that passed, such as what they have left unchecked; one of each kind.
        follower_wait_s: the measured wait for a silent follower, if a verdict has depended on it.
        machine_load: the highest of the runs; see `RunRecord`.
        judged_writes, backed_writes: see `harness.store.quorums.Quorums`.
        harmless_proofs, proofs_s: by kind of suspicion, the proofs that showed nothing; and the time of all proofs.
    """

    failover_s: float | None = None
    leader_changes: int | None = None
    leader_hits: int = 0
    restarts: int = 0
    answers: dict[str, int] = {}
    concurrent_pairs: int = 0
    contending_pairs: int = 0
    load_s: float = 0.0
    outage_s: float = 0.0
    longest_outage_s: float = 0.0
    excused_exits: int = 0
    sites: dict[str, int] = {}
    services: dict[str, int] = {}
    site_faults: SiteFaults = {}
    profile: str = ""
    situations: dict[str, int] = {}
    armed: dict[str, int] = {}
    fired: dict[str, int] = {}
    service_faults: dict[str, list[str]] = {}
    refused_calls: list[str] = []
    disk_limits: tuple[str, ...] = ()
    name_words: dict[str, list[str]] = {}
    kinds: dict[str, int] = {}
    hints: tuple[str, ...] = ()
    workloads: dict[str, int] = {}
    successes: dict[str, int] = {}
    unaimed: dict[str, int] = {}
    isolated_errors: dict[str, dict[str, int]] = {}
    switches: dict[str, str] = {}
    awaited: dict[str, tuple[str, str]] = {}
    sweep_workloads: tuple[str, ...] = ()
    silent_nodes: dict[str, str] = {}
    longest_stall: Stall | None = None
    disruptions: dict[str, int] = {}
    obstacles: dict[str, Obstacle] = {}
    skipped: dict[str, Obstacle] = {}
    narrowing: Obstacle | None = None
    judged_writes: int = 0
    backed_writes: int = 0
    harmless_proofs: dict[str, int] = {}
    proofs_s: float = 0.0
    longest_outage: Outage | None = None
    searched_s: float = 0.0
    backgrounds: dict[str, int] = {}
    caveats: tuple[str, ...] = ()
    follower_wait_s: float = 0.0
    machine_load: float = 0.0

    def __add__(self, other: Exercise) -> Exercise:
        changes = [count for count in (self.leader_changes, other.leader_changes) if count is not None]
        # A run that did not aim at a subject cannot see its obstacle, so any other cause overrides `SEEDS`.
        seen = {
            key: obstacle for key, obstacle in self.obstacles.items() if obstacle.cause is not Cause.SEEDS
        }
        obstacles = {
            key: obstacle
            for key, obstacle in (self.obstacles | other.obstacles | seen).items()
            if not (self.profile and other.profile) or (key in self.obstacles and key in other.obstacles)
        }
        kinds = _summed(self.kinds, other.kinds)
        answers = _summed(self.answers, other.answers)
        silent = other.silent_nodes | self.silent_nodes
        stalls = filter(None, (self.longest_stall, other.longest_stall))
        outages = filter(None, (self.longest_outage, other.longest_outage))
        return Exercise(
            longest_outage=max(outages, key=lambda outage: (outage.seconds, outage.seed or 0), default=None),
            follower_wait_s=max(self.follower_wait_s, other.follower_wait_s),
            machine_load=max(self.machine_load, other.machine_load),
            caveats=one_of_each_kind((*self.caveats, *other.caveats)),
            searched_s=self.searched_s + other.searched_s,
            longest_stall=max(stalls, key=lambda stall: (stall.seconds, stall.seed or 0), default=None),
            disruptions=_summed(self.disruptions, other.disruptions),
            silent_nodes={node: silent[node] for node in sorted(silent) if not answers.get(node)},
            kinds=kinds,
            backgrounds=_summed(self.backgrounds, other.backgrounds),
            workloads=_summed(self.workloads, other.workloads),
            successes=_summed(self.successes, other.successes),
            isolated_errors={
                f: commonest(_summed(self.isolated_errors.get(f, {}), other.isolated_errors.get(f, {})))
                for f in self.isolated_errors | other.isolated_errors
            },
            switches=self.switches | other.switches,
            hints=tuple(dict.fromkeys((*self.hints, *other.hints))),
            skipped={name: why for name, why in (self.skipped | other.skipped).items() if name not in kinds},
            site_faults=added(self.site_faults, other.site_faults),
            profile=self.profile or other.profile,
            obstacles=obstacles,
            judged_writes=self.judged_writes + other.judged_writes,
            backed_writes=self.backed_writes + other.backed_writes,
            harmless_proofs=_summed(self.harmless_proofs, other.harmless_proofs),
            proofs_s=self.proofs_s + other.proofs_s,
            narrowing=self.narrowing or other.narrowing,
            awaited=self.awaited | other.awaited,
            sweep_workloads=self.sweep_workloads or other.sweep_workloads,
            refused_calls=sorted({*self.refused_calls, *other.refused_calls}),
            disk_limits=tuple(sorted({*self.disk_limits, *other.disk_limits})),
            failover_s=self.failover_s if other.failover_s is None else other.failover_s,
            leader_changes=sum(changes) if changes else None,
            leader_hits=self.leader_hits + other.leader_hits,
            excused_exits=self.excused_exits + other.excused_exits,
            sites=dict(islice(_summed(self.sites, other.sites).items(), SITES_MAX)),
            services=_summed(self.services, other.services),
            service_faults={
                name: sorted({*self.service_faults.get(name, ()), *other.service_faults.get(name, ())})
                for name in self.service_faults | other.service_faults
            },
            situations=_summed(self.situations, other.situations),
            armed=_summed(self.armed, other.armed),
            fired=_summed(self.fired, other.fired),
            unaimed=_summed(self.unaimed, other.unaimed),
            restarts=self.restarts + other.restarts,
            answers=answers,
            concurrent_pairs=self.concurrent_pairs + other.concurrent_pairs,
            contending_pairs=self.contending_pairs + other.contending_pairs,
            load_s=self.load_s + other.load_s,
            outage_s=self.outage_s + other.outage_s,
            longest_outage_s=max(self.longest_outage_s, other.longest_outage_s),
        )

    def busy_machine_notes(self) -> list[str]:
        """Return a note for the verdict `unknown`, if a run on real time had to share the CPUs with much other work."""
        if self.machine_load < BUSY_LOAD:
            return []
        busy = f"the machine was busy, with a load average of {self.machine_load:g} for each core"
        return [f"note: {busy}; that can make a verdict unknown, so try again with less other work"]

    def crashed_sites(self) -> tuple[int, int]:
        """Return the number of sites at which a node was crashed, and of those at which it could be."""
        sites = [counts for site, counts in self.site_faults.items() if can_inject(KILL, site)]
        return sum(KILL in counts or POWER_LOSS in counts for counts in sites), len(sites)

    def never_fired(self) -> dict[str, int]:
        """Return the entries of `armed` of which no fault was injected."""
        return {name: count for name, count in self.armed.items() if not self.fired.get(name)}

    def failover_gap(self) -> str:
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

    def broken_requests(self) -> dict[str, str]:
        """Return a message for each kind of operation that never succeeded, although other kinds did meanwhile."""
        messages = {}
        for f, errors in self.isolated_errors.items():
            error, switch = next(iter(errors)), self.switches.get(f)
            if f not in self.successes and (error != "mismatch" or sum(errors.values()) >= MANY_ERRORS):
                messages[f] = (
                    f"no {f} succeeded, although other requests did at the same times. Its commonest error: {error}. "
                    + (
                        f"Fix that, or turn it off with {switch}"
                        if switch
                        else "Fix that in the adapter or the system"
                    )
                )
        return messages

    def summary(self) -> str:
        """Return the figures as one line; without load, only the excused exits."""
        excused = f"{counted(self.excused_exits, 'exit')} excused by a fault"
        if not self.load_s:
            return f"run statistics: {excused}" if self.excused_exits else ""
        events = [counted(self.restarts, "restart")]
        if self.leader_changes is not None:
            events.insert(0, counted(self.leader_changes, "leader change"))
        if self.excused_exits:
            events.append(excused)
        parts = [", ".join(events)]
        if any(self.answers.values()):
            shown = [f"{node}={count}" for node, count in self.answers.items()]
            parts.append(
                f"responses by node: {', '.join(shown[:NODES_SHOWN] + ['...'] * (len(shown) > NODES_SHOWN))}"
            )
        parts.append(
            f"{counted(self.concurrent_pairs, 'pair')} of concurrent operations, "
            f"{self.contending_pairs / self.concurrent_pairs:.0%} on the same key"
            if self.concurrent_pairs
            else "no concurrent operations"
        )
        parts.append(
            f"unavailable {self.outage_s / self.load_s:.0%} of the time, for up to {self.longest_outage_s:.1f} s"
            if self.outage_s
            else "no complete outage of 2 s or more"
        )
        if unreached := [name for name, count in self.services.items() if not count]:
            parts.append(f"no fault reached {', '.join(unreached)}")
        return f"run statistics: {'; '.join(parts)}"


def describe_silent(errors: Mapping[str, str]) -> str:
    """Name the nodes that never answered, with their errors.

    >>> describe_silent({"n2": "403 denied", "n3": "403 denied", "n4": "timeout"})
    'n2, n3 (403 denied) and n4 (timeout) never answered a client'
    """
    groups = (
        f"{', '.join(node for node in errors if errors[node] == error)} ({error})"
        for error in dict.fromkeys(errors.values())
    )
    return f"{' and '.join(groups)} never answered a client"


def one_of_each_kind(notes: Iterable[str]) -> tuple[str, ...]:
    """Return the first note of each kind.

    >>> one_of_each_kind(["3 adds were too late for any read", "1 add was too late for any read", "clocks were wrong"])
    ('3 adds were too late for any read', 'clocks were wrong')
    """
    by_kind: dict[tuple[str, ...], str] = {}
    for note in notes:
        words = (
            word.removesuffix("s") for word in re.findall(r"[a-z]{2,}", note) if word not in ("was", "were")
        )
        by_kind.setdefault(tuple(islice(words, KIND_WORDS)), note)
    return tuple(islice(by_kind.values(), CAVEATS_MAX))


def commonest(counts: Mapping[str, int]) -> dict[str, int]:
    """Return the highest counts, in descending order."""
    return dict(Counter(counts).most_common(ERRORS_KEPT))


def _summed(one: dict[str, int], other: dict[str, int]) -> dict[str, int]:
    return {name: one.get(name, 0) + other.get(name, 0) for name in one | other}


def of_checks(checks: Sequence[Check]) -> Exercise | None:
    """Return the figures among the checks of a run; None for a run without clients, such as a scenario."""
    return next((msgspec.convert(check.details, Exercise) for check in checks if check.name == CHECK), None)
