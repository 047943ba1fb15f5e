"""A *host*: one simulated machine of a virtual cluster, which runs one program at a time.

The program and its children run under a *tracer*, a ptrace program that controls their clocks, threads and sockets.
They advance in *steps*: a step lets them run until all their threads are blocked. The host schedules a step on the
simulator's event loop whenever input arrives or a timeout is due. Each start of the program is an *incarnation*.

A thread may be *held* (suspended) during a sync, or at a *site*: a system call before which a fault can be injected.

Two kinds of system call cannot be simulated. An *unsupported* call ends the run at once. An *unavailable* call fails,
as on a kernel without it, and most programs carry on. It ends the run only if the program crashes soon afterwards.
"""

from __future__ import annotations

import functools
import os
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from signal import SIGTERM, Signals

from splitbrain.harness.addons.tracing import TracedProcess
from splitbrain.harness.addons.virtual.commands import Commands
from splitbrain.harness.addons.virtual.file_view import PRELOAD
from splitbrain.harness.addons.virtual.net import udp
from splitbrain.harness.addons.virtual.net.abi import UnsupportedCall
from splitbrain.harness.addons.virtual.net.internet import Interface
from splitbrain.harness.addons.virtual.net.sockets import SocketTable
from splitbrain.harness.addons.virtual.sites import HostSites
from splitbrain.harness.definition.config.credentials.masking import read_tail
from splitbrain.harness.errors import CutShort, RefusedCall
from splitbrain.harness.seeds import Streams, below, pick
from splitbrain.harness.sim.kernel.loop import NEVER_US
from splitbrain.harness.store.refused_calls import REMEDY, explanation, quoted_in
from splitbrain.nemesis.linux import tree
from splitbrain.nemesis.linux.tracer import backtrace
from splitbrain.nemesis.linux.tracer.control import RUNNING, Action, DiskHandler, Stack, call_name
from splitbrain.nemesis.node_exits import CrashStack, Exposure, excuse_of
from splitbrain.nemesis.sites import SiteListener

#: The mean duration of a sync; each incarnation draws one.
SYNC_LATENCIES_NS = (100_000, 500_000, 500_000, 3_000_000)
#: How late a program may be woken by input; a server draws one. All that arrives meanwhile needs only one step.
INPUT_LATENCIES_US = (0, 500, 1000, 1000)
#: If a program crashes within this time of an unavailable call, that call is suspected, and not a bug of the program.
SUSPECT_US = 3_000_000
BAD_ACCESS_SUSPECT_US = 10_000  # the same for a bad memory access, which would follow such a call at once
SUSPECT_RESPONSES = 10  # a program that answers clients so often after the call has carried on without it
UNAVAILABLE_MAX = 100  # the number of different unavailable calls that are remembered
#: As on a machine that stays up, each incarnation gets later process IDs than the one before.
PIDS, PID_GAP = range(300, 30_000), 1000
START_DELAY_US_MAX = 50_000
STEP_S_MAX = 120.0  # the real time that one step may take
EXIT_TIMEOUT_S = 30.0
TAIL_BYTES = 1024
STACKS_MAX = 200


@dataclass(slots=True)
class _Refusal:
    """When a host's programs made an unavailable call, and how many responses they had sent before the first time."""

    first_us: int
    last_us: int
    responses: int


class Host:
    """One simulated machine.

    Args:
        interface: its name, address and clock.
        streams: the run's seeded random number generators.
        file_times: the file in which all tracers of the cluster keep the simulated timestamps of files.
        commands: a real directory for `Commands`, and the path of that directory inside the host.

    Attributes:
        preload: the path, inside the host, of the tracer's `LD_PRELOAD` library.
        exit_code: that of the last program, if it exited by itself; negative for a signal.
        machine_options: the tracer's options for the CPU and the kernel that it shows.
        crash: if a process crashed shortly before that exit, its signal and stack.
        preemptions: how often a thread was interrupted at a point that the seed does not determine.
        work: the number of messages from the tracers of all incarnations.
        refused_calls: the unavailable calls of all incarnations, by name.
        root: the path at which the harness sees the host's file system, while a program runs.
        after_step: called after each step, to exchange data through the program's pipes.
        on_output: called after a step in which the program's log has grown.
        on_exit: called when the program has exited by itself.
        has_disk_error: whether a disk error was injected into this incarnation.
        exposures: returns the other faults that have reached this incarnation.
    """

    def __init__(
        self,
        interface: Interface,
        *,
        tracer: Path,
        streams: Streams,
        log: Path,
        file_times: Path,
        commands: tuple[Path, Path],
    ) -> None:
        internet = interface.internet
        self.interface, self.name, self.clock = interface, interface.name, interface.clock
        self.hostname, self.preload = self.name, PRELOAD
        self.commands = Commands(*commands, functools.partial(self.wake, 0))
        self._file_times = file_times
        self.is_paused = False
        self.exit_code: int | None = None
        self.preemptions = 0
        self.work = 0
        self.crash: CrashStack | None = None
        self.machine_options: list[str] = []
        self._program = ""
        self._crashed_us = 0
        self.after_step: Callable[[], None] = lambda: None
        self.on_output: Callable[[], object] = lambda: None
        self.on_exit: Callable[[], None] = lambda: None
        self.has_disk_error = False
        self.exposures: Callable[[], Iterable[Exposure]] = tuple
        self._loop, self._tracer, self._streams, self._log = internet.loop, tracer, streams, log
        self._sockets = SocketTable(interface, self._on_input, self._note_unavailable)
        self._running: tuple[TracedProcess, subprocess.Popen[bytes]] | None = None
        self._incarnation = self._pid_index = self._log_bytes = self._input_latency_us = 0
        self.on_disk_call: DiskHandler | None = None
        self._threads_to_release: list[int] = []  # the held threads that are to continue, one in each step
        self._sites: HostSites | None = None
        self._pending_signal = 0  # to send in the next step; 0 for none
        self.refused_calls: dict[str, _Refusal] = {}
        self._due_us = NEVER_US  # the time of the next step
        self._scheduled_us: set[int] = set()  # the times for which `_on_due` is already scheduled
        # The real time since which the current step has been awaited.
        self._waiting_since_s: float | None = None
        internet.network.attach(self.name, functools.partial(udp.deliver, self.interface))

    def start(
        self,
        argv: Sequence[str],
        variables: Mapping[str, str],
        options: Sequence[str],
        *,
        has_pipes: bool = False,
        on_site: SiteListener | None = None,
    ) -> subprocess.Popen[bytes]:
        """Start a program. With an empty `argv` the host is a container, which runs `commands` until `exit` or `kill`.

        Args:
            argv: its command line.
            variables: its environment.
            options: further command-line options for the tracer.
            has_pipes: whether standard input and output are pipes to the harness.
            on_site: called at each site, and decides whether the thread is held there.
        """
        if self._incarnation == 1 and self.exit_code is None:
            # The first incarnation survived its unavailable calls until it was killed, so never suspect those:
            # date them so far back that they are too old for any crash.
            for refusal in self.refused_calls.values():
                refusal.first_us = -SUSPECT_US
        self._incarnation += 1
        self.has_disk_error, self._program = False, argv[0] if argv else ""
        rng = self._streams.stream(f"virtual/process/{self.name}/{self._incarnation}")
        tracee = TracedProcess(self._tracer, self.clock, rng, self._streams, self._sockets)
        # The first incarnation's process IDs begin anywhere in `PIDS`. Each later one's begin one to two gaps further.
        self._pid_index += PID_GAP + below(rng, PID_GAP if self._incarnation > 1 else len(PIDS))
        last_pid = PIDS[self._pid_index % len(PIDS)]
        self._input_latency_us = max(INPUT_LATENCIES_US) if has_pipes else pick(rng, INPUT_LATENCIES_US)
        host_options = [] if argv else ["--container"]
        host_options += [
            "--host",
            self.hostname,
            self.interface.address,
            str(pick(rng, SYNC_LATENCIES_NS)),
            str(last_pid),
        ]
        host_options += self.machine_options
        host_options += ["--file-times", str(self._file_times), "--commands", str(self.commands.seen_as)]
        with (
            tracee.starting(
                [*host_options, *options, *(["--sites"] if on_site else [])],
                log=self._log,
                preload=self.preload,
            ) as (wrapper, descriptor),
            self._log.open("ab") as log,
        ):
            process = subprocess.Popen(  # noqa: S603 - the system's own command line, without a shell
                [*wrapper, *argv],
                stdin=subprocess.PIPE if has_pipes else subprocess.DEVNULL,
                stdout=subprocess.PIPE if has_pipes else log,
                stderr=log, env=variables, pass_fds=[descriptor], bufsize=0, start_new_session=True,
            )  # fmt: skip
        self.root, tracee.control.on_disk_call = Path(f"/proc/{process.pid}/root"), self.on_disk_call
        self.crash = None
        tracee.control.on_stack = self._note_crash
        if on_site is not None:
            self._sites = tracee.control.sites = HostSites(
                self.name, on_site, self._sockets, self.root, self.release
            )
        self._running, self.exit_code, self._due_us = (tracee, process), None, NEVER_US
        self.wake(below(rng, START_DELAY_US_MAX))
        return process

    def terminate(self) -> None:
        """Kill the program and wait for its end, without any effect on the simulation."""
        if self._running is None:
            return
        (tracee, process), self._running = self._running, None
        self.preemptions += tracee.preemptions
        tracee.control.close()
        try:
            process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise CutShort(f"the tracer of {self.name} did not exit within {EXIT_TIMEOUT_S:g} s") from None
        finally:
            for pipe in filter(None, (process.stdin, process.stdout)):
                pipe.close()

    def kill(self) -> None:
        """Kill the program; its peers see its connections end."""
        self.terminate()
        self.is_paused, self._pending_signal = False, 0
        self._sockets.close_all()
        self._threads_to_release.clear()
        self.commands.abandon()
        if self._sites is not None:
            self._sites.holds.clear()

    @property
    def is_running(self) -> bool:
        """Whether a program has been started and has not ended; it may be paused."""
        return self._running is not None

    @property
    def is_at_site(self) -> bool:
        """Whether a thread is held at a site."""
        return self._sites is not None and bool(self._sites.holds)

    def held_stacks(self) -> dict[int, str]:
        """Describe each thread that is held at a site."""
        return self._sites.describe_holds() if self._sites is not None else {}

    def stacks(self) -> list[tuple[str, ...]]:
        """Return the functions on the stack of each thread, without any effect on the program."""
        if self._running is None:
            return []
        control, stacks = self._running[0].control, list[Stack]()
        self._waiting_since_s = None
        control.on_stack = lambda stack, _signal: stacks.append(stack)
        control.step(0, 0, self._check_wait, action=Action.REPORT_STACKS)
        control.on_stack = self._note_crash
        return [tuple(backtrace.functions(stack, self.root)) for stack in stacks[:STACKS_MAX]]

    def _note_crash(self, stack: Stack, signal: int) -> None:
        if self.crash is not None and self._loop.now_us - self._crashed_us < SUSPECT_US:
            return  # a parent may pass on its child's signal
        stack = stack._replace(instruction=stack.instruction + 1)  # it is no return address
        function = next(iter(backtrace.callers(stack, self.root)), "")
        self.crash = CrashStack(Signals(signal).name, tuple(backtrace.functions(stack, self.root)), function)
        self._crashed_us = self._loop.now_us

    def detach(self) -> list[int]:
        """Stop the processes for good, so that a debugger can attach; return their IDs on this machine."""
        assert self._running is not None, "it has a program"
        (tracee, process), self.is_paused, self._waiting_since_s = self._running, True, None
        tracee.control.step(0, 0, self._check_wait, action=Action.DETACH)
        return list(tree.members(process.pid)[2:])  # the first two processes belong to the tracer

    def release(self, tid: int) -> None:
        """Let a held thread continue."""
        self._threads_to_release.append(tid)
        self.wake(0)

    def resume(self) -> None:
        """End a pause."""
        self.is_paused = False
        self.wake(0)

    def send_signal(self, number: int) -> None:
        """Send a signal to all processes, at the start of their next step."""
        self._pending_signal = number
        self.wake(0)

    def wake(self, delay_us: int) -> None:
        """Schedule a step after this delay, unless an earlier one is scheduled."""
        due_us = self._loop.now_us + delay_us
        if due_us < self._due_us:
            self._due_us = due_us
            if due_us not in self._scheduled_us:
                self._scheduled_us.add(due_us)
                self._loop.post(delay_us, self._on_due)

    def _on_input(self) -> None:
        self.wake(self._input_latency_us)

    def _on_due(self) -> None:
        self._scheduled_us.discard(self._loop.now_us)
        if self._due_us > self._loop.now_us:  # an obsolete timer: an earlier step has replaced this one
            return
        self._due_us = NEVER_US
        if self._running is not None and not self.is_paused:
            try:
                self._step(self._running[0])
            except UnsupportedCall as call:
                raise RefusedCall(explanation([str(call)], self.name)) from None

    def _step(self, tracee: TracedProcess) -> None:
        """Run the program until all its threads are blocked, handle the tracer's reply, and schedule the next step."""
        to_release, requests, self._waiting_since_s = self._threads_to_release, self.commands.requests, None
        # A step carries one request: for a numbered command, or else (as command 0) the signal for all processes.
        command, signal = requests.popleft() if requests else (0, self._pending_signal)
        self._pending_signal = self._pending_signal if command else 0  # cleared if this step sends it
        earlier_messages = tracee.control.messages
        # A step also releases one held thread; the thread ID 0 means none.
        reply = tracee.step(self._check_wait, signal, to_release.pop(0) if to_release else 0, command)
        self.work += tracee.control.messages - earlier_messages
        if reply is None:
            raise CutShort(f"the tracer of {self.name} failed: {self._last_line()}")
        if reply.unsupported[0]:  # a C string, which is empty if its first byte is 0
            raise UnsupportedCall(call_name(reply.unsupported))
        if reply.unavailable[0]:
            for name in call_name(reply.unavailable).splitlines():
                self._note_unavailable(name)
        if reply.log_bytes != self._log_bytes:
            self._log_bytes = reply.log_bytes
            self.on_output()
        self.after_step()
        if reply.exit_status != RUNNING:
            if reply.exec_errno:
                with self._log.open("a", encoding="utf-8") as log:
                    log.write(f"{self._program}: {os.strerror(reply.exec_errno)}\n")
            self._handle_exit(os.waitstatus_to_exitcode(reply.exit_status))
            return
        self.commands.after_step(reply.ended_command, reply.command_status)
        # Step again at once if more remains to be delivered, and otherwise at the program's next timeout.
        self.wake(
            1
            if to_release or requests or self._pending_signal
            else max(1, tracee.due_us() - self._loop.now_us)
        )

    def exit(self, code: int) -> None:
        """Make a container exit with this code, as if its program had done so."""
        running = self._running
        # The exit happens in a later callback, and only if the container was not killed or restarted meanwhile.
        self._loop.post(0, lambda: self._handle_exit(code) if running and running is self._running else None)

    def _note_unavailable(self, name: str) -> None:
        now_us = self._loop.now_us
        if name in self.refused_calls:
            self.refused_calls[name].last_us = now_us
        elif len(self.refused_calls) < UNAVAILABLE_MAX:
            self.refused_calls[name] = _Refusal(now_us, now_us, self._sockets.responses)

    def _suspected_calls(self, code: int) -> list[str]:
        """Return the unavailable calls that may have caused an exit with this code."""
        is_bad_access = self.crash is not None and self.crash.signal != "SIGABRT"
        since_us = self._loop.now_us - (BAD_ACCESS_SUSPECT_US if is_bad_access else SUSPECT_US)
        recent = {name: call for name, call in self.refused_calls.items() if call.last_us > since_us}
        unsurvived = [
            name
            for name, call in recent.items()
            if call.first_us > since_us and self._sockets.responses - call.responses < SUSPECT_RESPONSES
        ]
        # A signal ends a program silently, so its last line may be a mere warning about a fallback.
        return quoted_in(self._last_line(), recent if code > 0 else unsurvived) or unsurvived

    def _handle_exit(self, code: int) -> None:
        self.kill()
        self.exit_code = code
        if not code or self._loop.now_us - self._crashed_us >= SUSPECT_US:
            self.crash = None
        suspects = self._suspected_calls(code)
        is_excused = self.has_disk_error or excuse_of("status", self.exposures())
        if suspects and self.exit_code not in (0, -SIGTERM) and not is_excused:
            raise RefusedCall(
                f"{self.name} exited ({self._last_line()}), perhaps because {explanation(suspects, 'it')}"
            )
        self.on_exit()

    def _check_wait(self) -> None:
        """Abort the wait for a step if the run was interrupted or the step takes too long. Called periodically."""
        self._loop.raise_if_halted()
        self._waiting_since_s = self._waiting_since_s or time.monotonic()
        if time.monotonic() - self._waiting_since_s > STEP_S_MAX:
            raise CutShort(f"{self.name} computed for {STEP_S_MAX:g} s without waiting, {REMEDY}")

    def _last_line(self) -> str:
        return "".join(read_tail(self._log, TAIL_BYTES)[-1:]) or "no output"
