"""The one rule by which a stall, a slow recovery or too few operations are put down to the machine.

Three nodes serve no update from 20 s to 32 s, and any two of them should:

    in those 12 s                                                     the stall
    n1 and n2 each waited 11 s for a CPU, and no node used 1.2 s      is unknown, with the code `starved`
    only the leader did, or only the clients                          likewise
    only the follower n3 did                                          counts: n1 and n2 had to serve
    n2 and n3 did, while n1 used a whole core                         counts: the system took the CPU from itself
    nothing waited for that long                                      counts, even if no poll was answered

Rules
    1. A node or one of our own processes is *starved* in a time if it waited for a CPU for over half of it, and used
       under a tenth of a core.
    2. That explains a symptom if our clients are starved, or the leader is, or so many nodes that the others need not
       serve.
    3. Nothing explains it if any node used a tenth of a core, or if the use of a node is not known.
    4. Nothing explains a stall that also exceeded its bound between the starved times.
    5. A check is starved only if each of its symptoms is. It then has not failed, and has not passed.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.checkers.verdict.unknown import STARVED
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.store.cpu_usage import CLIENTS, HARNESS, CpuSample, CpuUsage
from splitbrain.harness.store.facts import BARE_MAJORITY, RunRecord
from splitbrain.harness.store.node_events import leaderships
from splitbrain.harness.store.stall import Stall
from splitbrain.nemesis import excuses
from splitbrain.nemesis.excuses import Grant
from splitbrain.nemesis.plan.grudges import majority

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

WAITED_SHARE = 0.5  # of the time
USED_SHARE = 0.1  # of a core
REMEDY = "the machine was too busy to judge the system; run again with less other work, or with fewer --jobs"


class Symptom(NamedTuple):
    """A time in which the system was too slow.

    Attributes:
        nodes: those that had to serve.
        spare: how many of them the others can do without.
        bound_s: for a stall, the longest that is allowed.
    """

    from_s: float
    to_s: float
    nodes: Collection[str]
    spare: int = 0
    bound_s: float | None = None


def starvation_of(run: FinishedRun) -> Starvation:
    return Starvation(run.system, run.config, run.record)


class Starvation:
    """The evidence of one run."""

    def __init__(self, system: Driver, config: Config, record: RunRecord) -> None:
        design = design_of(system, config, record)
        self._record = record
        self._has_leader = not design.is_leaderless
        is_built_in_majority = system.adapter is None and not design.why_no_majority
        self._is_majority_enough = design.is_majority_enough or is_built_in_majority

    # -- symptoms

    def of_service(self, from_s: float, to_s: float, nodes: Collection[str] = ()) -> Symptom:
        """Return the symptom that these nodes, by default all, did not serve together."""
        record = self._record
        nodes = nodes or record.nodes
        voters = record.recovery.voters if record.recovery else ()
        needed = majority(len(voters or record.nodes)) if self._is_majority_enough else len(nodes)
        return Symptom(from_s, to_s, nodes, spare=max(0, len(nodes) - needed))

    def of_load(self, time_limit_s: float) -> Symptom:
        return self.of_service(0.0, min(time_limit_s, self._record.end_ns / 1e9))

    def of_stall(self, stall: Stall) -> Symptom:
        return self.of_service(stall.from_s, stall.to_s, stall.nodes)._replace(bound_s=stall.bound_s)

    def of_recovery(self) -> list[Symptom]:
        """Return a symptom for each node that was not ready, and for each later step that failed."""
        record, recovery = self._record, self._record.recovery
        if recovery is None:
            return []
        symptoms = [Symptom(*recovery.ready_wait_s, [node]) for node in recovery.unready_members]
        serving = [node for node in record.nodes if node not in (*recovery.unready, *recovery.removed)]
        if recovery.read_error is not None:
            symptoms.append(self.of_service(*recovery.read_wait_s, serving))
        if recovery.stuck_majority:
            others = set(record.nodes).difference(recovery.stuck_majority)
            attempts_s = [
                (fault.started_ns / 1e9, (fault.stopped_ns or record.end_ns) / 1e9)
                for fault in record.faults
                if fault.kind == BARE_MAJORITY and fault.started_ns and others == set(fault.cut_off)
            ]
            symptoms.append(Symptom(*max(attempts_s, default=(0.0, 0.0)), recovery.stuck_majority))
        elif recovery.write_error is not None:
            symptoms.append(self.of_service(*recovery.write_wait_s, serving))
        return symptoms

    # -- the rule

    def is_measured(self, symptom: Symptom) -> bool:
        """Whether the samples would show it if a node or a client had been starved in this time."""
        samples = self._samples_in(symptom)
        return bool(samples) and not any(None in sample.usage.values() for sample in samples)

    def explains(self, symptoms: Collection[Symptom]) -> bool:
        """Whether there are symptoms, and each is put down to the machine."""
        return bool(symptoms) and all(map(self._evidence, symptoms))

    def excused(self, check: Check, symptoms: Sequence[Symptom]) -> Check:
        """Return the check; but a starved one if it did not pass, and all its symptoms are explained."""
        if check.valid == "valid" or not self.explains(symptoms):
            return check
        lines = (f"{check.lines[0]}; {self._evidence(symptoms[0])}", REMEDY)
        # A stored check with an anomaly counts as a bug.
        details = {key: value for key, value in check.details.items() if "anomal" not in key}
        used = tuple(
            Grant(excuses.STARVED, (), round(1e9 * one.from_s), round(1e9 * one.to_s)) for one in symptoms
        )
        return Check(check.name, "unknown", lines, details, code=STARVED, excuses=used)

    def _evidence(self, symptom: Symptom) -> str:
        """Say which processes were starved, if that explains a symptom; else return ""."""
        samples = self._samples_in(symptom)
        if not samples:
            return ""
        shares = _shares(samples, symptom.from_s, symptom.to_s)
        for node in self._record.nodes:  # rule 3
            if node not in shares or shares[node].used_s >= USED_SHARE:
                return ""
        if not (starved := self._deciding(shares, symptom)):
            return ""
        if symptom.bound_s is not None and self._longest_unstarved_s(samples, symptom) > symptom.bound_s:
            return ""  # rule 4
        waited = min(shares[name].waited_s for name in starved)
        used = max(shares[name].used_s for name in starved)
        return (
            f"from {symptom.from_s:.1f} s to {symptom.to_s:.1f} s, {' and '.join(starved)} waited for a CPU for "
            f"{waited:.0%} of the time, and used {used:.0%} of a core"
        )

    def _deciding(self, shares: dict[str, CpuUsage], symptom: Symptom) -> list[str]:
        """Return the starved processes that the service needed (rule 2)."""
        starved = [
            name
            for name, share in shares.items()
            if share.waited_s > WAITED_SHARE and share.used_s < USED_SHARE
        ]
        nodes = [name for name in starved if name in symptom.nodes]
        if len(nodes) <= symptom.spare:
            nodes = [node for node in nodes if self._has_led(node, symptom)]
        return nodes + [name for name in starved if name in (CLIENTS, HARNESS)]

    def _has_led(self, node: str, symptom: Symptom) -> bool:
        """Whether a node was the last to become the leader by the end of a symptom."""
        begun = [one for one in leaderships(self._record.events) if one.start_s <= symptom.to_s]
        return self._has_leader and bool(begun) and max(begun, key=lambda one: one.start_s).node == node

    def _longest_unstarved_s(self, samples: Iterable[CpuSample], symptom: Symptom) -> float:
        longest_s = length_s = 0.0
        for sample in samples:
            if self._deciding(_shares([sample], sample.from_s, sample.to_s), symptom):
                length_s = 0.0
            else:
                length_s += _overlap_s(sample, symptom.from_s, symptom.to_s)
            longest_s = max(longest_s, length_s)
        return longest_s

    def _samples_in(self, symptom: Symptom) -> list[CpuSample]:
        samples = self._record.cpu_samples
        return [sample for sample in samples if _overlap_s(sample, symptom.from_s, symptom.to_s) > 0]


def _overlap_s(sample: CpuSample, from_s: float, to_s: float) -> float:
    return min(sample.to_s, to_s) - max(sample.from_s, from_s)


def _shares(samples: Sequence[CpuSample], from_s: float, to_s: float) -> dict[str, CpuUsage]:
    """Return the usage in each second of a time, for the processes that are visible in all of these samples."""
    shares: dict[str, CpuUsage] = {}
    invisible = set()
    for sample in samples:
        weight = _overlap_s(sample, from_s, to_s) / (sample.to_s - sample.from_s) / (to_s - from_s)
        for name, usage in sample.usage.items():
            if usage is None:
                invisible.add(name)
                continue
            used_s, waited_s = shares.get(name, CpuUsage())
            shares[name] = CpuUsage(used_s + weight * usage.used_s, waited_s + weight * usage.waited_s)
    return {name: share for name, share in shares.items() if name not in invisible}
