"""The interfaces that the simulator's lower layers need from a world (one run), its hosts and their processes.

`harness.addons.asyncio.sim.world` implements them. They keep the lower layers from importing that package.
"""

from __future__ import annotations

import asyncio
import contextvars
import random
from collections.abc import Callable
from typing import Protocol

from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork

FIRST_FD = 1_000_000  # above every real file descriptor
FIRST_PID = 1_000_000_000  # above every real process ID


class BaseHost(Protocol):
    """A simulated machine."""

    name: str
    address: str
    clock: SimClock
    rng: random.Random


class BaseProcess(Protocol):
    """A simulated process: one run of a program on a host, from its start to its exit."""

    host: BaseHost
    pid: int
    alive: bool

    def enter(self) -> None:
        """Make this the process of the current `contextvars` context."""

    def context(self) -> contextvars.Context:
        """Return a copy of the current context that belongs to this process."""


class BaseWorld(Protocol):
    """All hosts of one run."""

    loop: SimLoop
    network: SimNetwork
    streams: Streams  # named random number generators, all derived from the seed
    next_fd: Callable[[], int]  # returns an unused file descriptor

    def current(self) -> BaseProcess:
        """Return the running process."""

    def call_for(
        self, process: BaseProcess, delay_us: int, callback: Callable[[], object]
    ) -> asyncio.TimerHandle:
        """Schedule a callback of that process. It waits while the process is paused, and is dropped if that dies."""

    def emit(self, source: str, message: str) -> None:
        """Report an event for the run's timeline; `source` is the name of a host, or "network"."""
