"""Counts the visits of sites in one run, so that each site gets an equal share of the faults.

A site is a call in the program before which a fault can be injected (`nemesis.sites`). A server appends to its log a
thousand times for each snapshot that it renames, so a fault at a random call would never hit the rename. Therefore the
probability that a visit triggers a fault is inversely proportional to how often its site has been visited.
"""

from __future__ import annotations

import re
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Sequence

from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import SITES_MAX, Visit

CHANCE_MAX = 0.5  # with a higher probability, the first of several rare sites would hide the others
NEW_RECOVERY_SITE_CHANCE = 0.15
#: A node serves for a while before a poll finds it ready. A site with this many ordinary visits is not recovery code.
ORDINARY_VISITS = 10
#: A crash anywhere in the writing of a temporary file leaves nearly the same state as one before its rename.
TEMPORARY = re.compile(r"(create|truncate|write)\([^)]*(te?mp|\.new)(?![a-z])")
TEMPORARY_WEIGHT = 0.2
#: A call is rare if it makes up at most one in this many calls with the same effect.
RARE_RATIO = 30
RECENT_MS = 1000
LEAD_MS_MAX = 200  # the most by which the time from `address_of` precedes its visit


class Census:
    """The visit counts of one run. A site is keyed by its name and the digest of its call stack."""

    def __init__(self) -> None:
        self._visits: Counter[tuple[str, int]] = Counter()
        #: The sites of the last `RECENT_MS`, oldest first, with their time and effect. Only they compete for faults.
        self._recent: OrderedDict[tuple[str, int], tuple[float, str]] = OrderedDict()
        self._sites_by_effect: Counter[str] = Counter()
        self._calls: Counter[str] = Counter()  # the visits by call, whatever its context
        self._calls_by_effect: Counter[str] = Counter()
        self._recovery_visits: Counter[tuple[str, int]] = Counter()
        self._recovery_sites: dict[str, list[tuple[str, int]]] = defaultdict(list)  # by effect
        #: By node and site: the last millisecond with a visit, the one before that, and the visits in the last.
        self._latest: dict[tuple[str, str], tuple[int, int, int]] = {}

    def add(self, visit: Visit, now_ms: float) -> bool:
        """Count a visit; return False if there are too many sites for another one."""
        key = visit.site, visit.callers
        if key not in self._visits and len(self._visits) >= SITES_MAX:
            return False
        visit.is_recovering &= self._visits[key] < ORDINARY_VISITS
        if visit.is_recovering:
            if key not in self._recovery_visits and not TEMPORARY.match(visit.site):
                self._recovery_sites[visit.effect].append(key)
            self._recovery_visits[key] += 1
        else:
            self._note_recent(key, visit.effect, now_ms)
            self._calls[visit.site_without_context] += 1
            self._calls_by_effect[visit.effect] += 1
        self._visits[key] += not visit.is_recovering
        last_ms, earlier_ms, count = self._latest.get((visit.node, visit.site), (-1, -1, 0))
        is_same = last_ms == int(now_ms)
        self._latest[visit.node, visit.site] = (
            (last_ms, earlier_ms, count + 1) if is_same else (int(now_ms), last_ms, 1)
        )
        return True

    def _note_recent(self, key: tuple[str, int], effect: str, now_ms: float) -> None:
        self._sites_by_effect[effect] += self._recent.pop(key, None) is None
        self._recent[key] = now_ms, effect
        while next(iter(self._recent.values()))[0] < now_ms - RECENT_MS:
            self._sites_by_effect[self._recent.popitem(last=False)[1][1]] -= 1

    def chance(self, visit: Visit, when: Trigger, now_ms: float) -> float:
        """Return the probability that a visit triggers a fault which has a rate."""
        weight = TEMPORARY_WEIGHT if TEMPORARY.match(visit.site) else 1.0
        if visit.is_recovering:
            return self._recovery_chance(visit, when) if weight == 1 else weight * NEW_RECOVERY_SITE_CHANCE
        if (
            when.rare
            and RARE_RATIO * self._calls[visit.site_without_context] > self._calls_by_effect[visit.effect]
        ):
            return 0.0
        sites = sum(self._sites_by_effect[effect] for effect in when.effects or self._sites_by_effect)
        interval_s = (1 + now_ms / 1000) / self._visits[visit.site, visit.callers]
        return weight * min(CHANCE_MAX, when.rate_hz * interval_s / sites)

    def _recovery_chance(self, visit: Visit, when: Trigger) -> float:
        """Choose one of the sites of earlier recoveries. With a fixed chance, the late ones would rarely be hit."""
        key, sites = (visit.site, visit.callers), self._recovery_sites[visit.effect]
        if self._recovery_visits[key] == 1:
            return NEW_RECOVERY_SITE_CHANCE
        return float(key == sites[when.seed % len(sites)])

    def address_of(self, visit: Visit) -> tuple[int, int]:
        """Return a time, and how many visits of this site by this node lie between it and the latest one.

        The time is well before the visit and well after the previous one, so both may move a little in an edited plan.
        """
        last_ms, earlier_ms, count = self._latest[visit.node, visit.site]
        return max(last_ms - LEAD_MS_MAX, (earlier_ms + last_ms + 1) // 2), count - 1

    def sites(self) -> Sequence[str]:
        """Return the names of the sites."""
        return sorted({site for site, _ in self._visits})
