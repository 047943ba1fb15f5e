"""Estimates for `splitbrain verify` how long all basic checks would take, from the speed of its open cluster.

A *sweep* is a series of test runs, and the *basic checks* are the fixed runs with which it begins. Each starts a
cluster, runs its load, and recovers. On real time, one with 2 s to start, a time limit of 10 s and 3 s of recovery
takes 15 s. On *virtual time* the cluster's clock is simulated: a second on it and an operation each cost some wall
time, so both costs are measured first.
"""

from __future__ import annotations

import asyncio
import time
from typing import NamedTuple

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.config import Resolved
from splitbrain.harness.definition.drivers.base import ClientOptions
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import resolve
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.run.deadline import final_read_count
from splitbrain.harness.search.subjects.prepare import prepare

# The costs on virtual time are measured over so many operations, and so many idle seconds.
TIMED_OPERATIONS = 10
TIMED_IDLE_S = 1.0


class _Costs(NamedTuple):
    """The wall time that a second of the run takes, and the wall time that each operation adds."""

    second_s: float
    operation_s: float


async def describe(suite: Resolved, cluster: Cluster, start_s: float) -> str:
    """Return the estimate for a cluster that takes `start_s` to start; "" if no basic check would run.

    `suite` holds the user's settings.
    """
    plans = []
    try:
        # Derive the settings of a sweep, silently. A "draft" is only looked at, so no failover is measured for it.
        sweep = prepare(suite, "draft", variation="search", log=lambda _note: None)
        for name, why_skipped in sweep.basic_checks().items():
            if not why_skipped:
                plans.append(sweep.for_basic_check(name, 0).plan(0))  # both with the seed 0
    except SplitbrainError:  # a setting that only runs need, and that they will report
        return ""
    if not plans:
        return ""

    if sweep.config.cluster_kind.has_virtual_time:
        costs = await _measure_costs(cluster, plans[0])
    else:  # operations happen within the run's time
        costs = _Costs(second_s=1.0, operation_s=0.0)

    total_s = 0.0
    for plan in plans:
        run_s = plan.config.time_limit_s + plan.config.recovery_s
        operation_count = len(plan.ops) + final_read_count(plan, resolve(plan.config))
        total_s += start_s + costs.second_s * run_s + costs.operation_s * operation_count

    estimate = f"the {len(plans)} basic checks would take about {total_s:.0f} s one after another"
    if sweep.config.failover_s is None:  # it has not been measured yet
        return f"{estimate}, or more if a failover is slow"
    return estimate


async def _measure_costs(cluster: Cluster, plan: Plan) -> _Costs:
    """Time an idle period of a virtual cluster, and then the first operations of a plan."""
    components = resolve(plan.config)
    nodes = tuple(cluster.client_nodes)
    options = ClientOptions(
        op_timeout_ms=plan.config.op_timeout_ms, workload=components.contract, settings=components.settings
    )

    idle_began_s = time.monotonic()  # wall time
    await asyncio.sleep(TIMED_IDLE_S)  # virtual time
    idle_ended_s = time.monotonic()

    # A client with the name "timing", which begins at the first node.
    client = components.system.client(cluster.transport(), nodes, nodes[0], "timing", options)
    try:
        for op in plan.ops[:TIMED_OPERATIONS]:
            await client.invoke(op.f, op.key, op.value)
    finally:
        await client.close()
    operations_ended_s = time.monotonic()

    return _Costs(
        second_s=(idle_ended_s - idle_began_s) / TIMED_IDLE_S,
        operation_s=(operations_ended_s - idle_ended_s) / TIMED_OPERATIONS,
    )
