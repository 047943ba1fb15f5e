"""Runs a program on a simulated clock, under the *tracer* (`nemesis.linux.tracer`), which intercepts its calls.

The program runs only during a *step*, which ends when all its threads are blocked. The tracer then reports when the
program's next timeout expires. So a pause is the absence of steps, and a clock fault is a change of the time that a
step passes to the program. *True time* is the simulator's own time, which no clock fault changes.
"""

from __future__ import annotations

import functools
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.harness.seeds import HasRandom, Streams, below, pick
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import NEVER_US, US_PER_S
from splitbrain.nemesis.linux import tracer
from splitbrain.nemesis.linux.shim import ShimError
from splitbrain.nemesis.linux.tracer.control import (
    NEVER_NS,
    RUNNING,
    Control,
    Reply,
    SocketCall,
    SocketResult,
    Sockets,
)

#: A machine's uptime at the start of a run. It is not 0, because programs take a monotonic time near 0 for "never".
UPTIME_US = 1_000 * US_PER_S
#: Each wall clock gets a random offset up to this, so that nodes that take a seed from it get different seeds.
WALL_OFFSET_NS_MAX = 500_000
#: How late timers may fire; each process draws one of these. Exact timers would hide races between them.
TIMER_LATENCIES_NS = (50_000, 1_000_000, 1_000_000, 10_000_000)
SEED_LIMIT = 1 << 53  # the tracer's seeds are below this
PROBE_TIMEOUT_S = 60
CALL_LOG_VARIABLE = "SPLITBRAIN_LOG_CALLS"  # if it is set, the tracer logs the program's calls


@functools.cache
def find_tracer(*options: str) -> Path | str:
    """Return the tracer, which is compiled on first use, or why it cannot run with these options on this machine."""
    try:
        program = tracer.build_virtual_time(cache_directory())
        return probe(program, options) or program  # `probe` returns "" if the tracer works
    except (ShimError, OSError, subprocess.TimeoutExpired) as error:
        return str(error)


class _IdleSockets:
    """Sockets on which every call succeeds and nothing happens."""

    def perform(self, call: SocketCall) -> SocketResult:
        del call
        return SocketResult()

    def take_changes(self) -> list[bytes]:
        return []


def probe(program: Path, options: Sequence[str], *, is_container: bool = False) -> str:
    """Trace a program that creates a socket, or start an empty container; return what went wrong, or ""."""
    command = [] if is_container else [sys.executable, "-ISc", "import _socket; _socket.socket()"]
    deadline_s = time.monotonic() + PROBE_TIMEOUT_S

    def check_deadline() -> None:
        if time.monotonic() > deadline_s:
            raise subprocess.TimeoutExpired(str(program), PROBE_TIMEOUT_S)

    true_time = SimpleNamespace(now_us=0)
    traced = TracedProcess(
        program, SimClock(true_time), Streams(0).stream("probe"), Streams(0), _IdleSockets()
    )
    with closing(traced.control):
        with traced.starting(options) as (wrapper, descriptor):
            process = subprocess.Popen(  # noqa: S603 - our own program
                [*wrapper, *command], pass_fds=[descriptor], stdin=subprocess.DEVNULL, stderr=subprocess.PIPE
            )
        # Step from timeout to timeout, until the tracer fails, the program exits, or it waits without a timeout.
        while (
            (reply := traced.step(check_deadline))
            and reply.exit_status == RUNNING
            and traced.due_us() < NEVER_US
        ):
            check_deadline()
            true_time.now_us = traced.due_us()
    errors = process.communicate(timeout=PROBE_TIMEOUT_S)[1].decode(errors="replace").strip()
    expected_status = RUNNING if is_container else 0  # an empty container never exits by itself
    if reply is not None and reply.exit_status == expected_status:
        return ""
    return errors or f"the tracer ended with code {process.returncode}"


class TracedProcess:
    """The simulator's side of one traced program: a Maelstrom node, or a host of a virtual cluster.

    The tracer's seed comes from `rng`, which is one of the `streams`. When those are reseeded, so is the tracer.

    Attributes:
        preemptions: how often a spinning thread was interrupted, at a point that the seed does not determine.
    """

    def __init__(
        self, program: Path, clock: SimClock, rng: HasRandom, streams: Streams, sockets: Sockets | None = None
    ) -> None:
        self.control = Control(sockets)
        self.preemptions = 0
        self._program, self._clock = program, clock
        self._tracer_seed = below(rng, SEED_LIMIT)
        self._timer_latency_ns = pick(rng, TIMER_LATENCIES_NS)
        self._wall_offset_ns = below(rng, WALL_OFFSET_NS_MAX)
        self._deadline_ns = NEVER_NS
        self._rng, self._streams, self._root_seed = rng, streams, streams.seed

    @contextmanager
    def starting(
        self, options: Sequence[str] = (), *, log: Path | None = None, preload: Path | None = None
    ) -> Iterator[tuple[list[str], int]]:
        """Yield the arguments to put before the program's command line, and a descriptor that it must inherit.

        Args:
            options: for the tracer.
            log: the program's log, beside which the optional log of calls is written.
            preload: the path at which the program sees the tracer's library, if the options mount it elsewhere.
        """
        with self.control.tracer_end as tracer_end:
            wrapper = [self._program, tracer_end.fileno(), self._tracer_seed, self._timer_latency_ns]
            if log is not None and os.environ.get(CALL_LOG_VARIABLE):
                wrapper += ["--log", log.with_suffix(".calls")]
            wrapper += [*options, "--preload", preload or tracer.preload_of(self._program), "--"]
            try:
                yield list(map(str, wrapper)), tracer_end.fileno()
            except BaseException:
                self.control.close()
                raise

    def step(
        self, on_wait: Callable[[], object], signal: int = 0, released_tid: int = 0, command: int = 0
    ) -> Reply | None:
        """Run the program at the present time; see `Control.step`."""
        monotonic_ns = (UPTIME_US + self._clock.mono_us()) * 1000
        offset_ns = self._clock.unix_ns() + self._wall_offset_ns - monotonic_ns
        seed = 0  # which tells the tracer to keep its seed
        if self._root_seed != self._streams.seed:  # the run was reseeded since the last step
            self._root_seed, seed = self._streams.seed, 1 + below(self._rng, SEED_LIMIT)
        reply = self.control.step(monotonic_ns, offset_ns, on_wait, signal, released_tid, command, seed=seed)
        if reply is not None:
            self._deadline_ns, self.preemptions = reply.deadline_ns, reply.preemptions
        return reply

    def due_us(self) -> int:
        """Return the true time of the program's next timeout, or `NEVER_US`."""
        if self._deadline_ns >= NEVER_NS:
            return NEVER_US
        deadline_us = -(-self._deadline_ns // 1000)  # rounded up
        return self._clock.true_us(deadline_us - UPTIME_US)


def current_cpu() -> int:
    """Return the CPU that runs this thread.

    Switching between the simulator and a traced program is several times faster if both are on the same CPU.
    """
    fields_after_name = Path("/proc/thread-self/stat").read_bytes().rpartition(b")")[2].split()
    return int(fields_after_name[36])  # `processor`, which is field 39 in proc(5)
