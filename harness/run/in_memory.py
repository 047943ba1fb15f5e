"""A simulated run that writes no files: for campaigns and shrinking, which make thousands."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from splitbrain.harness.clusters import make_cluster
from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import Components, resolve
from splitbrain.harness.process.interrupts import interrupted_after
from splitbrain.harness.run import runner
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.history import online
from splitbrain.harness.run.checks.judge import Judgement, check_run
from splitbrain.harness.run.progress import QuietProgress
from splitbrain.harness.sim.kernel.gc_control import collector_paused
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.recorder import MemoryRecorder


@dataclass(frozen=True, slots=True)
class MemoryRun:
    """A finished run that has not been checked yet."""

    components: Components
    cluster: Cluster
    recorder: MemoryRecorder
    record: RunRecord

    def judge(self) -> Judgement:
        return check_run(self.recorder.ops, self.components, self.recorder, self.record)

    def checks(self) -> Sequence[Check]:
        return self.judge().checks


# The garbage collector is paused before the cluster is created. All objects of the run then stay in the youngest
# generation, where a cheap collection frees them afterwards.
@collector_paused()
def run_in_memory(
    plan: Plan,
    *,
    prepare: Callable[[Cluster], None] | None = None,
    cpu_limit_s: float | None = None,
    checks_online: bool = False,
) -> MemoryRun:
    """Run a plan in the simulator.

    Args:
        plan: what to run.
        prepare: called with the cluster before it starts, to attach observers.
        cpu_limit_s: CPU time after which the run is interrupted.
        checks_online: with the setting `online`, check the history while it is recorded.
    """
    components = resolve(plan.config)
    cluster = make_cluster(plan, components.system)
    if prepare is not None:
        prepare(cluster)
    recorder = MemoryRecorder(cluster.now_ns, online.checker_for(plan, components) if checks_online else None)
    with interrupted_after(cpu_limit_s, cluster.interrupt):
        record = runner.run(plan, cluster, components, recorder, QuietProgress())
    return MemoryRun(components, cluster, recorder, record)
