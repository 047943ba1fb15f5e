"""Confirms that injected faults took effect, by probing after the injection and around the heal.

Each fault gets a verdict. `proved`: a probe found the requested effect. `refuted`: it found the opposite, so the fault
was not active and the run is not valid. `unproved`: there is no evidence either way, and the lines give the reason.

1. Probes use the machine, the operating system and the disk, rather than the system under test.
2. A probe sees the combined effect of all active faults, and is compared with that. If the set of active faults
   changes during a probe, the result does not count against the fault.
3. Only a fixed sample of a fault's links is probed.
4. An observation that would be the same without the fault proves nothing.
5. On real servers, only the system's own traffic proves a network fault. A probe can only refute it.

>>> merge([Evidence("proved", ("n1 is down",)), Evidence("unproved", ("n2 was not looked at",))]).verdict
'proved'
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

import msgspec

from splitbrain.nemesis.live import aspects
from splitbrain.nemesis.live.nemesis import Nemesis
from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.target import (
    BYPASSED,
    BYTES_LOST,
    CLIENTS,
    HEALTHY_DISK,
    NAMES_LOST,
    POWER_LOSSES,
    SYNC_MISSED,
    WRITE_BACKS,
    ClockRule,
    DiskRule,
    Link,
    LinkProbe,
    LinkRule,
    MembershipTarget,
    ProbeTarget,
    Target,
    UpgradeTarget,
)

Verdict = Literal["proved", "refuted", "unproved"]

LINKS_PROBED_MAX = 3
PROBES_OF_CHANCE = 20  # probes per link that loses packets at random
PROBES_OF_DELAY = 3  # probes per link that only delays them
DELAY_SHARE_MIN = 0.9  # the fraction of a requested delay or clock jump that counts as proof
CLOCK_TOLERANCE_MS = 50.0
DRIFT_SHARE_MIN = 0.5  # the fraction of a requested drift that counts as proof
DRIFT_MS_CERTAIN = 5.0  # a drift this large always counts: it exceeds any error in reading a clock
LAST_LOOK_S_MAX = 0.6  # the longest that probes may delay a heal
STATE_LOOKS_MAX, STATE_PAUSE_S = 40, 0.02  # polls of a process; in total as long as a sync on a busy disk
CLOCK_SAMPLES_MAX = 20
LINES_MAX = 8
#: The noun for each counter of `ProbeTarget.probe_troubles`.
_COUNTERS: Mapping[str, str] = {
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


NOTHING = Evidence("unproved")


def merge(found: Iterable[Evidence]) -> Evidence:
    """Combine evidence: refuted if any part is, else proved if any is. The deciding lines come first."""
    parts = list(found)
    verdicts = {part.verdict for part in parts}
    verdict: Verdict = "unproved"
    if "refuted" in verdicts:
        verdict = "refuted"
    elif "proved" in verdicts:
        verdict = "proved"
    deciding_first = sorted(parts, key=lambda part: part.verdict != verdict)
    lines = [line for part in deciding_first for line in part.lines]
    return Evidence(verdict, tuple(dict.fromkeys(lines))[:LINES_MAX])


@dataclass(slots=True)
class Begun:
    """The state of one fault's proof, from its injection to its heal.

    Attributes:
        impact: the injected effect.
        at_ms: the time of the injection.
        found: the evidence so far.
        troubles: each node's counters of fault effects, at the injection.
        met: each link's count of affected packets, at the injection.
        probing: the background task that probes after the injection.
        masked: the fault's links that another fault blocked both after the injection and before the heal.
        used_links: after the heal, the fault's links that carried traffic.
    """

    impact: Impact
    at_ms: float
    found: list[Evidence] = field(default_factory=list)
    troubles: dict[str, Mapping[str, int]] = field(default_factory=dict)
    met: Mapping[Link, int] = field(default_factory=dict)
    probing: asyncio.Task[None] | None = None
    masked: frozenset[Link] = frozenset()
    used_links: tuple[Link, ...] = ()

    @property
    def nodes(self) -> set[str]:
        """The nodes that the fault has reached, if it is proved."""
        if self.impact.rules.links:
            return {node for link in self.used_links for node in link}
        return set(self.impact.details.get("hit", ()))

    @property
    def is_proved(self) -> bool:
        """Whether the evidence so far proves the fault."""
        return merge(self.found).verdict == "proved"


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
        self._probes = target if isinstance(target, ProbeTarget) else None
        self._nemesis = nemesis
        self._now_ms = now_ms

    def begin(self, impact: Impact) -> Begun:
        """Start probing a fault that was just injected, in the background."""
        begun = Begun(impact, self._now_ms(), masked=self._masked(impact))
        if self._probes:
            begun.probing = asyncio.get_running_loop().create_task(self._probe(self._probes, begun))
        return begun

    async def before_heal(self, begun: Begun) -> None:
        """Briefly probe the effects that will disappear when the fault heals."""
        if self._probes is None:
            return
        if begun.probing is not None:
            begun.probing.cancel()
            await asyncio.gather(begun.probing, return_exceptions=True)
        begun.masked &= self._masked(begun.impact)
        final_probes = self._final_probes(begun)
        try:
            async with asyncio.timeout(LAST_LOOK_S_MAX):
                for probe in final_probes:
                    begun.found.append(await self._run_probe(probe))
        except TimeoutError:
            begun.found.append(Evidence("unproved", ("the last probe timed out",)))

    async def after_heal(self, begun: Begun) -> Evidence:
        """Read the counters of the fault's effects, and return all its evidence merged."""
        if self._probes is None:
            return Evidence("unproved", ("this cluster cannot be probed",))
        if begun.impact.rules.links:
            traffic = await self._run_probe(lambda probes: self._probe_traffic(probes, begun))
            if self._needs_traffic and traffic.verdict != "proved":
                return merge([traffic, *(found for found in begun.found if found.verdict != "proved")])
            begun.found.append(traffic)
        for node in begun.impact.versions:
            begun.found.append(await self._run_probe(functools.partial(_probe_version, node)))
        for node, before in begun.troubles.items():
            begun.found.append(await self._run_probe(functools.partial(_probe_counters, node, before)))
        for node, rule in begun.impact.disks.items():
            if (
                rule.lose_unsynced
                and (
                    doubt := await self._run_probe(functools.partial(_probe_incomplete_loss, node, rule))
                ).lines
            ):
                return merge([doubt, *(found for found in begun.found if found.verdict == "refuted")])
        return merge(begun.found)

    async def _probe(self, probes: ProbeTarget, begun: Begun) -> None:
        impact = begun.impact
        for node in (*impact.disks, *impact.slowed):
            begun.troubles[node] = await probes.probe_troubles(node)
        if impact.rules.links:
            begun.met = await probes.probe_met()
        for link in _sample_links(
            [link for link in impact.rules.links if link not in begun.masked and CLIENTS not in link]
        ):
            begun.found.append(
                await self._run_probe(functools.partial(self._probe_link, link=link, begun=begun))
            )
        for node in _power_loss_nodes(impact):
            begun.found.append(_describe_power_loss(node, begun.troubles[node]))
        for expected, nodes in (("down", impact.killed), ("paused", impact.paused)):
            for node in nodes:
                evidence = await self._run_probe(
                    functools.partial(self._probe_process, node=node, expected=expected)
                )
                if node in (*impact.damages, *impact.versions) and evidence.verdict == "proved":
                    evidence = NOTHING  # that the process is down proves neither damage nor a new version
                begun.found.append(evidence)
        for node, rule in impact.clocks.items():
            begun.found.append(
                await self._run_probe(functools.partial(self._probe_clock, node=node, rule=rule, begun=begun))
            )

    async def _run_probe(self, probe: Probe) -> Evidence:
        """Run a probe, and turn an exception into `unproved` evidence."""
        assert self._probes is not None, "nobody looks without probes"
        try:
            return await probe(self._probes)
        except Exception as error:  # noqa: BLE001 - a failed probe proves nothing, and must not end the run
            return Evidence("unproved", (f"a probe failed: {str(error) or type(error).__name__}",))

    # -- links ------------------------------------------------------------------------------------------------

    def _masked(self, impact: Impact) -> frozenset[Link]:
        """Return the fault's links that only other faults block; the fault changes nothing there."""
        active = self._nemesis.rules.links
        return frozenset(
            link
            for link, rule in impact.rules.links.items()
            if not rule.blocked and link in active and active[link].blocked
        )

    async def _probe_link(self, probes: ProbeTarget, *, link: Link, begun: Begun) -> Evidence:
        """Probe a link. Proof requires that the result fits both the combined rules and the fault's own."""
        src, dst = link
        rules, was_written = self._nemesis.rules.links, self._nemesis.is_network_written
        there, back = _both_ways(rules, link)
        own_rules = _both_ways(begun.impact.rules.links, link)
        if (there.blocked or back.blocked) and not any(rule.blocked for rule in own_rules):
            return Evidence("unproved", (f"another fault blocked the probe from {src} to {dst}",))
        count = _probe_count(there, back)
        result = await probes.probe_link(src, dst, count)
        if self._nemesis.rules.links != rules or not (was_written and self._nemesis.is_network_written):
            return Evidence(
                "unproved",
                (f"the set of active faults changed while the link from {src} to {dst} was probed",),
            )
        combined = judge_link(link, there, back, result)
        if combined.verdict != "proved":
            return combined
        alone = judge_link(link, *own_rules, result)
        return alone if alone.verdict == "proved" else NOTHING

    # -- processes and clocks ---------------------------------------------------------------------------------

    async def _probe_process(self, probes: ProbeTarget, *, node: str, expected: str) -> Evidence:
        for _ in range(STATE_LOOKS_MAX):
            state = await probes.probe_process(node)
            if state == expected or (state == "down" and expected == "paused"):
                return Evidence("proved", (f"{node} is {state}",))
            if not self._nemesis.holds(node):
                return Evidence("unproved", (f"{node} was healed during the probe",))
            await asyncio.sleep(STATE_PAUSE_S)  # a process in a system call stops when that ends
        return Evidence("refuted", (f"{node} should be {expected} but is {state}",))

    async def _probe_clock(
        self, probes: ProbeTarget, *, node: str, rule: ClockRule, begun: Begun
    ) -> Evidence:
        wanted: ClockRule = self._nemesis.wanted(aspects.CLOCK, node)
        ahead_ms = await probes.probe_clock(node)
        if rule.strobe_period_ms:
            return await self._probe_strobe(probes, node, wanted, ahead_ms)
        if not rule.offset_ms:
            return NOTHING  # a drift shows only over time; it is probed before the heal
        line = f"the clock of {node} is {'behind' if ahead_ms < 0 else 'ahead'} by {abs(ahead_ms):g} ms"
        off_ms = abs(ahead_ms - wanted.offset_ms)
        moved_ms = abs(wanted.strobe_ms) + abs(wanted.drift_ppm) * (self._now_ms() - begun.at_ms) / 1_000_000
        if off_ms <= CLOCK_TOLERANCE_MS + moved_ms:
            without_ms = abs(ahead_ms - wanted.offset_ms + rule.offset_ms)
            return Evidence("proved" if without_ms > max(off_ms, moved_ms) else "unproved", (line,))
        if moved_ms or self._nemesis.wanted(aspects.CLOCK, node) != wanted:
            return NOTHING
        return Evidence("refuted", (f"{line}, but its offset should be {wanted.offset_ms:g} ms",))

    async def _probe_strobe(
        self, probes: ProbeTarget, node: str, wanted: ClockRule, first_ms: float
    ) -> Evidence:
        """Sample the clock until it is seen to jump."""
        pause_s = wanted.strobe_period_ms / 1000 / 2.7
        for _ in range(CLOCK_SAMPLES_MAX):
            await asyncio.sleep(pause_s)
            jump_ms = abs(await probes.probe_clock(node) - first_ms)
            if self._nemesis.wanted(aspects.CLOCK, node) != wanted:
                return NOTHING  # a changed rule also moves the clock
            if wanted.strobe_ms and jump_ms >= DELAY_SHARE_MIN * abs(wanted.strobe_ms):
                return Evidence("proved", (f"the clock of {node} jumped by {jump_ms:g} ms",))
        return Evidence("unproved", (f"the clock of {node} was not seen to jump",))

    # -- accumulated effects ----------------------------------------------------------------------------------

    def _final_probes(self, begun: Begun) -> Iterator[Probe]:
        """Yield the probes to run just before the heal."""
        impact = begun.impact
        if not begun.found:  # the fault was too short for the first probes
            for expected, nodes in (("down", impact.killed), ("paused", impact.paused)):
                for node in [name for name in nodes if name not in (*impact.damages, *impact.versions)][:1]:
                    yield functools.partial(self._probe_process, node=node, expected=expected)
            for node in _power_loss_nodes(impact)[:1]:
                yield functools.partial(_probe_power_loss, node)
        for node in impact.crash_points:
            yield functools.partial(_probe_crash, node)
        for node, rule in impact.clocks.items():
            if rule.drift_ppm:
                yield functools.partial(self._probe_drift, node=node, rule=rule, begun=begun)
        if impact.removed or impact.transfer_to is not None:
            yield lambda _: self._probe_membership(impact)

    async def _probe_traffic(self, probes: ProbeTarget, begun: Begun) -> Evidence:
        """Count the packets that a network fault affected, and record the links that carried them."""
        counts = await probes.probe_met()
        links = begun.impact.rules.links.keys() - begun.masked
        if not links:
            return Evidence("unproved", ("another fault blocked all of its links",))
        begun.used_links = tuple(
            link for link in sorted(links) if counts.get(link, 0) > begun.met.get(link, 0)
        )
        if packets := sum(counts[link] - begun.met.get(link, 0) for link in begun.used_links):
            return Evidence("proved", (f"it affected {packets} packet{'s' * (packets != 1)}",))
        return Evidence("unproved", ("the system sent nothing on its links",))

    async def _probe_drift(
        self, probes: ProbeTarget, *, node: str, rule: ClockRule, begun: Begun
    ) -> Evidence:
        wanted: ClockRule = self._nemesis.wanted(aspects.CLOCK, node)
        gained_ms = await probes.probe_clock(node) - wanted.offset_ms
        expected_ms = (self._now_ms() - begun.at_ms) * rule.drift_ppm / 1_000_000
        # Each change of a clock's rule restarts its drift, so it may have gained less than requested.
        certain_ms = min(DRIFT_MS_CERTAIN, DRIFT_SHARE_MIN * abs(expected_ms)) + abs(wanted.strobe_ms)
        is_seen = abs(expected_ms) >= 0.2 and gained_ms * expected_ms > 0 and abs(gained_ms) >= certain_ms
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


def _describe_power_loss(node: str, troubles: Mapping[str, int]) -> Evidence:
    """Describe the data that a node's power losses discarded. The proof itself is that its process is down."""
    if not troubles.get(POWER_LOSSES):
        return NOTHING
    line = f"{node} lost power {troubles[POWER_LOSSES]} times so far, and {troubles[BYTES_LOST]} unsynced bytes with it"
    line += "".join(f"; {name}: {troubles[name]}" for name in (NAMES_LOST, WRITE_BACKS) if troubles.get(name))
    return Evidence("unproved", (line,))


async def _probe_incomplete_loss(node: str, rule: DiskRule, probes: ProbeTarget) -> Evidence:
    """Report why a power loss did not do what was asked. That voids all other proof of it."""
    troubles = await probes.probe_troubles(node)
    if files := [name.removeprefix(BYPASSED) for name in troubles if name.startswith(BYPASSED)]:
        others = f" and {len(files) - 1} more files" if len(files) > 1 else ""
        line = (
            f"the unsynced writes of {node} to {files[0]}{others} could not be discarded; mmap and programs "
            "without libc need --disk-backend fuse"
        )
        return Evidence("unproved", (line,))
    if rule.before_sync and troubles.get(SYNC_MISSED):
        return Evidence("unproved", (f"{node} did not reach sync {rule.before_sync} in time",))
    return NOTHING


async def _probe_counters(node: str, before: Mapping[str, int], probes: ProbeTarget) -> Evidence:
    """Return evidence from the growth of a node's counters of fault effects since the injection."""
    now = await probes.probe_troubles(node)
    grown = {name: count - before.get(name, 0) for name, count in now.items() if count > before.get(name, 0)}
    if not grown:
        return Evidence("unproved", (f"{node} made no call that the fault affects",))
    shown = ", ".join(
        f"{count} {_COUNTERS[name]}{'s' * (count != 1)}" if name in _COUNTERS else f"{name} {count}"
        for name, count in grown.items()
    )
    return Evidence("proved", (f"on {node}, {shown}",))


def judge_link(link: Link, there: LinkRule, back: LinkRule, found: LinkProbe) -> Evidence:
    """Judge a probe's result against the rules of the link's forward and reverse directions.

    >>> judge_link(("a", "b"), LinkRule(delay_ms=50), LinkRule(), LinkProbe(1, 1, (50.4,)))
    Evidence(verdict='proved', lines=('a round trip between a and b took 50.4 ms',))
    >>> judge_link(("a", "b"), LinkRule(blocked=True), LinkRule(), LinkProbe(1, 1, (0.4,))).verdict
    'refuted'
    """
    src, dst = link
    if there.blocked or back.blocked:
        if found.answered:
            return Evidence(
                "refuted", (f"the link from {src} to {dst} should be blocked, but a probe got through",)
            )
        return Evidence("proved", (f"a probe from {src} to {dst} was not answered",))
    lost = found.sent - found.answered
    can_lose = any(rule.loss or rule.corrupt or rule.reset for rule in (there, back))
    if lost and can_lose:
        return Evidence("proved", (f"{lost} of {found.sent} probes from {src} to {dst} were not answered",))
    expected_ms = there.delay_ms + back.delay_ms
    if expected_ms and found.rtt_ms and not (there.reorder or back.reorder):
        slowest_ms = max(found.rtt_ms)
        line = f"a round trip between {src} and {dst} took {slowest_ms:.1f} ms"
        if slowest_ms >= DELAY_SHARE_MIN * expected_ms:
            return Evidence("proved", (line,))
        if _has_minimum_delay(there) and _has_minimum_delay(back):
            return Evidence("refuted", (f"{line}, and should take {expected_ms:g} ms",))
    return NOTHING


def _both_ways(rules: Mapping[Link, LinkRule], link: Link) -> tuple[LinkRule, LinkRule]:
    src, dst = link
    return rules.get((src, dst), LinkRule()), rules.get((dst, src), LinkRule())


def _has_minimum_delay(rule: LinkRule) -> bool:
    """Whether the actual delay is never less than `delay_ms`."""
    return rule.distribution == "uniform"


def _probe_count(there: LinkRule, back: LinkRule) -> int:
    if there.blocked or back.blocked:
        return 1
    if any(rule.loss or rule.corrupt or rule.reset for rule in (there, back)):
        return PROBES_OF_CHANCE
    return PROBES_OF_DELAY


def _sample_links(links: Sequence[Link]) -> Sequence[Link]:
    """Return at most `LINKS_PROBED_MAX` evenly spaced links, including the first and the last."""
    if len(links) <= LINKS_PROBED_MAX:
        return links
    step = (len(links) - 1) / (LINKS_PROBED_MAX - 1)
    return [links[round(number * step)] for number in range(LINKS_PROBED_MAX)]
