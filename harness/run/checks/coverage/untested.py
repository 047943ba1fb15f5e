"""Counts what a run on unmodified servers has tried, and which subjects it has left out. `obstacles` says why.

A subject is untested in a campaign only if each of its runs has left it out:

>>> total = Untested(1, {"kill": 1, "pause": 1}) + Untested(1, {"pause": 1})
>>> total.subjects()
['pause']
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers.history import SCAN
from splitbrain.harness.definition.config import obstacles
from splitbrain.harness.definition.config.situations import Situation
from splitbrain.harness.definition.config.system_profiles import CLOCK, DISK_ERROR, POWER_LOSS
from splitbrain.harness.definition.drivers import payloads
from splitbrain.harness.definition.drivers.capabilities import MEMBER_CHANGES, has_stubs
from splitbrain.harness.definition.drivers.contract import UNSUPPORTED
from splitbrain.harness.definition.plan import replication
from splitbrain.harness.definition.plan.run_table import background_in
from splitbrain.harness.definition.plan.storage import TIMED_DISK_FAULTS
from splitbrain.harness.run.checks.coverage.gaps import Variety
from splitbrain.harness.run.checks.coverage.situations import count_situations
from splitbrain.harness.run.checks.figures import Figures, first, union
from splitbrain.harness.run.checks.nodes.participation import unproven_replicas
from splitbrain.nemesis.plan import faults
from splitbrain.nemesis.plan.kinds import kind

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

MAIN_FAULTS: dict[str, tuple[type, ...]] = {
    "partition": (faults.Partition,),
    "latency": (faults.Latency,),
    "kill": (faults.Kill, faults.Crash, faults.PowerLoss),
    "pause": (faults.Pause,),
    "clock": (faults.ClockFault,),
    POWER_LOSS: (faults.PowerLoss,),
    DISK_ERROR: (faults.Disk,),
}
#: The optional kinds of operation, by their subject.
OPERATIONS = {obstacles.DELETES: "delete", obstacles.SCANS: SCAN}


class Untested(Figures, frozen=True):
    """The subjects that runs have left out, and what `obstacles` needs to say why."""

    is_reported = False

    #: The runs on unmodified servers; and by subject, those to which it applied, and which did not test it.
    real_runs: int = 0
    untested: dict[str, int] = {}
    #: Those of the `OPERATIONS` that were sent to a register; and those that the adapter did not implement.
    sent: Annotated[tuple[str, ...], union] = ()
    unsupported: Annotated[tuple[str, ...], union] = ()
    #: For each kind of operation that never succeeded in some run, the workload of that run.
    workload_by_f: Annotated[dict[str, str], operator.or_] = {}
    unproven_replicas: Annotated[dict[str, str], first] = {}
    has_shards: Annotated[bool, operator.or_] = False

    def subjects(self) -> list[str]:
        return [subject for subject, runs in self.untested.items() if runs == self.real_runs]


def count(run: FinishedRun) -> Iterator[Figures]:
    config, record = run.config, run.record
    backgrounds = {background: 1} if (background := background_in(config)) else {}
    if not record.profile:
        yield Variety(backgrounds=backgrounds)
        return

    unproven = unproven_replicas(record.silent_nodes)
    succeeded = {op.f for op in run.ops if op.type == "ok"}
    subjects = [*_untried_faults(run), *_untried_inputs(run)]
    if unproven:
        subjects.append(obstacles.SILENT_REPLICAS)
    workloads = {}
    if not record.is_test_driven:  # a user's test chooses its own operations
        workloads = _workloads(run)
        if "register" in run.system.contracts:
            subjects += [subject for subject, f in OPERATIONS.items() if f not in succeeded]
    situations = {}
    if replication.is_replicated(run.system, config):
        situations = count_situations(run.ops, record, config, run.design)
        subjects += _untried_replication(run, situations)

    profile = f"{record.profile.name}, because {record.profile.reason}"
    yield Variety(profile, situations, workloads, backgrounds)
    optional = [op for op in run.ops if op.f in OPERATIONS.values() and config.workload == "register"]
    failed = {op.f for op in run.ops if op.type == "invoke"} - succeeded
    yield Untested(
        real_runs=1,
        untested=dict.fromkeys(subjects, 1),
        sent=tuple(sorted({op.f for op in optional})),
        unsupported=tuple(sorted({op.f for op in optional if op.error == UNSUPPORTED})),
        workload_by_f=dict.fromkeys(sorted(failed), config.workload),
        unproven_replicas=unproven,
        has_shards=run.design.has_shards,
    )


def _workloads(run: FinishedRun) -> dict[str, int]:
    """Return 1 for the run's workload, and 0 for each other. One whose methods are the stubs of `init` cannot run."""
    adapter, own = run.system.adapter, run.config.workload
    runnable = [
        name for name in run.system.contracts if name == own or not (adapter and has_stubs(adapter, name))
    ]
    return {name: int(name == own) for name in runnable}


def _untried_faults(run: FinishedRun) -> Iterator[str]:
    """Yield the main kinds of fault that apply to the system but were not injected."""
    injected = [fault.event.fault for fault in run.record.faults if fault.started_ns is not None]
    # A slow disk tests no error.
    injected = [
        fault for fault in injected if not (isinstance(fault, faults.Disk) and fault.rule().is_only_slow)
    ]
    for name, fault_types in MAIN_FAULTS.items():
        flag = TIMED_DISK_FAULTS.get(name, name)
        applies = flag not in run.system.inapplicable_faults and len(run.record.nodes) >= kind(flag).nodes_min
        if applies and not any(isinstance(fault, fault_types) for fault in injected):
            yield name


def _untried_inputs(run: FinishedRun) -> Iterator[str]:
    if not run.record.site_faults:
        yield obstacles.FAILPOINTS
    if run.config.workload in payloads.WORKLOADS and not run.config.payload_bytes:
        yield obstacles.PAYLOADS
    if not run.record.has_rewritten_files:
        yield obstacles.REWRITES


def _untried_replication(run: FinishedRun, situations: Mapping[str, int]) -> list[str]:
    system, config, design = run.system, run.config, run.design
    service, lacking = system.service, system.inapplicable_faults
    assert service is not None, "a replicated system runs on real nodes"
    has_failover = not replication.why_no_failover(system, config) and not design.is_leaderless
    has_members = has_failover and service.member_traits is not None
    changes_members = has_members and not system.obstacle_to(MEMBER_CHANGES)
    is_wanted = {
        obstacles.DIGESTS: not service.tells_digests,
        obstacles.LEADS: not service.has_leader,
        obstacles.TERMS: service.has_leader and has_failover and not design.names_terms,
        Situation.MEMBER_REMOVED: has_members,
        Situation.LEADER_TRANSFER: has_members,
        Situation.SNAPSHOT_INTERRUPTED: has_members,
        Situation.MEMBER_ADDED: changes_members,
        obstacles.WIPES: changes_members,
        Situation.DEPOSED_LEADER: has_failover,
        Situation.FULL_RESTART: system.persists_data and "kill" not in lacking,
        Situation.LONG_PARTITION: "partition" not in lacking,
        Situation.BARE_MAJORITIES: config.bare_majorities or not design.why_no_majority,
        Situation.LEADER_CLOCK: has_failover and CLOCK not in lacking,
    }
    return [str(subject) for subject in is_wanted if is_wanted[subject] and not situations.get(subject)]
