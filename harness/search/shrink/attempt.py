"""Runs a plan in the simulator, in memory, and locates its violations. Nothing is written or printed.

A violation is a `Failure`: what went wrong, on which key, and at which event of the history.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from splitbrain.checkers import Op
from splitbrain.checkers.plugins.user_checker import is_malfunction, is_own
from splitbrain.checkers.validity import Judged, Validity
from splitbrain.harness import clusters
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.sim.messages import SimCluster
from splitbrain.harness.definition.plan import Plan, check_operations
from splitbrain.harness.definition.workloads import checkers_of
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.report.timeline.roles import NodeRoles, Role
from splitbrain.harness.run.checks.failures import (
    CONFIGURATIONS_MAX,
    STORED_CONFIGURATIONS_MAX,
    failures_of,
    violations_of,
)
from splitbrain.harness.run.checks.history.linearizable import judge_run
from splitbrain.harness.run.checks.judge import check_beside_workload
from splitbrain.harness.run.in_memory import run_in_memory
from splitbrain.harness.sim.messages.host import Observer, SimHost
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import CRASH, INVARIANT, Failure
from splitbrain.harness.store.node_events import NodeEvent
from splitbrain.nemesis.node_exits import unexcused


@dataclass(frozen=True, slots=True)
class Attempt(Judged):
    """The outcome of a plan. It is true only if the plan ran without a violation.

    Attributes:
        ops: the history.
        violations: those of the model and the checkers, then broken invariants, a lack of progress and a crash.
        record: None if a candidate of the shrinker raised an exception. `attempt` raises it instead.
        error: that exception's message.
        deaths: a message for each node that crashed.
    """

    ops: Sequence[Op] = ()
    violations: tuple[Failure, ...] = ()
    record: RunRecord | None = field(default=None, repr=False)
    error: str | None = None
    deaths: tuple[str, ...] = ()

    @property
    def valid(self) -> Validity:
        """`invalid` with violations, `unknown` if the plan did not run, and otherwise `valid`."""
        if self.violations:
            return Validity.INVALID
        return Validity.UNKNOWN if self.record is None or self.record.problems else Validity.VALID

    def _reasons(self) -> list[str]:
        problems = self.record.problems if self.record is not None else [self.error or "the plan did not run"]
        return [*(f"{failure.what}: {failure.anomaly}" for failure in self.violations), *problems]

    @property
    def node_events(self) -> Sequence[NodeEvent]:
        """The events of the nodes."""
        return self.record.events if self.record is not None else ()

    def with_only(self, target: Failure, role: Role | None = None) -> Attempt | None:
        """Return this attempt with only the violations of the target's kind, or None if there is none.

        With a role, the node that answered must have had it.
        """
        same = tuple(
            NodeRoles(self.ops, self.node_events).with_role(filter(target.is_like, self.violations), role)
        )
        return replace(self, violations=same) if same else None


def attempt(plan: Plan, *, wanted: str = "", prepare: Callable[[Cluster], None] | None = None) -> Attempt:
    """Run a plan in memory and locate its violations.

    Args:
        plan: the plan to run.
        wanted: the `Failure.what` of the violation to look for. If it is an invariant or a crash, the run stops at
            the first violated invariant or the first crash, respectively.
        prepare: a function that is called with the cluster before it starts.

    Raises:
        ConfigError: the plan cannot run in the simulator, or a user-defined checker does not work.
        SetupError: there is no violation, but the run was not performed as planned.
    """
    kind = plan.config.subject_kind
    if not (kind.has_system and plan.config.cluster_kind.is_simulated):
        subject = f"cluster {plan.config.cluster!r}" if kind.has_system else f"a {kind.name}"
        raise ConfigError(
            f"attempt runs workloads in the simulator, and this plan is for {subject}; use splitbrain.run"
        )
    check_operations(plan, "the plan")
    clusters.check(plan)
    outcome = _run(plan, wanted, prepare, STORED_CONFIGURATIONS_MAX)
    if outcome.violations:
        return outcome
    # No violation is a pass only if the user's checkers worked, and the whole plan was carried out.
    for call in checkers_of(plan.config):
        if is_own(call.name) and is_malfunction(verdict := judge_run(outcome.ops, call)[0]):
            raise ConfigError(f"the run has no verdict: {verdict.cause}")
    if (record := outcome.record) and (record.problems or record.interrupted):
        cause = record.problems[0] if record.problems else "it was interrupted"
        raise SetupError(f"the run has no verdict: {cause}")
    return outcome


def try_candidate(
    plan: Plan, *, wanted: str = "", prepare: Callable[[Cluster], None] | None = None, anomaly: str = ""
) -> Attempt:
    """Like `attempt`, but for the shrinker's candidates: an exception becomes `Attempt.error`.

    The linearizability search also gets a lower limit, so a candidate that takes long to check counts as passing.
    For `anomaly`, see `violations_of`.
    """
    try:
        return _run(plan, wanted, prepare, CONFIGURATIONS_MAX, anomaly)
    except Exception as error:  # noqa: BLE001 - see `Attempt.record`
        return Attempt(error=f"{type(error).__name__}: {error}")


def _run(
    plan: Plan, wanted: str, prepare: Callable[[Cluster], None] | None, configurations: int, anomaly: str = ""
) -> Attempt:
    """Run and check a plan; `configurations` limits the states that the linearizability search may visit."""

    def attach(cluster: Cluster) -> None:
        if prepare is not None:
            prepare(cluster)
        if wanted.startswith(INVARIANT):
            cluster.end_when_violated()
        if wanted == CRASH and type(cluster) is SimCluster:
            for host in cluster.hosts.values():
                host.observer = functools.partial(_end_at_crash, cluster, host, host.observer)

    run = run_in_memory(plan, prepare=attach)
    ops = run.recorder.ops
    history_violations = (
        ()
        if run.record.interrupted
        else violations_of(
            ops,
            plan.config,
            configurations=configurations,
            anomaly=anomaly,
            final_index=run.record.final_index,
        )
    )
    violations = (
        *history_violations,
        *failures_of(check_beside_workload(run.components, run.recorder, run.record), ops, run.record),
    )
    return Attempt(ops, violations, run.record, deaths=tuple(unexcused(run.cluster.exits())))


def _end_at_crash(
    cluster: SimCluster, host: SimHost, previous: Observer | None, event: str, **fields: object
) -> None:
    """Observe a host in addition to its previous observer, and end the run when it crashes."""
    if previous is not None:
        previous(event, **fields)
    if event == "killed" and host.panics:  # it died by itself, not by a fault
        cluster.loop.interrupt()
