"""Runs Maelstrom nodes whose clocks and timers are those of this machine, although the run's time is simulated.

Nodes that get messages at the same simulated instant compute in parallel, and the module `idle` detects when they are
done. A node with several threads gets one message at a time, so that its replies have a fixed order.

While any node waits with a timeout, simulated time is slowed down to real time. But simulated time stands still while a
node computes, so it falls behind. It later catches up by at most `CREDIT_NS`. The rest is *drift*: the amount by which
the nodes' timers have run too fast.

A node that has not blocked for `POLLING_S` is assumed to poll its input in a busy loop. The run no longer waits for it
to become idle, and treats it as having a timer.

If the drift exceeds 5% of the run, the report warns, and omits the count of messages per operation.
"""

from __future__ import annotations

import select
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.addons.maelstrom.idle import State
from splitbrain.harness.addons.maelstrom.node import NodeProcess
from splitbrain.harness.addons.maelstrom.pace import INIT_S, Machine, Pace
from splitbrain.harness.errors import Interrupted
from splitbrain.harness.sim.kernel.loop import SimLoop

CREDIT_NS = 1_000_000_000  # the most lag behind real time that simulated time may catch up
SPINS = 8  # polls without a pause: most nodes reply within that, if they get a CPU
NAPS, NAP_S = 20, 40e-6  # further polls after short sleeps, since a node that writes nothing does not wake us
POLL_MS = 1  # after the spins and naps, each further poll waits this long for output
POLLING_S = 1.0  # a node that stays busy this long is taken to be in a busy loop


class RealTimePace(Pace):
    """The `Pace` for unmodified processes; `reason` says why they are not on virtual time."""

    def __init__(self, loop: SimLoop, on_line: Callable[[Machine, bytes], None], reason: str) -> None:
        super().__init__(loop, on_line)
        self._reason = reason
        self._poll = select.poll()
        self._by_pipe: dict[int, Machine] = {}  # the pipes in `_poll`
        self._timed: dict[str, Machine] = {}  # the nodes that wait with a timeout
        self._polling: set[str] = set()  # the nodes that are in a busy loop
        self._started_s: dict[str, float] = {}
        self._anchor_ns: int | None = None  # the real time that corresponds to the simulated time 0
        self._drift_ns = 0

    def start(self, machine: Machine, command: Sequence[str], log: Path) -> NodeProcess:
        """Start the program directly, without a tracer."""
        self._started_s[machine.name] = time.monotonic()
        return NodeProcess(machine.name, command, log)

    async def await_output(self, starting: Sequence[Machine]) -> Machine | None:
        """Wait in real time, while simulated time stands still."""
        if self.is_interrupted:
            raise Interrupted("interrupted")
        _wait_for_output(starting)
        return next(
            (machine for machine in starting if time.monotonic() - self._started_s[machine.name] > INIT_S),
            None,
        )

    def facts(self) -> dict[str, Any]:
        """Return the reason for real time, and by how much the nodes' timers ran ahead of the simulator."""
        return {
            "clock": "real",
            "clock_reason": self._reason,
            "timers_lost_s": round(self._drift_ns / 1e9, 3),
        }

    def add(self, machine: Machine) -> None:
        """Add a node, and watch its output, since a timer may make it write at any time."""
        super().add(machine)
        self._watch(machine)

    def remove(self, machine: Machine) -> None:
        """Remove a node, and stop watching its output."""
        super().remove(machine)
        self._unwatch(machine)

    def pause(self, machine: Machine) -> None:
        """Send SIGSTOP."""
        super().pause(machine)
        self._unwatch(machine)
        machine.process.pause_process()

    def resume(self, machine: Machine) -> None:
        """Send SIGCONT."""
        machine.process.resume_process()
        self._watch(machine)
        super().resume(machine)

    def _watch(self, machine: Machine) -> None:
        self._watch_pipe(machine, machine.process.stdout, select.POLLIN)

    def _unwatch(self, machine: Machine) -> None:
        self._unwatch_pipe(machine.process.stdout)
        self._unwatch_pipe(machine.process.stdin)
        self._set_timed(machine, is_timed=False)

    def _watch_pipe(self, machine: Machine, pipe: int, event: int) -> None:
        self._poll.register(pipe, event)
        self._by_pipe[pipe] = machine

    def _unwatch_pipe(self, pipe: int) -> None:
        if self._by_pipe.pop(pipe, None) is not None:
            self._poll.unregister(pipe)

    def _set_timed(self, machine: Machine, *, is_timed: bool) -> None:
        if is_timed:
            self._timed[machine.name] = machine
        elif self._timed.pop(machine.name, None) is not None and not self._timed:
            self._count_drift(credit_ns=0)  # no timer is left for which time would catch up
            self._anchor_ns = None

    def _count_drift(self, credit_ns: int) -> None:
        """Count as drift the lag of simulated time behind real time, except `credit_ns` that it may yet catch up."""
        if self._anchor_ns is not None:
            drift_ns = max(0, time.monotonic_ns() - self._anchor_ns - self._loop.now_us * 1000 - credit_ns)
            self._drift_ns += drift_ns
            self._anchor_ns += drift_ns  # so that this lag is neither caught up nor counted again

    def _run_until_idle(self, machines: Sequence[Machine]) -> dict[str, list[bytes]]:
        for machine in machines:
            count = len(machine.inbox) if machine.process.has_one_thread else min(1, len(machine.inbox))
            if count:
                machine.process.write(b"".join(machine.inbox.popleft() for _ in range(count)))
        output: dict[str, list[bytes]] = {machine.name: [] for machine in machines}
        waiting, polls, since_s = list(machines), 0, time.monotonic()
        while waiting := [machine for machine in waiting if not self._is_idle(machine, output[machine.name])]:
            polls += 1
            if polls < SPINS:
                continue
            self._check_wait(waiting, since_s)
            if time.monotonic() - since_s > POLLING_S:
                self._polling.update(machine.name for machine in waiting)
            if polls < SPINS + NAPS:
                time.sleep(NAP_S)
                continue
            _wait_for_output(waiting)
            for machine in waiting:  # so that the same output does not wake us again
                output[machine.name] += machine.process.lines()
        return output

    def _is_idle(self, machine: Machine, output: list[bytes]) -> bool:
        """Return whether a node has handled all its input. Once it is blocked, append its new lines to `output`."""
        process = machine.process
        is_sent = process.flush()  # before the state is read, since input wakes the node
        state = process.state()  # WAITS: blocked without a timer; TIMED: blocked with one; GONE: exited
        if state is State.WAITS:
            self._polling.discard(machine.name)
        if state is State.BUSY:
            if machine.name not in self._polling:
                return False
            state = State.TIMED
        output_bytes = process.read_output()
        output += process.lines()
        if state is State.GONE:
            raise machine.crash()
        if output_bytes > select.PIPE_BUF:
            return False  # it may have waited for room in its pipe
        if is_sent:
            self._unwatch_pipe(process.stdin)
        elif state is State.TIMED:  # it may read the rest only after its timer has fired
            self._watch_pipe(machine, process.stdin, select.POLLOUT)
        else:
            return False
        self._set_timed(machine, is_timed=state is State.TIMED)
        return True

    def _advance(self, at_us: int) -> bool:
        """Wait for the real time that corresponds to `at_us`; return False earlier if a node must run first.

        If no node has a timer, none can act by itself, so there is no wait.
        """
        if not self._timed:
            return True
        now_us = self._loop.now_us
        self._count_drift(CREDIT_NS)
        if self._anchor_ns is None:
            self._anchor_ns = time.monotonic_ns() - now_us * 1000
        anchor_ns = self._anchor_ns
        while True:
            left_ns = anchor_ns + at_us * 1000 - time.monotonic_ns()
            ready = self._poll.poll(min(POLL_MS, left_ns / 1e6) if left_ns > 0 else 0)
            # Simulated time follows real time, but neither goes back nor passes `at_us`.
            self._loop.now_us = max(now_us, min(at_us, (time.monotonic_ns() - anchor_ns) // 1000))
            for pipe, _ in ready:
                self._wake(self._by_pipe[pipe])
            if ready or left_ns <= 0:
                return not ready
            if self.is_interrupted:
                raise Interrupted("interrupted")
            # One node with a timer is enough to keep us waiting, so it suffices to check that one still has it.
            machine = next(iter(self._timed.values()))
            machine.process.trim_log()
            if machine.process.state() is State.WAITS:  # its timer has ended, and it may just have written
                self._wake(machine)
                return False


def _wait_for_output(machines: Iterable[Machine]) -> None:
    """Wait until one of these nodes writes, for a millisecond at most."""
    ready = select.poll()
    for machine in machines:
        ready.register(machine.process.stdout, select.POLLIN)
    ready.poll(POLL_MS)
