"""Starts, kills and pauses the processes of real nodes, and notices their exits. The fault methods are idempotent.

An *incarnation* is one process of a node, from its start to its exit. `RealNode.expose` records that a fault has
affected the current incarnation, which may excuse its exit (`nemesis.node_exits`).

The supervisor also plays the part of Docker Compose. A node has a *pending start* if its restart policy is about to
restart it, or if it waits for its dependencies. `Restarts` schedules these, and `supervise` performs them.
`restarts.note_fault` reports which faults are active, since a node may exit because of a fault in another one.

An *eviction* is a restart that discards the writes which a failed sync has dropped; until then they are readable.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable

from msgspec.structs import replace

from splitbrain.harness.clusters.logged_exceptions import ends_with_mistake
from splitbrain.harness.clusters.real import lock_files
from splitbrain.harness.clusters.real.assertions import ServerAssertions
from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.faults.disks import Disk
from splitbrain.harness.clusters.real.faults.slowness import SlowProcesses
from splitbrain.harness.clusters.real.host.process import crash_signal, describe_exit
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.restarts import Restarts
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.store.backtraces import failing_frames
from splitbrain.harness.store.refused_calls import FUSE_CALLS, last_message, quoted_in
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.node_exits import Cause, CrashStack, NodeExit, describe_stack, unexcused
from splitbrain.nemesis.plan import faults
from splitbrain.nemesis.target import HEALTHY_DISK, DiskRule

SHUTDOWN_TIMEOUT_S, SHUTDOWN_POLLS = 3.0, 300
SUPERVISION_POLL_S = 0.3
FAILED_STARTS_MIN = 2  # in a row; then even a node with a restart policy counts as unable to restart


class Supervisor:
    """The processes of one run.

    Attributes:
        exits: a record of each process that ended although `kill` was not called.
        problems: a message if a node was still restarting at the end.
        interference: a message for each pause from outside, and for each restart that could not be performed.
    """

    def __init__(self, machines: Machines, events: EventStream, now_ns: Callable[[], int]) -> None:
        self.exits: list[NodeExit] = []
        self.disks = {name: Disk(machines, node, now_ns) for name, node in machines.nodes.items()}
        self.assertions = ServerAssertions(machines)
        self.slowness = SlowProcesses(self._may_run, machines.send_signal)
        self._machines, self._nodes, self._events, self._now_ns = machines, machines.nodes, events, now_ns
        self._skewed: set[str] = set()  # the nodes whose clocks are wrong
        self._stopped_by_skew: set[str] = set()
        self._stopped_by_disk: set[str] = set()
        self._evictions_s: dict[str, float] = {}  # when each is due; any other restart replaces it
        self.restarts = Restarts(machines.specs, _loop_time)
        self.problems: list[str] = []
        self.interference: list[str] = []
        self._start_tasks: dict[str, asyncio.Task[None]] = {}  # pending starts that are in progress
        self._start_blocked: set[str] = set()  # paused or being killed, so a pending start must wait

    async def is_up(self, name: str) -> bool:
        """Return whether a node's process runs; an exit is recorded once."""
        node = self._nodes[name]
        incarnation_count = len(node.incarnations)
        if not node.is_up or (status := await self._machines.exit_status(name)) is None:
            return node.is_up
        await self.disks[name].note_exposure()  # records the disk faults that have hit this incarnation
        # During the awaits above, another task may have recorded this exit, or even restarted the node.
        if len(node.incarnations) == incarnation_count and node.is_up:
            node.is_up = False
            self.disks[name].process_ended()
            self._events.note_disturbance(name)
            self._record_exit(name, status)
        return node.is_up

    async def note_outside_pause(self, name: str) -> None:
        """Record whether another program has paused a node's container, so that the system is not blamed."""
        if container := await self._machines.paused_from_outside(name):
            message = f"the container {container} of {name} was paused from outside the run"
            if message not in self.interference:
                self.interference.append(message)

    def _record_exit(self, name: str, status: str) -> None:
        """Note that a node's process has ended without a kill, and apply its restart policy."""
        node = self._nodes[name]
        has_failed = status != describe_exit(0)

        if not has_failed and self._is_job(name):
            node.is_finished = True
            return

        # A node that a fault has asked to shut down stays down. For any other, its restart policy decides.
        if "shutdown" in node.faults_at():
            will_restart = False
        else:
            will_restart = self.restarts.schedule(name, has_failed=has_failed)
        # Such a node may exit on purpose while a fault affects something that it needs.
        if will_restart and self.restarts.is_explained(name):
            node.expose("dependency")

        crash = self._machines.crash_of(name) or CrashStack(crash_signal(status))
        if node.possible_removals > 0 and not crash.signal:  # a removed node may exit, but not crash
            node.expose("removal")

        node_exit = self._describe_exit(name, status, crash, will_restart=will_restart)
        self.exits.append(node_exit)

        if node_exit.excuse == "dependency":
            self.restarts.note_excused_exit(name)
        elif not will_restart:  # then it is started again once its fault has been healed
            if node_exit.excuse == "clock-skew":
                self._stopped_by_skew.add(name)
            elif node_exit.excuse == "disk-error":
                self._stopped_by_disk.add(name)

    def _is_job(self, name: str) -> bool:
        """Whether a service that has just exited successfully is a one-shot job of Compose, such as a migration."""
        plan = self._machines.plan
        is_compose_application = bool(plan.config.compose_file) and plan.is_application
        if not is_compose_application or self.restarts.has_seen_fault:
            return False
        return self._machines.specs[name].may_be_job

    def _describe_exit(self, name: str, status: str, crash: CrashStack, *, will_restart: bool) -> NodeExit:
        """Return the exit of a node's latest process, with its cause and the faults that may excuse it."""
        machines = self._machines
        node = self._nodes[name]
        output = node.last_output() + machines.limits.hint()
        has_logged_skew = node.has_logged(machines.service.clock_exit_message)

        # A program aborts on purpose, and usually logs why. Before any other signal, its output is unrelated.
        cause: Cause
        if crash.signal not in ("", "SIGABRT"):
            cause = "signal"
        elif has_logged_skew:
            cause = "clock-skew"
        elif node.faults_at() == ("disk-error",) and ends_with_mistake(node.latest_output()):
            cause = "mistake"  # in the code that handles that error
        else:
            cause = "status"

        # The exit is identified either by its signal and the function that crashed, or by its last output.
        is_named_by_signal = cause == "signal"
        if crash.signal == "SIGABRT":
            if not node.log_size():
                is_named_by_signal = True
            elif frames := failing_frames(node.latest_output()):
                # The output is a backtrace, whose last line is the same for most crashes of a program.
                crash = CrashStack(crash.signal, tuple(frames), frames[0])
                is_named_by_signal = True
        if is_named_by_signal:
            error, function = crash.signal, crash.function
        else:
            error, function = output, ""

        message = f"{name} ended with {status}, last output: {output}"
        if crash.frames:
            message += f"\n  {crash.signal} {describe_stack(crash.frames)}"
        was_ever_ready = any(incarnation.was_ready for incarnation in node.incarnations)
        failed_to_come_back = was_ever_ready and not node.incarnations[-1].was_ready
        if failed_to_come_back and cause == "status":
            if advice := lock_files.advice(node.latest_output(), machines.data_directories(name)):
                message += f"\n  {advice}"
        return NodeExit(
            name,
            len(node.incarnations),
            cause,
            message,
            node.faults_at(),
            self._now_ns(),
            error=error,
            function=function,
            signal=crash.signal,
            is_failed_restart=failed_to_come_back and not will_restart,
            refused_calls=() if cause == "signal" else self._refused_by_fuse(name),
        )

    def judged_exits(self) -> list[NodeExit]:
        """Return `exits` as they stand now. Those of a node that its policy restarts in vain are failed restarts.

        That is not known at the first exit, since the next start may succeed.
        """
        judged = []
        for node_exit in self.exits:
            incarnations = self._nodes[node_exit.node].incarnations
            ready = [number for number, process in enumerate(incarnations, start=1) if process.was_ready]
            if (
                ready
                and node_exit.incarnation > ready[-1]
                and len(incarnations) - ready[-1] > FAILED_STARTS_MIN
            ):
                judged.append(replace(node_exit, is_failed_restart=True))
            else:
                judged.append(node_exit)
        return judged

    def _refused_by_fuse(self, name: str) -> tuple[str, ...]:
        if name not in self._machines.fuse or self._machines.plan.config.cluster_kind.is_traced:
            return ()
        return tuple(quoted_in(last_message(self._nodes[name].latest_output()), [FUSE_CALLS]))

    async def watch_restarted_nodes(self) -> None:
        """After the faults, wait until each node has passed its probation (see `restarts`), or one has crashed."""
        started_s = _loop_time()
        while not (
            unexcused(self.exits) or self.problems or self.interference or self.restarts.has_active_fault
        ):
            if not (names := [name for name in self._nodes if await self._is_on_probation(name)]):
                return
            if _loop_time() - started_s > (timeout_s := self.restarts.probation_timeout_s()):
                self.problems.append(
                    f"{names[0]} was still restarting {timeout_s:.0f} s after the last fault"
                )
            await asyncio.sleep(SUPERVISION_POLL_S)

    async def _is_on_probation(self, name: str) -> bool:
        is_supervised = await self.is_up(name) or name in self.restarts.due_s
        may_keep_exiting = "damaged-data" in self._nodes[name].faults_at()
        return is_supervised and not may_keep_exiting and self.restarts.is_on_probation(name)

    async def supervise(self) -> None:
        """Apply restart policies and evictions, and start the nodes whose dependencies are back, until cancelled."""
        specs = self._machines.specs
        if self._may_exit_after_heal():
            watched = list(specs)
        else:
            watched = [name for name, spec in specs.items() if spec.restart.condition != "never"]
        try:
            while watched or any(spec.depends_on for spec in specs.values()):
                await asyncio.sleep(SUPERVISION_POLL_S)
                for name in watched:
                    await self.is_up(name)  # notices an exit, and schedules the restart
                    if name in self._stopped_by_disk and self.disks[name].rule == HEALTHY_DISK:
                        self.restarts.due_s.setdefault(name, _loop_time())
                for name, due_s in list(self._evictions_s.items()):
                    if due_s <= _loop_time() and not self.restarts.has_active_fault:
                        await self._evict(name)
                for name in list(self.restarts.due_s):
                    if await self._are_dependencies_ready(name) and self._is_due(name):
                        self._start_tasks[name] = asyncio.create_task(self._start_pending(name))
        except (SplitbrainError, NetworkError, OSError) as error:
            self.interference.append(f"nodes could no longer be restarted: {error}")
        finally:
            # Do not cancel these: a start runs in a thread, which would go on and start its node after the cleanup.
            await asyncio.gather(*self._start_tasks.values())

    def _may_exit_after_heal(self) -> bool:
        """Whether a node may exit over a disk error only after the heal, which would have restarted it."""
        plan = self._machines.plan
        for event in plan.faults:
            if not isinstance(event.fault, faults.Disk):
                continue
            if event.when is not None and event.when.guided:
                return True
            if plan.has_gradual_disk_errors and event.fault.sync_error:
                return True
        return False

    async def finish_evictions(self) -> None:
        """After the faults, perform the remaining evictions, so that the final reads see what the disks hold."""
        for name in list(self._evictions_s):
            await self._evict(name)

    async def _evict(self, name: str) -> None:
        if not await self._machines.fuse.has_dropped_writes(name):  # the node has written them again
            self._evictions_s.pop(name, None)
        elif await self._may_run(name) and name in self._evictions_s and self._is_free(name):
            self._start_tasks[name] = asyncio.create_task(self._start_pending(name, is_eviction=True))
        await self._finish_pending_start(name)

    def _is_free(self, name: str) -> bool:
        return name not in self._start_blocked and name not in self._start_tasks

    def _is_due(self, name: str) -> bool:
        return (
            self._is_free(name) and name in self.restarts.due_s and self.restarts.due_s[name] <= _loop_time()
        )

    async def _are_dependencies_ready(self, name: str) -> bool:
        """Return whether the services that a node depends on are up, and healthy if it requires that.

        A node with a restart policy never waits for them, just as Docker restarts it regardless after a real crash.
        """
        specs = self._machines.specs
        conditions = specs[name].depends_on if specs[name].restart.condition == "never" else {}
        for other, node in self._nodes.items():
            if (condition := conditions.get(specs[other].name)) is None or node.is_finished:
                continue
            if not node.is_up or (
                condition == "service_healthy" and await self._machines.health_problem(other)
            ):
                return False
        return True

    async def _start_pending(self, name: str, *, is_eviction: bool = False) -> None:
        try:
            if is_eviction:
                self.restarts.note_fault("down", name, is_active=True)
                await self._kill_process(name)
            await self.launch(name)
            if not is_eviction:
                self.restarts.note_start(name)
        except (SplitbrainError, NetworkError, OSError) as error:
            self.interference.append(f"{name} could not be restarted: {error}")
            self.restarts.cancel(name)
        finally:
            del self._start_tasks[name]

    async def _finish_pending_start(self, name: str) -> None:
        if name in self._start_tasks:
            await asyncio.wait([self._start_tasks[name]])

    async def _finish_eviction(self, name: str) -> None:
        """Wait for an eviction that is in progress, so that a fault does not take the node for dead."""
        if name in self._evictions_s:
            await self._finish_pending_start(name)

    async def start(self, name: str) -> bool:
        """Start a node that is down, or let it wait for its dependencies; return whether it was started."""
        node = self._nodes[name]
        await self._finish_eviction(name)
        # Skip a node that was never launched, is up, is a finished job, or has a pending start.
        if not node.incarnations or await self.is_up(name) or node.is_finished or name in self.restarts.due_s:
            return False
        if not await self._are_dependencies_ready(name):
            self.restarts.due_s[name] = _loop_time()
            return False
        await self.launch(name)
        return True

    async def note_clock(self, name: str, *, is_skewed: bool) -> None:
        """Record a change of a node's clock. Any node may exit over it, since none can know whose clock is wrong."""
        if not self._machines.service.clock_exit_message:
            return
        if is_skewed:
            self._skewed.add(name)
            for node in self._nodes.values():
                node.expose("clock-skew")
        else:
            self._skewed.discard(name)
        await self.restart_after_skew()

    async def restart_after_skew(self) -> None:
        """Start the nodes that exited over clock skew, if all clocks are right again."""
        if self._skewed:
            return
        for name in self._nodes:
            if not await self.is_up(name) and name in self._stopped_by_skew:
                await self.launch(name)

    async def _may_run(self, name: str) -> bool:
        return not self._nodes[name].is_paused and await self.is_up(name)

    async def launch(self, name: str) -> None:
        """Start a node that is down."""
        node, disk = self._nodes[name], self.disks[name]
        self._stopped_by_disk.discard(name)
        self._stopped_by_skew.discard(name)
        await disk.note_exposure()
        await self.assertions.collect(name)
        node.begin_incarnation()
        if self._skewed:
            node.expose("clock-skew")
        await disk.before_start()
        self._events.starting(name)
        await self._machines.start(name)
        self._events.note_disturbance(name, has_started=True)
        node.is_up = True
        self._evictions_s.pop(name, None)
        self.restarts.note_launch(name)

    async def kill(self, name: str) -> None:
        """Send SIGKILL. Unsynced writes survive in the kernel, unless a power loss is active."""
        node, disk = self._nodes[name], self.disks[name]
        # Let a start that is in progress finish, and prevent new ones until the pending start is cancelled.
        self._start_blocked.add(name)
        await self._finish_pending_start(name)
        is_up = await self.is_up(name)
        self._stopped_by_disk.discard(name)
        self.restarts.cancel(name)
        self._start_blocked.discard(name)
        self.restarts.note_fault("pause", name, is_active=False)
        self.restarts.note_fault("down", name, is_active=not node.is_finished)
        if is_up:
            await self._kill_process(name)
        self._stopped_by_skew.discard(name)
        await disk.lose_if_due()  # during a power loss, discards the unsynced writes

    async def _kill_process(self, name: str) -> None:
        node, disk = self._nodes[name], self.disks[name]
        node.is_up = False
        self._events.note_disturbance(name)  # on real time, the kill may return long after the death
        await disk.before_kill()
        node.is_paused = False
        await self._machines.kill(name)
        self._events.record(name, "killed")
        self._events.note_disturbance(name)
        disk.process_ended()

    async def set_disk(self, name: str, rule: DiskRule) -> None:
        """Change the behaviour of a node's disk.

        When syncs stop failing, an eviction is scheduled. One without a delay only kills the node, since healing the
        fault then restarts it.
        """
        await self._finish_eviction(name)
        disk = self.disks[name]
        previous = disk.rule
        self.restarts.note_fault("disk", name, is_active=rule != HEALTHY_DISK)
        await disk.set_rule(rule, self.is_up)
        if delay_s := await disk.eviction_delay_s(previous):
            self._evictions_s[name] = _loop_time() + delay_s
        elif delay_s is not None:
            await self.kill(name)

    async def shut_down(self, name: str, timeout_s: float = SHUTDOWN_TIMEOUT_S) -> None:
        """Send SIGTERM, and wait up to this long for the exit."""
        await self._finish_eviction(name)
        if await self._may_run(name):
            self._nodes[name].expose("shutdown")
            self.restarts.note_fault("down", name, is_active=True)
            await self._machines.send_signal(name, signal.SIGTERM)
            # `send_signal` stops a process tree before it signals it, so the node must be continued to handle SIGTERM.
            await self._machines.send_signal(name, signal.SIGCONT)
            deadline_s = _loop_time() + timeout_s
            while await self.is_up(name) and _loop_time() < deadline_s:  # noqa: ASYNC110 - another process
                await asyncio.sleep(timeout_s / SHUTDOWN_POLLS)

    async def pause(self, name: str) -> None:
        """Send SIGSTOP."""
        self._start_blocked.add(name)
        self.restarts.note_fault("pause", name, is_active=True)
        await self._finish_pending_start(name)
        if await self.is_up(name):
            self._nodes[name].is_paused = True
            await self._machines.send_signal(name, signal.SIGSTOP)
            await self._machines.fuse.paused(name)

    async def resume(self, name: str) -> None:
        """Send SIGCONT."""
        self._start_blocked.discard(name)
        self.restarts.note_fault("pause", name, is_active=False)
        self._nodes[name].is_paused = False
        if await self.is_up(name):
            await self._machines.send_signal(name, signal.SIGCONT)


def _loop_time() -> float:
    return asyncio.get_running_loop().time()
