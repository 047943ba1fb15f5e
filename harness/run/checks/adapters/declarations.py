"""The check `declarations`: a run that has seen what only an undeclared design would explain is unknown.

Several leaders of a healthy cluster are such a sign; see `harness.run.checks.design`. They are looked for when the
cluster is ready, before the bare majorities, and at the end of the run. A first claim that is withdrawn
at once only shows the end of an election.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.design import has_fixed_primary, undeclared_shards
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.node_events import leaderships
from splitbrain.nemesis.excuses import LEADERLESS, SHARDS, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "declarations"
CODE = "undeclared-design"
WITHDRAWN_BY_S = 1.0
HANDOVER_S = 3.0  # without a fault, an old and a new leader may both claim to lead for so long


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
    if len(last_claims) < 2 and not record.violations:  # or else `invariants` reports the second leader
        last_claims = dict.fromkeys(_lasting_claims(record, is_fixed=is_fixed))
    for claims in (first_claims, last_claims):
        if message := undeclared_shards(
            service, claims, is_leaderless=design.is_leaderless, is_fixed=is_fixed
        ):
            yield Check(CHECK, "unknown", (message,), code=CODE)
            return
    if len(claims := max(first_claims, last_claims, key=len)) > 1:
        excuse = LEADERLESS if design.is_leaderless and not is_fixed else SHARDS
        yield Check(CHECK, "valid", excuses=(Grant(excuse, tuple(claims)),))


def _lasting_claims(record: RunRecord, *, is_fixed: bool) -> list[str]:
    """Return the nodes that still claim to lead at the end, although any deposed leader has had time to notice."""
    standing = [period for period in leaderships(record.events) if period.is_confirmed and not period.end]
    if is_fixed:  # no leader is ever deposed
        return [period.node for period in standing]
    by_s = record.end_ns / 1e9 - HANDOVER_S
    heals_s = [(fault.stopped_ns or record.end_ns) / 1e9 for fault in record.faults if fault.impact]
    if heals_s and (record.recovery is None or by_s < max(heals_s) + record.recovery.timeout_s):
        return []
    return [period.node for period in standing if period.start_s < by_s]
