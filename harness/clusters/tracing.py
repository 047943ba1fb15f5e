"""Runs a program on a simulated clock, under the tracer of `nemesis.linux.tracer`.

A program runs only during a step, which ends when all its threads are blocked. The tracer then reports its next
timeout. So a pause is the absence of steps, and a clock fault is a change of the time that a step passes on.
"""

from __future__ import annotations

import functools
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

from splitbrain.harness.clusters.real.remembered import cache_directory
from splitbrain.harness.config.seeds import HasRandom, below, pick
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import NEVER_US, US_PER_S
from splitbrain.nemesis.linux import tracer
from splitbrain.nemesis.linux.shim import ShimError
from splitbrain.nemesis.linux.tracer.control import NEVER_NS, RUNNING, Control, Reply, SocketHandler

#: Of a machine at the start of a run: programs take a monotonic time near 0 for "never".
UPTIME_US = 1_000 * US_PER_S
#: Nodes that seed their random numbers from the wall clock must not all get the same.
WALL_OFFSET_NS_MAX = 500_000
#: The most that timers fire late; each process draws one. Exact timers would hide races between them.
TIMER_LATENCIES_NS = (50_000, 1_000_000, 1_000_000, 10_000_000)
PROBE_TIMEOUT_S = 60


@functools.cache
def find_tracer(*options: str) -> Path | str:
    """Return the tracer, which is compiled on first use, or why it cannot run with these options on this machine."""
    try:
        program = tracer.build_virtual_time(cache_directory())
        return _probe(program, options) or program
    except (ShimError, OSError, subprocess.TimeoutExpired) as error:
        return str(error)


def _probe(program: Path, options: Sequence[str]) -> str:
    """Trace a program that creates a socket; return what went wrong, or ""."""
    command = [sys.executable, "-ISc", "import _socket; _socket.socket()"]
    deadline_s = time.monotonic() + PROBE_TIMEOUT_S

    def check_deadline() -> None:
        if time.monotonic() > deadline_s:
            raise subprocess.TimeoutExpired(str(program), PROBE_TIMEOUT_S)

    with closing(Control(lambda _call: None)) as control:
        with control.tracer_end as end:
            process = subprocess.Popen(  # noqa: S603 - our own program
                [program, str(end.fileno()), "0", "0", *options, "--", *command],
                pass_fds=[end.fileno()], stdin=subprocess.DEVNULL, stderr=subprocess.PIPE,
            )  # fmt: skip
        reply = control.step(UPTIME_US * 1000, 0, check_deadline)
        while reply is not None and reply.exit_status == RUNNING and reply.deadline_ns < NEVER_NS:
            check_deadline()
            reply = control.step(reply.deadline_ns, 0, check_deadline)
    errors = process.communicate(timeout=PROBE_TIMEOUT_S)[1].decode(errors="replace").strip()
    if reply is not None and reply.exit_status == 0:
        return ""
    return errors or f"the tracer ended with code {process.returncode}"


class Tracee:
    """The simulator's side of one traced program.

    Attributes:
        wrapper: the start of the tracer's command line. Options follow, then `--` and the program.
        preemptions: how often a spinning thread was interrupted, at a point that the seed does not determine.
    """

    def __init__(
        self, program: Path, clock: SimClock, rng: HasRandom, on_socket_call: SocketHandler | None = None
    ) -> None:
        self.control = Control(on_socket_call)
        settings = (self.control.tracer_end.fileno(), below(rng, 1 << 53), pick(rng, TIMER_LATENCIES_NS))
        self.wrapper = (str(program), *map(str, settings))
        self.preemptions = 0
        self._clock = clock
        self._wall_offset_ns = below(rng, WALL_OFFSET_NS_MAX)
        self._deadline_ns = NEVER_NS

    def step(self, on_wait: Callable[[], object], signal: int = 0) -> Reply | None:
        """Run the program at the present time; see `Control.step`."""
        monotonic_ns = (UPTIME_US + self._clock.mono_us()) * 1000
        offset_ns = self._clock.unix_ns() + self._wall_offset_ns - monotonic_ns
        reply = self.control.step(monotonic_ns, offset_ns, on_wait, signal)
        if reply is not None:
            self._deadline_ns, self.preemptions = reply.deadline_ns, reply.preemptions
        return reply

    def due_us(self) -> int:
        """Return the true time of the program's next timeout, or `NEVER_US`."""
        if self._deadline_ns >= NEVER_NS:
            return NEVER_US
        return self._clock.true_us(-(-self._deadline_ns // 1000) - UPTIME_US)


def current_cpu() -> int:
    """Return the CPU of this thread. A handover between two CPUs costs several times as much as on one."""
    return int(Path("/proc/thread-self/stat").read_bytes().rpartition(b")")[2].split()[36])
