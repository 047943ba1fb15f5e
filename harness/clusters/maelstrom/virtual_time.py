"""Runs nodes on the simulator's clock, each under the tracer of `nemesis.linux.tracer`.

A node runs only during a step, which ends when all its threads are blocked. The tracer then reports the node's next
timeout, and the simulator runs the next step at that time or when a message arrives. So a pause is the absence of
steps, and a clock fault is a change of the time that a step passes on.

A node that connects a socket talks to something on real time. From then on the run is no faster than real time, and
the node gets a step every `EXTERNAL_STEP_US`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters.maelstrom.node import NodeProcess, why_not_started
from splitbrain.harness.clusters.maelstrom.pace import INIT_S, Machine, Pace
from splitbrain.harness.clusters.real.remembered import cache_directory
from splitbrain.harness.config.seeds import Streams, below, pick
from splitbrain.harness.errors import ConfigError, NodeCrash, SetupError
from splitbrain.harness.sim.kernel.loop import NEVER_US, US_PER_S, SimLoop
from splitbrain.nemesis.linux import tracer
from splitbrain.nemesis.linux.shim import ShimError

UPTIME_US = (
    1_000 * US_PER_S
)  # of a machine at the start of a run: programs take a monotonic time near 0 for "never"
#: Nodes that seed their random numbers from the wall clock must not all get the same.
WALL_OFFSET_NS_MAX = 500_000
#: The most that timers fire late; each process draws one. Exact timers would hide races between them.
TIMER_LATENCIES_NS = (50_000, 1_000_000, 1_000_000, 10_000_000)
EXTERNAL_STEP_US = 1_000
#: A node that wrote this much in one step may be blocked on its full pipe.
FULL_PIPE_BYTES = 16_384
WAIT_MS = 50
PROBE_TIMEOUT_S = 60
_REQUEST, _REPLY = struct.Struct("=qq"), struct.Struct("=qqqq")  # of virtual_time.h


@functools.cache
def find_tracer() -> Path | str:
    """Return the tracer, which is compiled on first use, or the reason why it cannot run on this machine."""
    try:
        program = tracer.build_virtual_time(cache_directory())
        ours, theirs = socket.socketpair()
        with ours, theirs:
            ours.sendall(_REQUEST.pack(UPTIME_US * 1000, 0))
            probe = subprocess.run(  # noqa: S603 - our own program
                [program, str(theirs.fileno()), "0", "0", sys.executable, "--version"],
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=PROBE_TIMEOUT_S,
                check=False,
            )
    except (ShimError, OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if probe.returncode != 0 or not probe.stdout:
        return (
            probe.stderr.decode(errors="replace").strip() or f"the tracer ended with code {probe.returncode}"
        )
    return program


class _Tracee:
    """The simulator's side of one traced process."""

    def __init__(
        self, control: socket.socket, command: Sequence[str], wall_offset_ns: int, now_us: int
    ) -> None:
        self.control = control
        self.command = command
        self.wall_offset_ns = wall_offset_ns
        self.started_us = now_us
        self.deadline_us: int | None = None  # on its monotonic clock
        self.is_external = False
        self.preemptions = 0
        self.stepped_input = -1  # how many bytes it had been sent at its last step
        self.replies = select.poll()
        self.replies.register(control, select.POLLIN)


class VirtualTimePace(Pace):
    """The `Pace` for traced processes; `program` is the tracer."""

    def __init__(
        self, loop: SimLoop, heard: Callable[[Machine, bytes], None], program: Path, streams: Streams
    ) -> None:
        super().__init__(loop, heard)
        self._program = program
        self._streams = streams
        self._starts: dict[str, int] = {}
        self._tracees: dict[str, _Tracee] = {}
        self._external: dict[str, None] = {}  # nodes that have ever connected a socket
        self._preemptions = 0
        self._cpu = _current_cpu()

    def start(self, machine: Machine, command: Sequence[str], log: Path) -> NodeProcess:
        """Start the tracer, which starts the program in its first step."""
        number = self._starts[machine.name] = self._starts.get(machine.name, 0) + 1
        rng = self._streams.stream(f"maelstrom/process/{machine.name}/{number}")
        ours, theirs = socket.socketpair()
        with theirs:
            settings = (theirs.fileno(), below(rng, 1 << 53), pick(rng, TIMER_LATENCIES_NS))
            try:
                process = NodeProcess(
                    machine.name, command, log, (str(self._program), *map(str, settings)), theirs.fileno()
                )
            except BaseException:
                ours.close()
                raise
        # One thread runs at a time, and handing over between CPUs costs several times as much as on one.
        with contextlib.suppress(OSError):
            os.sched_setaffinity(process.pid, [self._cpu])
        self._tracees[machine.name] = _Tracee(
            ours, command, below(rng, WALL_OFFSET_NS_MAX), self._loop.now_us
        )
        return process

    async def await_output(self, starting: Sequence[Machine]) -> Machine | None:
        """Run the nodes that can; if none can, sleep until the first of their timeouts."""
        now_us = self._loop.now_us
        runnable = [one for one in starting if not one.paused]
        due = [
            one
            for one in runnable
            if self._tracees[one.name].stepped_input != one.process.input_bytes or self._due_us(one) <= now_us
        ]
        if not due:
            first = min(starting, key=lambda one: self._tracees[one.name].started_us)
            left_us = self._tracees[first.name].started_us + int(INIT_S * US_PER_S) - now_us
            if left_us <= 0:
                return first
            wait_us = min(left_us, *(self._due_us(one) - now_us for one in runnable), US_PER_S)
            if any(self._tracees[one.name].is_external for one in starting):
                wait_us = min(wait_us, EXTERNAL_STEP_US)
                time.sleep(wait_us / US_PER_S)  # noqa: ASYNC251 - real time must pass too
            await asyncio.sleep(wait_us / US_PER_S)
            due = [one for one in starting if one.life is not None and not one.paused]
        for machine in due:
            try:
                self._step(machine)
            except NodeCrash as crash:
                raise SetupError(str(crash)) from None
        return None

    def facts(self) -> dict[str, Any]:
        """Return what the seed did not control."""
        return {
            "clock": "virtual",
            "timers_lost_s": 0.0,
            "connected_nodes": list(self._external),
            "preemptions": self._preemptions,
        }

    def remove(self, machine: Machine) -> None:
        """Also close its tracer's socket, on which the tracer kills the program and exits."""
        super().remove(machine)
        if (tracee := self._tracees.pop(machine.name, None)) is not None:
            tracee.control.close()
            machine.process.await_exit()

    def _run_until_idle(self, machines: Sequence[Machine]) -> dict[str, list[bytes]]:
        output = {}
        for machine in machines:
            if machine.inbox:
                machine.process.write(b"".join(machine.inbox))
                machine.inbox.clear()
            self._step(machine)
            output[machine.name] = machine.process.lines()
        return output

    def _step(self, machine: Machine) -> None:
        """Run a node at the present time until it is idle. Its pipes are served only while it stands still."""
        process, tracee, clock = machine.process, self._tracees[machine.name], machine.clock
        monotonic_ns = (UPTIME_US + clock.mono_us()) * 1000
        request = _REQUEST.pack(monotonic_ns, clock.unix_ns() + tracee.wall_offset_ns - monotonic_ns)
        since_s = time.monotonic()
        while True:
            sent = process.input_bytes
            deadline_ns, exec_errno, connections, preemptions = self._exchange(machine, request, since_s)
            if exec_errno:
                error = OSError(exec_errno, os.strerror(exec_errno))
                raise ConfigError(why_not_started(machine.name, tracee.command, error))
            process.flush()
            if process.read_output() < FULL_PIPE_BYTES and process.input_bytes == sent:
                break
            self._check_wait([machine], since_s)
        tracee.stepped_input = sent
        tracee.deadline_us = -(-deadline_ns // 1000) - UPTIME_US if deadline_ns < NEVER_US else None
        self._preemptions += preemptions - tracee.preemptions
        tracee.preemptions = preemptions
        if connections:
            tracee.is_external = True
            self._external[machine.name] = None

    def _exchange(self, machine: Machine, request: bytes, since_s: float) -> tuple[int, ...]:
        tracee = self._tracees[machine.name]
        try:
            tracee.control.sendall(request)
            while not tracee.replies.poll(WAIT_MS):
                self._check_wait([machine], since_s)
            reply = tracee.control.recv(_REPLY.size)
        except ConnectionError:
            reply = b""
        if not reply:
            raise machine.crash()
        return _REPLY.unpack(reply)

    def _due_us(self, machine: Machine) -> int:
        deadline_us = self._tracees[machine.name].deadline_us
        return NEVER_US if deadline_us is None else machine.clock.true_us(deadline_us)

    def _advance(self, at_us: int) -> bool:
        now_us = self._loop.now_us
        due = {one: self._due_us(one) for one in self._members.values() if not one.paused}
        if external := [one for one in due if self._tracees[one.name].is_external]:
            step_us = (now_us // EXTERNAL_STEP_US + 1) * EXTERNAL_STEP_US
            due |= {one: min(due[one], step_us) for one in external}
            time.sleep(max(0, min(at_us, *due.values()) - now_us) / US_PER_S)
        first_us = min(due.values(), default=NEVER_US)
        if first_us > at_us:
            return True
        self._loop.now_us = max(now_us, first_us)
        for machine, due_us in due.items():
            if due_us <= self._loop.now_us:
                self._wake(machine)
        return False


def _current_cpu() -> int:
    return int(Path("/proc/thread-self/stat").read_bytes().rpartition(b")")[2].split()[36])
