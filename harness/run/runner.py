"""The runner: performs a plan on a cluster, and records what happened.

Theory of operation
    One coroutine per worker performs that worker's operations in order, each not before its time and as soon as
    the worker is free; one coroutine injects and heals the planned faults. After the time limit everything is
    healed, the cluster gets a while to recover, and the final reads are made, each until it succeeds.

    On real nodes the workers share one queue where the workload allows it (`Plan.shares_operations`), and the final
    reads are repeated on each node (`Plan.reads_every_node`).

    On real time, violations are looked for during the load, which ends `AFTERMATH_S` after the first. The final reads
    then get only `STOPPED_FINAL_S`, and the recovery is not judged. A replay is never stopped: the failure that it
    looks for may follow another.

    The same coroutines run on the simulator's virtual time and on a real event loop.

Rules of this module
    1. An invocation is recorded before it is sent, a completion after it came back.
    2. After an ``info`` the process is retired: its client is closed, and the worker goes on as a new process with
       a number that was never used (Jepsen's rule: process + concurrency).
    3. The cluster is healed on every way out.
    4. Nothing that goes wrong here is swallowed: it ends up in `RunRecord.problems`, and a run with problems is
       never valid.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import itertools
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import msgspec

from splitbrain._compat.clusters import exits_of
from splitbrain.checkers.plugins.user_checker import NO_FINAL_READS, is_own
from splitbrain.harness.clusters.base import (
    LOAD_BALANCER,
    Cluster,
    DiskRecorder,
    EventRecorder,
    Insight,
    Leaving,
    LogExporter,
    LogSearcher,
    Observable,
    Recovering,
    Replicated,
    ServerCluster,
)
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.errors import CutShort, Interrupted, NodeCrash
from splitbrain.harness.generators.base import Event, Kind
from splitbrain.harness.generators.simulate import GeneratorError
from splitbrain.harness.plan import Plan, timing_of
from splitbrain.harness.plan.components import Components, resolve
from splitbrain.harness.plan.liveness import RETRY_PAUSE_S, LivenessRecord, among_members
from splitbrain.harness.plan.model import layout_of
from splitbrain.harness.plan.operations import LivenessPlan, PlannedOp
from splitbrain.harness.record import node_events
from splitbrain.harness.record.facts import EarlyStop, FaultRecord, Recovery, RunRecord
from splitbrain.harness.record.node_events import NodeEvent
from splitbrain.harness.record.performed import final_of_used_keys
from splitbrain.harness.record.recorder import Recorder
from splitbrain.harness.run import by_test, write_probe
from splitbrain.harness.run.by_generator import drive
from splitbrain.harness.run.injector import Injector
from splitbrain.harness.run.progress import Announcer, Progress, waiting
from splitbrain.harness.run.settling import Settling
from splitbrain.harness.systems.base import Client, ClientOptions, Driver, LoggedClient
from splitbrain.harness.verdict import election_safety
from splitbrain.harness.verdict.findings import ReplicasDiffer
from splitbrain.nemesis.node_exits import NodeExit, unexcused
from splitbrain.nemesis.plan.schedule import quiet_at_end_ms

FINAL_ATTEMPTS = 10  # in the simulator, at first without a pause: stored runs repeat themselves
FINAL_TIMEOUT_S = 30.0  # unless the system says how long it takes to get ready
FINAL_NEVER_S = 3.0  # where no such operation succeeded in the whole run
FINAL_PAUSE_S = 0.1  # between attempts there, at first
FINAL_PAUSE_MAX_S = 2.0
NODE_READS_MAX = 500  # final reads on each node; of more keys, every n-th is read
NODE_READS_S_MAX = 10.0
NODE_FAILURES_MAX = 3
SILENT_MIN = 3
NO_ANSWERS = ("refused", "timeout")  # of operations that failed: nobody took them
PROGRESS_INTERVAL_S = 0.25
AFTERMATH_S = 1.0
STOPPED_FINAL_S = 10.0
US_PER_S = 1_000_000


def run(
    plan: Plan,
    cluster: Cluster,
    system: Components | Driver,
    recorder: Recorder,
    progress: Progress,
    *,
    live: Any = None,
    poll_history: Callable[[], str] | None = None,
) -> RunRecord:
    """Perform the plan; returns after everything was healed and the cluster closed, also when it was cut short.

    `system` is the system under test, alone or with the other components that the caller has already resolved.
    With a generator `live`, that decides what is done until the time limit instead of the plan's operations
    (`harness.run.by_generator`). So does a `harness.run.by_test.Conductor`, with which the faults end, too.
    `poll_history` describes a violation in the history so far; without it, nothing is checked during the load.
    """
    components = system if isinstance(system, Components) else replace(resolve(plan.config), system=system)
    runner = _Runner(plan, cluster, components, recorder, progress)
    runner.live, runner.poll_history = live, poll_history
    runner.result.is_test_driven = isinstance(live, by_test.Conductor)
    if plan.config.stop_when_broken and isinstance(cluster, Insight):
        cluster.end_when_violated()
    try:
        cluster.run(runner.main)
    except Interrupted:
        runner.result.stopped = plan.config.stop_when_broken and bool(cluster.violations())
        runner.result.interrupted = not runner.result.stopped
    except NodeCrash as crash:
        runner.result.exits.append(
            NodeExit(crash.node, crash.incarnation, "status", str(crash), at_ns=cluster.now_ns())
        )
    except CutShort as error:
        runner.result.problems.append(str(error))
    if isinstance(cluster, Leaving):
        runner.result.problems += cluster.left()
    if runner.lacks_final_reads and any(is_own(call.name) for call in components.checkers):
        recorder.record("nemesis", "info", NO_FINAL_READS)
    runner.injector.close()
    runner.result.problems += runner.injector.problems
    runner.result.exits[:0] = exits_of(cluster)
    runner.result.problems += runner.result.crashes
    runner.result.violations = cluster.violations()
    runner.result.violated_ns = cluster.violated_ns() if isinstance(cluster, Insight) else None
    runner.result.replicas = cluster.replicas() if isinstance(cluster, Replicated) else None
    runner.result.log_matches = cluster.log_matches() if isinstance(cluster, LogSearcher) else None
    runner.result.end_ns = cluster.now_ns()
    runner.result.disk_losses = cluster.disk_losses() if isinstance(cluster, DiskRecorder) else ()
    runner.result.facts = cluster.facts()
    runner.result.events = _node_events(cluster, runner)
    service = components.system.service
    has_unique_terms = service and service.has_unique_terms and not runner.result.facts.get("assumes_shards")
    if runner.result.violations is None and has_unique_terms:
        runner.result.violations = election_safety.violations(runner.result.events)
    if isinstance(cluster, Observable):
        runner.result.violated_ns = _first_node_failure_ns(runner.result)
    runner.result.nodes = plan.nodes
    runner.result.leader_changes = runner.injector.leader_changes
    runner.result.sites = runner.injector.sites()
    return runner.result


def _first_node_failure_ns(record: RunRecord) -> int | None:
    """Return when a real node first crashed, panicked, led another node's term or was seen to hold other data."""
    times_s = [one.at_ns / 1e9 for one in record.exits if one.excuse is None]
    times_s += [
        one.at_s for one in record.events if one.event == "panic" and not one.fields.get("is_excused")
    ]
    if record.violations:
        times_s += election_safety.violation_times_s(record.events)
    if record.replicas is not None and record.replicas.difference is not None:
        times_s.append(ReplicasDiffer(*record.replicas.difference).detected_s)
    return max(0, round(min(times_s) * 1e9)) if times_s else None


def _node_events(cluster: Cluster, runner: _Runner) -> list[NodeEvent]:
    """Merge the events of the nodes with their exits, and in the simulator with the kills."""
    exits = (
        NodeEvent(one.at_ns / 1e9, one.node, "exited", {"incarnation": one.incarnation, "excuse": one.excuse})
        for one in runner.result.exits
        if one.is_fatal
    )
    if isinstance(cluster, EventRecorder):
        return node_events.merge(cluster.node_events(), exits)
    return node_events.merge(node_events.of_simulation(runner.injector.events), runner.injector.kills, exits)


class _Runner:
    def __init__(
        self, plan: Plan, cluster: Cluster, components: Components, recorder: Recorder, progress: Progress
    ) -> None:
        self.plan = plan
        self.cluster = cluster
        self.system = components.system
        self.contract = components.contract
        self.recorder = recorder
        self.progress = progress
        self.settings = components.settings
        self.injector = Injector(
            cluster,
            recorder,
            plan.faults,
            timing_of(plan.config),
            is_paced=not plan.config.cluster_kind.is_simulated,
            roles=layout_of(plan.config, plan.nodes).roles if plan.is_application else None,
        )
        self.result = RunRecord(faults=self.injector.faults)
        self.client_nodes = plan.nodes
        self.settling = Settling(plan, components)
        self.lacks_final_reads = bool(plan.final)
        self.limit_ns = int(plan.config.time_limit_s * 1e9)
        self.live: Any = None
        self.liveness = plan.liveness
        self.poll_history: Callable[[], str] | None = None
        self.violation = ""  # the first that was found during the load
        self.ready_timeout_s: float = getattr(self.system.service, "ready_timeout_s", FINAL_TIMEOUT_S)
        kind = plan.config.cluster_kind
        self.announce = (
            progress.announce if not kind.has_virtual_time and isinstance(progress, Announcer) else None
        )
        # By identity, since planned operations may be equal.
        self.positions = (
            {} if kind.is_simulated else {id(op): position for position, op in enumerate(plan.ops)}
        )

    async def main(self) -> None:
        """Open, run, heal, read, close."""
        self.injector.listen()
        with waiting(self.announce, "the nodes to start and to elect a leader"):
            await self.cluster.open()
        if isinstance(self.cluster, ServerCluster):
            self.client_nodes = tuple(self.cluster.client_nodes)
            self.injector.leave_out(self.cluster.finished_jobs())
        watcher = asyncio.ensure_future(self._watch())
        workers = [_Worker(self, index) for index in range(self.plan.config.concurrency)]
        try:
            await self._disturbed_phase(workers)
            for worker in workers:
                await worker.settle()
            if self.liveness is not None and not self.is_stopped:
                with waiting(self.announce, "the healed majority to respond", self.liveness.bound_ms / 1000):
                    await self._liveness_phase(self.liveness, workers)
            with waiting(self.announce, "the faults to be healed"):
                await self.injector.heal_all()
            if self.result.early_stop is not None:
                await self._brief_final_phase(workers)
            elif not self.recorder.is_violated:
                await self._final_phase(workers)
                if self.result.recovery is not None:
                    await self._probe_writes(self.result.recovery)
                if isinstance(self.cluster, Replicated):
                    with waiting(self.announce, "the replicas to reach the same position"):
                        await self.cluster.compare_replicas()
            if self.plan.config.with_log:
                await self._export_log()
        finally:
            watcher.cancel()
            try:
                await self.injector.heal_all()
            finally:  # what could not be healed must not keep the nodes alive
                if isinstance(self.cluster, Observable):
                    self.cluster.keep_data(has_failed=self._has_failed())
                with waiting(self.announce, "the nodes to stop"):
                    await self.cluster.close()

    @property
    def is_stopped(self) -> bool:
        """Whether a violation has ended the load."""
        return self.recorder.is_violated or self.result.early_stop is not None

    def _has_failed(self) -> bool:
        """Return whether a failure is known before the whole history is checked."""
        recovery = self.result.recovery
        is_stuck = recovery is not None and (recovery.unready or recovery.read_error or recovery.write_error)
        return bool(self.violation or self.is_stopped or is_stuck or unexcused(exits_of(self.cluster)))

    async def _poll_nodes(self) -> str:
        cluster, service = self.cluster, self.system.service
        if not isinstance(cluster, Observable):
            return ""
        if service is not None and service.has_unique_terms:
            violations = election_safety.violations_so_far(cluster.role_changes(), cluster.now_ns() / 1e9)
            if violations:
                return violations[0].headline()
        return await cluster.poll_violation()

    async def _stop_at_violation(self, poll_history: Callable[[], str], faults: asyncio.Future[None]) -> None:
        """Announce the first violation, and then end the load and the faults, unless the run must go on."""
        while not self.violation:
            await asyncio.sleep(PROGRESS_INTERVAL_S)
            self.violation = poll_history() or await self._poll_nodes()
        goes_on = self.plan.config.keep_going or self.plan.is_replay or self.live is not None
        if self.announce is not None:
            sequel = "the run continues" if goes_on else "stopping the run (--keep-going continues it)"
            self.announce(
                f"violation found at {self.cluster.now_ns() / 1e9:.1f} s: {self.violation}; {sequel}"
            )
        if goes_on:
            return
        await asyncio.sleep(AFTERMATH_S)
        while self.injector.steps_in_flight:  # noqa: ASYNC110 - a kill that is cancelled would look like a crash
            await asyncio.sleep(FINAL_PAUSE_S)
        if not self.time_is_up():
            self.result.early_stop = EarlyStop(self.cluster.now_ns() // 1_000_000, self.violation)
            faults.cancel()

    async def _load(self, workers: list[_Worker]) -> None:
        if self.live is not None:
            await self._drive(workers)
        elif not self.plan.config.rate_hz:
            await self.sleep_until(self.limit_ns // 1000)
        elif self.plan.shares_operations:
            await self._perform_shared(workers)
        else:
            ops: list[list[PlannedOp]] = [[] for _ in workers]
            for op in self.plan.ops:
                ops[op.worker].append(op)
            await asyncio.gather(
                *(worker.perform_all(mine) for worker, mine in zip(workers, ops, strict=True))
            )

    async def _disturbed_phase(self, workers: list[_Worker]) -> None:
        faults = asyncio.ensure_future(self._inject_faults())
        try:
            with contextlib.ExitStack() as stack:
                if self.poll_history is not None:
                    stack.callback(
                        asyncio.create_task(self._stop_at_violation(self.poll_history, faults)).cancel
                    )
                await self._load(workers)
            if self.result.early_stop is not None:
                await asyncio.wait([faults])
                self.injector.faults[:] = [
                    one for one in self.injector.faults if one.requested_ms or one.started_ns
                ]
            elif self.recorder.is_violated or isinstance(self.live, by_test.Conductor):
                faults.cancel()
                await asyncio.wait([faults])
                if not self.recorder.is_violated:
                    if not faults.cancelled():
                        faults.result()  # raises what ended the faults: such a run is no pass
                    # The test is over: what was to come is no fault of this run.
                    self.injector.faults[:] = [
                        one for one in self.injector.faults if one.started_ns is not None
                    ]
            else:
                await faults
        except BaseException:
            faults.cancel()  # nothing may be injected any more while everything is healed
            raise

    async def _perform_shared(self, workers: list[_Worker]) -> None:
        """Start the operations in their order, each on its own worker if that is free, else on the longest idle."""
        idle = dict.fromkeys(range(len(workers)))
        busy: dict[asyncio.Task[Any], int] = {}
        try:
            for started, op in enumerate(self.plan.ops):
                await self.sleep_until(op.at_us)
                if not idle:
                    await asyncio.wait(busy, return_when=asyncio.FIRST_COMPLETED)
                for task in [task for task in busy if task.done()]:
                    task.result()
                    idle[busy.pop(task)] = None
                if self.time_is_up():
                    self.result.skipped += len(self.plan.ops) - started
                    break
                index = op.worker if op.worker in idle else next(iter(idle))
                del idle[index]
                busy[asyncio.create_task(workers[index].perform_asked(op))] = index
            await asyncio.gather(*busy)
        finally:
            for task in busy:
                task.cancel()

    async def _drive(self, workers: list[_Worker]) -> None:
        if isinstance(self.live, by_test.Conductor):
            await by_test.conduct(self.live, self.cluster, workers, self.result.performed)
            return

        async def perform(event: Event) -> tuple[Kind, Any, int]:
            op = PlannedOp(self.cluster.now_ns() // 1000, event.thread, event.f, event.key, event.value)
            self.result.performed.append(op)
            return await workers[event.thread].perform_live(op)

        try:
            await drive(
                self.live,
                concurrency=len(workers),
                seed=int(Streams(self.plan.seed).stream("workload/generator").random() * 2**53),
                limit_us=self.limit_ns // 1000,
                now_us=lambda: self.cluster.now_ns() // 1000,
                perform=perform,
            )
        except GeneratorError as error:
            self.result.problems.append(str(error))

    async def _final_phase(self, workers: list[_Worker]) -> None:
        await self._pause_for_recovery()
        if isinstance(self.cluster, Recovering):
            with waiting(
                self.announce, "every node to be ready again, and for a leader", self.ready_timeout_s
            ):
                self.result.recovery = await self.cluster.recover()
        if self.settling.time_s and not await self._settle():
            return
        with waiting(self.announce, "each final read to succeed", self.ready_timeout_s):
            await self._final_reads(workers)

    async def _settle(self) -> bool:
        """Wait for delayed effects; return whether they are over."""
        settling, attempts = self.settling, itertools.count()
        with waiting(self.announce, "the system to settle", settling.bound_s):
            problem = await settling.wait(
                self._final_ops(), lambda: self._unrecorded_client("trial", next(attempts))
            )
        self.result.problems += [problem] if problem else []
        self.result.assumed_settle_s = 0.0 if settling.is_declared else settling.time_s
        return not problem

    def _final_ops(self) -> tuple[PlannedOp, ...]:
        if not self.plan.reads_every_node:
            return self.plan.final
        return final_of_used_keys(self.plan, (op for op in self.recorder.ops if op.type == "invoke"))

    async def _brief_final_phase(self, workers: list[_Worker]) -> None:
        """Make the final reads of a run that has failed already; they tell a lost write from a stale read."""
        if self.settling.time_s:
            return  # they would take delayed effects for lost ones
        await self._pause_for_recovery()
        with waiting(self.announce, "the final reads", STOPPED_FINAL_S), contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOPPED_FINAL_S):
                await self._final_reads(workers)

    async def _pause_for_recovery(self) -> None:
        if self.plan.final:
            with waiting(self.announce, "the end of the --recovery pause", self.plan.config.recovery_s):
                await asyncio.sleep(self.plan.config.recovery_s)

    async def _final_reads(self, workers: list[_Worker]) -> None:
        if not self.plan.final:
            return
        final = self._final_ops()
        ops: list[list[PlannedOp]] = [[] for _ in workers]
        for op in final:
            ops[op.worker].append(op)
        reads = (worker.read_finally(mine) for worker, mine in zip(workers, ops, strict=True))
        self.lacks_final_reads = not all(await asyncio.gather(*reads))
        if self.plan.reads_every_node and len(self.client_nodes) > 1:
            await self._read_every_node(workers, [op for op in final if op.is_read])

    def _unrecorded_client(self, purpose: str, attempt: int) -> Client:
        nodes = self.client_nodes
        options = ClientOptions(
            op_timeout_ms=self.plan.config.op_timeout_ms, workload=self.contract, settings=self.settings
        )
        return self.system.client(
            self.cluster.transport(), nodes, nodes[attempt % len(nodes)], f"{purpose}{attempt}", options
        )

    async def _probe_writes(self, recovery: Recovery) -> None:
        connect = functools.partial(self._unrecorded_client, "probe")
        healed_ns = max((fault.stopped_ns or 0 for fault in self.result.faults), default=0)
        recovery.is_healed = not self.injector.problems
        is_excused = not recovery.is_healed or recovery.damaged or unexcused(exits_of(self.cluster))
        if not is_excused and not recovery.unready and recovery.read_error is None:
            writes = write_probe.writes_to_repeat(self.recorder.ops, healed_ns)
            with waiting(self.announce, "a write to succeed", recovery.timeout_s):
                recovery.write_error = await write_probe.probe(writes, connect, recovery.timeout_s)

    def report_failed_final(self, op: PlannedOp, tried: str) -> None:
        """Record a final operation that never succeeded: a finding, if it once worked and no data was destroyed."""
        target = f" of key {op.key}" if op.key is not None else f" of {op.value}" if op.value else ""
        failure = f"final {op.f}{target} did not succeed in {tried}"
        recovery = self.result.recovery
        if recovery is not None and not recovery.damaged and self.recorder.outcomes[op.f, "ok"]:
            recovery.read_error = recovery.read_error or failure
        elif self.result.early_stop is None:
            self.result.problems.append(
                f"the faults were healed, but the system did not recover. The {failure}"
            )

    async def _read_every_node(self, workers: list[_Worker], reads: list[PlannedOp]) -> None:
        """Repeat the final reads on each node: one that lost its data may not have been asked since."""
        sample = reads[:: -(-len(reads) // NODE_READS_MAX)] if reads else []

        async def visit(index: int) -> None:
            for node in self.client_nodes[index :: len(workers)]:
                await workers[index].read_at(node, sample)

        await asyncio.gather(*map(visit, range(len(workers))))

    async def _export_log(self) -> None:
        if not self.plan.final:
            await asyncio.sleep(self.plan.config.recovery_s)
        if isinstance(self.cluster, LogExporter):
            self.result.log = await self.cluster.committed(await self.cluster.leader())
        else:
            self.result.log = f"a cluster of kind {self.cluster.kind} exports no log"

    async def _liveness_phase(self, wanted: LivenessPlan, workers: list[_Worker]) -> None:
        """What `harness.plan.liveness` says: each client of the core is to get its answers within the bound."""
        healed_us = self.limit_ns // 1000
        await self.sleep_until(healed_us)
        until_us = healed_us + wanted.bound_ms * 1000
        ops: dict[int, list[PlannedOp]] = {}
        for op in wanted.ops:
            ops.setdefault(op.worker, []).append(op)
        record = self.result.liveness = LivenessRecord(wanted, outside=tuple(self.injector.in_force()))
        answers = await asyncio.gather(
            *(workers[index].progress(mine, wanted, until_us) for index, mine in ops.items())
        )
        record.answered = {index: count for index, (count, _) in zip(ops, answers, strict=True)}
        record.silent = {index: kind for index, (_, kind) in zip(ops, answers, strict=True) if kind}
        if not record.stuck:
            record.recovered_ns = max(0, self.cluster.now_ns() - self.limit_ns)

    async def _inject_faults(self) -> None:
        limit_ms = self.limit_ns / 1e6
        if self.plan.is_replay:
            await self.injector.replay(self.sleep_until, limit_ms)
        else:
            await self.injector.perform(self.sleep_until, limit_ms - quiet_at_end_ms(limit_ms))
        if self.liveness is not None:
            await self.sleep_until(self.limit_ns // 1000)
            homes = [
                self.plan.nodes[index % len(self.plan.nodes)] for index in range(self.plan.config.concurrency)
            ]
            members = self.injector.nemesis.members
            self.liveness = among_members(self.liveness, self.plan.nodes, members, homes)
            for event in self.liveness.outside:
                await self.sleep_until(event.start_ms * 1000)
                record = FaultRecord(event)
                self.injector.faults.append(record)
                await self.injector.start(record)

    # -- time -------------------------------------------------------------------------------------------------

    async def sleep_until(self, at_us: int) -> None:
        """Wait until that time of the run; returns at once if it has passed."""
        wait_us = at_us - self.cluster.now_ns() // 1000
        if wait_us > 0:
            await asyncio.sleep(wait_us / US_PER_S)

    def never_worked(self, f: str) -> bool:
        """Whether no such operation has succeeded. One that only the final phase makes has had no chance yet."""
        if self.recorder.outcomes[f, "ok"]:
            return False
        return not self.plan.reads_every_node or any(op.f == f for op in self.plan.ops)

    def time_is_up(self) -> bool:
        """Whether no further operation is to be started."""
        return self.is_stopped or self.cluster.now_ns() >= self.limit_ns

    async def _watch(self) -> None:
        while True:
            in_force = self.injector.in_force()
            self.progress.update(self.cluster.now_ns() / 1e9, self.recorder, in_force)
            await asyncio.sleep(PROGRESS_INTERVAL_S)


class _Worker:
    """One of the concurrent clients: a sequence of processes, one after the other."""

    def __init__(self, runner: _Runner, index: int) -> None:
        self._runner = runner
        self._process = index
        self._told: Any = None
        self._error: str | None = None
        plan = runner.plan
        self._nodes = (LOAD_BALANCER,) if plan.config.via == "lb" else runner.client_nodes
        self._home = self._nodes[index % len(self._nodes)]
        # In a mixed run: the node's own clients, those that begin there, and those that leave it when it is silent.
        manner = ("own", "nodes", "leader")[index % 3] if plan.config.via == "mixed" else plan.config.via
        self._leaves_silent = plan.config.via == "mixed" and manner == "leader"
        self._options = ClientOptions(
            op_timeout_ms=plan.config.op_timeout_ms,
            attempt_timeout_ms=plan.config.attempt_timeout_ms,
            session_ttl_ms=plan.config.session_ttl_ms,
            follows_leader=manner == "leader",
            keeps_home=manner == "own",
            workload=runner.contract,
            settings=runner.settings,
        )
        self._client = self._new_client()

    def _new_client(self) -> Client:
        runner = self._runner
        return runner.system.client(
            runner.cluster.transport(), self._nodes, self._home, f"c{self._process}", self._options
        )

    async def _retire(self) -> None:
        """Go on as a process that never was."""
        await self._client.close()
        self._process += self._runner.plan.config.concurrency
        self._client = self._new_client()

    async def settle(self) -> None:
        """The faults are over: what is asked from now on is to be answered, by whichever node."""
        if self._options.keeps_home:
            self._options = msgspec.structs.replace(self._options, keeps_home=False)
            await self._retire()

    async def perform_all(self, ops: list[PlannedOp]) -> None:
        """Perform operations in order until they are done or the time is up."""
        for done, op in enumerate(ops):
            await self._runner.sleep_until(op.at_us)
            if self._runner.time_is_up():
                self._runner.result.skipped += len(ops) - done
                return
            await self._perform(op)

    async def read_finally(self, ops: list[PlannedOp]) -> bool:
        """Perform each operation until it succeeds, or the system has had its time; return whether all did."""
        for op in ops:
            if tried := await self._read_finally(op):
                self._runner.report_failed_final(op, tried)
                return False  # the next ones would wait as long for the same reason
        return True

    async def read_at(self, node: str, ops: list[PlannedOp]) -> None:
        """Perform reads on this node alone, until it has rejected several in a row, as a follower may."""
        self._nodes, self._home = self._runner.client_nodes, node
        self._options = msgspec.structs.replace(self._options, keeps_home=True, follows_leader=False)
        await self._retire()
        failures, until_ns = 0, self._runner.cluster.now_ns() + NODE_READS_S_MAX * 1e9
        for op in ops:
            failures = 0 if await self._perform(op) == "ok" else failures + 1
            if failures >= NODE_FAILURES_MAX or self._runner.cluster.now_ns() > until_ns:
                return

    async def _read_finally(self, op: PlannedOp) -> str:
        """How much was tried in vain; "" where it succeeded."""
        now_ns = self._runner.cluster.now_ns
        if self._runner.plan.config.cluster_kind.is_simulated:
            for _ in range(FINAL_ATTEMPTS):
                if await self._perform(op) == "ok":
                    return ""
        timeout_s = self._runner.ready_timeout_s
        if self._runner.never_worked(op.f):  # that is no matter of recovery
            timeout_s = min(timeout_s, FINAL_NEVER_S)
        deadline_ns, pause_s = now_ns() + timeout_s * 1e9, FINAL_PAUSE_S
        while await self._perform(op) != "ok":
            if now_ns() > deadline_ns:
                return f"{timeout_s:g} s (last error: {self._error})"
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, FINAL_PAUSE_MAX_S)
        return ""

    async def perform_live(self, op: PlannedOp) -> tuple[Kind, Any, int]:
        """One operation; how it ended, its value, and which process the worker is now."""
        outcome = await self._perform(op)
        kind: Kind = "ok" if outcome == "ok" else "info" if outcome == "info" else "fail"
        return kind, self._told, self._process

    async def perform_asked(self, op: PlannedOp) -> tuple[str, Any]:
        """One operation; how it ended, ``mismatch`` included, and its value or what was wrong."""
        outcome = await self._perform(op)
        return outcome, self._told if outcome == "ok" else self._error

    async def progress(self, ops: list[PlannedOp], wanted: LivenessPlan, until_us: int) -> tuple[int, str]:
        """Perform operations until enough were answered, or the time is up.

        Returns how many were, and the kind that was not answered up to the end, if there is one.
        """
        answered = 0
        owed: Counter[str] = Counter()  # by kind: how many in a row had no answer
        for op in ops:
            while True:
                is_late = self._runner.cluster.now_ns() >= until_us * 1000
                if is_late or (answered >= wanted.needed and not owed):
                    silent = [f for f, count in owed.items() if count >= SILENT_MIN] if is_late else []
                    return answered, silent[0] if silent else ""
                outcome = await self._perform(op)
                has_answer = outcome in ("ok", "mismatch")
                if wanted.by_kind:
                    has_answer = has_answer or (outcome == "fail" and self._error not in NO_ANSWERS)
                    if has_answer:
                        owed.pop(op.f, None)
                    else:
                        owed[op.f] += 1
                if outcome == "fail" and not has_answer:
                    await asyncio.sleep(RETRY_PAUSE_S)
                    continue
                break
            answered += has_answer
        return answered, ""

    async def _perform(self, op: PlannedOp) -> str:
        """One operation, recorded; how it ended: ok, fail, info, or ``mismatch`` where a condition was not met."""
        record = self._runner.recorder.record
        invoked = record(self._process, "invoke", op.f, key=op.key, value=op.value)
        if id(op) in self._runner.positions:
            self._runner.result.positions[invoked.index] = self._runner.positions[id(op)]
        outcome = await self._client.invoke(op.f, op.key, op.value)
        if self._runner.plan.config.with_log and isinstance(self._client, LoggedClient):
            self._runner.result.requests += [(invoked.index, *request) for request in self._client.logged]
        value = self._told = op.value if outcome.value is None else outcome.value
        self._error = outcome.error
        record(
            self._process,
            outcome.type,
            op.f,
            key=op.key,
            value=value,
            error=outcome.error,
            node=outcome.node,
            revision=outcome.revision,
        )
        if outcome.type == "info":
            if self._leaves_silent:
                self._home = self._nodes[(self._nodes.index(self._home) + 1) % len(self._nodes)]
            await self._retire()
        return "mismatch" if outcome.error == "mismatch" else outcome.type
