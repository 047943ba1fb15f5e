"""Works out why a campaign has left things out: the reasons of a single run, and those that lie in its search."""

from __future__ import annotations

from msgspec.structs import replace

from splitbrain.harness.definition.config.obstacles import TOO_FEW_SEEDS, omit
from splitbrain.harness.definition.plan.requests import WORKLOAD_SETTINGS
from splitbrain.harness.definition.plan.run_kinds import kinds_of_seeds
from splitbrain.harness.run.checks.coverage import obstacles
from splitbrain.harness.run.checks.coverage.gaps import Coverage, Variety
from splitbrain.harness.run.checks.figures import AllFigures
from splitbrain.harness.search.subjects.prepare import Prepared
from splitbrain.harness.search.subjects.variation import NARROWING_SETTINGS


def explain(figures: AllFigures, prepared: Prepared, *, has_seeds: bool, has_checks: bool) -> Coverage:
    """Add the reasons to the sum of a campaign, which may have counted seeds, and basic checks."""
    sweep, variety = prepared.sweep(), figures[Variety]
    coverage = obstacles.explain(figures, sweep.system, sweep.config)
    if not has_seeds:
        return coverage

    skipped = {}
    if prepared.variation == "search":
        unseen = (kind for kind in kinds_of_seeds(sweep) if kind.name not in variety.kinds)
        skipped = {kind.name: kind.why_skipped or TOO_FEW_SEEDS for kind in unseen}
        narrowing = sweep.why_chosen(*NARROWING_SETTINGS)
    elif prepared.variation == "swarm":
        narrowing = omit("--swarm is given", "--swarm")
    else:
        narrowing = omit("all seeds have the same settings", "--as-stated")
    draws_workloads = prepared.variation == "search" and WORKLOAD_SETTINGS.isdisjoint(prepared.explicit)
    if not (draws_workloads or has_checks):
        coverage = replace(coverage, sweep_workloads=())
    return replace(coverage, skipped=skipped, narrowing=narrowing if variety.profile else None)
