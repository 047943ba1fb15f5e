"""The message-level simulated cluster: nodes exchange Python values on virtual time, deterministically for a seed.

Clients reach nodes over separate links, which have a short delay each way (from the random stream ``client``) and no
faults. So a partitioned node still answers its clients, which is how stale reads become visible.

A request to a dead node is refused. Requests that are pending when a node is killed are lost. Requests to a paused node
wait in its queue, and may be executed long after the client has timed out.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from splitbrain.harness.clusters.sim.base import SimulatedCluster
from splitbrain.harness.definition.drivers.base import RandomCommandDriver, SimDriver
from splitbrain.harness.definition.drivers.transport import Lost, NotSent
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.seeds import Streams
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.messages.disk import SimDisk
from splitbrain.harness.sim.messages.host import SimHost
from splitbrain.nemesis.target import ClockRule, CrashPoint, Damage, DiskRule, Ruleset

T = TypeVar("T")

CLIENT_DELAY_MIN_US = 50
CLIENT_DELAY_MEAN_US = 150
TRACKED_REQUESTS_MAX = 8  # a transport that tracks this many requests drops the completed ones
RANDOM_CLIENTS = 3  # the clients that send random commands, with `Config.random_commands`


class SimCluster(SimulatedCluster[SimHost]):
    """A cluster whose nodes exchange messages as values; one instance serves one run."""

    def __init__(self, plan: Plan, system: SimDriver) -> None:
        streams = Streams(plan.seed)
        # `SimLoop` implements only time and callbacks; the other abstract methods are left out on purpose.
        loop = sim_loop.SimLoop()  # type: ignore[abstract]
        super().__init__(
            plan, system.watch(lambda: loop.now_us), loop, SimNetwork(loop, streams, plan.network)
        )
        self._client_rng = streams.timed_stream("client", self.loop)
        # If set, shuffles the events that a paused node handles when it resumes.
        self._wakeup_rng = (
            streams.timed_stream("wakeups", self.loop) if plan.config.shuffled_wakeups else None
        )
        self.hosts = {
            name: SimHost(
                name,
                loop=self.loop,
                network=self.network,
                disk=SimDisk(self.loop, streams.timed_stream(f"disk/{name}", self.loop), plan.disk),
                rng=streams.timed_stream(f"node/{name}", self.loop),
                factory=lambda host: system.sim_process(host, self._nodes, plan.config.bug, self._watch),
            )
            for name in self._nodes
        }
        self._streams = streams
        self._time_limit_s = plan.config.time_limit_s
        self._random_clients: list[asyncio.Task[None]] = []
        self._random_driver: RandomCommandDriver | None = None
        if plan.config.random_commands:
            assert system.random_commands is not None, "the registry has checked the driver"
            self._random_driver = system.random_commands
            self._random_driver.check_replies(self._watch)

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run `main` to completion on virtual time."""
        return sim_loop.run(main(), self.loop)

    async def open(self) -> None:
        """Start all nodes, wait for a leader, and start the clients that send random commands."""
        for host in self.hosts.values():
            host.start()
        await super().open()
        if self._random_driver is not None:
            for name in (f"random-{number}" for number in range(RANDOM_CLIENTS)):
                rng = self._streams.timed_stream(f"random_commands/{name}", self.loop)
                client = self._random_driver.send_random_commands(
                    name, self.transport(), self._nodes, rng, self._time_limit_s
                )
                self._random_clients.append(asyncio.ensure_future(client))

    async def close(self) -> None:
        """Kill all nodes, and stop the clients that send random commands."""
        for host in self.hosts.values():
            host.kill()
        for client in self._random_clients:
            # `cancel` returns False for a client that has already ended.
            if not client.cancel() and not client.cancelled():
                client.result()  # raises the client's exception, if any

    def transport(self) -> SimTransport:
        """Create the transport for one client."""
        return SimTransport(self)

    def facts(self) -> dict[str, Any]:
        """Return the run's statistics: counts of messages, exits and callbacks, and the digest of its trace."""
        network = self.network
        return {
            "messages_sent": network.sent,
            "messages_lost": network.lost,
            "messages_duplicated": network.duplicated,
            **self._exit_counts(),
            "sim_events": self.loop.events_run,
            "trace_sha256": self.loop.trace_sha256,
        }

    # -- fault injection --------------------------------------------------------------------------------------

    async def set_network(self, rules: Ruleset) -> None:
        """Replace all network rules."""
        self.network.set_rules(rules)

    async def kill(self, node: str) -> None:
        """Kill a node as a power loss would: unsynced writes may be lost."""
        self.hosts[node].kill()

    async def start(self, node: str) -> None:
        """Start a new process of the node on its existing disk."""
        self.hosts[node].start()

    async def pause(self, node: str) -> None:
        """Suspend a node, like SIGSTOP."""
        self.hosts[node].pause()

    async def resume(self, node: str) -> None:
        """Resume a node, like SIGCONT."""
        self.hosts[node].resume(self._wakeup_rng)

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Replace the node's clock faults. Its monotonic clock never jumps."""
        self.hosts[node].set_clock(rule)

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        """Replace the node's disk faults."""
        self.hosts[node].disk.set_rule(rule)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        """Damage the disk of a node that is down, and describe the damage."""
        return self.hosts[node].disk.damage(damage)

    async def set_slowness(self, node: str, factor: float) -> None:
        """Make each event of the node take `factor` times as long."""
        self.hosts[node].set_slowness(factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        """Make the node crash the next time it reaches `point`; None disarms the crash point."""
        self.hosts[node].crash_point = point

    def client_delay_us(self) -> int:
        """Draw the one-way delay between a client and a node: a minimum, plus a random part that is usually short."""
        return CLIENT_DELAY_MIN_US + int(self._client_rng.skewed(CLIENT_DELAY_MEAN_US))


class SimTransport:
    """A client's transport, which passes requests as values. One timer serves the timeouts of all its requests."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._exchanges: list[_Exchange] = []  # all pending requests, and some completed ones
        # When the timer fires, or 0 if none is set. It is never cancelled: if it fires before any request is due, it
        # is set again.
        self._timer_us = 0

    def request(self, node: str, request: Any, timeout_s: float) -> asyncio.Future[Any]:
        """Send a request and return a future of its response; `drivers.transport` defines the errors."""
        cluster = self._cluster
        loop = cluster.loop
        deadline_us = loop.now_us + round(timeout_s * 1_000_000)
        exchange = _Exchange(cluster, cluster.hosts[node], deadline_us)
        loop.post(cluster.client_delay_us(), exchange.arrive, request)
        # Forget completed requests. Usually that is just the previous one.
        if self._exchanges and self._exchanges[-1].answer.done():
            self._exchanges.pop()
        elif len(self._exchanges) >= TRACKED_REQUESTS_MAX:
            self._drop_completed()
        self._exchanges.append(exchange)
        if not self._timer_us or deadline_us < self._timer_us:
            self._set_timer(deadline_us)
        return exchange.answer

    def _set_timer(self, at_us: int) -> None:
        self._timer_us = at_us
        self._cluster.loop.post(at_us - self._cluster.loop.now_us, self._on_timer, at_us)

    def _on_timer(self, at_us: int) -> None:
        """Time out the requests that are due."""
        if at_us != self._timer_us:
            return  # superseded by a timer for an earlier time
        self._timer_us = 0
        for exchange in self._exchanges:
            if exchange.deadline_us <= at_us:
                exchange.expire()
        self._drop_completed()
        if self._exchanges:
            self._set_timer(min(exchange.deadline_us for exchange in self._exchanges))

    def _drop_completed(self) -> None:
        self._exchanges = [exchange for exchange in self._exchanges if not exchange.answer.done()]

    async def close(self) -> None:
        """Do nothing, since no connection stays open between requests."""


class _Exchange:
    """A request in flight, and its response."""

    __slots__ = ("answer", "cluster", "deadline_us", "host")

    def __init__(self, cluster: SimCluster, host: SimHost, deadline_us: int) -> None:
        self.cluster = cluster
        self.host = host
        self.deadline_us = deadline_us
        self.answer: asyncio.Future[Any] = asyncio.Future(loop=cluster.loop)

    def arrive(self, request: Any) -> None:
        """Deliver the request to the node's process, or refuse it if the node is down."""
        host = self.host
        if host.process is None:
            self._fail_later(NotSent(f"{host.name} refused the connection"))
            return
        if not self.answer.done():
            # An ordered set. The host calls `lost` on its members when its process dies.
            host.exchanges[self] = None
        host.deliver_request(request, self.reply)

    def reply(self, response: Any) -> None:
        """Send the node's response back to the client."""
        self.cluster.loop.post(self.cluster.client_delay_us(), self._resolve, response)

    def lost(self) -> None:
        """Fail the request because the node's process has died."""
        if not self.answer.done():
            self._fail_later(Lost(f"{self.host.name} closed the connection"))

    def expire(self) -> None:
        """Fail the request with a timeout, unless it has completed."""
        if not self.answer.done():
            self._fail(TimeoutError())

    def _fail_later(self, error: Exception) -> None:
        self.cluster.loop.post(self.cluster.client_delay_us(), self._fail, error)

    def _resolve(self, response: Any) -> None:
        if not self.answer.done():
            self.host.exchanges.pop(self, None)
            self.answer.set_result(response)

    def _fail(self, error: Exception) -> None:
        if not self.answer.done():
            self.host.exchanges.pop(self, None)
            self.answer.set_exception(error)
