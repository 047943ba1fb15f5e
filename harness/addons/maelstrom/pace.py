"""Delivers input to Maelstrom nodes, and holds back the simulator's next event until they have handled it.

The nodes are real processes, but time is simulated. A *pace* keeps the two in step. The simulator asks for its next
event through `pop`. Before time moves, every node that has input runs until it is *idle* (all its threads are blocked),
and its output counts as sent at the current instant. Subclasses decide how a node is run and how its own timers fire:
`virtual_time` sets the node's clock, and `real_time` follows this machine's clock.
"""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from heapq import heappop
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.maelstrom.node import NodeProcess
from splitbrain.harness.errors import CutShort, Interrupted, NodeCrash
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import SimLoop

BUSY_S_MAX = 20.0  # the longest that a node may compute without becoming idle
INIT_S = 10.0  # the timeout of "init"


class Machine:
    """The state of a node that outlives its individual processes.

    Attributes:
        live_process: the current process; None while the node is down.
        inbox: the lines that have not been written to the process yet.
        paused: whether a fault has paused it.
        clock: the clock that its process reads on virtual time.
        incarnation: the number of processes started so far.
    """

    def __init__(self, name: str, clock: SimClock) -> None:
        self.name = name
        self.clock = clock
        self.live_process: NodeProcess | None = None
        self.inbox: deque[bytes] = deque()
        self.paused = False
        self.incarnation = 0

    def crash(self) -> NodeCrash:
        """Return the error that ends the run, because the process has exited by itself."""
        return NodeCrash(self.process.exit_message(), self.name, self.incarnation)

    @property
    def process(self) -> NodeProcess:
        """The process of a machine that is known to have one."""
        assert self.live_process is not None, "it was started"
        return self.live_process


class Pace(ABC):
    """The scheduler of the nodes between the simulator's events; `on_line` receives each line that a node writes."""

    def __init__(self, loop: SimLoop, on_line: Callable[[Machine, bytes], None]) -> None:
        self._loop = loop
        self._on_line = on_line
        self._order: dict[str, int] = {}  # a fixed rank for each node, which orders the nodes' output
        self._members: dict[str, Machine] = {}  # the live nodes that have answered "init"
        self._busy: dict[str, Machine] = {}  # the nodes that must run before time moves
        self.is_interrupted = False
        loop.pop = self.pop  # the simulator now takes its events through us

    @abstractmethod
    def start(self, machine: Machine, command: Sequence[str], log: Path) -> NodeProcess:
        """Start a process for the machine."""

    @abstractmethod
    async def await_output(self, starting: Sequence[Machine]) -> Machine | None:
        """Let the nodes that have yet to answer ``init`` run briefly; return one that has exceeded `INIT_S`, if any."""

    @abstractmethod
    def facts(self) -> dict[str, Any]:
        """Return how the nodes' clocks behaved, for the results of the run."""

    @abstractmethod
    def _run_until_idle(self, machines: Sequence[Machine]) -> dict[str, list[bytes]]:
        """Send nodes all or part of their inboxes, and return the lines that each one wrote until it was idle."""

    @abstractmethod
    def _advance(self, at_us: int) -> bool:
        """Let time pass until `at_us` and return True; or return False earlier, if a node must run first."""

    def add(self, machine: Machine) -> None:
        """Let a node take part that has answered ``init``."""
        self._order.setdefault(machine.name, len(self._order))
        self._members[machine.name] = machine
        self._wake(machine)

    def remove(self, machine: Machine) -> None:
        """Forget a node whose process is about to end."""
        self._members.pop(machine.name, None)
        self._busy.pop(machine.name, None)

    def pause(self, machine: Machine) -> None:
        """Stop a node, once it is idle."""
        self.settle()
        machine.paused = True

    def resume(self, machine: Machine) -> None:
        """Let a paused node handle what arrived meanwhile."""
        machine.paused = False
        self._wake(machine)

    def deliver(self, machine: Machine, line: bytes) -> None:
        """Send a node a line before time moves, after those that it was sent before."""
        if machine.live_process is not None:
            machine.inbox.append(line)
            self._wake(machine)

    def _wake(self, machine: Machine) -> None:
        if machine.name in self._members and not machine.paused:
            self._busy[machine.name] = machine

    def pop(self, heap: list[Any]) -> Any:
        """Return the next event of the simulator, when its time has come."""
        while True:
            at_us = heap[0][0]  # the time of the earliest event
            if at_us > self._loop.now_us:
                if self._busy:
                    self.settle()
                    self._loop.post(0, _nothing)  # a client that got its reply continues before time does
                    continue
                if not self._advance(at_us):
                    continue
            return heappop(heap)

    def settle(self) -> None:
        """Run all nodes that have something to do, and pass on what they wrote, node by node."""
        while self._busy:
            machines = sorted(self._busy.values(), key=lambda machine: self._order[machine.name])
            self._busy.clear()
            output = self._run_until_idle(machines)
            for machine in machines:
                machine.process.trim_log()
                for line in output[machine.name]:
                    self._on_line(machine, line)
                if machine.inbox:
                    self._wake(machine)

    def _check_wait(self, machines: Sequence[Machine], since_s: float) -> None:
        """End a wait for nodes that are not idle if the user interrupts it, or if it has lasted too long."""
        if self.is_interrupted:
            raise Interrupted("interrupted")
        for machine in machines:
            machine.process.trim_log()
        if time.monotonic() - since_s > BUSY_S_MAX:
            raise CutShort(
                f"{', '.join(machine.name for machine in machines)} computed for {BUSY_S_MAX:g} s without waiting for "
                "input: is it in a busy loop? An idle node must block or sleep"
            )


def _nothing() -> None:
    """An event at which nothing happens."""
