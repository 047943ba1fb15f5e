"""Runs Maelstrom nodes on the simulator's clock.

Each node runs under the *tracer* (`harness.addons.tracing`), a ptrace program that controls its clock and threads. A
*step* lets the node run until all its threads are blocked. A node gets a step when it has input, and whenever one of
its timeouts is due.

A node that connects a socket is *external*: it talks to something that runs on real time. From then on the run is no
faster than real time, and the node gets a step every `EXTERNAL_STEP_US`.

Timers fire up to 10 ms late, as the seed chooses. On a busy machine, a run may not replay exactly in a container that
forbids `pidfd_getfd`.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.maelstrom.node import NodeProcess, why_not_started
from splitbrain.harness.addons.maelstrom.pace import INIT_S, Machine, Pace
from splitbrain.harness.addons.tracing import TracedProcess, current_cpu
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.errors import ConfigError, CutShort, NodeCrash, SetupError
from splitbrain.harness.seeds import HasRandom, Streams
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import NEVER_US, US_PER_S, SimLoop
from splitbrain.nemesis.linux.tracer.control import RUNNING, call_name

EXTERNAL_STEP_US = 1_000
#: A node that wrote this much in one step may be blocked on its full pipe.
FULL_PIPE_BYTES = 16_384


class _Tracee(TracedProcess):
    """A traced Maelstrom node."""

    def __init__(
        self,
        tracer_path: Path,
        clock: SimClock,
        rng: HasRandom,
        streams: Streams,
        command: Sequence[str],
        now_us: int,
    ) -> None:
        super().__init__(tracer_path, clock, rng, streams)
        self.command = command
        self.started_us = now_us
        self.is_external = False
        self.stepped_input = -1  # how many bytes it had been sent at its last step


class VirtualTimePace(Pace):
    """The `Pace` for traced processes; `tracer_path` is the tracer's executable."""

    def __init__(
        self, loop: SimLoop, on_line: Callable[[Machine, bytes], None], tracer_path: Path, streams: Streams
    ) -> None:
        super().__init__(loop, on_line)
        self._tracer_path = tracer_path
        self._streams = streams
        self._start_counts: dict[str, int] = {}
        self._tracees: dict[str, _Tracee] = {}
        self._external: dict[str, None] = {}  # an ordered set: the nodes that have ever connected a socket
        self._preemptions = 0  # the thread switches that the seed did not determine
        self._cpu = current_cpu()  # all nodes are pinned to this CPU

    def start(self, machine: Machine, command: Sequence[str], log: Path) -> NodeProcess:
        """Start the tracer, which starts the program in its first step."""
        number = self._start_counts[machine.name] = self._start_counts.get(machine.name, 0) + 1
        rng = self._streams.stream(f"maelstrom/process/{machine.name}/{number}")
        tracee = _Tracee(self._tracer_path, machine.clock, rng, self._streams, command, self._loop.now_us)
        with tracee.starting(log=log) as (wrapper, descriptor):
            process = NodeProcess(machine.name, command, log, wrapper, descriptor)
        with contextlib.suppress(OSError):
            os.sched_setaffinity(process.pid, [self._cpu])
        self._tracees[machine.name] = tracee
        return process

    async def await_output(self, starting: Sequence[Machine]) -> Machine | None:
        """Run the nodes that can; if none can, sleep until the first of their timeouts."""
        now_us = self._loop.now_us
        runnable = [node for node in starting if not node.paused]
        # A node is due for a step if it has been sent input since its last one, or if a timeout has ended.
        due = [
            node
            for node in runnable
            if self._tracees[node.name].stepped_input != node.process.input_bytes
            or self._due_us(node) <= now_us
        ]
        if not due:
            oldest = min(starting, key=lambda node: self._tracees[node.name].started_us)
            left_us = self._tracees[oldest.name].started_us + int(INIT_S * US_PER_S) - now_us
            if left_us <= 0:  # it has not answered "init" within `INIT_S`
                return oldest
            wait_us = min(left_us, *(self._due_us(node) - now_us for node in runnable), US_PER_S)
            if any(self._tracees[node.name].is_external for node in starting):
                wait_us = min(wait_us, EXTERNAL_STEP_US)
                time.sleep(wait_us / US_PER_S)  # noqa: ASYNC251 - real time must pass too
            await asyncio.sleep(wait_us / US_PER_S)
            due = [node for node in starting if node.live_process is not None and not node.paused]
        for machine in due:
            try:
                self._step(machine)
            except NodeCrash as crash:
                raise SetupError(shell.with_advice(str(crash))) from None
        return None

    def facts(self) -> dict[str, Any]:
        """Return the sources of nondeterminism: external nodes, and thread switches that the seed did not determine."""
        return {
            "clock": "virtual",
            "timers_lost_s": 0.0,
            "connected_nodes": list(self._external),
            "preemptions": self._preemptions,
        }

    def remove(self, machine: Machine) -> None:
        """Remove a node, and close the socket to its tracer, which then kills the program and exits."""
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
        """Run a node until it is idle. Its pipes are served only between steps, so this may take several steps."""
        process, tracee = machine.process, self._tracees[machine.name]
        check_wait = functools.partial(self._check_wait, [machine], time.monotonic())
        preemptions_before = tracee.preemptions
        while True:
            input_bytes_before = process.input_bytes
            reply = tracee.step(check_wait)  # the tracer's report; None if the tracer is gone
            if reply is not None and reply.exec_errno:
                error = OSError(reply.exec_errno, os.strerror(reply.exec_errno))
                raise ConfigError(why_not_started(machine.name, tracee.command, error))
            if reply is None or reply.exit_status != RUNNING:
                raise machine.crash()
            if name := call_name(reply.unsupported):
                raise CutShort(
                    f"{machine.name} called {name}, which virtual time cannot simulate; give --clock real"
                )
            # The node is idle unless it may be blocked on its output, or has just been sent more input.
            process.flush()
            if process.read_output() < FULL_PIPE_BYTES and process.input_bytes == input_bytes_before:
                break
            check_wait()
        tracee.stepped_input = input_bytes_before
        self._preemptions += tracee.preemptions - preemptions_before
        if reply.connections:
            tracee.is_external = True
            self._external[machine.name] = None

    def _due_us(self, machine: Machine) -> int:
        return self._tracees[machine.name].due_us()

    def _advance(self, at_us: int) -> bool:
        """Return True if no node's timeout ends by `at_us`; else jump to the first, wake its nodes and return False."""
        now_us = self._loop.now_us
        due = {node: self._due_us(node) for node in self._members.values() if not node.paused}
        if external := [node for node in due if self._tracees[node.name].is_external]:
            # External nodes are also due at each multiple of `EXTERNAL_STEP_US`, and real time must pass until then.
            step_us = (now_us // EXTERNAL_STEP_US + 1) * EXTERNAL_STEP_US
            due |= {node: min(due[node], step_us) for node in external}
            time.sleep(max(0, min(at_us, *due.values()) - now_us) / US_PER_S)
        first_us = min(due.values(), default=NEVER_US)
        if first_us > at_us:
            return True
        self._loop.now_us = max(now_us, first_us)
        for machine, due_us in due.items():
            if due_us <= self._loop.now_us:
                self._wake(machine)
        return False
