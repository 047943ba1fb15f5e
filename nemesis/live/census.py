"""Counts the visits of sites in one run, so that each site gets an equal share of the faults.

A *site* is a call in the program before which a fault can be injected, and a *visit* is a thread's arrival there
(`nemesis.sites`). A site's *effect* is its kind of call, such as `file` or `sync`.

A server appends to its log a thousand times for each snapshot that it renames, so a fault at a random call would never
hit the rename. Therefore the probability that a visit triggers a fault is inversely proportional to how often its site
has been visited. Visits during *recovery*, from a node's restart until it is found ready, are counted separately.
"""

from __future__ import annotations

import re
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Sequence

from splitbrain.nemesis.plan.trigger import Trigger
from splitbrain.nemesis.sites import SITES_MAX, Visit

CHANCE_MAX = 0.5  # with a higher probability, the first of several rare sites would take all the faults
#: The probability that the first visit of a site during recovery triggers a fault.
NEW_RECOVERY_SITE_CHANCE = 0.15
#: A node already serves clients for a while before it is found ready, so normal code can appear to run during recovery.
#: A site that has been visited this often outside recovery therefore never counts as recovery code.
ORDINARY_VISITS = 10
#: The sites that write a temporary file. A crash at any of them leaves nearly the same state as a crash just before
#: the file's rename, so their probability is multiplied by `TEMPORARY_WEIGHT`.
TEMPORARY = re.compile(r"(create|truncate|write)\([^)]*(te?mp|\.new)(?![a-z])")
TEMPORARY_WEIGHT = 0.2
#: A call is rare if it makes up at most one in this many calls with the same effect.
RARE_RATIO = 30
RECENT_MS = 1000  # only the sites that were visited this recently share the faults
LEAD_MS_MAX = 200  # the time that `replay_position` returns is at most this long before the visit


class Census:
    """The visit counts of one run. A site is keyed by its name and the digest of its call stack."""

    def __init__(self) -> None:
        self._visits: Counter[tuple[str, int]] = Counter()  # by site, outside recovery
        #: The sites of the last `RECENT_MS`, oldest first, with the time of their last visit and their effect.
        self._recent: OrderedDict[tuple[str, int], tuple[float, str]] = OrderedDict()
        self._sites_by_effect: Counter[str] = Counter()  # the number of those recent sites
        self._calls: Counter[str] = Counter()  # the visits by call, whichever code made the call
        self._calls_by_effect: Counter[str] = Counter()
        self._recovery_visits: Counter[tuple[str, int]] = Counter()
        self._recovery_sites: dict[str, list[tuple[str, int]]] = defaultdict(list)  # by effect
        #: By node and site: the latest millisecond with a visit, the previous such millisecond, and the number of
        #: visits in the latest one.
        self._latest: dict[tuple[str, str], tuple[int, int, int]] = {}

    def add(self, visit: Visit, now_ms: float) -> bool:
        """Count a visit. Return False, and ignore it, if its site is new and `SITES_MAX` sites are known already.

        This also clears `visit.is_recovering` for a site that is not recovery code; see `ORDINARY_VISITS`.
        """
        key = visit.site, visit.callers
        if key not in self._visits and len(self._visits) >= SITES_MAX:
            return False
        visit.is_recovering &= self._visits[key] < ORDINARY_VISITS  # a frequent site is not recovery code
        if visit.is_recovering:
            if key not in self._recovery_visits and not TEMPORARY.match(visit.site):
                self._recovery_sites[visit.effect].append(key)
            self._recovery_visits[key] += 1
        else:
            self._note_recent(key, visit.effect, now_ms)
            self._calls[visit.site_without_context] += 1
            self._calls_by_effect[visit.effect] += 1
        # A visit during recovery adds 0, which still makes its site known.
        self._visits[key] += not visit.is_recovering
        # Remember the position of this visit, for `replay_position`.
        last_ms, earlier_ms, count = self._latest.get((visit.node, visit.site), (-1, -1, 0))
        is_same_ms = last_ms == int(now_ms)
        self._latest[visit.node, visit.site] = (
            (last_ms, earlier_ms, count + 1) if is_same_ms else (int(now_ms), last_ms, 1)
        )
        return True

    def _note_recent(self, key: tuple[str, int], effect: str, now_ms: float) -> None:
        if key in self._recent:
            self._recent.move_to_end(key)
        else:
            self._sites_by_effect[effect] += 1
        self._recent[key] = now_ms, effect

    def _expire(self, now_ms: float) -> None:
        """Drop the sites that are no longer recent; the last one to be visited always is."""
        while len(self._recent) > 1 and next(iter(self._recent.values()))[0] < now_ms - RECENT_MS:
            _, (_, expired_effect) = self._recent.popitem(last=False)
            self._sites_by_effect[expired_effect] -= 1

    def chance(self, visit: Visit, when: Trigger, now_ms: float) -> float:
        """Return the probability that a visit triggers a fault whose trigger, `when`, samples visits at `rate_hz`."""
        weight = TEMPORARY_WEIGHT if TEMPORARY.match(visit.site) else 1.0
        # A site of a temporary file (weight below 1) always gets a small, fixed chance.
        if visit.is_recovering:
            return self._recovery_chance(visit, when) if weight == 1 else weight * NEW_RECOVERY_SITE_CHANCE
        if when.rare and self._is_frequent(visit):
            return 0.0
        self._expire(now_ms)
        # Count the recent sites that the trigger can match. Without `effects` it matches all.
        sites = sum(self._sites_by_effect[effect] for effect in when.effects or self._sites_by_effect)
        # Each of the sites should trigger `rate_hz / sites` faults per second, and this one is visited once per
        # `interval_s` on average.
        interval_s = (1 + now_ms / 1000) / self._visits[visit.site, visit.callers]
        return weight * min(CHANCE_MAX, when.rate_hz * interval_s / sites)

    def chance_at_new_site(self, visit: Visit, when: Trigger, now_ms: float) -> float:
        """Return the probability for a site that has not had this kind of fault: it gets the trigger's whole rate."""
        interval_s = (1 + now_ms / 1000) / max(1, self._visits[visit.site, visit.callers])
        return min(CHANCE_MAX, when.rate_hz * interval_s)

    def _is_frequent(self, visit: Visit) -> bool:
        return RARE_RATIO * self._calls[visit.site_without_context] > self._calls_by_effect[visit.effect]

    def _recovery_chance(self, visit: Visit, when: Trigger) -> float:
        """Return the probability for a visit during recovery.

        Among the sites known from earlier recoveries, the trigger's seed picks one, which then triggers for certain.
        If all sites had the same probability instead, those late in a recovery would rarely be reached.
        """
        key, sites = (visit.site, visit.callers), self._recovery_sites[visit.effect]
        if self._recovery_visits[key] == 1:
            return NEW_RECOVERY_SITE_CHANCE
        return 1.0 if key == sites[when.seed % len(sites)] else 0.0

    def replay_position(self, visit: Visit) -> tuple[int, int]:
        """Return `(start_ms, skip)`, with which a replay can find this latest visit again without random choices.

        A trigger that is armed at `start_ms` and ignores `skip` visits of the site on this node matches this visit.
        `start_ms` lies well between this visit and the previous one, so it still works if an edited plan shifts them.
        """
        last_ms, earlier_ms, count = self._latest[visit.node, visit.site]
        return max(last_ms - LEAD_MS_MAX, (earlier_ms + last_ms + 1) // 2), count - 1

    def sites(self) -> Sequence[str]:
        """Return the names of the sites."""
        return sorted({site for site, _ in self._visits})
