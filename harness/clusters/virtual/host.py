"""A host of a virtual cluster: one traced program at a time, which gets a step whenever it has something to do."""

from __future__ import annotations

import functools
import os
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from signal import SIGTERM

from splitbrain.harness.clusters.tracing import Tracee
from splitbrain.harness.clusters.virtual import udp
from splitbrain.harness.clusters.virtual.internet import Interface, Internet
from splitbrain.harness.clusters.virtual.ip_socket import UnsupportedCall
from splitbrain.harness.clusters.virtual.sockets import SocketTable
from splitbrain.harness.config.credentials.masking import read_tail
from splitbrain.harness.config.seeds import Streams, pick
from splitbrain.harness.errors import CutShort
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import NEVER_US
from splitbrain.nemesis.linux.tracer.control import RUNNING, Reply, call_name

#: The mean duration of a sync; each incarnation draws one.
SYNC_LATENCIES_NS = (100_000, 500_000, 500_000, 3_000_000)
#: A program that exits so soon after a call has failed as unavailable may have needed it.
SUSPECT_US = 3_000_000
STEP_S_MAX = 120.0
EXIT_TIMEOUT_S = 30.0
TAIL_BYTES = 1024
REMEDY = "which the virtual cluster cannot simulate; switch that feature off, or use --cluster local"


class Host:
    """One machine.

    Attributes:
        options: for the tracer: its mounts and its directory.
        exit_code: of the last program if it ended by itself; negative for a signal.
        preemptions: how often a thread was interrupted at a point that the seed does not determine.
        on_exit: called when the program has ended by itself.
    """

    def __init__(
        self, internet: Internet, name: str, address: str, *, tracer: Path, streams: Streams, log: Path
    ) -> None:
        self.name = name
        self.interface = Interface(internet, name, address, self.wake)
        self.clock = SimClock(internet.loop)
        self.options: Sequence[str] = ()
        self.is_paused = False
        self.exit_code: int | None = None
        self.preemptions = 0
        self.on_exit: Callable[[], None] = lambda: None
        self._loop, self._tracer, self._streams, self._log = internet.loop, tracer, streams, log
        self._sockets = SocketTable(self.interface)
        self._running: tuple[Tracee, subprocess.Popen[bytes]] | None = None
        self._incarnation = 0
        self._signal = 0
        self._unavailable_us = NEVER_US  # when the program first made an unavailable call
        self._due_us = NEVER_US
        self._posted: set[int] = set()  # the times for which the loop has an event
        self._waiting_since_s: float | None = None
        internet.network.attach(name, functools.partial(udp.deliver, self.interface))

    def start(
        self, argv: Sequence[str], variables: Mapping[str, str], *, has_pipes: bool = False
    ) -> subprocess.Popen[bytes]:
        """Start a program, with pipes for its standard input and output if requested."""
        self._incarnation += 1
        self._unavailable_us = NEVER_US
        rng = self._streams.stream(f"virtual/process/{self.name}/{self._incarnation}")
        tracee = Tracee(self._tracer, self.clock, rng, self._sockets.perform)
        host = ("--host", self.name, self.interface.address, str(pick(rng, SYNC_LATENCIES_NS)))
        with tracee.control.tracer_end as end, self._log.open("ab") as log:
            process = subprocess.Popen(  # noqa: S603 - the system's own command line, without a shell
                [*tracee.wrapper, *host, *self.options, "--", *argv],
                stdin=subprocess.PIPE if has_pipes else subprocess.DEVNULL,
                stdout=subprocess.PIPE if has_pipes else log,
                stderr=log, env=variables, pass_fds=[end.fileno()], bufsize=0, start_new_session=True,
            )  # fmt: skip
        self._running, self.exit_code = (tracee, process), None
        self.wake(0)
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

    def kill(self) -> None:
        """Kill the program; its peers see its connections end."""
        self.terminate()
        self.is_paused, self._signal = False, 0
        self.interface.collect()
        self._sockets.release_all()

    def resume(self) -> None:
        """End a pause."""
        self.is_paused = False
        self.wake(0)

    def send_signal(self, number: int) -> None:
        """Send a signal to all processes, at the start of their next step."""
        self._signal = number
        self.wake(0)

    def wake(self, delay_us: int) -> None:
        """Give the program a step within this time."""
        due_us = self._loop.now_us + delay_us
        if due_us < self._due_us:
            self._due_us = due_us
            if due_us not in self._posted:
                self._posted.add(due_us)
                self._loop.post(delay_us, self._on_due)

    def _on_due(self) -> None:
        self._posted.discard(self._loop.now_us)
        if self._due_us > self._loop.now_us:
            return
        self._due_us = NEVER_US
        if self._running is not None and not self.is_paused:
            try:
                self._step(self._running[0])
            except UnsupportedCall as call:
                raise CutShort(f"{self.name} called {call}, {REMEDY}") from None

    def _step(self, tracee: Tracee) -> None:
        signal, self._signal, self._waiting_since_s = self._signal, 0, None
        reply = tracee.step(self._check_wait, signal)
        if reply is None:
            raise CutShort(f"the tracer of {self.name} failed: {self._last_line()}")
        if reply.unsupported[0]:
            raise UnsupportedCall(call_name(reply.unsupported))
        if reply.unavailable[0]:
            self._unavailable_us = min(self._unavailable_us, self._loop.now_us)
        if reply.exit_status != RUNNING:
            self._handle_exit(reply)
            return
        self.wake(max(1, tracee.due_us() - self._loop.now_us))
        self.interface.collect()

    def _handle_exit(self, reply: Reply) -> None:
        self.kill()
        self.exit_code = os.waitstatus_to_exitcode(reply.exit_status)
        if 0 <= self._loop.now_us - self._unavailable_us < SUSPECT_US and self.exit_code not in (0, -SIGTERM):
            raise CutShort(
                f"{self.name} exited ({self._last_line()}), perhaps because it called "
                f"{call_name(reply.unavailable)}, {REMEDY}"
            )
        self.on_exit()

    def _check_wait(self) -> None:
        self._loop.raise_if_halted()
        self._waiting_since_s = self._waiting_since_s or time.monotonic()
        if time.monotonic() - self._waiting_since_s > STEP_S_MAX:
            raise CutShort(f"{self.name} computed for {STEP_S_MAX:g} s without waiting, {REMEDY}")

    def _last_line(self) -> str:
        return "".join(read_tail(self._log, TAIL_BYTES)[-1:]) or "no output"
