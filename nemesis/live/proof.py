"""Confirms that injected faults took effect, by probing after the injection and around the heal.

Each fault gets a verdict. `proved`: a probe found the requested effect. `refuted`: it found the opposite, so the fault
was not active and the run is not valid. `unproved`: there is no evidence either way, and the lines give the reason.

1. Probes use the machine, the operating system and the disk, rather than the system under test.
2. A probe sees the combined effect of all active faults, so it is compared with their combined rules. If the set of
   active faults changes during a probe, the result does not count against the fault.
3. Only a fixed sample of a fault's links is probed.
4. An observation that would be the same without the fault proves nothing.
5. On real servers, a network fault is proved only if the system's own packets crossed a faulty link, since a fault on
   an unused link tests nothing. There, a probe of a link can only refute the fault.
6. A loss, a reset or a duplicate is proved only by a packet of the system that it hit. Its links are not probed.
7. Traffic that a fault has missed (a *leak*) refutes it, whatever a probe has seen. If the packet queue has
   failed, leaks went unseen, and nothing proves the fault.

An `Impact` is a fault's concrete effect on the cluster. A `Flow` is a link, or one port of it. It is *masked* for a
fault if another fault blocks it.

A `ProbeTarget` is a cluster that can be probed. Two of its methods return cumulative counters: `probe_met` has the
packets that each link carried while it was faulty, and `probe_troubles` how often a node's disk faults and slowdowns
took effect.

>>> merge([Evidence("proved", ("n1 is down",)), Evidence("unproved", ("n2 was not looked at",))]).verdict
'proved'
"""

from __future__ import annotations

import asyncio
import functools
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from splitbrain.nemesis.live import aspects
from splitbrain.nemesis.live.nemesis import Nemesis
from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.plan.rules import rule_of
from splitbrain.nemesis.target import (
    BYPASSED,
    BYTES_LOST,
    CLIENTS,
    HEALTHY,
    HEALTHY_DISK,
    NAMES_LOST,
    POWER_LOSSES,
    SYNC_MISSED,
    UNGUARDED,
    WRITE_BACKS,
    ClockRule,
    DiskRule,
    Flow,
    Link,
    LinkProbe,
    LinkRule,
    MembershipTarget,
    Meter,
    ProbeTarget,
    Ruleset,
    Target,
    UpgradeTarget,
)

Verdict = Literal["proved", "refuted", "unproved"]

LINKS_PROBED_MAX = 3
PROBES_PER_LOSSY_LINK = 20  # probes per link that loses packets at random
PROBES_PER_SLOW_LINK = 3  # probes per link that only delays them
DELAY_SHARE_MIN = 0.9  # the fraction of a requested delay or clock jump that counts as proof
CLOCK_TOLERANCE_MS = 50.0
DRIFT_SHARE_MIN = 0.5  # the fraction of a requested drift that counts as proof
DRIFT_MS_CERTAIN = 5.0  # a drift this large always counts: it exceeds any error in reading a clock
FINAL_PROBES_S_MAX = 0.6  # the longest that probes may delay a heal
#: How often the state of a process is polled, and the pause between polls. The total outlasts a sync on a busy disk.
STATE_POLLS_MAX, STATE_PAUSE_S = 40, 0.02
CLOCK_SAMPLES_MAX = 20
LINES_MAX = 8  # the most observations that are kept for one fault
#: The noun for each counter of `ProbeTarget.probe_troubles`.
_COUNTER_NOUNS: Mapping[str, str] = {
    "sync_delay_ms": "delayed fsync",
    "sync_error": "failed fsync",
    "write_error": "failed write",
    "stalled": "stalled disk call",
    "lying_sync": "skipped fsync",
    "misdirect": "misdirected write",
    "slow": "short pause",
}


class Evidence(msgspec.Struct, frozen=True):
    """The result of one or more probes.

    Attributes:
        verdict: `proved`, `refuted` or `unproved`, as the module defines them.
        lines: the observations, one sentence each.
    """

    verdict: Verdict
    lines: tuple[str, ...] = ()


NOTHING = Evidence("unproved")  # no observation; merging it changes nothing


def merge(evidence: Iterable[Evidence]) -> Evidence:
    """Combine evidence: refuted if any part is, else proved if any is. The deciding lines come first."""
    pieces = list(evidence)
    verdicts = {part.verdict for part in pieces}
    verdict: Verdict = "unproved"
    if "refuted" in verdicts:
        verdict = "refuted"
    elif "proved" in verdicts:
        verdict = "proved"
    deciding_first = sorted(pieces, key=lambda part: part.verdict != verdict)
    lines = [line for part in deciding_first for line in part.lines]
    return Evidence(verdict, tuple(dict.fromkeys(lines))[:LINES_MAX])


@dataclass(slots=True)
class PendingProof:
    """The state of one fault's proof, from its injection to its heal.

    Attributes:
        impact: the injected effect.
        at_ms: the time of the injection.
        evidence: the results of the probes.
        fault_counts: for each node, how often disk faults and slowdowns had taken effect before the injection.
        packets_before: the counters of packets at the injection.
        probing: the background task that probes after the injection.
        masked: the fault's flows that another fault blocked both after the injection and before the heal.
        used_links: after the heal, the fault's links that carried traffic.
    """

    impact: Impact
    at_ms: float
    evidence: list[Evidence] = field(default_factory=list)
    fault_counts: dict[str, Mapping[str, int]] = field(default_factory=dict)
    packets_before: Mapping[Meter, int] = field(default_factory=dict)
    probing: asyncio.Task[None] | None = None
    masked: frozenset[Flow] = frozenset()
    used_links: tuple[Link, ...] = ()

    @property
    def nodes(self) -> set[str]:
        """The nodes that the fault has affected. This is meaningful only if the fault is proved."""
        if self.impact.rules != HEALTHY:
            return {node for link in self.used_links for node in link}
        return set(self.impact.details.get("hit", ()))

    @property
    def is_proved(self) -> bool:
        """Whether the evidence so far proves the fault."""
        return merge(self.evidence).verdict == "proved"


Probe = Callable[[ProbeTarget], Awaitable[Evidence]]


class Prover:
    """The collector of evidence for the faults of one nemesis.

    For each fault, call `begin`, `before_heal` and `after_heal`. With `needs_traffic`, only the system's own traffic
    proves a network fault.
    """

    def __init__(
        self, target: Target, nemesis: Nemesis, now_ms: Callable[[], float], *, needs_traffic: bool = False
    ) -> None:
        self._needs_traffic = needs_traffic
        self._target = target
        self._probe_target = target if isinstance(target, ProbeTarget) else None
        self._nemesis = nemesis
        self._now_ms = now_ms

    def begin(self, impact: Impact) -> PendingProof:
        """Start probing a fault that was just injected, in the background."""
        proof = PendingProof(impact, self._now_ms(), masked=self._masked(impact))
        if self._probe_target:
            proof.probing = asyncio.get_running_loop().create_task(
                self._probe_after_injection(self._probe_target, proof)
            )
        return proof

    async def before_heal(self, proof: PendingProof) -> None:
        """Briefly probe the effects that will disappear when the fault heals."""
        if self._probe_target is None:
            return
        if proof.probing is not None:
            proof.probing.cancel()
            await asyncio.gather(proof.probing, return_exceptions=True)
        proof.masked &= self._masked(proof.impact)
        final_probes = self._final_probes(proof)
        try:
            async with asyncio.timeout(FINAL_PROBES_S_MAX):
                for probe in final_probes:
                    proof.evidence.append(await self._run_probe(probe))
        except TimeoutError:
            proof.evidence.append(Evidence("unproved", ("the last probe timed out",)))

    async def after_heal(self, proof: PendingProof) -> Evidence:
        """Read the counters of the fault's effects, and return all its evidence merged."""
        if self._probe_target is None:
            return Evidence("unproved", ("this cluster cannot be probed",))
        if proof.impact.rules != HEALTHY:
            traffic = await self._run_probe(lambda probes: self._probe_traffic(probes, proof))
            # Rule 5: without traffic, successful probes of the links do not count.
            if self._needs_traffic and traffic.verdict != "proved":
                return merge([traffic, *(piece for piece in proof.evidence if piece.verdict != "proved")])
            proof.evidence.append(traffic)
        for node in proof.impact.versions:
            proof.evidence.append(await self._run_probe(functools.partial(_probe_version, node)))
        for node, before in proof.fault_counts.items():
            proof.evidence.append(await self._run_probe(functools.partial(_probe_counters, node, before)))
        for node, rule in proof.impact.disks.items():
            if not rule.lose_unsynced:
                continue
            doubt = await self._run_probe(functools.partial(_probe_incomplete_loss, node, rule))
            # If the power loss was incomplete, nothing proves it, but it can still be refuted.
            if doubt.lines:
                return merge([doubt, *(piece for piece in proof.evidence if piece.verdict == "refuted")])
        return merge(proof.evidence)

    async def _probe_after_injection(self, probes: ProbeTarget, proof: PendingProof) -> None:
        """Record the counters as a baseline, and run the probes that follow the injection."""
        impact = proof.impact
        for node in (*impact.disks, *impact.slowed):
            proof.fault_counts[node] = await probes.probe_troubles(node)
        if impact.rules != HEALTHY:
            proof.packets_before = await probes.probe_met()
        probeable_flows = [
            flow
            for flow, rule in impact.rules.flows.items()
            if flow not in proof.masked and _is_probeable(flow, rule)
        ]
        for flow in _sample_flows(probeable_flows):
            proof.evidence.append(
                await self._run_probe(functools.partial(self._probe_link, flow=flow, proof=proof))
            )
        for node in _power_loss_nodes(impact):
            proof.evidence.append(_describe_power_loss(node, proof.fault_counts[node]))
        for expected, nodes in (("down", impact.killed), ("paused", impact.paused)):
            for node in nodes:
                evidence = await self._run_probe(
                    functools.partial(self._probe_process, node=node, expected=expected)
                )
                if node in (*impact.damages, *impact.versions) and evidence.verdict == "proved":
                    evidence = NOTHING  # that the process is down proves neither damage nor a new version
                proof.evidence.append(evidence)
        for node, rule in impact.clocks.items():
            proof.evidence.append(
                await self._run_probe(functools.partial(self._probe_clock, node=node, rule=rule, proof=proof))
            )

    async def _run_probe(self, probe: Probe) -> Evidence:
        """Run a probe, and turn an exception into `unproved` evidence."""
        assert self._probe_target is not None, "nobody looks without probes"
        try:
            return await probe(self._probe_target)
        except Exception as error:  # noqa: BLE001 - a failed probe proves nothing, and must not end the run
            return Evidence("unproved", (f"a probe failed: {str(error) or type(error).__name__}",))

    # -- links ------------------------------------------------------------------------------------------------

    def _masked(self, impact: Impact) -> frozenset[Flow]:
        """Return the fault's flows that only other faults block; the fault changes nothing there."""
        active = self._nemesis.rules
        return frozenset(
            flow
            for flow, rule in impact.rules.flows.items()
            if not rule.blocked and rule_of(active, *flow).blocked
        )

    async def _probe_link(self, probes: ProbeTarget, *, flow: Flow, proof: PendingProof) -> Evidence:
        """Probe a flow. Proof requires that the result fits both the combined rules and the fault's own."""
        src, dst, port = flow
        rules, was_written = self._nemesis.rules, self._nemesis.is_network_written
        forward, backward = _both_ways(rules, flow)
        this_fault_rules = _both_ways(proof.impact.rules, flow)
        if (forward.blocked or backward.blocked) and not any(rule.blocked for rule in this_fault_rules):
            return Evidence("unproved", (f"another fault blocked the probe from {src} to {dst}",))
        count = _probe_count(forward, backward)
        result = await probes.probe_link(src, dst, count, port)
        # Rule 2: the result counts only if the same rules were fully in place before and after the probe.
        if self._nemesis.rules != rules or not (was_written and self._nemesis.is_network_written):
            return Evidence(
                "unproved",
                (f"the set of active faults changed while the link from {src} to {dst} was probed",),
            )
        link = (src, f"port {port} of {dst}" if port else dst)
        combined = judge_link(link, forward, backward, result)
        if combined.verdict != "proved":
            return combined
        alone = judge_link(link, *this_fault_rules, result)
        return alone if alone.verdict == "proved" else NOTHING

    # -- processes and clocks ---------------------------------------------------------------------------------

    async def _probe_process(self, probes: ProbeTarget, *, node: str, expected: str) -> Evidence:
        """Poll a process until it is in the `expected` state, `down` or `paused`. A kill overrides a pause."""
        for _ in range(STATE_POLLS_MAX):
            state = await probes.probe_process(node)
            if state == expected or (state == "down" and expected == "paused"):
                return Evidence("proved", (f"{node} is {state}",))
            if not self._nemesis.holds(node):  # no fault keeps it down or paused any more
                return Evidence("unproved", (f"{node} was healed during the probe",))
            await asyncio.sleep(STATE_PAUSE_S)  # a process in a system call stops when that ends
        return Evidence("refuted", (f"{node} should be {expected} but is {state}",))

    async def _probe_clock(
        self, probes: ProbeTarget, *, node: str, rule: ClockRule, proof: PendingProof
    ) -> Evidence:
        """Compare a node's clock with the combined rule of all active faults; `rule` is that of this fault alone."""
        wanted: ClockRule = self._nemesis.wanted(aspects.CLOCK, node)
        ahead_ms = await probes.probe_clock(node)
        if rule.strobe_period_ms:
            return await self._probe_strobe(probes, node, wanted, ahead_ms)
        if not rule.offset_ms:
            return NOTHING  # a drift shows only over time; it is probed before the heal
        line = f"the clock of {node} is {'behind' if ahead_ms < 0 else 'ahead'} by {abs(ahead_ms):g} ms"
        error_ms = abs(ahead_ms - wanted.offset_ms)
        # How far strobes and drifts may have moved the clock away from its offset.
        moved_ms = abs(wanted.strobe_ms) + abs(wanted.drift_ppm) * (self._now_ms() - proof.at_ms) / 1_000_000
        if error_ms <= CLOCK_TOLERANCE_MS + moved_ms:
            # The reading proves this fault only if it would fit worse without this fault's offset (rule 4).
            error_without_ms = abs(ahead_ms - wanted.offset_ms + rule.offset_ms)
            return Evidence("proved" if error_without_ms > max(error_ms, moved_ms) else "unproved", (line,))
        if moved_ms or self._nemesis.wanted(aspects.CLOCK, node) != wanted:
            return NOTHING  # a strobe, a drift or a changed rule may explain the mismatch
        return Evidence("refuted", (f"{line}, but its offset should be {wanted.offset_ms:g} ms",))

    async def _probe_strobe(
        self, probes: ProbeTarget, node: str, wanted: ClockRule, first_ms: float
    ) -> Evidence:
        """Sample the clock until it is seen to jump."""
        pause_s = wanted.strobe_period_ms / 1000 / 2.7  # an uneven fraction, so that samples hit both phases
        for _ in range(CLOCK_SAMPLES_MAX):
            await asyncio.sleep(pause_s)
            jump_ms = abs(await probes.probe_clock(node) - first_ms)
            if self._nemesis.wanted(aspects.CLOCK, node) != wanted:
                return NOTHING  # a changed rule also moves the clock
            if wanted.strobe_ms and jump_ms >= DELAY_SHARE_MIN * abs(wanted.strobe_ms):
                return Evidence("proved", (f"the clock of {node} jumped by {jump_ms:g} ms",))
        return Evidence("unproved", (f"the clock of {node} was not seen to jump",))

    # -- accumulated effects ----------------------------------------------------------------------------------

    def _final_probes(self, proof: PendingProof) -> Iterator[Probe]:
        """Yield the probes to run just before the heal."""
        impact = proof.impact
        if not proof.evidence:  # the fault was too short for the first probes; one node of each sort must do
            for expected, nodes in (("down", impact.killed), ("paused", impact.paused)):
                for node in [name for name in nodes if name not in (*impact.damages, *impact.versions)][:1]:
                    yield functools.partial(self._probe_process, node=node, expected=expected)
            for node in _power_loss_nodes(impact)[:1]:
                yield functools.partial(_probe_power_loss, node)
        for node in impact.crash_points:
            yield functools.partial(_probe_crash, node)
        for node, rule in impact.clocks.items():
            if rule.drift_ppm:
                yield functools.partial(self._probe_drift, node=node, rule=rule, proof=proof)
        if impact.removed or impact.transfer_to is not None:
            yield lambda _: self._probe_membership(impact)

    async def _probe_traffic(self, probes: ProbeTarget, proof: PendingProof) -> Evidence:
        """Count the packets that a network fault affected, and record the links that carried them."""
        rules = proof.impact.rules
        counts = Counter(await probes.probe_met()) - Counter(proof.packets_before)
        if leaks := [meter for meter in counts if meter.leak and (meter.src, meter.dst) in rules.links]:
            return Evidence(
                "refuted", tuple(f"{leak.leak} from {leak.src} reached {leak.dst}" for leak in leaks)
            )
        for src, dst, _port in rules.flows:
            if counts[Meter(src, dst, effect=UNGUARDED)]:
                return Evidence(
                    "unproved", (f"the packet queue for the link from {src} to {dst} has failed",)
                )
        meters = [
            meter for meter in meters_of(rules) if (meter.src, meter.dst, meter.port) not in proof.masked
        ]
        if not meters:
            return Evidence("unproved", ("another fault blocked all of its links",))
        proof.used_links = tuple(sorted({(meter.src, meter.dst) for meter in meters if counts[meter]}))
        if packets := sum(counts[meter] for meter in meters):
            return Evidence("proved", (f"it affected {packets} packet{'s' * (packets != 1)}",))
        if spared := sum(counts[meter._replace(effect="")] for meter in meters):
            return Evidence("unproved", (f"it hit none of the {spared} packets on its links",))
        return Evidence(
            "unproved", (f"the system sent nothing on its {'ports' if rules.ports else 'links'}",)
        )

    async def _probe_drift(
        self, probes: ProbeTarget, *, node: str, rule: ClockRule, proof: PendingProof
    ) -> Evidence:
        wanted: ClockRule = self._nemesis.wanted(aspects.CLOCK, node)
        gained_ms = await probes.probe_clock(node) - wanted.offset_ms
        expected_ms = (self._now_ms() - proof.at_ms) * rule.drift_ppm / 1_000_000
        # Each change of a clock's rule restarts its drift, so it may have gained less than requested.
        threshold_ms = min(DRIFT_MS_CERTAIN, DRIFT_SHARE_MIN * abs(expected_ms)) + abs(wanted.strobe_ms)
        is_measurable = abs(expected_ms) >= 0.2
        has_expected_sign = gained_ms * expected_ms > 0
        is_seen = is_measurable and has_expected_sign and abs(gained_ms) >= threshold_ms
        line = f"the clock of {node} gained {gained_ms:.1f} ms, and should have gained {expected_ms:.1f} ms"
        return Evidence("proved" if is_seen else "unproved", (line,))

    async def _probe_membership(self, impact: Impact) -> Evidence:
        if impact.transfer_to is not None:
            leader = await self._target.leader()
            if leader == impact.transfer_to:
                return Evidence("proved", (f"the leader is {leader}",))
            line = f"the leader is {leader}, not the requested node" if leader else "there is no leader"
            return Evidence("unproved", (line,))
        assert isinstance(self._target, MembershipTarget), "only such a target removes members"
        view = await self._target.members()
        if view is None:
            return Evidence("unproved", ("there was no leader to ask whether the nodes had been removed",))
        is_out = not set(impact.removed) & set(view.voters)
        return Evidence("proved" if is_out else "unproved", (f"the voters are {' '.join(view.voters)}",))


async def _probe_crash(node: str, probes: ProbeTarget) -> Evidence:
    if await probes.probe_process(node) == "down":
        return Evidence(
            "proved", (f"{node} is down, either from the injected crash or from an earlier exit",)
        )
    return Evidence("unproved", (f"{node} did not reach the point where the crash was to be injected",))


async def _probe_version(node: str, probes: ProbeTarget) -> Evidence:
    assert isinstance(probes, UpgradeTarget), "the injection has succeeded"
    before, after = await probes.probe_version(node)
    if before is None or after is None:
        return Evidence(
            "unproved", (f"{node} did not report its version {'before' if after else 'after'} it",)
        )
    if before == after:
        return Evidence("unproved", (f"{node} reports the version {after} before and after it",))
    return Evidence("proved", (f"{node} went from version {before} to {after}",))


def _power_loss_nodes(impact: Impact) -> list[str]:
    """Return the nodes that lose power under this impact."""
    return [node for node in impact.killed if impact.disks.get(node, HEALTHY_DISK).lose_unsynced]


async def _probe_power_loss(node: str, probes: ProbeTarget) -> Evidence:
    return _describe_power_loss(node, await probes.probe_troubles(node))


def _describe_power_loss(node: str, fault_counts: Mapping[str, int]) -> Evidence:
    """Describe the data that a node's power losses discarded. The proof itself is that its process is down."""
    if not fault_counts.get(POWER_LOSSES):
        return NOTHING
    power_losses, lost_bytes = fault_counts[POWER_LOSSES], fault_counts[BYTES_LOST]
    line = f"{node} lost power {power_losses} times so far, and {lost_bytes} unsynced bytes with it"
    line += "".join(
        f"; {name}: {fault_counts[name]}" for name in (NAMES_LOST, WRITE_BACKS) if fault_counts.get(name)
    )
    return Evidence("unproved", (line,))


async def _probe_incomplete_loss(node: str, rule: DiskRule, probes: ProbeTarget) -> Evidence:
    """Return the reason why a power loss did not do what was asked; evidence without lines if it did."""
    fault_counts = await probes.probe_troubles(node)
    if files := [name.removeprefix(BYPASSED) for name in fault_counts if name.startswith(BYPASSED)]:
        others = f" and {len(files) - 1} more files" if len(files) > 1 else ""
        line = (
            f"the unsynced writes of {node} to {files[0]}{others} could not be discarded; mmap and programs "
            "without libc need --disk-backend fuse"
        )
        return Evidence("unproved", (line,))
    if rule.before_sync and fault_counts.get(SYNC_MISSED):
        return Evidence("unproved", (f"{node} did not reach sync {rule.before_sync} in time",))
    return NOTHING


async def _probe_counters(node: str, before: Mapping[str, int], probes: ProbeTarget) -> Evidence:
    """Return evidence from the growth of a node's counters of fault effects since the injection."""
    now = await probes.probe_troubles(node)
    grown = {name: count - before.get(name, 0) for name, count in now.items() if count > before.get(name, 0)}
    if not grown:
        return Evidence("unproved", (f"{node} made no call that the fault affects",))
    shown = ", ".join(
        f"{count} {_COUNTER_NOUNS[name]}{'s' * (count != 1)}" if name in _COUNTER_NOUNS else f"{name} {count}"
        for name, count in grown.items()
    )
    return Evidence("proved", (f"on {node}, {shown}",))


def judge_link(link: Link, forward: LinkRule, backward: LinkRule, result: LinkProbe) -> Evidence:
    """Judge a probe's result against the rules of the link's forward and reverse directions.

    >>> judge_link(("a", "b"), LinkRule(delay_ms=50), LinkRule(), LinkProbe(1, 1, (50.4,)))
    Evidence(verdict='proved', lines=('a round trip between a and b took 50.4 ms',))
    >>> judge_link(("a", "b"), LinkRule(blocked=True), LinkRule(), LinkProbe(1, 1, (0.4,))).verdict
    'refuted'
    """
    src, dst = link
    if forward.blocked or backward.blocked:
        if result.answered:
            return Evidence(
                "refuted", (f"the link from {src} to {dst} should be blocked, but a probe got through",)
            )
        return Evidence("proved", (f"a probe from {src} to {dst} was not answered",))
    lost = result.sent - result.answered
    can_lose = any(rule.loss or rule.corrupt or rule.reset for rule in (forward, backward))
    if lost and can_lose:
        return Evidence("proved", (f"{lost} of {result.sent} probes from {src} to {dst} were not answered",))
    expected_ms = forward.delay_ms + backward.delay_ms
    if expected_ms and result.rtt_ms and not (forward.reorder or backward.reorder):
        slowest_ms = max(result.rtt_ms)
        line = f"a round trip between {src} and {dst} took {slowest_ms:.1f} ms"
        if slowest_ms >= DELAY_SHARE_MIN * expected_ms:
            return Evidence("proved", (line,))
        if _has_minimum_delay(forward) and _has_minimum_delay(backward):
            return Evidence("refuted", (f"{line}, and should take {expected_ms:g} ms",))
    return NOTHING


def meters_of(rules: Ruleset) -> list[Meter]:
    """Return the counters of the packets that prove one fault, which has these rules."""
    return [Meter(*flow, rule.random_effect) for flow, rule in rules.flows.items()]


def _is_probeable(flow: Flow, rule: LinkRule) -> bool:
    _, _, port = flow
    if CLIENTS in flow or rule.random_effect:
        return False
    return rule.blocked or not port  # a probe that reached a port of the system would disturb it (rule 1)


def _both_ways(rules: Ruleset, flow: Flow) -> tuple[LinkRule, LinkRule]:
    src, dst, port = flow
    return rule_of(rules, src, dst, port), rule_of(rules, dst, src, port)


def _has_minimum_delay(rule: LinkRule) -> bool:
    """Whether the actual delay is never less than `delay_ms`."""
    return rule.distribution == "uniform"


def _probe_count(forward: LinkRule, backward: LinkRule) -> int:
    if forward.blocked or backward.blocked:
        return 1
    if any(rule.loss or rule.corrupt or rule.reset for rule in (forward, backward)):
        return PROBES_PER_LOSSY_LINK
    return PROBES_PER_SLOW_LINK


def _sample_flows(flows: Sequence[Flow]) -> Sequence[Flow]:
    """Return at most `LINKS_PROBED_MAX` evenly spaced flows, including the first and the last."""
    if len(flows) <= LINKS_PROBED_MAX:
        return flows
    step = (len(flows) - 1) / (LINKS_PROBED_MAX - 1)
    return [flows[round(number * step)] for number in range(LINKS_PROBED_MAX)]
