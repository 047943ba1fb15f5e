"""Simulated links between hosts, with delay, loss, duplication and the faults of the nemesis.

The links carry two kinds of traffic. A message is a Python value, which `send` delivers once, twice or never. A segment
is a piece of a TCP stream: this module only draws its delay and its loss, and `harness.sim.pipe` delivers it.

Theory of operation
    Each direction of each link has its own random number generator, whose values depend on the time of sending. So
    traffic on one link never changes the random choices of another, and one message more or less does not change those
    for messages sent at other times. A message draws its delay when it is sent, so a later one may overtake it.

    `set_rules` replaces all faults at once (`nemesis.target.Ruleset`). A message is lost if its link is blocked when it
    is sent or when it would arrive. A reset loses everything in flight between two hosts, in both directions. A link
    with a rate sends one message after another, and drops those that would wait longer than `QUEUE_MAX_US`. After a
    partition a link recovers over `slow_start_ms`, like a connection whose retransmissions have backed off.

    A caller that knows the two `ports` of its traffic passes them. While one of them has a fault, that traffic takes a
    link of its own, which has the faults of both the port and the whole link.

    Clients reach nodes over links of their own, which no fault touches.

    Apart from faults, a test can control links by hand (`LinkControl`): a link that it has "cut" is blocked, and one
    that it "holds" keeps its traffic until the test releases it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import Any, Protocol

import msgspec

from splitbrain.harness.seeds import HasRandom, Streams, TimedRandom
from splitbrain.harness.sim.kernel.link_control import LinkControl
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.nemesis.plan.rules import rule_of
from splitbrain.nemesis.target import HEALTHY, Flow, LinkProbe, LinkRule, Meter, Ruleset, deciding_port

RETRANSMIT_US = 200_000  # Linux's shortest retransmission timeout; it doubles each time
RETRANSMISSIONS_MAX = 8
HEADERS_BYTES = 66  # Ethernet, IP and TCP around a small message
QUEUE_MAX_US = 2_000_000  # a slow link drops messages that would wait longer
#: With `LinkRule.resume_ms`, the shares of connections that resume late, and that deliver their segments one by one.
LATE_SHARE, LATE_CLOSED_SHARE, SPREAD_SHARE = 0.4, 0.9, 0.6
GAP_SHARE_MAX = 0.2  # of `resume_ms`

Ports = tuple[
    int, ...
]  # the two ports of a connection or a datagram, in any order; empty if they are unknown


class LinkParams(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Overrides for one direction of a healthy link; None keeps the network's value."""

    delay_min_us: int | None = None
    delay_mean_us: int | None = None
    loss: float | None = None
    duplicate: float | None = None
    rate_kbit: float = 0.0


class NetworkParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A healthy network. A link's delay is `delay_min_us` plus a long-tailed random delay of mean `delay_mean_us`.

    Attributes:
        loss, duplicate: the probabilities that a message is lost, and that it arrives twice.
        slow_start_ms: the time that a link needs to regain its speed after it was blocked.
        links: overrides, by names such as ``n1->n2``.
    """

    delay_min_us: int = 150
    delay_mean_us: int = 350
    loss: float = 0.001
    duplicate: float = 0.001
    slow_start_ms: float = 0.0
    links: dict[str, LinkParams] = {}


class _Link:
    """One direction of one link.

    Attributes:
        flow: the traffic that it carries.
        rule: its current fault, if any.
        own_loss, own_duplicate, own_rate_kbit: its properties without a fault.
        loss, duplicate, rate_kbit: its properties with the current fault; a rate of 0 is unlimited.
        has_fast_path: whether `send` and `launch` may draw all their random numbers in one call. The link must have no
            fault and no rate limit.
        busy_until_us: when a rate-limited link has sent all that is queued.
        healed_us: when it was unblocked, while its slow start lasts.
        last_jitter, was_lost: the previous message's jitter and loss, for correlated faults.
        resets: the number of resets so far; a message is lost if this changes while it is in flight.
    """

    __slots__ = (
        "busy_until_us", "delay_mean_us", "delay_min_us", "dst", "duplicate", "flow", "has_fast_path",
        "healed_us", "last_jitter", "loss", "own_duplicate", "own_loss", "own_rate_kbit", "rate_kbit", "resets",
        "rng", "rule", "src", "was_lost",
    )  # fmt: skip

    def __init__(self, src: str, dst: str, rng: TimedRandom, params: NetworkParams, port: int = 0) -> None:
        self.src, self.dst, self.rng = src, dst, rng
        self.flow = (src, dst, port)
        overrides = params.links.get(f"{src}->{dst}", LinkParams())
        self.delay_min_us = params.delay_min_us if overrides.delay_min_us is None else overrides.delay_min_us
        self.delay_mean_us = (
            params.delay_mean_us if overrides.delay_mean_us is None else overrides.delay_mean_us
        )
        self.own_loss = params.loss if overrides.loss is None else overrides.loss
        self.own_duplicate = params.duplicate if overrides.duplicate is None else overrides.duplicate
        self.own_rate_kbit = overrides.rate_kbit
        self.busy_until_us = 0
        self.healed_us: int | None = None
        self.last_jitter = 0.0
        self.was_lost = False
        self.resets = 0
        self.set_rule(None)

    def set_rule(self, rule: LinkRule | None) -> None:
        """Set the link's fault, and derive the effective loss, duplication and rate."""
        self.rule = rule
        self.has_fast_path = rule is None and not self.own_rate_kbit
        self.loss, self.duplicate, self.rate_kbit = self.own_loss, self.own_duplicate, self.own_rate_kbit
        if rule is not None:
            # A corrupted message fails its checksum: for the receiver it is a lost one.
            healthy = (1.0 - self.own_loss) * (1.0 - rule.loss) * (1.0 - rule.corrupt)
            self.loss = 1.0 if rule.blocked else 1.0 - healthy
            self.duplicate = 1.0 - (1.0 - self.own_duplicate) * (1.0 - rule.duplicate)
            # The lower of the two limits, where 0 stands for no limit.
            self.rate_kbit = min(filter(None, (rule.rate_kbit, self.own_rate_kbit)), default=0.0)


class Wire(Protocol):
    """A listener for all messages; lost ones are reported to `SimNetwork.observer`."""

    def sent(self, src: str, dst: str, message: Any) -> None:
        """Report that a node has sent a message."""

    def arrived(self, src: str, dst: str, message: Any) -> None:
        """Report that a message has arrived, possibly as a duplicate."""


class SimNetwork:
    """All links of one cluster.

    Attributes:
        sent, lost, duplicated: counts of messages since the start.
        observer: is called with the source, the destination and the message of each loss.
        wire: sees every message when it is sent and when it arrives.
        may_reset: whether any link resets connections.
        control: the links that a test has cut or holds.
        prompt_retry_us: if not 0, TCP retries on a blocked link at this interval, without backoff.
    """

    def __init__(self, loop: SimLoop, streams: Streams, params: NetworkParams) -> None:
        self._loop = loop
        self.streams = streams
        self._params = params
        self._rules = HEALTHY
        self._blocked: set[tuple[str, str]] = set()
        self.may_reset = False
        self.prompt_retry_us = 0
        # Whether a subclass overrides `_delay_us`, which the fast path of `send` would bypass.
        self._adds_delays = type(self)._delay_us is not SimNetwork._delay_us  # noqa: SLF001
        self._receivers: dict[str, Callable[[str, Any], None]] = {}
        self._links: dict[tuple[str, str], _Link] = {}
        self._port_rules: dict[tuple[str, str], dict[int, LinkRule]] = {}
        self._port_links: dict[Flow, _Link] = {}
        # Copies of links for probes, which must not disturb the real traffic.
        self._probes: dict[str, _Link] = {}
        self._met: Counter[tuple[Flow, str]] = Counter()  # by flow and effect
        self.observer: Callable[[str, str, Any], None] | None = None
        self.wire: Wire | None = None
        self.control = LinkControl()
        self.sent = 0
        self.lost = 0
        self.duplicated = 0

    def attach(self, name: str, receive: Callable[[str, Any], None]) -> None:
        """Register a host; `receive(src, message)` is called for each message that reaches it."""
        self._receivers[name] = receive

    def set_rules(self, rules: Ruleset) -> None:
        """Replace all network faults."""
        self._rules = rules
        self._blocked = {ends for ends, rule in rules.links.items() if rule.blocked}
        self.may_reset = any(rule.reset for rule in rules.links.values())
        for ends, link in self._links.items():
            was_blocked = link.rule is not None and link.rule.blocked
            link.set_rule(rules.links.get(ends))
            if was_blocked and not self.blocked(*ends) and self._params.slow_start_ms:
                link.healed_us = self._loop.now_us
        self._port_rules = {}
        for (src, dst, port), rule in rules.ports.items():
            self._port_rules.setdefault((src, dst), {})[port] = rule
        for flow, link in self._port_links.items():
            link.set_rule(rule_of(rules, *flow))

    def blocked(self, src: str, dst: str, ports: Ports = ()) -> bool:
        """Whether nothing passes from src to dst now."""
        ends = src, dst
        if (
            self._port_rules
            and (port := self._faulty_port(src, dst, ports))
            and self._port_rules[ends][port].blocked
        ):
            return True
        return ends in self._blocked or ends in self.control.cut

    def drops(self, src: str, dst: str, ports: Ports = ()) -> bool:
        """Whether the link blocks a packet that draws no delay, such as an acknowledgement; `met` then counts it."""
        is_blocked = self.blocked(src, dst, ports)
        if is_blocked and ((src, dst) in self._blocked or (src, dst) not in self.control.cut):
            self._count((src, dst, self._faulty_port(src, dst, ports)))
        return is_blocked

    def _count(self, flow: Flow, effect: str = "") -> None:
        self._met[flow, effect] += 1

    def _faulty_port(self, src: str, dst: str, ports: Ports) -> int:
        return deciding_port(self._port_rules.get((src, dst), {}), ports)

    def _link_for(self, src: str, dst: str, ports: Ports) -> _Link:
        """Return the link that the traffic of these ports takes now."""
        if not self._port_rules or not (port := self._faulty_port(src, dst, ports)):
            return self._links.get((src, dst)) or self._link(src, dst)
        link = self._port_links.get((src, dst, port))
        if link is None:
            rng = self.streams.timed_stream(f"network/{src}->{dst}:{port}", self._loop)
            link = self._port_links[src, dst, port] = _Link(src, dst, rng, self._params, port)
            link.set_rule(rule_of(self._rules, src, dst, port))
        return link

    def _link(self, src: str, dst: str) -> _Link:
        link = self._links.get((src, dst))
        if link is None:
            rng = self.streams.timed_stream(f"network/{src}->{dst}", self._loop)
            link = self._links[src, dst] = _Link(src, dst, rng, self._params)
            link.set_rule(self._rules.links.get((src, dst)))
        return link

    # -- streams of bytes -------------------------------------------------------------------------------------

    def transit_us(self, src: str, dst: str, size_bytes: int = 0, ports: Ports = ()) -> int:
        """Draw the total delay of a segment that is retransmitted until it arrives."""
        total_us, timeout_us = self.flight_us(src, dst, size_bytes, ports), RETRANSMIT_US
        for _ in range(RETRANSMISSIONS_MAX):
            if not self.loses(src, dst, ports):
                break
            total_us += timeout_us
            timeout_us *= 2
        return total_us

    def flight_us(self, src: str, dst: str, size_bytes: int = 0, ports: Ports = ()) -> int:
        """Draw the delay of a segment that is not lost."""
        link = self._link_for(src, dst, ports)
        total_us = self._delay_us(link)
        if link.rate_kbit:
            total_us += self._queue_us(link, size_bytes + HEADERS_BYTES, None)
        self.sent += 1
        if link.rule is not None:
            self._count(link.flow)
            # The receiver's TCP discards a duplicate, so it is only counted. Its draw must not move the link's own.
            if link.rule.duplicate and self._duplicate_rng.random() < link.rule.duplicate:
                self._count(link.flow, "duplicate")
        return total_us

    @cached_property
    def _duplicate_rng(self) -> HasRandom:
        return self.streams.stream("network/duplicate segments")

    def launch(self, src: str, dst: str, size_bytes: int = 0, ports: Ports = ()) -> tuple[int, bool]:
        """Draw the delay of a segment and whether it is lost."""
        link = self._links.get((src, dst))
        if link is None or not link.has_fast_path or link.healed_us is not None or self._port_rules:
            return self.flight_us(src, dst, size_bytes, ports), self.loses(src, dst, ports)
        # The same draws as above, in one call. `delay_us` is the part above the link's minimum.
        delay_us, is_lost = link.rng.flight(link.delay_mean_us, link.loss)
        self.sent += 1
        self.lost += is_lost
        return int(link.delay_min_us + delay_us), is_lost

    def loses(self, src: str, dst: str, ports: Ports = ()) -> bool:
        """Draw whether a segment is lost. A partition delays segments, and does not count here."""
        link = self._link_for(src, dst, ports)
        is_blocked = link.rule is not None and link.rule.blocked
        draw = link.rng.random()
        is_lost = draw < (link.own_loss if is_blocked else link.loss)
        if is_lost:
            self._count_loss(link, draw)
        self.lost += is_lost
        return is_lost

    def _count_loss(self, link: _Link, draw: float) -> None:
        """Count a lost packet if the fault's `loss` explains its random number, and not the link's own."""
        if link.rule is None or link.rule.blocked:
            return
        if 0 <= draw - link.own_loss < link.rule.loss * (1.0 - link.own_loss):
            self._count(link.flow, "loss")

    def resumption(self, src: str, dst: str, *, is_closed: bool) -> tuple[int, int]:
        """Draw how late a connection resumes after a partition, and the gap between its first segments.

        One that its sender has closed is usually late, since the sender has a newer one that can overtake it.
        """
        link = self._link(src, dst)
        if link.rule is None or not link.rule.resume_ms:
            return 0, 0
        limit_us, random = 1000 * link.rule.resume_ms, link.rng.random
        is_late, is_spread = (
            random() < (LATE_CLOSED_SHARE if is_closed else LATE_SHARE),
            random() < SPREAD_SHARE,
        )
        late_us = limit_us * random() * (1.0 if is_closed else random())
        gap_us = limit_us * GAP_SHARE_MAX * random() * random()
        return is_late * int(late_us), is_spread * int(gap_us)

    def resets(self, src: str, dst: str) -> bool:
        """Draw whether the segment that is sent now resets its connection."""
        link = self._link(src, dst)
        is_reset = link.rule is not None and link.rule.reset > 0 and link.rng.random() < link.rule.reset
        if is_reset:
            self._count(link.flow, "reset")
        return is_reset

    # -- messages ---------------------------------------------------------------------------------------------

    def send(self, src: str, dst: str, message: Any) -> None:
        """Send a message; it arrives once, twice or never."""
        self.sent += 1
        if self.wire is not None:
            self.wire.sent(src, dst, message)
        link = self._links.get((src, dst)) or self._link(src, dst)
        # The fast path always draws a number for duplication. The slow path does so only if the link can duplicate.
        is_plain = link.duplicate and link.healed_us is None and not (self.control.cut or self._adds_delays)
        if link.has_fast_path and is_plain:
            # Draw loss, delay and duplication in one call. The result is the delay above the link's minimum, or None if
            # the message is lost or duplicated, which the slow path handles.
            delay_us = link.rng.passage(link.loss, link.delay_mean_us, link.duplicate)
            if delay_us is not None:
                self._loop.post(int(link.delay_min_us + delay_us), self._arrive, link, message, link.resets)
                return
        self._send_slow_path(link, message)

    def send_between_ports(self, src: str, dst: str, message: Any, ports: Ports) -> None:
        """Like `send`, for a datagram with these ports."""
        if self._port_rules and self._faulty_port(src, dst, ports):
            self.sent += 1
            self._send_slow_path(self._link_for(src, dst, ports), message)
        else:
            self.send(src, dst, message)

    def _send_slow_path(self, link: _Link, message: Any) -> None:
        """Send a message on any link; the fast path of `send` gives the same result on a healthy one."""
        src, dst, random = link.src, link.dst, link.rng.random
        draw = random()
        lost = draw < link.loss
        queued_us = 0
        rule = link.rule
        if rule is not None or link.rate_kbit:
            if rule is not None:
                self._count(link.flow)
                lost = self._is_lost(link, rule, lost=lost)
                if lost:
                    self._count_loss(link, draw)
            if link.rate_kbit and not lost:
                size_bytes = len(msgspec.msgpack.encode(message)) + HEADERS_BYTES
                queued_us = self._queue_us(link, size_bytes, QUEUE_MAX_US)
        if lost or queued_us > QUEUE_MAX_US or (src, dst) in self.control.cut:
            self._lose(link, message)
            return
        post = self._loop.post
        post(queued_us + self._delay_us(link), self._arrive, link, message, link.resets)
        if link.duplicate > 0 and (draw := random()) < link.duplicate:
            self.duplicated += 1
            if draw >= link.own_duplicate:
                self._count(link.flow, "duplicate")
            post(queued_us + self._delay_us(link), self._arrive, link, message, link.resets)

    def _is_lost(self, link: _Link, rule: LinkRule, *, lost: bool) -> bool:
        """Apply correlated loss and resets; return whether the message is lost."""
        if rule.loss_correlation and not rule.blocked:
            if link.rng.random() < rule.loss_correlation:
                lost = link.was_lost
            link.was_lost = lost
        if rule.reset and not lost and link.rng.random() < rule.reset:
            link.resets += 1  # loses all messages in flight, in both directions
            self._link(link.dst, link.src).resets += 1
            self._count(link.flow, "reset")
            return True
        return lost

    def _delay_us(self, link: _Link) -> int:
        """Draw the latency of one message: the link's own, plus that of a fault and of a slow start."""
        rng, rule = link.rng, link.rule
        delay_us = link.delay_min_us + rng.skewed(link.delay_mean_us)
        if rule is None and link.healed_us is None:
            return int(delay_us)
        if rule is not None and (rule.delay_ms or rule.jitter_ms):
            extra_us = 1000.0 * (rule.delay_ms + _jitter_ms(link, rule, rng))
            # As in netem, a reordered message skips the delay.
            if not (rule.reorder and rng.random() < rule.reorder):
                delay_us += extra_us
        if link.healed_us is not None:
            delay_us += self._slow_start_us(link, link.healed_us)
        return int(delay_us)

    def _slow_start_us(self, link: _Link, healed_us: int) -> float:
        """Draw an extra delay of up to the remaining time of the slow start."""
        left_us = self._params.slow_start_ms * 1000 - (self._loop.now_us - healed_us)
        if left_us <= 0:
            link.healed_us = None
            return 0.0
        return left_us * link.rng.random()

    def _queue_us(self, link: _Link, size_bytes: int, limit_us: int | None) -> int:
        """Queue a message on a rate-limited link, unless its delay would exceed `limit_us`; return that delay."""
        now_us = self._loop.now_us
        done_us = max(now_us, link.busy_until_us) + int(size_bytes * 8 * 1000 / link.rate_kbit)
        if limit_us is None or done_us - now_us <= limit_us:
            link.busy_until_us = done_us
        return done_us - now_us

    def _arrive(self, link: _Link, message: Any, resets_when_sent: int) -> None:
        """Deliver a message, unless its link is blocked or held, or has been reset since the message was sent."""
        rule = link.rule
        if (
            (rule is not None and rule.blocked)
            or resets_when_sent != link.resets
            or (self.control.cut and (link.src, link.dst) in self.control.cut)
        ):
            self._lose(link, message)
            return
        if self.control.held and self.control.defer_if_held(
            link.src, link.dst, partial(self._arrive, link, message, resets_when_sent)
        ):
            return
        if self.wire is not None:
            self.wire.arrived(link.src, link.dst, message)
        self._receivers[link.dst](link.src, message)

    def probe(self, src: str, dst: str, count: int, port: int = 0) -> LinkProbe:
        """Measure a link with `count` round trips, like ping. All are drawn now, and no virtual time passes."""
        rtts_us = [self.probe_us(src, dst, port) for _ in range(count)]
        answered = tuple(rtt_us / 1000 for rtt_us in rtts_us if rtt_us is not None)
        return LinkProbe(count, len(answered), answered)

    def probe_us(self, src: str, dst: str, port: int = 0) -> int | None:
        """Return the round-trip time of a probe, or None if it is lost; probes have random streams of their own."""
        total_us = 0
        for ends in ((src, dst), (dst, src)):
            name = f"{ends[0]}->{ends[1]}"
            link = self._probes.get(name)
            if link is None:
                rng = self.streams.timed_stream(f"probe/{name}", self._loop)
                link = self._probes[name] = _Link(*ends, rng, self._params)
            link.set_rule(rule_of(self._rules, *ends, port) if port else self._rules.links.get(ends))
            rule = link.rule
            is_reset = rule is not None and rule.reset > 0 and link.rng.random() < rule.reset
            if is_reset or link.rng.random() < link.loss:
                return None
            total_us += self._delay_us(link)
        return total_us

    @property
    def met(self) -> Mapping[Meter, int]:
        """The numbers of messages and segments that were sent while their link or their port had a fault."""
        met: Counter[Meter] = Counter()
        for (flow, effect), count in self._met.items():
            met.update(dict.fromkeys(Meter(*flow, effect).with_link(), count))
        return met

    def _lose(self, link: _Link, message: Any) -> None:
        self.lost += 1
        if self.observer is not None:
            self.observer(link.src, link.dst, message)


def _jitter_ms(link: _Link, rule: LinkRule, rng: HasRandom) -> float:
    """Draw a jitter: uniform in [0, jitter], or else with mean jitter / 2 and standard deviation jitter / 4."""
    is_uniform = rule.distribution == "uniform"
    fraction = rng.random() if is_uniform else max(0.0, 0.5 + 0.25 * _standardized(rule.distribution, rng))
    if rule.delay_correlation:
        fraction = link.last_jitter = (
            rule.delay_correlation * link.last_jitter + (1.0 - rule.delay_correlation) * fraction
        )
    return rule.jitter_ms * fraction


def _standardized(distribution: str, rng: HasRandom) -> float:
    """Draw a number with mean 0 and standard deviation 1.

    Only operations that IEEE 754 rounds the same everywhere are used: a sum of twelve uniform numbers for the normal
    distribution, and a fourth root for Pareto's with shape 4. netem's "paretonormal" is 1/4 normal and 3/4 Pareto.
    """
    normal = sum(rng.random() for _ in range(12)) - 6.0 if distribution != "pareto" else 0.0
    if distribution == "normal":
        return normal
    u = 1.0 - rng.random()
    # Subtract the distribution's mean, 4/3, and divide by its standard deviation, sqrt(2)/3.
    pareto = (1.0 / math.sqrt(math.sqrt(u)) - 4.0 / 3.0) / 0.4714045207910317
    return pareto if distribution == "pareto" else 0.75 * pareto + 0.25 * normal
