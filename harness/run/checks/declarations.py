"""The check `declarations`: a run that has seen what only an undeclared design would explain is unknown.

Several leaders of a healthy cluster are such a sign; see `harness.run.checks.design`. They are looked for when the
cluster is ready, and before the bare majorities; with a fixed primary, also at the end of the run. A first claim
that is withdrawn at once only shows the end of an election.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.design import has_fixed_primary, undeclared_shards
from splitbrain.harness.store.node_events import leaderships
from splitbrain.nemesis.excuses import LEADERLESS, SHARDS, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "declarations"
CODE = "undeclared-design"
WITHDRAWN_BY_S = 1.0


def evaluate(run: FinishedRun) -> Iterator[Check]:
    service, design, record = run.components.system.service, run.design, run.record
    if service is None or run.components.system.adapter is None:
        return
    first_claims = dict(design.first_claims)
    quiet_s = min([WITHDRAWN_BY_S, *(fault.event.start_ms / 1000 for fault in record.faults)])
    for period in leaderships(record.events):
        if period.end is not None and period.end.event == "follower" and period.end.at_s < quiet_s:
            first_claims.pop(period.node, None)
    last_claims = dict.fromkeys(record.recovery.last_claims if record.recovery else ())
    is_fixed = has_fixed_primary(run.system.adapter, run.config)
    if is_fixed and not last_claims:
        periods = leaderships(record.events)
        last_claims = dict.fromkeys(
            period.node for period in periods if period.is_confirmed and not period.end
        )
    for claims in (first_claims, last_claims):
        if message := undeclared_shards(
            service, claims, is_leaderless=design.is_leaderless, is_fixed=is_fixed
        ):
            yield Check(CHECK, "unknown", (message,), code=CODE)
            return
    if len(claims := max(first_claims, last_claims, key=len)) > 1:
        excuse = LEADERLESS if design.is_leaderless and not is_fixed else SHARDS
        yield Check(CHECK, "valid", excuses=(Grant(excuse, tuple(claims)),))
