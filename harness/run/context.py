"""The state that the runner, its workers and the recovery share during one run."""

from __future__ import annotations

from functools import cached_property

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.drivers.base import Client, ClientOptions
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.run.checks.design import Design, design_of
from splitbrain.harness.run.faults.activity import Activity
from splitbrain.harness.run.plan_clock import PlanClock
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.recorder import Recorder


class RunContext:
    """The inputs and outputs of one run, and its time limit.

    Attributes:
        recorder: receives the history.
        record: receives every other result.
        activity: what the nodes have just done.
        clock: the time of the plan, for which `sleep_until` waits.
        limit_ns: when the load ends, on that clock.
        client_nodes: the nodes that serve clients; final once the cluster is open.
        components: the system, workload, model and checkers that the plan names.
        positions: on real nodes, the index in `Plan.ops` of each operation, so that the run can store which of them
            were performed. The key is Python's `id(op)`, because two planned operations may compare equal.
    """

    def __init__(
        self,
        plan: Plan,
        cluster: Cluster,
        components: Components,
        recorder: Recorder,
        record: RunRecord,
        activity: Activity,
    ) -> None:
        self.plan = plan
        self.cluster = cluster
        self.components = components
        self.recorder = recorder
        self.record = record
        self.activity = activity
        self.clock = PlanClock(cluster.now_ns)
        self.sleep_until = self.clock.sleep_until
        self.limit_ns = int(plan.config.time_limit_s * 1e9)
        self.client_nodes = plan.nodes
        is_simulated = plan.config.cluster_kind.is_simulated
        self.positions = {} if is_simulated else {id(op): position for position, op in enumerate(plan.ops)}

    @property
    def is_stopped(self) -> bool:
        """Whether a violation has ended the load."""
        return self.recorder.is_violated or self.record.early_stop is not None

    def fatal_crash(self) -> str:
        """Describe an exit of a real node that makes the run invalid, whatever follows; "" if there is none."""
        exits = () if self.plan.config.cluster_kind.is_simulated else self.cluster.exits()
        return next((f"{node_exit.node} crashed" for node_exit in exits if node_exit.is_violation), "")

    def time_is_up(self) -> bool:
        """Whether the load is over, so that none of its operations may start."""
        return bool(self.record.ending) or self.is_stopped or self.cluster.now_ns() >= self.load_end_ns

    @cached_property
    def design(self) -> Design:
        """The design of the system. Ask for it only once the cluster is open."""
        return design_of(self.components.system, self.plan.config, self.record)

    @property
    def load_end_ns(self) -> int:
        """When the load ends, on the cluster's clock."""
        return self.limit_ns + 1000 * self.clock.stopped_us

    def unrecorded_client(
        self,
        purpose: str,
        attempt: int,
        nodes: tuple[str, ...] = (),
        workload: str = "",
        *,
        expands_values: bool = True,
    ) -> Client:
        """Return a client whose operations stay out of the history; each attempt starts at another node.

        With `expands_values`, it sends payloads in place of numbers if the load does.
        """
        nodes = nodes or self.client_nodes
        options = ClientOptions(
            op_timeout_ms=self.plan.config.op_timeout_ms,
            workload=workload or self.components.contract,
            settings=self.components.settings,
            payload_bytes=self.plan.config.payload_bytes if expands_values else 0,
        )
        home = nodes[attempt % len(nodes)]
        return self.components.system.client(
            self.cluster.transport(), nodes, home, f"{purpose}{attempt}", options
        )
