"""Combination of the link, disk and clock rules of faults that are active at the same time.

1. A link that any fault blocks is blocked.
2. Delays, jitters, offsets and drifts add up, and probabilities combine as independent events. The lowest rate and the
   strongest correlation win. Of two jitter distributions, a non-uniform one wins.
3. Healthy links are omitted and the rest are sorted, so that equal states compare equal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from splitbrain.nemesis.target import ClockRule, DiskRule, Flow, Link, LinkRule, Ruleset

HEALTHY_LINK = LinkRule()


def combine(one: LinkRule, other: LinkRule) -> LinkRule:
    """Return the combined effect of two rules on one link.

    >>> combine(LinkRule(delay_ms=20, loss=0.5), LinkRule(delay_ms=5, loss=0.5))
    LinkRule(blocked=False, delay_ms=25, jitter_ms=0.0, loss=0.75, ...)
    """
    return LinkRule(
        blocked=one.blocked or other.blocked,
        delay_ms=one.delay_ms + other.delay_ms,
        jitter_ms=one.jitter_ms + other.jitter_ms,
        loss=probability_of_either(one.loss, other.loss),
        duplicate=probability_of_either(one.duplicate, other.duplicate),
        reorder=probability_of_either(one.reorder, other.reorder),
        corrupt=probability_of_either(one.corrupt, other.corrupt),
        rate_kbit=min(filter(None, (one.rate_kbit, other.rate_kbit)), default=0.0),  # 0 means no limit
        distribution=other.distribution if one.distribution == "uniform" else one.distribution,
        delay_correlation=max(one.delay_correlation, other.delay_correlation),
        loss_correlation=max(one.loss_correlation, other.loss_correlation),
        reset=probability_of_either(one.reset, other.reset),
        resume_ms=max(one.resume_ms, other.resume_ms),
    )


def combine_disks(one: DiskRule, other: DiskRule) -> DiskRule:
    """Return the combined effect of two rules on one disk."""
    return DiskRule(
        sync_delay_ms=one.sync_delay_ms + other.sync_delay_ms,
        sync_error=probability_of_either(one.sync_error, other.sync_error),
        write_error=probability_of_either(one.write_error, other.write_error),
        stalled=one.stalled or other.stalled,
        misdirect=probability_of_either(one.misdirect, other.misdirect),
        lying_sync=probability_of_either(one.lying_sync, other.lying_sync),
        lose_unsynced=one.lose_unsynced or other.lose_unsynced,
        torn_write=probability_of_either(one.torn_write, other.torn_write),
        before_sync=one.before_sync or other.before_sync,
        sync_path=one.sync_path if one.before_sync else other.sync_path,
    )


def combine_clocks(one: ClockRule, other: ClockRule) -> ClockRule:
    """Return the combined effect of two rules on one node's clocks. The shorter strobe period wins."""
    periods_ms = filter(None, (one.strobe_period_ms, other.strobe_period_ms))
    return ClockRule(
        offset_ms=one.offset_ms + other.offset_ms,
        drift_ppm=one.drift_ppm + other.drift_ppm,
        strobe_ms=one.strobe_ms + other.strobe_ms,
        strobe_period_ms=min(periods_ms, default=0.0),
        timer_drift_ppm=one.timer_drift_ppm + other.timer_drift_ppm,
    )


def probability_of_either(one: float, other: float) -> float:
    """Return the probability that at least one of two independent events occurs."""
    return 1 - (1 - one) * (1 - other)


def compose(rulesets: Iterable[Ruleset]) -> Ruleset:
    """Return one ruleset with the combined effect of all the given ones."""
    flows: dict[Flow, LinkRule] = {}
    for rules in rulesets:
        for flow, rule in rules.flows.items():
            before = flows.get(flow)
            flows[flow] = rule if before is None else combine(before, rule)
    faulty = {flow: flows[flow] for flow in sorted(flows) if flows[flow] != HEALTHY_LINK}
    return Ruleset(
        links={(src, dst): rule for (src, dst, port), rule in faulty.items() if not port},
        ports={(src, dst, port): rule for (src, dst, port), rule in faulty.items() if port},
    )


def rule_of(rules: Ruleset, src: str, dst: str, port: int = 0) -> LinkRule:
    """Return what happens to the packets of a flow: the faults of its link, together with those of its port."""
    of_link = rules.links.get((src, dst), HEALTHY_LINK)
    of_port = rules.ports.get((src, dst, port))
    return of_link if of_port is None else combine(of_link, of_port)


def limited_to(ports: Iterable[int], links: Mapping[Link, LinkRule]) -> Ruleset:
    """Return the ruleset that applies these rules to these ports; without ports, to the whole links."""
    flows = {(src, dst, port): rule for port in ports for (src, dst), rule in links.items()}
    return Ruleset(ports=flows) if flows else Ruleset(links)
