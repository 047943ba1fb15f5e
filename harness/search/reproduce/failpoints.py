"""Keeps a saved plan's failpoints effective after an edit of the server.

A shrunk plan names the site of each failpoint, such as `write(log) after write(log)`. One more log line or a renamed
file changes those names. The failpoint then fires elsewhere or never, and the plan passes although the bug is there.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from random import Random

from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.run.checks.coverage.targets import Sites
from splitbrain.harness.search.subjects.base import Result
from splitbrain.nemesis.draws import chance, pick
from splitbrain.nemesis.plan.failpoints import CRASH_EFFECTS
from splitbrain.nemesis.plan.faults import Hold
from splitbrain.nemesis.plan.schedule import FaultEvent

SKIPS = (0, 0, 1, 1, 1, 2, 2, 3, 4, 6)  # how many calls a failpoint with a new aim lets pass


def named_sites(plan: Plan) -> list[str]:
    """Return the sites that a plan's failpoints name."""
    return sorted({event.when.site for event in plan.faults if event.when and "*" not in event.when.site})


def _sites_in(result: Result) -> dict[str, int]:
    return result.figures[Sites].sites


def sites_digest(result: Result) -> str:
    """Identify the sites that a run passed, and those at which it injected a fault; "" if it watched none."""
    sites = sorted((site, count > 0) for site, count in _sites_in(result).items())
    return hashlib.sha256(repr(sites).encode()).hexdigest()[:16] if sites else ""


def unfired(plan: Plan, result: Result) -> list[str]:
    """Return the named sites at which the plan's run injected nothing. A name may omit the previous call."""
    fired = [site for site, count in _sites_in(result).items() if count]
    names = {*fired, *(site.partition(" after ")[0] for site in fired)}
    return [site for site in named_sites(plan) if site not in names]


def aimed_again(plan: Plan, rng: Random, unfired_sites: Collection[str]) -> Plan:
    """Aim the failpoints that no longer fire, and sometimes another, at one of the next calls after their time."""
    crashes = sum(event.is_at_site and not isinstance(event.fault, Hold) for event in plan.faults)

    def aimed(event: FaultEvent) -> FaultEvent:
        when = event.when
        if (
            when is None
            or "*" in when.site
            or not (when.site in unfired_sites or chance(rng, 1 / (1 + crashes)))
        ):
            return event
        same_call = f"{when.site.partition('(')[0]}(*"
        site, effects = pick(rng, ((same_call, ()), ("*", CRASH_EFFECTS)))
        return replace(event, when=replace(when, site=site, effects=effects, skip=pick(rng, SKIPS)))

    return replace(plan, faults=tuple(map(aimed, plan.faults)))
