"""Aims each kind of fault at the sites that have not had it yet, in this run or in the earlier runs of a sweep."""

from __future__ import annotations

import functools
from collections import Counter

from splitbrain.nemesis.live.site_names import SiteNames
from splitbrain.nemesis.plan.events import FaultEvent
from splitbrain.nemesis.plan.failpoints import HOLDS_MS
from splitbrain.nemesis.plan.faults import Hold, name_of
from splitbrain.nemesis.site_filter import SiteFilter
from splitbrain.nemesis.sites import LONG_HOLD, SITES_MAX, SiteFaults, Visit

_STRUCTURAL_CALLS = ("truncate(", "rename(", "remove(")


def kind_at_site(event: FaultEvent) -> str:
    """Return the kind under which a failpoint is counted."""
    is_long = event.when is not None and event.when.hold_ms > HOLDS_MS[1]
    return LONG_HOLD if isinstance(event.fault, Hold) and is_long else name_of(event.fault)


class SiteGuide:
    """The faults at each site in one run; `covered` is the code of a `SiteFilter`.

    Attributes:
        has_rewritten_files: whether a node that was not recovering truncated, renamed or removed a lasting file.
    """

    def __init__(self, covered: str = "") -> None:
        self.has_rewritten_files = False
        self._covered = SiteFilter(covered)
        self.names = SiteNames(self._covered.random_places)
        self._first_visits: dict[str, Visit] = {}
        self._faults: dict[str, Counter[str]] = {}
        self._disk_calls: dict[str, tuple[str, str]] = {}  # the latest two of each node

    def name_of(self, visit: Visit) -> str:
        """Return the name of a visit's site, without random file names."""
        name = self.names.of(visit.call)
        return f"{name} after {self.names.of(visit.previous_call)}" if visit.previous_call else name

    def add(self, visit: Visit) -> None:
        """Note a visit."""
        if (key := _key(visit.site, visit.callers)) not in self._faults and len(self._faults) < SITES_MAX:
            self._first_visits[key], self._faults[key] = visit, Counter()
        if visit.effect in ("file", "sync"):
            self._disk_calls[visit.node] = self._disk_calls.get(visit.node, ("", ""))[1], visit.call
        if not visit.is_recovering and visit.call.startswith(_STRUCTURAL_CALLS):
            last_file = self.names.of(visit.call).rpartition(", ")[2]
            self.has_rewritten_files |= "*" not in last_file and "tmp" not in last_file

    def is_new(self, kind: str, visit: Visit) -> bool:
        """Return whether the site still lacks this kind of fault."""
        key = _key(visit.site, visit.callers)
        return key in self._faults and not self._faults[key][kind] and (kind, key) not in self._covered

    def is_structural(self, visit: Visit) -> bool:
        """Return whether a node's latest visit is at a structural site; see `Trigger.new_sites`."""
        if visit.effect not in ("file", "sync"):
            return False
        previous, _ = self._disk_calls[visit.node]
        return visit.call.startswith((*_STRUCTURAL_CALLS, "sync(")) or previous.startswith(
            (*_STRUCTURAL_CALLS, "create(")
        )

    def count(self, kind: str, visit: Visit) -> None:
        """Note a fault at a visit."""
        self._faults.get(_key(visit.site, visit.callers), Counter())[kind] += 1

    def site_faults(self) -> SiteFaults:
        """Return the counts. Sites whose file names have since turned out to be random are merged."""
        merged: dict[str, Counter[str]] = {}
        for key, visit in self._first_visits.items():
            merged.setdefault(_key(self.name_of(visit), visit.callers), Counter()).update(self._faults[key])
        return {key: dict(counts) for key, counts in sorted(merged.items())}


@functools.lru_cache(SITES_MAX)
def _key(name: str, callers: int) -> str:
    return f"{name} from stack {callers & 0xFFFFFF:06x}" if callers else name
