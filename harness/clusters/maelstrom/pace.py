"""When time may go on: nodes compute in real time, and the run waits for them.

Theory of operation
    The simulator asks for its next event through `pop`. Before time moves, every node that was sent something is waited
    for until it is idle, and what it wrote is sent on at the present moment. Nodes that were sent messages at the same
    moment compute at the same time. Two messages for one node go one after the other, so that their answers have one
    order even where a node handles each message in a thread of its own; one that has a single thread gets them at once.

    While some node waits with a time-out, virtual time keeps step with real time: its *anchor* is the real time at
    which the run began, had it never been ahead or behind. Computing lets real time go ahead; up to `CREDIT_NS` of that
    is made up for by jumping, and what is more is lost: timers then run too fast by that much (`lost_ns`).
"""

from __future__ import annotations

import select
import time
from collections import deque
from collections.abc import Callable, Iterable
from heapq import heappop
from typing import Any

from splitbrain.harness.clusters.maelstrom.idle import State
from splitbrain.harness.clusters.maelstrom.node import NodeProcess
from splitbrain.harness.errors import CutShort, Interrupted, NodeCrash
from splitbrain.harness.sim.kernel.loop import SimLoop

CREDIT_NS = 1_000_000_000
BUSY_S_MAX = 20.0
SPINS = 8  # looks without a pause: most nodes answer within that, where they get a processor
NAPS, NAP_S = 20, 40e-6  # and then these: who has nothing to say wakes nobody
POLL_MS = 1


class Machine:
    """Where a node runs, one life after the other.

    Attributes:
        life: the process that runs; None while none does.
        inbox: lines that it is yet to be sent.
        paused: it was stopped by a fault.
        timed: it waits with a time-out.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.life: NodeProcess | None = None
        self.inbox: deque[bytes] = deque()
        self.paused = False
        self.timed = False


class Pace:
    """See the module."""

    def __init__(self, loop: SimLoop, heard: Callable[[Machine, bytes], None]) -> None:
        self._loop = loop
        self._heard = heard
        self._machines: list[Machine] = []
        self._order: dict[str, int] = {}
        self._busy: dict[str, Machine] = {}  # have something to read, or to be heard
        self._poll = select.poll()
        self._by_stdout: dict[int, Machine] = {}
        self._anchor_ns: int | None = None
        self.lost_ns = 0
        self.is_interrupted = False
        loop.pop = self.pop

    def add(self, machine: Machine) -> None:
        """A node whose process has just begun to take part."""
        if machine.name not in self._order:
            self._order[machine.name] = len(self._order)
            self._machines.append(machine)
        assert machine.life is not None, "it runs"
        self._poll.register(machine.life.stdout, select.POLLIN)
        self._by_stdout[machine.life.stdout] = machine
        self._busy[machine.name] = machine

    def remove(self, machine: Machine) -> None:
        """Its process is about to end."""
        assert machine.life is not None, "it runs"
        self._busy.pop(machine.name, None)
        if self._by_stdout.pop(machine.life.stdout, None) is not None:
            self._poll.unregister(machine.life.stdout)
        machine.timed = False

    def deliver(self, machine: Machine, line: bytes) -> None:
        """Send it a line before time goes on, after those that it was sent before."""
        if machine.life is None:
            return
        machine.inbox.append(line)
        if not machine.paused:
            self._busy[machine.name] = machine

    def go_on(self, machine: Machine) -> None:
        """It was resumed: what it was about to write, and what came meanwhile, has its turn."""
        if machine.life is not None:
            self._busy[machine.name] = machine

    def pop(self, heap: list[Any]) -> Any:
        """The next event of the simulator, when its time has come."""
        while True:
            at_us = heap[0][0]
            if at_us > self._loop.now_us:
                if self._busy:
                    self.settle()
                    self._loop.post(0, _nothing)  # who was answered goes on before time does
                    continue
                if not self._pass(at_us):
                    continue
            return heappop(heap)

    # -- waiting for nodes ------------------------------------------------------------------------------------

    def settle(self) -> None:
        """Hand over what is to be sent, wait until all nodes are idle, and hear what they wrote, node by node."""
        while self._busy:
            asked = sorted(self._busy.values(), key=lambda machine: self._order[machine.name])
            self._busy.clear()
            for machine in asked:
                if machine.inbox and machine.life is not None:
                    machine.life.write(self._next(machine, machine.life))
            said = self._wait(asked)
            for machine in asked:
                for line in said[machine.name]:
                    self._heard(machine, line)
                if machine.inbox:
                    self._busy[machine.name] = machine

    @staticmethod
    def _next(machine: Machine, life: NodeProcess) -> bytes:
        """What it is to be sent now."""
        if not life.has_one_thread:
            return machine.inbox.popleft()
        lines = b"".join(machine.inbox)
        machine.inbox.clear()
        return lines

    def _wait(self, asked: Iterable[Machine]) -> dict[str, list[bytes]]:
        said: dict[str, list[bytes]] = {machine.name: [] for machine in asked}
        waiting = [machine for machine in asked if machine.life is not None and not machine.paused]
        looks, began_s = 0, 0.0
        while waiting:
            waiting = [machine for machine in waiting if not self._is_idle(machine, said[machine.name])]
            looks += 1
            if not waiting or looks < SPINS:
                continue
            if self.is_interrupted:
                raise Interrupted("interrupted")
            began_s = began_s or time.monotonic()
            if time.monotonic() - began_s > BUSY_S_MAX:
                names = ", ".join(machine.name for machine in waiting)
                raise CutShort(
                    f"{names} computed for {BUSY_S_MAX:g} s without waiting for input: is it in a busy loop? An "
                    "idle node must block"
                )
            if looks < SPINS + NAPS:
                time.sleep(NAP_S)
                continue
            _doze(waiting)
            for machine in waiting:  # so that what was heard does not wake us again
                if machine.life is not None:
                    said[machine.name] += machine.life.lines()
        return said

    @staticmethod
    def _is_idle(machine: Machine, said: list[bytes]) -> bool:
        life = machine.life
        assert life is not None, "it runs"
        is_sent = life.flush()
        state = life.state()
        if state is State.BUSY:
            return False
        before = len(said)
        said += life.lines()
        if state is State.GONE:
            raise NodeCrash(death(machine.name, life))
        if not is_sent and not life.flush():
            if life.is_swamped:
                raise CutShort(f"{machine.name} does not read its standard input; read it line by line")
            return len(said) == before and state is State.TIMED
        if sum(map(len, said[before:])) > 1 << 12:
            return False  # it may have waited for room in its pipe
        machine.timed = state is State.TIMED
        return True

    # -- time -------------------------------------------------------------------------------------------------

    def _pass(self, at_us: int) -> bool:
        """Let time go on until then; False where a node wrote something before."""
        if not any(machine.timed for machine in self._machines):
            self._anchor_ns = None
            return True
        now_ns, now_us = time.monotonic_ns(), self._loop.now_us
        if self._anchor_ns is None:
            self._anchor_ns = now_ns - now_us * 1000
        lost_ns = now_ns - self._anchor_ns - now_us * 1000 - CREDIT_NS
        if lost_ns > 0:
            self.lost_ns += lost_ns
            self._anchor_ns += lost_ns
        while True:
            left_ns = self._anchor_ns + at_us * 1000 - time.monotonic_ns()
            ready = self._poll.poll(min(POLL_MS, left_ns / 1e6) if left_ns > 0 else 0)
            if ready:
                passed_us = (time.monotonic_ns() - self._anchor_ns) // 1000
                self._loop.now_us = max(now_us, min(at_us, passed_us))
                for stdout, _ in ready:
                    machine = self._by_stdout[stdout]
                    self._busy[machine.name] = machine
                return False
            if left_ns <= 0:
                return True
            if self.is_interrupted:
                raise Interrupted("interrupted")
            if not self._still_timed():
                self._anchor_ns = None
                return True

    def _still_timed(self) -> bool:
        """Whether a timer is left; some are of the run-time system and end by themselves."""
        for machine in self._machines:
            if machine.timed and machine.life is not None:
                machine.timed = machine.life.state() is not State.WAITS
                if machine.timed:
                    return True
        return False


def _doze(machines: Iterable[Machine]) -> None:
    """Wait until one of them writes, for a millisecond at most; what others have written can wait."""
    ready = select.poll()
    for machine in machines:
        if machine.life is not None:
            ready.register(machine.life.stdout, select.POLLIN)
    ready.poll(POLL_MS)


def _nothing() -> None:
    """An event at which nothing happens."""


def death(name: str, life: NodeProcess) -> str:
    """The sentence for a node that ended although nobody killed it."""
    code = life.ended()
    how = f"with exit code {code}" if code is not None and code >= 0 else f"by signal {-(code or 0)}"
    return f"{name} exited {how}; a node runs until its standard input is closed; {life.last_words()}"
