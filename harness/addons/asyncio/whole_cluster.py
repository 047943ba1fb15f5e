"""The full-stack simulated cluster (`--depth whole`): each node runs its real program, deterministically for a seed.

The system's command line, event loop code, framing, HTTP server and log run as in production, on simulated streams,
files and clocks (`harness.addons.asyncio.sim.world`). Clients speak HTTP over simulated connections, with the same
transport as on real clusters. This is slower than `harness.clusters.sim.messages`, which passes messages and log
records as values, but it also finds bugs in the code between a node and its operating system.

Clients use the same network as the nodes, but their links never have faults. A kill is a power loss: each unsynced
write is kept, lost or torn. An *incarnation* is one process of a node, from a start to its end.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import logging
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

from splitbrain.harness.addons.asyncio.sim.world import TEST, World
from splitbrain.harness.addons.asyncio.sim.world.host import Host
from splitbrain.harness.clusters.real.http import Connection, HttpTransport
from splitbrain.harness.clusters.sim.base import SimulatedCluster
from splitbrain.harness.definition.drivers.base import SimDriver, WholeProgram
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.harness.sim.messages.host import Observer
from splitbrain.nemesis.node_exits import Cause, Exposure, NodeExit
from splitbrain.nemesis.target import ClockRule, CrashPoint, Damage, DiskRule, Listener, Ruleset

T = TypeVar("T")

# A run counts as stuck after its planned duration times the factor, plus the margin.
STUCK_FACTOR = 20.0
STUCK_MARGIN_S = 600.0
LOG_LINES_MAX = 20_000  # per node
UNCAUGHT_SHOWN = 3  # the number of uncaught task exceptions that are reported


class WholeMachine:
    """A `Host` of the simulated world, adapted to the interface that `SimulatedCluster` and the node's program use.

    Attributes:
        program: the node's program, or None once it has ended.
        joins: whether the disk was wiped, so that the node starts as a new member.
        exits: the exits that were not kills by the nemesis.
        reached: the function that the program calls at each crash point, a named step at which a fault can kill it.
    """

    def __init__(self, host: Host) -> None:
        self.name = host.name
        self.host = host
        self.files = self.disk = host.files
        self.observer: Observer | None = None
        self.program: WholeProgram | None = None
        self.joins = False
        self._was_damaged = False
        self.exits: list[NodeExit] = []
        self.reached = host.reached
        host.on_end = self._on_end

    @property
    def process(self) -> WholeProgram | None:
        """The running program, or None."""
        return self.program if self.host.process is not None else None

    @property
    def alive(self) -> bool:
        """Whether the node has a process, which may be paused."""
        return self.host.process is not None

    @property
    def paused(self) -> bool:
        return self.host.paused

    @property
    def held(self) -> bool:
        """Whether the process is paused, slowed down or waiting for its disk."""
        return self.host.held

    @property
    def waited(self) -> int:
        """The number of callbacks that were delayed because the process was slowed down."""
        return self.host.waited

    @property
    def is_disk_damaged(self) -> bool:
        """Whether a fault may have changed or removed data that was synced."""
        # `troubles` counts the disk faults that took effect: here, syncs that did nothing and misdirected writes.
        return self._was_damaged or any(self.files.troubles[name] for name in ("lying_sync", "misdirect"))

    def note_damage(self) -> None:
        """Record that the files were changed from outside."""
        self._was_damaged = True

    def wall_us(self) -> int:
        return self.host.clock.wall_us()

    def wipe(self) -> None:
        """Erase the disk while the node is down. The next process joins as a new member."""
        self.files.wipe()
        self.note_damage()
        self.joins = True

    def guard(self, call: Callable[..., None]) -> None:
        """Ignore the call. It serves membership changes, which this cluster does not support."""

    def observe(self, event: str, **fields: Any) -> None:
        """Pass an event of the program to the observer."""
        if self.observer is not None:
            self.observer(event, **fields)

    def _on_end(self, description: str) -> None:
        """Handle the end of a process, given the host's description of it. Record any end but a kill as an exit.

        The observer gets "crashed" for an end at a crash point, and "killed" for every other end.
        """
        self.program = None
        if description == "killed":
            self.observe("killed")
        elif description.startswith("crashed"):
            self._record_exit("crash-point", description, "crash-point")
            self.observe("crashed")
        elif description.startswith("raised DiskError"):
            self._record_exit("disk-error", description, "disk-error")
            self.observe("killed")
        else:
            self._record_exit("exception", description)
            self.observe("killed")

    def _record_exit(self, cause: Cause, description: str, *faults: Exposure) -> None:
        """Record an exit. `cause` says how the process ended, and `faults` name the injected faults that excuse it."""
        incarnation_number, at_ns = self.host.incarnation.number, self.host.world.loop.now_us * 1000
        self.exits.append(
            NodeExit(self.name, incarnation_number, cause, f"{self.name} {description}", faults, at_ns)
        )


class WholeCluster(SimulatedCluster[WholeMachine]):
    """A cluster whose nodes run their real programs in a `World`; one instance serves one run."""

    def __init__(self, plan: Plan, system: SimDriver, run_dir: Path | None = None) -> None:
        self._plan = plan
        self._system = system
        self._run_dir = run_dir
        self.world = World(plan.seed, plan.network, crash_model=plan.config.crash_model)
        loop = self.world.loop
        super().__init__(plan, system.watch(lambda: loop.now_us), loop, self.world.network)
        self._transports: dict[HttpTransport, None] = {}  # the open ones, as an ordered set
        self._logs = _NodeLogs(self.world)
        self.hosts = {
            node: WholeMachine(self.world.host(node, functools.partial(self._run_node, node)))
            for node in plan.nodes
        }
        self._addresses = {node: machine.host.address for node, machine in self.hosts.items()}

    async def _run_node(self, node: str) -> None:
        """Create and run the program of one incarnation of a node."""
        machine = self.hosts[node]
        bug = self._plan.config.bug
        machine.program = self._system.whole_program(machine, self._addresses, bug, self._watch)
        await machine.program.run()

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `main` to completion on virtual time, capturing the nodes' logs."""
        limit_s = self._plan.config.time_limit_s * STUCK_FACTOR + STUCK_MARGIN_S
        with self._logs.capturing(self._system.name):
            return self.world.run(main, limit_s=limit_s)

    async def close(self) -> None:
        """Kill all nodes, and store what they logged."""
        for transport in list(self._transports):
            transport.drop()
        for node in self.nodes:
            self.hosts[node].host.kill()
        if self._run_dir is not None:
            self._logs.store(self._run_dir / "nodes")

    def transport(self) -> HttpTransport:
        """Create the HTTP transport for one client."""
        transport = HttpTransport(self._dial, self._system.service, self._forget_transport)
        self._transports[transport] = None
        return transport

    def _forget_transport(self, transport: HttpTransport) -> None:
        self._transports.pop(transport, None)

    async def _dial(self, node: str) -> Connection:
        return Connection(*await asyncio.open_connection(node, self._system.service.client_port))

    def exits(self) -> list[NodeExit]:
        """Return the programs that ended although the nemesis did not kill them, and their failed tasks."""
        failed_tasks = [
            NodeExit(
                node,
                self.world.hosts[node].incarnation.number,
                "exception",
                f"{node}: {message}",
                is_fatal=False,
            )
            for node, message in self.world.uncaught
            if node != TEST  # the simulated host of the harness and its clients
        ]
        return super().exits() + failed_tasks[:UNCAUGHT_SHOWN]

    def facts(self) -> dict[str, Any]:
        """Return the run's statistics: counts of segments, disk writes, exits and callbacks, and the trace's digest."""
        machines = list(self.hosts.values())
        return {
            "depth": "whole",
            "segments_sent": self.network.sent,
            "segments_sent_again": self.network.lost,
            "bytes_written": sum(machine.files.bytes_written for machine in machines),
            "syncs": sum(machine.files.syncs for machine in machines),
            **self._exit_counts(),
            "sim_events": self.loop.events_run,
            "trace_sha256": self.loop.trace_sha256,
        }

    # -- fault injection --------------------------------------------------------------------------------------

    def subscribe(self, listener: Listener) -> None:
        """Report node events to the listener, which runs in the subscriber's context instead of the node's process."""
        context = contextvars.copy_context()
        super().subscribe(lambda event: _discard(self.loop.call_soon(listener, event, context=context)))

    async def leader(self) -> str | None:
        """Return the leader with the highest term, or None. In a tie the last name wins, which stored runs rely on."""
        terms = self._leader_terms()
        return max(terms, key=lambda node: (terms[node], node), default=None)

    async def set_network(self, rules: Ruleset) -> None:
        """Replace all network rules."""
        await self.world.set_network(rules)

    async def kill(self, node: str) -> None:
        """Kill a node as a power loss would."""
        await self.world.kill(node)

    async def start(self, node: str) -> None:
        """Start the node's program on its existing files."""
        await self.world.start(node)

    async def pause(self, node: str) -> None:
        """Suspend a node, like SIGSTOP."""
        await self.world.pause(node)

    async def resume(self, node: str) -> None:
        """Resume a node, like SIGCONT."""
        await self.world.resume(node)

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Replace the node's clock faults."""
        await self.world.set_clock(node, rule)

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        """Replace the node's disk faults."""
        await self.world.set_disk(node, rule)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        """Damage the files of a node that is down, and describe the damage."""
        self.hosts[node].note_damage()
        return await self.world.damage_disk(node, damage)

    async def set_slowness(self, node: str, factor: float) -> None:
        """Make each callback of the node take `factor` times as long."""
        await self.world.set_slowness(node, factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        """Make the node crash the next time it reaches `point`; None disarms the crash point."""
        await self.world.set_crash_point(node, point)


def _discard(_handle: object) -> None:
    """Drop the result of `call_soon`, because a listener must return None."""


class _NodeLogs(logging.Handler):
    """A log handler that collects each node's lines, stamped with virtual time, and keeps them off the terminal."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world
        self._lines: dict[str, list[str]] = {}

    def emit(self, record: logging.LogRecord) -> None:
        """Add a line to the log of the running node, up to `LOG_LINES_MAX`."""
        lines = self._lines.setdefault(self._world.current().host.name, [])
        if len(lines) < LOG_LINES_MAX:
            fields = " ".join(f"{name}={value}" for name, value in getattr(record, "fields", {}).items())
            lines.append(f"{self._world.loop.now_us / 1e6:.6f} {record.getMessage()} {fields}\n")

    @contextmanager
    def capturing(self, name: str) -> Iterator[None]:
        """Within the block, make this the only handler for the records of the logger `name`."""
        logger = logging.getLogger(name)
        saved = (logger.level, logger.propagate, logger.handlers)
        logger.level, logger.propagate, logger.handlers = logging.INFO, False, [self]
        try:
            yield
        finally:
            logger.level, logger.propagate, logger.handlers = saved

    def store(self, directory: Path) -> None:
        """Write one log file per node."""
        try:
            directory.mkdir(exist_ok=True)
            for node, lines in self._lines.items():
                (directory / f"{node}.log").write_text("".join(lines), encoding="utf-8")
        except OSError as error:
            raise SetupError(f"logs of nodes {directory}: {error.strerror}") from None
