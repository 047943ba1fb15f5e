"""A machine of a `World` (one simulated run), and the processes that run on it.

A host runs one program, an async function. Each start of the program creates a new `SimProcess`, called an incarnation,
which may start child processes. The test itself runs on a special host, which has no program and no simulated files.

A host is `held` while it is paused, slow, or blocked on its disk. The event loop then asks `Host.admit` before it runs
a callback of that host. Callbacks that cannot run yet are queued in the host's `inbox`, and later run in order. On a
host that is slowed by some factor, each callback takes `EVENT_US` * (factor - 1) of virtual time.

An exception that ends a program is a crash. It normally fails the test, but a fault to which the program was exposed
may *excuse* it. So a host records which kinds of fault have reached it.

A crash point is a named moment, such as "before-sync", at which the nemesis can arrange for the program to die. The
disk first completes its requests, so a sync can have happened although the process never learned of it.
"""

from __future__ import annotations

import asyncio
import contextvars
import errno
import functools
import itertools
import posixpath
import signal
import sys
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from splitbrain.harness.addons.asyncio.sim.fs.open_files import Files
from splitbrain.harness.addons.asyncio.sim.fs.tree import Tree
from splitbrain.harness.addons.asyncio.sim.isolation.environment import Environment
from splitbrain.harness.addons.asyncio.sim.isolation.modules import Modules, Switch
from splitbrain.harness.addons.asyncio.sim.net.protocols import NetHost
from splitbrain.harness.addons.asyncio.sim.net.transports import Endpoint
from splitbrain.harness.addons.asyncio.sim.patches.base import PatchedProcess, PatchedWorld
from splitbrain.harness.addons.asyncio.sim.process.subprocesses import Child
from splitbrain.harness.errors import InternalError
from splitbrain.harness.sim.disk import SimFiles
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.failures import Crashed, os_error
from splitbrain.harness.sim.kernel.incarnation import Incarnation
from splitbrain.harness.sim.kernel.loop import NEVER_US
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.pipe import drops, transit_us
from splitbrain.harness.sim.ports import (
    ANY,
    ANY6,
    Ports,
    is_broadcast,
    is_loopback,
    is_multicast,
    normalize_address,
)
from splitbrain.nemesis.node_exits import Exposure
from splitbrain.nemesis.target import CrashPoint

Program = Callable[[], Coroutine[Any, Any, Any]]
INBOX_MAX = 100_000  # queued callbacks of one host; more end the run
EPHEMERAL_PORT_MIN, EPHEMERAL_PORT_COUNT = 49_152, 16_384
EVENT_US = 100  # the cost of one callback at normal speed; charged only on a slow host
LOSSES_SHOWN_MAX = 4  # how many files with lost data the timeline names
CHILDREN_MAX = 1000  # of one host at once

SIGNAL_NAMES = {known.value: known.name for known in signal.Signals}  # most real-time signals have none
#: The signals whose default action does not end a process.
NON_FATAL_SIGNALS = tuple(
    number for number in signal.Signals if number.name in ("SIGCHLD", "SIGURG", "SIGWINCH", "SIGCONT")
)

current_process: contextvars.ContextVar[SimProcess] = contextvars.ContextVar("splitbrain_process")
#: The `ProgramLoop` that a callback belongs to; None for the world's own loop.
current_loop: contextvars.ContextVar[Any] = contextvars.ContextVar("splitbrain_loop", default=None)


class HostWorld(PatchedWorld, Protocol):
    """The part of `world.World` that hosts and the event loop use. `World` explains the attributes."""

    hosts: dict[str, Host]
    host_by_address: dict[str, Host]
    next_pid: Callable[[], int]
    switch: Switch | None
    checks: tuple[Callable[[], None], ...]
    clocks_agree: bool
    inline_executor: bool
    crash_model: str
    prepare_process: Callable[[], None]

    def current(self) -> SimProcess:
        """Return the running process."""

    def switch_to(self, process: SimProcess) -> None:
        """Swap in the modules and the global state of a process."""

    def log(self, message: str, host: str | None = None) -> None:
        """Record an error that asyncio would log."""

    def note_fault(self, spared: Host | None = None) -> None:
        """Record that every host except `spared` may notice a fault, as broken connections or as timeouts."""

    def record_crash(self, host: Host, error: BaseException, *, is_fatal: bool) -> None:
        """Record an exception that has ended a program, or one of its tasks, callbacks or threads."""


def run_callback(handle: asyncio.Handle) -> None:
    """Run a callback. If it calls `sys.exit` in a node's process, end that process; in the test, raise `SystemExit`."""
    program_loop = cpython.context_of(handle).get(current_loop)
    if program_loop is not None:
        program_loop.run_callback(handle)
        return
    try:
        cpython.run_handle(handle)
    except SystemExit as error:
        process = cpython.context_of(handle).get(current_process)
        if process is None or process.files is None:  # only the test's process has no simulated files
            raise
        process.host.exit(process, error)


class SimProcess(PatchedProcess):
    """One incarnation of a host's program, or a child process of it.

    It holds the state that the operating system and Python keep for a real process. The patched standard library reads
    and writes that state. The protocols from which `PatchedProcess` derives document the overridden methods.
    """

    def __init__(self, host: Host) -> None:
        self.host: Host = host
        self.alive = True
        self.pid: int = host.world.next_pid()
        self.child: Child | None = None  # for a child process, the `Popen` object that its parent holds
        self.pipes = []  # for a child process, its ends of the pipes to its parent
        self.standard_fds = {}  # the simulated descriptors that stand for 0, 1 and 2
        self.environment: Environment | None = None
        self.endpoints: dict[Endpoint, None] = {}  # its open connections, as an ordered set
        self.main: asyncio.Task[Any] | None = None  # the task that runs the program
        self.executor: Any = None  # the default executor of `run_in_executor`
        self.modules: Modules = {}  # its copies of the program's modules
        self.handlers: dict[int, Any] = {}  # by signal number, from `signal.signal`
        self.loop_handlers: dict[int, asyncio.Handle] = {}  # from `add_signal_handler`; these take precedence
        # Its open files and its working directory; None on the test's host, which uses the real disk.
        self.files = None if host.tree is None else Files(self, host.tree, host.world.next_fd)
        self.at_exit: list[Callable[[], object]] = []
        self.socket_timeout: float | None = None  # the default timeout of new sockets
        self.uuid_state: dict[str, Any] = {}
        self.rng = None
        self.was_signalled = False  # if the test has sent it a signal, no exit code counts as a crash
        self.exception_handler: Callable[..., Any] | None = None
        self.task_factory: Callable[..., Any] | None = None

    def enter(self) -> None:
        current_process.set(self)
        current_loop.set(None)

    def context(self) -> contextvars.Context:
        context = contextvars.copy_context()
        context.run(self.enter)
        return context

    def after_disk(self, callback: Callable[..., object], *args: Any) -> None:
        if self.host.disk_busy_until_us <= self.host.world.loop.now_us or not self.alive:
            callback(*args)
        else:
            self.host.defer(self, asyncio.Handle(callback, args, self.host.world.loop))

    def spawn(self, child: Child, cwd: str | None) -> SimProcess:
        # Only a node can start processes, and only in a world that gives each process its own modules (`switch`).
        if self.files is None or self.host.world.switch is None:
            raise NotSimulated(
                "the test cannot start processes; add a node whose program is that of the process"
            )
        if len(self.host.children) >= CHILDREN_MAX:
            raise os_error(errno.EAGAIN)
        process = SimProcess(self.host)
        assert process.files is not None, "it has the disk of its parent"
        process.child, process.files.cwd = child, self.files.cwd
        if cwd is not None:
            process.files.chdir(posixpath.join(self.files.cwd, cwd))
        self.host.children[process] = None
        return process

    def end(self, code: int) -> None:
        """End this child process with an exit code, and close its pipes, connections and listeners."""
        if self.child is None or self not in self.host.children:
            return
        del self.host.children[self]
        context = self.context()
        for pipe in self.pipes:
            context.run(pipe.end)
        for endpoint in list(self.endpoints):
            endpoint.abort()
        self.host.ports.remove_process(self)
        self.host.datagram_ports.remove_process(self)
        self.alive = False
        self.child.ended(code)

    def kill(self, pid: int, number: int) -> None:
        """Simulate a call of `os.kill` by this process. Signal number 0 only checks that the target exists."""
        target = self if pid == self.pid else self.host.process_of(pid)
        if target is None:
            raise os_error(errno.ESRCH)
        # A node that sends itself a fatal signal dies at once: the call must not return.
        if number and target is self and self.files is not None and self.is_fatal(number):
            self.host.deliver_signal(self, number)
            raise Crashed("it has ended itself")
        if number:
            target.send_signal(number)

    def send_signal(self, number: int) -> None:
        delay_us = 1
        self.host.world.call_for(self, delay_us, functools.partial(self.host.deliver_signal, self, number))

    def is_fatal(self, number: int) -> bool:
        """Whether that signal would end the process."""
        has_default = self.handlers.get(number, signal.SIG_DFL) == signal.SIG_DFL
        return number not in NON_FATAL_SIGNALS and has_default and number not in self.loop_handlers

    def prepare(self) -> None:
        self.host.world.prepare_process()

    def run_at_exit(self) -> None:
        while self.at_exit:
            try:
                self.at_exit.pop()()
            except Exception as error:  # noqa: BLE001 - like Python, log it and run the others
                self.host.world.log(f"Exception ignored in atexit callback: {error!r}")
        if self.files is not None:
            self.files.flush()


class Host(NetHost):
    """A simulated machine.

    Attributes:
        name, address: the host name and the IPv4 address by which other hosts reach it.
        storage: a dictionary that survives kills; each change is immediately durable.
        files: the disk, on which only synced data is guaranteed to survive a kill.
        tree: the directories and paths on that disk; None on the test's host.
        clock: the wall clock and the monotonic clock.
        process: the process that runs the program; None while the program is down.
        exits: a description of how each incarnation of the program ended.
        crash_point: the point at which the program will crash, once; None if no crash is armed.
        held: whether callbacks must pass `admit` before they run.
        on_end: a callback that receives a description of how each incarnation ended.
        incarnation: what has happened to the latest process; used to decide whether a fault excuses its crash.
        is_disturbed: whether a fault may have delayed or broken the host's connections.
        is_damaged: whether a fault has changed the host's files.
        waited: the number of times that a callback had to wait because the program was slow.
    """

    def __init__(self, world: HostWorld, name: str, address: str, program: Program | None) -> None:
        self.name = name
        self.address = address
        self.storage: dict[str, Any] = {}
        self.files = SimFiles(
            world.loop,
            world.streams.timed_stream(f"disk/{name}", world.loop),
            model=world.crash_model,
        )
        self.files.block_caller = self._wait_for_disk
        self.files.on_crash_point = self.reached
        self.clock = SimClock(world.loop)
        # The test's host has no program, and uses the real disk.
        self.tree = None if program is None else Tree(self.files, self.clock.unix_ns)
        self.exits: list[str] = []
        self.kills_us: list[int] = []
        self.crash_point: CrashPoint | None = None
        self.held = False
        self.on_end: Callable[[str], None] = self.exits.append
        self.waited = 0
        self.incarnation = Incarnation()
        self.is_disturbed = self.is_damaged = False
        self.crash_points_reached = 0
        self.ports = Ports()  # by number, or by the path of a Unix socket
        self.datagram_ports = Ports()
        self.process: SimProcess | None = None
        self.children: dict[SimProcess, None] = {}  # the program's child processes, as an ordered set
        self.inbox: deque[tuple[SimProcess, asyncio.Handle]] = deque()  # callbacks that wait while it is held
        self.paused = False
        self.rng = world.streams.stream(f"node/{name}")
        self.world = world
        self._program = program
        self._event_us = 0  # the extra time per callback of a slow host
        self._busy_until_us = 0  # no callback runs before this time; `NEVER_US` while the disk is stalled
        self.disk_busy_until_us = 0  # until this time the program is blocked in a call to its disk
        self._is_drain_scheduled = False
        self._free_ports = itertools.cycle(
            range(EPHEMERAL_PORT_MIN, EPHEMERAL_PORT_MIN + EPHEMERAL_PORT_COUNT)
        )
        world.network.attach(name, self._on_datagram)

    def free_port(self) -> int:
        for port in itertools.islice(self._free_ports, EPHEMERAL_PORT_COUNT):
            if port not in self.ports and port not in self.datagram_ports:
                return port
        raise OSError(errno.EADDRNOTAVAIL, f"Cannot assign requested address: no port of {self.name} is free")

    def find_host(self, name: str) -> Host | None:
        address = normalize_address(name)
        if address in ("", "localhost", ANY, ANY6) or is_loopback(address):
            return self
        return self.world.hosts.get(name) or self.world.host_by_address.get(address)

    @property
    def skew_us(self) -> int:
        """The offset of the wall clock, in addition to any offset caused by faults."""
        return self.clock.skew_us

    @skew_us.setter
    def skew_us(self, skew_us: int) -> None:
        self.clock.skew_us = skew_us

    @property
    def _disk_error_count(self) -> int:
        """The number of syncs and writes that faults have made fail, over all incarnations."""
        fault_counts = self.files.troubles  # how often each disk fault took effect
        return fault_counts["sync_error"] + fault_counts["write_error"]

    def faults(self) -> tuple[Exposure, ...]:
        """Return the kinds of faults to which the latest incarnation was exposed, and which may excuse its crash."""
        fault_counts = self.files.troubles  # how often each disk fault took effect
        was_exposed_to: dict[Exposure, bool] = {
            "network": self.is_disturbed,
            "disk-error": self._disk_error_count > self.incarnation.disk_errors_before,
            "damaged-data": self.is_damaged or fault_counts["lying_sync"] + fault_counts["misdirect"] > 0,
        }
        return tuple(fault for fault, was_exposed in was_exposed_to.items() if was_exposed)

    def start(self) -> None:
        """Start the program, unless it is already running."""
        if self.process is None and self._program is not None:
            self.incarnation = Incarnation(self.incarnation.number + 1, self._disk_error_count)
            self.process = SimProcess(self)
            self.world.emit(self.name, "starts")
            self.world.loop.call_soon(self._start_main_task, context=self.process.context())

    def _start_main_task(self) -> None:
        """Start the program's main task; runs in the context of the new process."""
        process = self.process
        assert process is not None, "started"
        assert self._program is not None, "only hosts with a program are started"
        # Without a copy, the process would share the decimal context of the code that started it.
        if decimal := sys.modules.get("decimal"):
            decimal.setcontext(decimal.getcontext().copy())
        try:
            process.main = asyncio.ensure_future(self._program())
        except NotSimulated:
            raise
        except Exception as error:  # noqa: BLE001 - as if the program had begun and raised
            self._crash(error)
        else:
            process.main.add_done_callback(self._on_main_done)

    def _on_main_done(self, task: asyncio.Task[Any]) -> None:
        """End the process, because its main task is done."""
        error = None if task.cancelled() else task.exception()
        if isinstance(error, NotSimulated):
            self.world.loop.fail(error)
        if self.process is not None:
            self.process.run_at_exit()
        if error is None:
            self._end("exited")
        else:
            self._crash(error)

    def _crash(self, error: BaseException) -> None:
        if self.process is not None:
            self.world.record_crash(self, error, is_fatal=True)
        self._end(f"raised {error!r}")

    def exit(self, process: SimProcess, error: object = None, *, code: object = None) -> None:
        """End a process as `sys.exit` does.

        There are two ways to call it:

            exit(process, system_exit)    The process raised this `SystemExit`. If it is the program's process and the
                                          code is not 0, that is recorded as a crash, unless the test sent a signal.
            exit(process, code=3)         End the process with this exit code, and record no crash.

        `process` is the program's process or one of its children.
        """
        if error is not None:
            code = error.code if isinstance(error, SystemExit) else error
        if process is self.process:
            if isinstance(error, SystemExit) and code not in (None, 0) and not process.was_signalled:
                self.world.record_crash(self, error, is_fatal=True)
            self._end("exited" if code in (None, 0) else f"exited with {code!r}")
        elif process.child is not None:
            process.context().run(process.child.exit, code)

    def kill(self) -> None:
        """Kill the program and cut the power; only `storage` and the durable part of `files` remain."""
        if self.process is not None:
            self.incarnation.killed_us = self.world.loop.now_us
            self.kills_us.append(self.world.loop.now_us)
        self.world.note_fault(spared=self)
        self._end("killed")

    def signal(self, number: int, process: SimProcess | None = None) -> None:
        """Send a signal to the program or to one of its child processes. An unhandled SIGTERM ends the process."""
        process = process or self.process
        if process is not None:
            self.world.note_fault()
            process.was_signalled = True
            process.send_signal(number)

    def deliver_signal(self, process: SimProcess, number: int) -> None:
        """Run the handler of a signal, or its default action."""
        if number == signal.SIGKILL:
            process.loop_handlers.clear()
            process.handlers.clear()
        handle = process.loop_handlers.get(number)
        handler = process.handlers.get(number, signal.SIG_DFL)
        if handle is not None:
            run_callback(handle)
        elif callable(handler):
            handler(number, None)
        elif process.is_fatal(number):
            if process is self.process:
                self._end(f"ended by {SIGNAL_NAMES.get(number, f'signal {number}')}")
            else:
                process.end(-number)  # `subprocess` reports death by a signal as a negative exit code

    def reached(self, point: CrashPoint) -> None:
        """Report that the program is at a crash point. If that one is armed, kill the program and raise `Crashed`."""
        if self.crash_point == point and self.process is not None:
            self.crash_point = None
            self.crash_points_reached += 1
            self.world.note_fault(spared=self)
            self._end(f"crashed {point}", self.files.end_us)  # cut the power once the disk is idle
            raise Crashed(point)

    def _end(self, how: str, at_us: int | None = None) -> None:
        """End the program and its children, reset their connections, and cut the disk's power.

        `how` describes the end for `on_end` and the timeline. The power is cut at `at_us`, by default now.
        """
        process, self.process, self.paused = self.process, None, False
        if process is None:
            return
        # The program may have raised while it waited for its disk. In virtual time it ends before it gets that far.
        if process.main is not None and process.main.done() and not process.main.cancelled():
            process.main.exception()
        self.on_end(how)
        self.world.emit(self.name, f"is {how}" if how == "killed" else how)
        self.inbox.clear()
        self._busy_until_us = self.disk_busy_until_us = 0
        # Slowness outlasts the process; a pause and a wait for the disk do not.
        self.held = self._event_us > 0
        self.ports.clear()
        self.datagram_ports.clear()
        for dying in (process, *self.children):
            dying.alive = False
            for endpoint in list(dying.endpoints):
                endpoint.on_process_death()
            dying.endpoints.clear()
        self.children.clear()
        if losses := self.files.crash(at_us):
            more = f" and {len(losses) - LOSSES_SHOWN_MAX} more" if len(losses) > LOSSES_SHOWN_MAX else ""
            self.world.emit(
                self.name, f"lost what was not synced: {', '.join(losses[:LOSSES_SHOWN_MAX])}{more}"
            )

    # -- processes --------------------------------------------------------------------------------------------

    def process_of(self, pid: int) -> SimProcess | None:
        """Return the running process with that id, if there is one."""
        running = (self.process, *self.children)
        return next((process for process in running if process is not None and process.pid == pid), None)

    # -- scheduling -------------------------------------------------------------------------------------------

    def pause(self) -> None:
        """Suspend the program, like SIGSTOP."""
        if self.process is not None:
            self.paused = self.held = True
            self.world.note_fault()

    def resume(self) -> None:
        """Resume the program, like SIGCONT. Its queued callbacks run in order."""
        if self.paused:
            self.paused = False
            self._drain_in(0)

    def set_slowness(self, factor: float) -> None:
        """Make each callback take `factor` times as long; 1 is normal speed."""
        self._event_us = round(EVENT_US * (factor - 1.0)) if factor > 1.0 else 0
        self.held = True  # even at normal speed: `_drain` clears it once the inbox is empty
        if factor > 1.0:
            self.world.note_fault()
        self._drain_in(0)

    def admit(self, process: SimProcess, handle: asyncio.Handle) -> bool:
        """Return whether a callback of a held host may run now; if not, queue it."""
        now_us = self.world.loop.now_us
        if not (self.paused or self.inbox or now_us < self._busy_until_us):
            self._busy_until_us = now_us + self._event_us
            return True
        self.inbox.append((process, handle))
        if len(self.inbox) > INBOX_MAX:  # dropping callbacks would silently lose bytes of a connection
            message = f"more than {INBOX_MAX} callbacks wait for {self.name}, which is paused or slow"
            self.world.loop.fail(InternalError(message))
        if not self.paused:
            self.waited += 1
            self._drain_in(self._busy_until_us - now_us)
        return False

    def defer(self, process: SimProcess, handle: asyncio.Handle) -> None:
        """Queue a callback until the host is no longer busy."""
        self.inbox.append((process, handle))
        self._drain_in(self._busy_until_us - self.world.loop.now_us)

    def _drain_in(self, wait_us: int) -> None:
        """Schedule `_drain`, unless it is scheduled already or the host is blocked on a stalled disk."""
        is_wait_finite = wait_us < NEVER_US // 2  # a stalled disk gives `NEVER_US` minus the current time
        if not self._is_drain_scheduled and is_wait_finite:
            self._is_drain_scheduled = True
            self.world.loop.post(wait_us, self._drain)

    def _drain(self) -> None:
        """Run queued callbacks at the speed of the host."""
        self._is_drain_scheduled = False
        loop = self.world.loop
        while not self.paused:
            if not self.inbox:
                self.held = self._event_us > 0 or self._busy_until_us > loop.now_us
                return
            if self._busy_until_us > loop.now_us:
                self._drain_in(self._busy_until_us - loop.now_us)
                return
            self._busy_until_us = loop.now_us + self._event_us
            process, handle = self.inbox.popleft()
            if process.alive:
                self.world.switch_to(process)
                if not handle.cancelled():
                    run_callback(handle)

    def _wait_for_disk(self) -> None:
        """Block the calling thread, or else the whole host, until the disk has completed its requests.

        `files.end_us` is the time of that completion, or None while a fault stalls the disk.
        """
        thread = self.world.threads.current()
        if thread is not None:
            while (end_us := self.files.end_us) is None or end_us > self.world.loop.now_us:
                if end_us is None:  # the disk is stalled
                    self.files.when_unstalled(functools.partial(self.world.threads.wake, thread))
                else:
                    self.world.threads.wake(thread, end_us - self.world.loop.now_us)
                thread.wait()
            return
        self.held = True
        end_us = self.files.end_us
        self._busy_until_us = self.disk_busy_until_us = NEVER_US if end_us is None else end_us
        if end_us is None:
            self.files.when_unstalled(self._on_disk_unstalled)

    def _on_disk_unstalled(self) -> None:
        """Replace the endless wait for a stalled disk by a wait until the disk has completed its requests."""
        self._wait_for_disk()
        self._drain_in(self._busy_until_us - self.world.loop.now_us)

    def _on_datagram(self, src: str, message: Any) -> None:
        """Deliver a datagram to its listeners, or answer with "port unreachable"."""
        source, (address, port), data = message
        if is_multicast(address) or is_broadcast(address):
            for endpoint in self.datagram_ports.find_all(port, address):
                endpoint.receive_multicast(address, source, data)
            return
        binding = self.datagram_ports.find(port, address, source)
        if binding is not None:
            binding.owner.receive(source, data, address)
        elif not drops(self.world, self.name, src):  # a partition may block the answer
            source_address, source_port = source
            sender = self.world.hosts[src].datagram_ports.find(source_port, source_address)
            if sender is not None:
                self.world.loop.post(transit_us(self.world, self.name, src), sender.owner.on_port_unreachable)
