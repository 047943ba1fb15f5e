"""Election safety (Raft, figure 3): a term has at most one leader, whatever clients saw of it.

The leaders of real nodes are often found by polling their status. A server may read its role and its term at different
moments, and so report a new role with an old term. Therefore a polled claim to lead counts only if the next poll
confirmed it ("still-leader"), and not if the node went on to lead a higher term within `TERM_LAG_S`.
"""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.store.node_events import Leadership, NodeEvent, leaderships

TERM_LAG_S = 1.0


def _leaders_by_term(events: Iterable[NodeEvent]) -> dict[int, dict[str, Leadership]]:
    leaders: dict[int, dict[str, Leadership]] = {}
    for period in filter(_is_reliable, leaderships(events)):
        if period.term is not None:
            leaders.setdefault(period.term, {}).setdefault(period.node, period)
    return leaders


def violation_times_s(events: Iterable[NodeEvent]) -> list[float]:
    """Return when nodes began to lead a term that had a leader already."""
    return [
        period.start_s for by_node in _leaders_by_term(events).values() for period in [*by_node.values()][1:]
    ]


def violations(events: Iterable[NodeEvent]) -> list[InvariantViolation] | None:
    """Report the first term that had several leaders, if there is one; None if no leader reported a term."""
    leaders = _leaders_by_term(events)
    contested_terms = sorted(term for term, by_node in leaders.items() if len(by_node) > 1)
    if not contested_terms:
        return [] if leaders else None
    periods = leaders[contested_terms[0]].values()
    shown = ", ".join(f"{period.node} from {max(0, period.start_s):.3f} s" for period in periods)
    message = f"term {contested_terms[0]} had {len(periods)} leaders: {shown}"
    if len(contested_terms) > 1:
        message += f"; so had {len(contested_terms) - 1} other terms"
    if any(period.is_polled for period in periods):
        message += "; if the system allows that, set has_unique_terms = False in its adapter"
    return [InvariantViolation("Election Safety", message)]


def violations_so_far(events: Iterable[NodeEvent], now_s: float) -> list[InvariantViolation] | None:
    """Like `violations` during a run: a polled claim does not count while a higher term may still excuse it."""
    return violations(
        event for event in events if event.event != "still-leader" or event.at_s < now_s - TERM_LAG_S
    )


def _is_reliable(period: Leadership) -> bool:
    if not period.is_polled:
        return True
    end = period.end
    # The node claimed to lead again so soon that the first claim probably carried an outdated term.
    has_lagged = end is not None and end.event == "leader" and end.at_s - period.start_s < TERM_LAG_S
    return period.is_confirmed and not has_lagged
