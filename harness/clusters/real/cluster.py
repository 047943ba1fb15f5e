"""`RealCluster`: opens, closes and removes a cluster of real processes, and collects what was observed on it.

`harness.clusters.base` documents the public methods. The base class `RealTarget` injects the faults, and holds the
parts that are used here: `machines` (processes, files and network), `supervisor` (starts and exits), `monitor` (polls),
`access` (requests to nodes) and `events`.

A cluster is ready when every node responds and one of them leads. Whatever ends a run, `Machines.remove` is called
last, outside the event loop, and leaves nothing behind. `RunLoop.close_step` and `final_step` each run one step of the
cleanup, and record its error as a *problem* of the run instead of raising it.

A node's exit or panic is *excused* if a fault to which the node was *exposed* explains it, such as a failed write.
`note_exposure` records which disk faults have affected a node so far.

A remote host whose connection is *lost* kills its node (`ssh.watchdog`). That ends the run, with `ConnectionLost`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import re
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from splitbrain.harness.clusters.base import Observations, OptionalFeatures, RefusedError
from splitbrain.harness.clusters.real import retention
from splitbrain.harness.clusters.real.access import AdapterAccess
from splitbrain.harness.clusters.real.cpu_sampler import CpuSampler
from splitbrain.harness.clusters.real.host import cpu_meter, private_folders
from splitbrain.harness.clusters.real.log_patterns import LogPatterns
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.node import RealNode
from splitbrain.harness.clusters.real.replicas import Write
from splitbrain.harness.clusters.real.restarts import STABLE_S
from splitbrain.harness.clusters.real.run_loop import RunLoop, cancel
from splitbrain.harness.clusters.real.target import RealTarget
from splitbrain.harness.definition.config.credentials import masking, shell
from splitbrain.harness.definition.drivers.base import CommittedRequests
from splitbrain.harness.definition.drivers.transport import Transport
from splitbrain.harness.errors import ConnectionLost, CutShort, Interrupted, RefusedCall, SetupError
from splitbrain.harness.process.waits import waiting
from splitbrain.harness.store.facts import AdapterFault, LogMatch, Recovery
from splitbrain.harness.store.files import portable_name
from splitbrain.harness.store.node_events import NodeEvent, merge
from splitbrain.harness.store.refused_calls import explanation
from splitbrain.harness.store.replicas import Replicas
from splitbrain.nemesis import excuses
from splitbrain.nemesis.excuses import Excuse
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.node_exits import NodeExit, count_excused, unexcused
from splitbrain.nemesis.plan.faults import Degrading, Partition
from splitbrain.nemesis.target import OVERFLOW, CustomStep, Link, Meter

T = TypeVar("T")

LOSS_POLL_S = 0.05


class RealCluster(RealTarget, OptionalFeatures):
    """A `harness.clusters.base.Cluster` on these machines; one instance serves one run.

    Attributes:
        watches_start: whether `open` also waits to see that nodes with a restart policy stay up. A command does that
            once, since a server may open its port before it loads the code that ends it.
    """

    def __init__(self, machines: Machines, loop: RunLoop | None = None) -> None:
        self.kind = machines.plan.config.cluster
        self._loop = loop or RunLoop()
        super().__init__(machines, self._loop)
        self._tasks: list[asyncio.Task[None]] = []
        self.watches_start = False
        self._server_version = ""
        self._recovery: Recovery | None = None  # the latest result of `recover`, which its caller completes
        self._removed: dict[str, str] = {}  # see `Recovery`
        self._maybe_removed: dict[str, str] = {}
        self._discarded_file = ""
        self._adapter_faults: list[AdapterFault] = []
        self._latest_faults: dict[tuple[str, str], AdapterFault] = {}  # by name and node
        self._patterns = LogPatterns(machines.service.log_patterns, machines.nodes)
        self._cpu_sampler = CpuSampler(machines, self.access, self.now_ns)

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        try:
            result = self._loop.run(main, self.close)
        except (CutShort, Interrupted):
            self._raise_if_host_is_lost()  # any other error is then only a symptom
            raise
        finally:
            self.access.abort()
            self._discarded_file = str(min(self.machines.discarded_files(), default=""))
            self._loop.final_step(self.machines.remove)
            self._loop.final_step(self.machines.fuse.close)
        self._loop.raise_if_interrupted()  # Ctrl-C during the cleanup must end a series of runs too
        self._raise_if_host_is_lost()
        return result

    def _raise_if_host_is_lost(self) -> None:
        for loss in self.machines.lost_hosts().values():
            self._loop.raise_if_interrupted()
            raise ConnectionLost(loss.message) from None

    async def _end_when_host_is_lost(self) -> None:
        while not self.machines.lost_hosts():  # noqa: ASYNC110 - a thread notices the loss
            await asyncio.sleep(LOSS_POLL_S)
        self._loop.cut_short()

    def _lost_ns(self) -> int | None:
        """Return the time of the run since which some host has been lost; None if none is."""
        losses = self.machines.lost_hosts().values()
        if not losses:
            return None
        return max(0, min(loss.since_ns for loss in losses) - self._loop.opened_ns)

    def interrupt(self) -> None:
        self._loop.interrupt()

    def now_ns(self) -> int:
        return self._loop.now_ns()

    def transport(self) -> Transport:
        return self.access.transport()

    async def open(self) -> None:
        machines = self.machines
        try:
            (machines.directory / "nodes").mkdir(exist_ok=True)
            with waiting("the nodes to start"):
                await machines.open(self.supervisor.launch)
                self._tasks.append(asyncio.create_task(self.supervisor.supervise()))
                await self._get_ready()
            await self.monitor.find_first_leaders()
            self._server_version = await self.access.server_version()
        except BaseException as error:
            await self._close_after_failure()
            if isinstance(error, Exception):  # Ctrl-C does not wait for silent hosts
                await machines.check_hosts()
                for loss in machines.lost_hosts().values():
                    raise SetupError(loss.message) from None
            self._explain_failure_to_open(error)
            raise
        self._loop.start_clock()
        self.supervisor.restarts.note_ready()
        self.monitor.start()
        self._start_background_tasks()

    def _explain_failure_to_open(self, error: BaseException) -> None:
        """Raise an error that names the cause better, or add advice to this one."""
        if isinstance(error, SetupError):
            if refused := [call for node_exit in self.exits() for call in node_exit.refused_calls]:
                raise RefusedCall(f"{error}\n{explanation(refused)}") from None
            if isinstance(self.access, AdapterAccess):
                error.args = (shell.with_advice(str(error)),)
            if self.machines.has_private_folders and re.search("No such file|FileNotFoundError", str(error)):
                error.args = (f"{error}\n{private_folders.ADVICE}",)
        elif isinstance(error, OSError):
            where = f"{error.filename}: " if error.filename else ""
            raise SetupError(f"cluster {self.kind!r}: {where}{error.strerror or error}") from None
        elif isinstance(error, NetworkError):  # e.g. a busy machine was too slow to start a network tool
            raise SetupError(f"cluster {self.kind!r}: {error}") from None

    def _start_background_tasks(self) -> None:
        machines = self.machines
        if machines.may_lose_hosts:
            self._tasks.append(asyncio.create_task(self._end_when_host_is_lost()))
        if machines.service.has_operator_step:
            self._tasks.append(asyncio.create_task(self.operator.attend()))
        has_virtual_time = machines.plan.config.cluster_kind.has_virtual_time
        if machines.service.logs_events or not has_virtual_time:  # there the tracer reports new output
            self._tasks.append(asyncio.create_task(self.events.follow_logs(self._on_membership_change)))
        if not has_virtual_time:  # there the tracer prevents overwrites
            self._tasks.append(asyncio.create_task(self.supervisor.assertions.follow()))
        if not has_virtual_time and cpu_meter.is_available():
            self._tasks.append(asyncio.create_task(self._cpu_sampler.follow()))

    async def _get_ready(self) -> None:
        """Wait for the nodes. An election takes time but no CPU, so network faults are prepared meanwhile."""
        await self.monitor.wait_until_ready(elected=False)
        if self.watches_start and self.supervisor.restarts.has_policies:
            await asyncio.sleep(STABLE_S)
        if self.machines.network is None:
            await self.monitor.wait_until_ready()
        else:
            faults = (event.fault for event in self.machines.plan.faults)
            expects_faults = any(isinstance(fault, Partition | Degrading) for fault in faults)
            steps = [
                asyncio.ensure_future(self.machines.network.open(expects_faults=expects_faults)),
                asyncio.ensure_future(self.monitor.wait_until_ready()),
            ]
            try:
                await asyncio.gather(*steps)
            finally:
                # If one step fails, the other must not go on to start processes after the cleanup.
                await cancel(*steps)

    async def _close_after_failure(self) -> None:
        """Clean up without raising an error, since there is a worse one to report."""
        await cancel(*self._tasks)
        with contextlib.suppress(Exception):
            await self.access.close()
        if self.machines.network is not None:
            with contextlib.suppress(Exception):
                await self.machines.network.heal()

    async def call_custom(self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]) -> bool:
        """Run one step of a user-defined fault, and keep track of what it may do to the members."""
        traits = self.custom_traits(name)
        replicas = self.monitor.replicas
        # `removes` is None if the user has not declared it.
        may_remove = step == "inject" and traits.removes is not False
        watches_voters = may_remove and self.roster.is_readable
        must_return = False  # whether the undo has to leave the node among the voters
        if watches_voters:
            if traits.has_undo:
                must_return = await self.roster.is_certain_voter(node)
            else:
                await self.roster.note_custom_change()
        # A node may be wiped only once it has left, unless the fault has its own probe or is declared destructive.
        must_leave = False
        if traits.wipes and not traits.has_probe:
            must_leave = not self.machines.service.faults[name].is_destructive

        try:
            result = await self._call_and_time(name, step, node, arguments)
            if watches_voters and must_leave and not await self.roster.has_left(node):
                raise RefusedError(f"nothing, but `voters` does not show that {node} has left")
            if must_return:
                self.roster.expect_back(node)
            if step == "undo" and traits.wipes:
                # It is a new member, whatever earlier faults did to the old one.
                self._removed.pop(node, None)
                self._maybe_removed.pop(node, None)
                self.roster.expect_back(node, is_wiped=True)
            return result
        finally:  # a call that raised may have taken effect
            if may_remove and not traits.has_undo:
                if traits.removes:
                    self._removed[node] = name
                else:
                    self._maybe_removed[node] = name
                    if replicas is not None:  # whether it still replicates will show if it was removed
                        self._tasks.append(asyncio.create_task(replicas.observe_after_fault(node)))

    async def _call_and_time(
        self, name: str, step: CustomStep, node: str, arguments: Mapping[str, Any]
    ) -> bool:
        """Run one step of a user-defined fault, and record for how long that fault is active."""
        method, fault = self.machines.service.faults[name], self._latest_faults.get((name, node))
        # An injection is repeated until it is confirmed, if a node is to be wiped.
        if fault is None or (step == "inject" and fault.until_ns != excuses.NEVER_NS):
            fault = AdapterFault(node, method.traits, method.is_destructive, self.now_ns())
            self._latest_faults[name, node] = fault
            self._adapter_faults.append(fault)
        try:
            result = await super().call_custom(name, step, node, arguments)
        finally:
            if step == "inject" and not method.traits.has_undo:
                fault.until_ns = self.now_ns()
        if step == "undo":
            fault.until_ns = self.now_ns()
        return result

    async def recover(self) -> Recovery:
        await self.supervisor.restart_after_skew()
        await self.supervisor.finish_evictions()
        unready = await self.monitor.wait_for_recovery()
        # `faults_at()`, without a log offset, returns the faults to which a node has been exposed up to now.
        damaged = [name for name, node in self.machines.nodes.items() if "damaged-data" in node.faults_at()]
        has_policies = any(spec.restart.condition != "never" for spec in self.machines.specs.values())
        timeout_s = self.monitor.readiness.timeout_s
        self._recovery = Recovery(timeout_s, unready, tuple(damaged), has_restart_policies=has_policies)
        self._recovery.operator_error = self.access.operator_error
        self._recovery.removed = dict(self._removed)
        self._recovery.maybe_removed = {
            node: fault
            for node, fault in self._maybe_removed.items()
            if self.monitor.replicas is None or not self.monitor.replicas.has_replicated_since_fault(node)
        }
        if self.roster.may_have_changed and not unexcused(self.exits()):
            knows_voters = await self.roster.judge(self._recovery)
            if not knows_voters and self.roster.last_error and await self.leader() is not None:
                self._loop.problems.append(f"the members are unknown, because {self.roster.last_error}")
                self._recovery.removed = dict.fromkeys(self.nodes, "membership")  # no node can be blamed
        return self._recovery

    async def is_in_step(self, blocked: Collection[Link] = ()) -> bool:
        statuses = await self.monitor.statuses()
        if (leader := self.monitor.claims.leader(statuses)) is None:
            return False
        voters = [
            node for node in self.nodes if (node, leader) not in blocked and (leader, node) not in blocked
        ]
        if self.roster.may_have_changed:
            view = await self.roster.members()
            if view is None or not set(await self.roster.dissenters(view)).isdisjoint(voters):
                return False
            voters = [node for node in view.voters if node in voters]
        if any(statuses[node] is None for node in voters):
            return False
        return self.monitor.replicas is None or await self.monitor.replicas.keep_up(voters, leader)

    async def bytes_received(self, node: str) -> int | None:
        return await self.machines.bytes_received(node)

    async def level_with(self, nodes: Collection[str]) -> set[str]:
        return set() if self.monitor.replicas is None else await self.monitor.replicas.level_with(nodes)

    async def packets_sent(self, node: str) -> int:
        return await self.machines.packets_sent(node)

    def without_polls(self) -> contextlib.AbstractAsyncContextManager[None]:
        return self.monitor.without_polls()

    async def is_copy_of(self, node: str, others: Collection[str]) -> bool:
        return await self.monitor.readiness.is_copy_of(node, others)

    async def restart_after_disk_errors(self) -> Sequence[str]:
        for disk in self.supervisor.disks.values():
            await disk.note_exposure()
        names = [name for name, node in self.machines.nodes.items() if "disk-error" in node.faults_at()]
        for name in names:
            await self.kill(name)
            await self.start(name)
        return names

    async def watch_restarted_nodes(self) -> None:
        await self.supervisor.watch_restarted_nodes()

    async def close(self) -> None:
        loop, machines = self._loop, self.machines
        loop.stop_clock()
        await cancel(*self._tasks)
        await loop.close_step(self._cpu_sampler.finish())
        await self.monitor.close()
        await self.supervisor.slowness.close()
        for node in self.nodes:
            await loop.close_step(self.supervisor.is_up(node))  # records an exit that was not noticed yet
            await loop.close_step(self.supervisor.note_outside_pause(node))
            await loop.close_step(self.supervisor.disks[node].note_exposure())
            await loop.close_step(self.supervisor.assertions.collect(node, is_last=True))
        self.supervisor.interference += machines.fuse.problems()
        problems = (*self.supervisor.assertions.problems, *self.supervisor.problems)
        loop.problems += [why for why in problems if why not in loop.problems]
        await loop.close_step(self.access.close())
        if machines.network is not None:
            await loop.close_step(machines.network.heal())
        await asyncio.sleep(0)  # lets the event loop finish closing the aborted connections
        await loop.close_step(machines.close())
        for node in machines.lost_hosts():
            self.supervisor.disks[node].assume_exposure()

    async def poll_violation(self) -> str:
        for match in self._patterns.search_new():
            await self.supervisor.disks[match.node].note_exposure()
            if self._patterns.excuse_at(match.node, match.offset) is None:
                return f"{match.node} logged a panic or a failed assertion: {match.message}"
        replicas = self._replicas()
        return "the replicas hold different data" if replicas and replicas.difference else ""

    def clients_cpu_share(self) -> float:
        """Return the CPU time per second of an adapter's clients since the first call; 0 on virtual time."""
        if (
            isinstance(self.access, AdapterAccess)
            and not self.machines.plan.config.cluster_kind.has_virtual_time
        ):
            return self.access.clients.cpu_share()
        return 0.0

    def role_changes(self) -> Sequence[NodeEvent]:
        return self.events.role_changes

    def keep_data(self, *, has_failed: bool) -> None:
        # If the run has secrets, no data is kept: they cannot be masked in files that are compressed or encoded.
        if not masking.sources():
            self.machines.keeps_data, self.machines.fetches_data = True, has_failed

    def discard_data(self) -> None:
        if (patterns := self.machines.service.keep) is not None:
            # Files may have been renamed to portable names by now, so match those too.
            patterns = (*patterns, *(portable_name(pattern, is_pattern=True) for pattern in patterns))
            for node in self.nodes:
                retention.tidy(self.machines.directory / "nodes" / node, patterns)

    # -- results

    def observations(self) -> Observations:
        losses = (loss for disk in self.supervisor.disks.values() for loss in disk.records)
        return Observations(
            exits=self.exits(),
            facts=self.facts(),
            replicas=self._replicas(),
            log_matches=self.log_matches(),
            node_errors=self._patterns.other_exceptions(),
            disk_losses=sorted(losses, key=lambda loss: loss.at_ns),
            events=self._node_events(),
            log_times=self.events.log_times(),
            problems=self._loop.problems,
            answered_polls_s=self.monitor.answered_polls_s,
            cpu_samples=self._cpu_sampler.samples,
            interference=self.supervisor.interference,
            lost_hosts=[loss.message for loss in self.machines.lost_hosts().values()],
            lost_ns=self._lost_ns(),
            adapter_faults=self._adapter_faults,
            failed_disks=[
                (name, number)
                for name, node in self.machines.nodes.items()
                for number, incarnation in enumerate(node.incarnations, start=1)
                if "disk-error" in incarnation.faults
            ],
        )

    def exits(self) -> list[NodeExit]:
        lost_ns = self._lost_ns()
        if lost_ns is None:
            return self.supervisor.judged_exits()
        # A node may rightly exit when another one vanishes, and no fault of the plan would excuse that.
        return [node_exit for node_exit in self.supervisor.judged_exits() if node_exit.at_ns < lost_ns]

    def violations(self) -> None:
        """Return None: the state of a real node is not visible."""

    def _node_events(self) -> list[NodeEvent]:
        matches = self._log_matches
        panics = (
            NodeEvent(
                self.events.time_of(match.node, match.offset),
                match.node,
                "panic",
                {"line": match.message, "is_excused": match.is_excused, "line_number": match.line_number},
            )
            for match in (matches if isinstance(matches, list) else ())
        )
        return merge(self.events.recorded(), panics)

    def log_matches(self) -> Sequence[LogMatch] | str | None:
        return self._log_matches

    @functools.cached_property
    def _log_matches(self) -> list[LogMatch] | str | None:
        """The panics in the logs; an error message if a log cannot be searched; None without log patterns."""
        return self._patterns.search()

    async def committed(self, leader: str | None) -> CommittedRequests | str:
        return await self.monitor.committed(leader)

    async def compare_replicas(self, write: Write | None = None) -> None:
        await self.monitor.compare_replicas(await self._excuses_for_lag(), write)
        replicas = self._replicas()
        # A request of unknown outcome may have removed a node meanwhile.
        if replicas and replicas.lags and self.roster.may_have_changed and (view := await self.members()):
            replicas.lags = tuple(lag for lag in replicas.lags if self.roster.must_serve(lag.node, view))

    async def _excuses_for_lag(self) -> dict[str, Excuse | None]:
        """Return the nodes whose positions are compared, each with its excuse for staying behind, if it has one."""
        recovery = self._recovery
        if self.monitor.replicas is None or recovery is None or not recovery.has_intact_majority(self.nodes):
            return {}
        if recovery.is_stuck or not recovery.is_healed or unexcused(self.exits()):
            return {}  # other checks report these
        for disk in self.supervisor.disks.values():
            await disk.note_exposure()
        return {
            name: _excuse_for_lag(node, recovery)
            for name, node in self.machines.nodes.items()
            if node.can_respond and name not in recovery.removed
        }

    def _replicas(self) -> Replicas | None:
        return self.monitor.replicas.replicas if self.monitor.replicas is not None else None

    def leader_facts(self) -> dict[str, Any]:
        return {
            "is_leaderless": self.monitor.claims.is_leaderless,
            "first_leaders": self.monitor.first_leaders,
            "has_several_terms": self.monitor.has_several_terms,
        }

    def facts(self) -> dict[str, Any]:
        machines = self.machines
        excused = count_excused(self.exits())  # the exits that a fault explains, by kind of fault
        shim_backend = "shim" if "disk" in machines.shim_kinds else None
        met_by_link = {
            f"{meter.src}->{meter.dst}": count
            for meter, count in sorted(machines.packets_met().items())
            if meter == Meter(meter.src, meter.dst)
        }
        dropped = sum(count for meter, count in machines.packets_met().items() if meter.effect == OVERFLOW)
        return {
            "server_version": self._server_version or None,
            "failed_assertions": self.supervisor.assertions.outcomes.broken,
            "sometimes": self.supervisor.assertions.outcomes.reached,
            "node_versions": self.monitor.versions.changes,
            "roles": dict(zip(self.nodes, machines.service.roles, strict=False)),
            **self.leader_facts(),
            "network_backend": msgspec.to_builtins(machines.backend),
            "disk_backend": "fuse" if machines.fuse.is_used else shim_backend,
            # A packet has "met" a fault if it was sent on a link that had one.
            "packets_met_by_faults": sum(met_by_link.values()),
            "packets_met_by_link": met_by_link,
            **({"packets_dropped_by_accident": dropped} if dropped else {}),
            "processes_started": sum(len(node.incarnations) for node in machines.nodes.values()),
            "restarts_by_node": {name: node.restarts for name, node in machines.nodes.items()},
            "nodes_stopped_by_their_disk": excused["disk-error"],
            "nodes_stopped_by_other_faults": excused.total() - excused["disk-error"],
            **(self._application_facts() if machines.plan.is_application else {}),
            **({"secrets": secrets} if (secrets := machines.secret_sources()) else {}),
            **({"discarded_file": self._discarded_file} if self._discarded_file else {}),
            **machines.facts(),
        }

    def _application_facts(self) -> dict[str, Any]:
        """Return the facts of a deployment of different services. A *job* is a service that runs once and exits."""
        jobs = self.finished_jobs()
        return {
            "client_nodes": list(self.client_nodes),
            "services": {node: spec.name for node, spec in self.machines.specs.items() if node not in jobs},
            "finished_jobs": jobs,
            "restarts_by_policy": dict(self.supervisor.restarts.counts),
        }

    def finished_jobs(self) -> list[str]:
        return self.machines.finished_nodes()


def _excuse_for_lag(node: RealNode, recovery: Recovery) -> Excuse | None:
    if excuse := recovery.excuse_for(node.name):
        return excuse
    if "disk-error" in node.faults_at():
        return excuses.DISK_ERROR
    if node.name in recovery.maybe_removed:
        return excuses.REMOVAL
    return None
