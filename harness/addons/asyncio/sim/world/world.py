r"""Full-stack simulation: a world of hosts that run unmodified asyncio programs.

Each host runs one program, an async function; the test runs on one more host. The tasks and callbacks of a program
carry their process in a context variable, which asyncio hands on from task to task. The loop reads that variable before
each callback. It drops the callback if the process is dead, queues it if the process is paused, and otherwise swaps in
the process's global state and runs it. So a kill needs no help from the program and runs none of its `finally` blocks,
as in a power cut.

A run is deterministic for its seed. An operation that is not simulated raises `NotSimulated`. A program that returns or
raises is a process that has exited, which is recorded and does not end the run.

>>> async def server():
...     async def on_client(reader, writer):
...         writer.write(b"hello " + await reader.readline())
...         writer.close()
...     await (await asyncio.start_server(on_client, port=80)).serve_forever()
>>> async def test():
...     reader, writer = await asyncio.open_connection("n1", 80)
...     writer.write(b"world!\n")
...     answer = await reader.read()
...     writer.close()
...     return answer
>>> world = World(seed=1)
>>> _ = world.host("n1", server)
>>> world.run(test)
b'hello world!\n'
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import io
import itertools
import logging
import sys
import warnings
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, TypeVar

from splitbrain.harness.addons.asyncio.sim.isolation.environment import Environment, restoring_loggers
from splitbrain.harness.addons.asyncio.sim.isolation.memory import Memory
from splitbrain.harness.addons.asyncio.sim.isolation.modules import Switch
from splitbrain.harness.addons.asyncio.sim.net.transports import Endpoint
from splitbrain.harness.addons.asyncio.sim.patches import install
from splitbrain.harness.addons.asyncio.sim.process.threads import Threads, simulated
from splitbrain.harness.addons.asyncio.sim.world.host import (
    Host,
    HostWorld,
    Program,
    SimProcess,
    current_process,
)
from splitbrain.harness.addons.asyncio.sim.world.loop import WorldLoop
from splitbrain.harness.addons.asyncio.sim.world.program_loop import ProgramLoop
from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.gc_control import collect_young, collector_paused
from splitbrain.harness.sim.kernel.incarnation import Incarnation
from splitbrain.harness.sim.kernel.loop import US_PER_S
from splitbrain.harness.sim.kernel.network import NetworkParams, SimNetwork
from splitbrain.harness.sim.kernel.protocols import FIRST_FD, FIRST_PID, BaseProcess
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.ports import address6
from splitbrain.nemesis.node_exits import Exposure
from splitbrain.nemesis.target import HEALTHY_DISK, ClockRule, CrashPoint, Damage, DiskRule, Ruleset

T = TypeVar("T")

UNCAUGHT_MAX = 1000  # the most entries in each of `World.uncaught`, `crashes` and `unsupported`
CLOCK_READS_MAX = 2_000_000  # more reads of clocks while no virtual time passes are reported as a busy wait
TEST = "test"  # the name of the host on which the test runs


class Crash(NamedTuple):
    """An exception that a node did not handle.

    Attributes:
        is_fatal: whether it has ended the program, and not only one of its tasks, callbacks or threads.
        faults: the kinds of faults to which the process had been exposed, which may excuse the crash.
        incarnation: a copy of the record of that process, as it was at the crash.
    """

    host: str
    error: BaseException
    time_us: int
    is_fatal: bool
    faults: tuple[Exposure, ...]
    incarnation: Incarnation


class World(HostWorld):
    """All hosts of one run, and their network. It implements `nemesis.target.Target`, so faults can be injected.

    `HostWorld` and the protocols from which it derives document the methods that have no docstring here.

    Attributes:
        streams: named random number generators, all derived from the seed.
        uncaught: the errors that asyncio would have logged, each as (host, message).
        crashes: the exceptions that nodes did not handle.
        inline_executor: whether an executor's functions run at once in the loop, and not in simulated threads.
        crash_model: the model of `nemesis.crash_model` that the disks follow.
        switch: swaps the modules of one process for those of another; None until `isolated` is entered.
        memory: gives each process its own global state of installed packages; None until `isolated` is entered.
        prepare_process: is called in each new process of a node, before its program.
        unsupported: the unsupported operations that were tried, each as (host, message), even if the error was caught.
        clocks_agree: whether no monotonic clock has ever drifted.
        checks: functions, such as invariant checks, that are called after each callback of a program.
        observer: a passive listener, called with the source and the text of each event for the timeline.
    """

    def __init__(
        self,
        seed: int,
        params: NetworkParams | None = None,
        *,
        inline_executor: bool = True,
        crash_model: str = "strict",
    ) -> None:
        install.check_platform()
        self.streams = Streams(seed)
        self.inline_executor = inline_executor
        self.crash_model = crash_model
        self.threads = Threads(self)
        self.switch: Switch | None = None
        self.memory: Memory | None = None
        self.prepare_process: Callable[[], None] = lambda: None
        self.sockets: dict[int, Any] = {}  # by descriptor
        self.next_pid = itertools.count(FIRST_PID).__next__
        self.next_fd = itertools.count(FIRST_FD).__next__  # of sockets and open files
        self.loop: WorldLoop = WorldLoop(self)
        self.open_datagrams = self.loop.open_datagrams
        self.network = SimNetwork(self.loop, self.streams, params or NetworkParams())
        self.hosts: dict[str, Host] = {}
        self.host_by_address: dict[str, Host] = {}
        self.uncaught: list[tuple[str, str]] = []
        self.crashes: list[Crash] = []
        self.unsupported: dict[tuple[str, str], None] = {}
        self.clocks_agree = True
        self.observer: Callable[[str, str], None] | None = None
        self.checks: tuple[Callable[[], None], ...] = ()
        self._is_running = False
        self._clock_read_at_us = self._clock_reads = 0
        self._environment: Environment | None = None  # that of the process whose state is swapped in
        self._test = self._add_host(TEST, None)
        # The process of code that runs before and after `run`. The test's process takes over its state.
        self._outside = SimProcess(self._test)

    def host(self, name: str, program: Program) -> Host:
        """Add a host that runs the program; it starts with the world, or at once if that is running."""
        if name in self.hosts:
            raise ValueError(f"there are two hosts named {name!r}; give each its own name")
        host = self._add_host(name, program)
        # Earlier faults may affect the new host's connections too.
        host.is_disturbed = self._test.is_disturbed
        if self._is_running:
            host.start()
        return host

    def _add_host(self, name: str, program: Program | None) -> Host:
        number = len(self.hosts)
        host = Host(self, name, f"10.0.{number // 250}.{number % 250 + 1}", program)
        self.hosts[name] = host
        self.host_by_address |= {host.address: host, address6(host.address): host}
        return host

    def run(self, test: Callable[[], Coroutine[Any, Any, T]], *, limit_s: float = 3600.0) -> T:
        """Start all hosts, run the test on the host ``test``, end the world, and return the test's result.

        Raises:
            SimDeadlock: the test waits for something that can never happen, or has not ended after `limit_s`.
            NotSimulated: a program tried an unsupported operation.
        """
        process = self._test.process = SimProcess(self._test)
        process.modules, process.environment = self._outside.modules, self._outside.environment
        process.rng = self._outside.rng
        # Undo the programs' changes to the logging configuration, unless `isolated` takes care of that.
        loggers = restoring_loggers() if self.memory is None else contextlib.nullcontext()
        with collector_paused(), loggers, self.patched():
            try:
                for host in self.hosts.values():
                    host.start()
                self._is_running = True
                self.loop.limit(limit_s)
                return process.context().run(self.loop.run_until_complete, test())
            finally:
                self.loop.report_failed_tasks()
                self._is_running, self.observer = False, None
                for host in self.hosts.values():
                    host.kill()
                with silenced():
                    self.loop.close()
                    self.threads.close()
                    collect_young()
                self.switch_to(self._outside)

    def patched(self) -> contextlib.AbstractContextManager[None]:
        """Patch the standard library for this world, for code that runs before `run`."""
        # For speed: a position in `sys.modules`, before which the modules need not be searched again for what to patch.
        unchanged = self.memory.unchanged if self.memory is not None else None
        return install.installed(self, unchanged)

    def preparing(self) -> contextlib.AbstractContextManager[None]:
        """Like `patched`, but only for clocks and randomness."""
        return install.clocks_and_randomness(self)

    def current(self) -> SimProcess:
        return current_process.get(self._outside)

    @property
    def test_environment(self) -> Environment:
        """The standard streams and log handlers of the test, inside `isolated`."""
        assert self._outside.environment is not None, "set by `isolated`"
        return self._outside.environment

    def adopt_loop(self, blank: Any) -> None:
        ProgramLoop.adopt(self.loop, blank, self.current())

    def own_tasks(self, loop: Any, known: set[asyncio.Task[Any]]) -> set[asyncio.Task[Any]]:
        return self.loop.own_tasks(loop, known)

    # -- faults -----------------------------------------------------------------------------------------------

    @property
    def nodes(self) -> Sequence[str]:
        """Names of all hosts but the test's."""
        return [name for name in self.hosts if name != TEST]

    def now_ns(self) -> int:
        """Return the virtual time."""
        return self.loop.now_us * 1000

    def note_fault(self, spared: Host | None = None) -> None:
        for host in self.hosts.values():
            host.is_disturbed = host.is_disturbed or host is not spared

    async def leader(self) -> str | None:
        """Return None: the leader of an arbitrary program is unknown."""
        return None

    async def set_network(self, rules: Ruleset) -> None:
        if rules.links:
            self.note_fault()
        self.network.set_rules(rules)

    async def kill(self, node: str) -> None:
        self.hosts[node].kill()

    async def start(self, node: str) -> None:
        self.hosts[node].start()

    async def pause(self, node: str) -> None:
        self.hosts[node].pause()

    async def resume(self, node: str) -> None:
        self.hosts[node].resume()

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        if rule != ClockRule():
            self.note_fault()
        self.hosts[node].clock.set_rule(rule)
        self.clocks_agree = self.clocks_agree and self.hosts[node].clock.rate == 1.0

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        if rule != HEALTHY_DISK:
            self.note_fault()
        self.hosts[node].files.set_rule(rule)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        change = self.hosts[node].files.damage(damage)
        self.hosts[node].is_damaged = True
        return change

    async def set_slowness(self, node: str, factor: float) -> None:
        self.hosts[node].set_slowness(factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        self.hosts[node].crash_point = point

    def reset_connections(self, a: str, b: str) -> None:
        """Break all connections between two hosts; both ends see it at once."""
        self.note_fault()
        for endpoint in self._endpoints_between(a, b):
            endpoint.reset(os_error(errno.ECONNRESET))

    def half_open(self, a: str, b: str) -> None:
        """Break all connections between `a` and `b` at `b`'s end only; `a` notices when it next sends."""
        self.note_fault()
        for endpoint in self._endpoints_between(a, b):
            if endpoint.host == b:
                endpoint.reset(os_error(errno.ECONNRESET))

    def _endpoints_between(self, a: str, b: str) -> Iterator[Endpoint]:
        """Yield the endpoints on both sides of all connections between two hosts' programs."""
        for local_host, remote_host in ((a, b), (b, a)):
            if (process := self.hosts[local_host].process) is not None:
                yield from [endpoint for endpoint in process.endpoints if endpoint.peer.host == remote_host]

    # -- processes --------------------------------------------------------------------------------------------

    def call_for(
        self, process: BaseProcess, delay_us: int, callback: Callable[[], object]
    ) -> asyncio.TimerHandle:
        when_s = (self.loop.now_us + delay_us) / US_PER_S
        handle = asyncio.TimerHandle(when_s, callback, (), self.loop, process.context())
        self.loop.post(delay_us, self.loop.dispatch, handle)
        return handle

    def read_clock(self) -> SimClock:
        """Return the current host's clock; raise `NotSimulated` if programs poll clocks while no time passes."""
        if self.loop.now_us != self._clock_read_at_us:
            self._clock_read_at_us, self._clock_reads = self.loop.now_us, 0
        self._clock_reads += 1
        host = self.current().host
        if self._clock_reads > CLOCK_READS_MAX:
            raise NotSimulated(
                f"{host.name} read its clock {CLOCK_READS_MAX} times in one instant, and no time passes in the "
                "simulator while a program computes; use await asyncio.sleep to wait"
            )
        return host.clock

    def on_unsupported(self, error: NotSimulated) -> None:
        if len(self.unsupported) < UNCAUGHT_MAX:
            self.unsupported[self.current().host.name, str(error)] = None

    def switch_to(self, process: SimProcess) -> None:
        if self.switch is None or self.switch.current_modules is process.modules:
            return
        self.switch.to(process.modules)
        if self._environment is not None:
            self._environment.leave()
        if process.environment is None:
            process.environment = Environment(self._outside.environment)
        self._environment = process.environment
        self._environment.enter()

    @contextlib.contextmanager
    def isolated(self, scenario: Any = None, shared: Iterable[Any] = ()) -> Iterator[None]:
        """Give each process, the test's too, its own modules and global state for the length of the block.

        Args:
            scenario: a function from which all programs of the run can be reached.
            shared: objects that all processes share, wherever they are kept.
        """
        self.switch = Switch(self._outside.modules)
        self.memory = Memory(
            self.switch,
            scenario,
            lambda: simulated() is self.threads,  # whether the calling thread belongs to this world
            install.patched,  # lists the simulator's current patches
            shared,
        )
        self._outside.environment = self._environment = Environment.outside(self.memory)
        argv, sys.argv = sys.argv, [*sys.argv]
        try:
            yield
        finally:
            self.switch_to(self._outside)
            sys.argv = argv
            self.memory.close()

    def log(self, message: str, host: str | None = None) -> None:
        """Record an error that asyncio would log, by default for the current host."""
        name = host or self.current().host.name
        if len(self.uncaught) < UNCAUGHT_MAX:
            self.uncaught.append((name, message))
        self.emit(name, message)

    def record_crash(self, host: Host, error: BaseException, *, is_fatal: bool) -> None:
        if self._is_running and host is not self._test and len(self.crashes) < UNCAUGHT_MAX:
            faults, incarnation = host.faults(), replace(host.incarnation)  # `replace` makes a copy
            self.crashes.append(Crash(host.name, error, self.loop.now_us, is_fatal, faults, incarnation))
            if is_fatal:
                self.note_fault(spared=host)

    def emit(self, source: str, message: str) -> None:
        if self.observer is not None:
            self.observer(source, message)


@contextlib.contextmanager
def silenced() -> Iterator[None]:
    """Hide all output, such as that of dead programs, whose `finally` blocks run when Python frees them."""
    level, hook = logging.root.manager.disable, sys.unraisablehook
    logging.disable(logging.CRITICAL)
    sys.unraisablehook = lambda _: None
    try:
        with (
            contextlib.redirect_stdout(io.StringIO()),
            contextlib.redirect_stderr(io.StringIO()),
            warnings.catch_warnings(),
        ):
            warnings.simplefilter("ignore")
            yield
    finally:
        sys.unraisablehook = hook
        logging.disable(level)
