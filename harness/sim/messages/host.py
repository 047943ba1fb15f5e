"""A machine of the message-level simulator: one process at a time, on a disk that outlives it.

In this simulator a node is an object (`Process`) whose methods are called with messages as Python values. What happens
to an event for it (a message, a request, a timer, a finished sync) depends on the state of the process:

    killed    It is dropped. A timer carries the incarnation number of its process, so a restart does not revive it.
    paused    It is queued, as a kernel queues bytes for a stopped process, and runs at `resume`.
    slow      It keeps the process busy for a while, and later events are queued.
    running   It runs at once. An uncaught exception kills the process, and is recorded in `SimHost.exits`.

A crash point is a named moment, such as "before-sync", at which the nemesis can arrange for the process to die.
"""

from __future__ import annotations

import functools
import traceback
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from splitbrain.harness.seeds import HasRandom
from splitbrain.harness.sim.kernel.clock import SimClock
from splitbrain.harness.sim.kernel.failures import Crashed, DiskError, eio
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.messages.disk import SimDisk
from splitbrain.nemesis.node_exits import Cause, Exposure, NodeExit, unexcused
from splitbrain.nemesis.target import ClockRule, CrashPoint

INBOX_MAX = 100_000  # queued events of a paused host; more are dropped, as by a full kernel buffer
FATAL_ERRORS = (Exception, Crashed)  # the exceptions that kill a process
EVENT_US = 100  # the cost of one event at normal speed; charged only on a slow host

Observer = Callable[..., None]  # (event, **fields)


class Process(Protocol):
    """A node of the system under test."""

    def start(self) -> None:
        """Start on the disk as the last incarnation left it."""

    def on_message(self, src: str, message: Any) -> None:
        """Handle a message from another node."""

    def on_request(self, request: Any, reply: Callable[[Any], None]) -> None:
        """Handle a client's request; `reply` may be called later, at most once."""

    def leader_term(self) -> int | None:
        """The term in which this node thinks that it leads, or None."""


class Exchange(Protocol):
    """A client's request that is in flight."""

    def lost(self) -> None:
        """Report that the process has died; called at most once."""

    def __hash__(self) -> int: ...


class HostTimer:
    """A timer of a process: it dies with the process and waits while the process is paused."""

    __slots__ = ("args", "callback", "host", "incarnation")

    def __init__(
        self, host: SimHost, incarnation: int, callback: Callable[..., None], args: tuple[Any, ...]
    ) -> None:
        self.host = host
        self.incarnation = incarnation
        self.callback: Callable[..., None] | None = callback
        self.args = args

    def cancel(self) -> None:
        """Forget the call."""
        self.callback = None

    def fire(self) -> None:
        """Make the call, or queue it if the process is paused or slow."""
        host = self.host
        callback = self.callback
        if callback is None or self.incarnation != host.incarnation:
            return
        if host.held:
            host.hold(self.fire_held)
            return
        try:
            callback(*self.args)
        except FATAL_ERRORS as error:
            host.on_uncaught_exception(error)

    def fail(self) -> None:
        """Like `fire`, but raise EIO in the process instead of making the call. The disk calls it if a sync fails."""
        self.callback = _raise_eio
        self.fire()

    def fire_held(self) -> None:
        """Make the call that was queued."""
        if self.callback is not None and self.incarnation == self.host.incarnation:
            self.host.guard(self.callback, *self.args)


def _raise_eio() -> None:
    raise eio("sync")


class SimHost:
    """A simulated machine, which gives its node clocks, timers, a network and a disk.

    Attributes:
        incarnation: a number that changes at each start and each kill, so that stale timers can be recognized.
        crash_point: the point at which the process will crash, once; None if no crash is armed.
        exits: a record of each time that the process died of an exception.
        held: whether events are queued, because the process is paused or slow.
        waited: how often an event waited for a slow process.
        exchanges: the requests that the process has not answered, as an ordered set.
        storage: the node's interface to `disk`; the adapter of the system under test sets it.
        joins: whether its processes start as new members of the cluster, without knowing the membership.
        observer, request_observer: passive listeners for the node's events, and for its requests and replies.
    """

    def __init__(
        self,
        name: str,
        *,
        loop: SimLoop,
        network: SimNetwork,
        disk: SimDisk,
        rng: HasRandom,
        factory: Callable[[SimHost], Process],
    ) -> None:
        self.name = name
        self.loop = loop
        self.disk = disk
        self.incarnation = 0
        self.paused = False
        self.held = False
        self.process: Process | None = None
        self._factory = factory
        self.exits: list[NodeExit] = []
        self.clock = SimClock(loop)
        self.crash_point: CrashPoint | None = None
        # Whether the monotonic clock has never drifted, so that the loop's time can be used directly.
        self._clock_is_exact = True
        self._event_us = 0  # the extra time per event of a slow process
        self.waited = 0
        self._busy_until_us = 0
        self._draining = False
        self._inbox: deque[Callable[[], None]] = deque()
        self.exchanges: dict[Exchange, None] = {}
        self.random = rng.random
        self.send = functools.partial(network.send, name)  # a message to another node
        self.storage: Any = None
        self.joins = False
        self.observer: Observer | None = None
        self.request_observer: Observer | None = None
        network.attach(name, self._on_message)

    # -- calls by the process ---------------------------------------------------------------------------------

    def now_us(self) -> int:
        """Read the monotonic clock."""
        return self.loop.now_us if self._clock_is_exact else self.clock.mono_us()

    def wall_us(self) -> int:
        """Read the wall clock."""
        return self.clock.wall_us()

    def call_later(self, delay_us: int, callback: Callable[..., None], *args: Any) -> HostTimer:
        """Call back once, unless the process dies first."""
        timer = HostTimer(self, self.incarnation, callback, args)
        if not self._clock_is_exact:
            delay_us = self.clock.true_delay_us(delay_us)
        self.loop.post(delay_us, timer.fire)
        return timer

    def sync(self, done: Callable[[], None]) -> None:
        """Sync the disk, and then call `done` as an event of the process."""
        if self.crash_point is not None:
            self.reached("before-sync")
            done = functools.partial(self._synced, done)
        timer = HostTimer(self, self.incarnation, done, ())
        self.disk.sync(timer.fire, timer.fail)

    def _synced(self, done: Callable[[], None]) -> None:
        self.reached("after-sync")
        done()

    def reached(self, point: CrashPoint) -> None:
        """Report that the process is at a crash point; raise `Crashed` if that one is armed."""
        if self.crash_point == point:
            self.crash_point = None
            raise Crashed(point)

    # -- life cycle and faults --------------------------------------------------------------------------------

    @property
    def alive(self) -> bool:
        """Whether a process runs here, paused or not."""
        return self.process is not None

    def start(self) -> None:
        """Start a process on the disk; does nothing if one runs."""
        if self.process is None:
            self.incarnation += 1
            self.process = self._factory(self)
            self.guard(self.process.start)

    def kill(self) -> None:
        """Kill the process, if one runs, and lose unsynced writes."""
        if self.process is None:
            return
        self.process = None
        self.paused = False
        self.held = self._event_us > 0
        self.incarnation += 1
        self._inbox.clear()
        record_count = len(self.disk.read())
        self.disk.crash()
        if self.observer is not None:
            self.observer("killed", unsynced_lost=record_count - len(self.disk.read()))
        exchanges, self.exchanges = self.exchanges, {}
        for exchange in exchanges:
            exchange.lost()

    def pause(self) -> None:
        """Stop the process; a dead one cannot be paused."""
        if self.process is not None:
            self.paused = self.held = True

    def resume(self, rng: HasRandom | None = None) -> None:
        """Run the queued events, in order or shuffled by `rng`: a real process cannot tell which came first."""
        if self.paused:
            self.paused = False
            if rng is not None:
                self._inbox = deque(sorted(self._inbox, key=lambda _: rng.random()))
            if not self._draining:
                self._drain()

    def wipe(self) -> None:
        """Erase the disk while no process runs; the next one joins as a new member."""
        self.disk.cut(0)  # keeps no record
        self.joins = True

    def set_slowness(self, factor: float) -> None:
        """Make each event take `factor` times as long; 1 is normal speed."""
        self._event_us = round(EVENT_US * (factor - 1.0)) if factor > 1.0 else 0
        self.held = self.paused or self._event_us > 0 or bool(self._inbox)

    def set_clock(self, rule: ClockRule) -> None:
        """Replace the clock fault."""
        self.clock.set_rule(rule)
        self._clock_is_exact = self._clock_is_exact and self.clock.rate == 1.0

    def hold(self, event: Callable[[], None]) -> None:
        """Queue an event for a process that is paused or slow."""
        if len(self._inbox) < INBOX_MAX:
            self._inbox.append(event)
        if not self.paused and not self._draining:
            self._drain()

    def _drain(self) -> None:
        """Run queued events at the speed of the process."""
        self._draining = True
        incarnation = self.incarnation
        while self._inbox and not self.paused and self.incarnation == incarnation:
            wait_us = self._busy_until_us - self.loop.now_us
            if self._event_us and wait_us > 0:
                self.waited += 1
                self.loop.post(wait_us, self._drain)
                return
            self._busy_until_us = self.loop.now_us + self._event_us
            self._inbox.popleft()()
        self._draining = False
        self.held = self.paused or self._event_us > 0

    def guard(self, call: Callable[..., None], *args: Any) -> None:
        """Run code of the process; an exception kills the process."""
        try:
            call(*args)
        except FATAL_ERRORS as error:
            self.on_uncaught_exception(error)

    def on_uncaught_exception(self, error: BaseException) -> None:
        """Kill the process because of an uncaught exception."""
        if isinstance(error, Crashed):
            self._record_exit("crash-point", f"{self.name} reached its crash point", "crash-point")
            if self.observer is not None:
                self.observer("crashed")
        elif isinstance(error, DiskError):
            self._record_exit("disk-error", f"{self.name} stopped: {error}", "disk-error")
        else:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            self._record_exit(
                "exception",
                f"{self.name} died of {error!r} in {frame.name}, line "
                f"{frame.lineno} of {frame.filename.rpartition('/')[2]}",
                error=repr(error),
                function=frame.name,
            )
        self.kill()

    def _record_exit(
        self, cause: Cause, message: str, *faults: Exposure, error: str = "", function: str = ""
    ) -> None:
        """Append to `exits`. `faults` are the injected faults that explain this exit, so that it is not a bug."""
        start_count = (self.incarnation + 1) // 2  # `incarnation` counts both starts and kills
        self.exits.append(
            NodeExit(
                self.name,
                start_count,
                cause,
                message,
                faults,
                self.loop.now_us * 1000,
                error=error,
                function=function,
            )
        )

    @property
    def panics(self) -> list[str]:
        """The messages of the exits that no injected fault explains."""
        return unexcused(self.exits)

    def _on_message(self, src: str, message: Any) -> None:
        process = self.process
        if process is None:
            return
        if self.held:
            self.hold(functools.partial(self.guard, process.on_message, src, message))
            return
        try:
            process.on_message(src, message)
        except FATAL_ERRORS as error:
            self.on_uncaught_exception(error)

    def deliver_request(self, request: Any, reply: Callable[[Any], None]) -> None:
        """Hand a client's request to the process, if one runs."""
        process = self.process
        if process is None:
            return
        if self.request_observer is not None:
            self.request_observer("request", request=request)
            reply = _observed(self.request_observer, reply)
        if self.held:
            self.hold(functools.partial(self.guard, process.on_request, request, reply))
            return
        try:
            process.on_request(request, reply)
        except FATAL_ERRORS as error:
            self.on_uncaught_exception(error)


def _observed(observer: Observer, reply: Callable[[Any], None]) -> Callable[[Any], None]:
    def observed_reply(response: Any) -> None:
        observer("reply", response=response)
        reply(response)

    return observed_reply
