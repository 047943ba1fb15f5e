"""The simulated cluster: nodes of the system on virtual time, fixed by the plan's seed.

Clients reach nodes over links of their own: a short delay each way, drawn from the stream ``client``, and no
faults, so that a cut-off node still answers its clients (which is how stale reads are seen). A request to a dead
node is refused; requests that a killed node had not answered are lost; those to a paused one wait in its queue,
and may still be executed long after the client has given up.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from splitbrain.harness.clusters.sim.base import SimulatedCluster
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.plan import Plan
from splitbrain.harness.sim.kernel import loop as sim_loop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.messages.disk import SimDisk
from splitbrain.harness.sim.messages.host import SimHost
from splitbrain.harness.systems.base import RandomCommandDriver, SimDriver
from splitbrain.harness.systems.transport import Lost, NotSent
from splitbrain.nemesis.target import ClockRule, CrashPoint, Damage, DiskRule, Ruleset

T = TypeVar("T")

CLIENT_DELAY_MIN_US = 50
CLIENT_DELAY_MEAN_US = 150
BEGUN_MAX = 8  # requests of one transport, before it looks which are answered
RANDOM_CLIENTS = 3


class SimCluster(SimulatedCluster[SimHost]):
    """A cluster whose nodes exchange messages as values; one instance serves one run."""

    def __init__(self, plan: Plan, system: SimDriver) -> None:
        streams = Streams(plan.seed)
        # What the abstract loop asks for beyond time and callbacks is refused on purpose.
        loop = sim_loop.SimLoop()  # type: ignore[abstract]
        super().__init__(
            plan, system.watch(lambda: loop.now_us), loop, SimNetwork(loop, streams, plan.network)
        )
        self._client_rng = streams.dice("client", self.loop)
        self._wakeups = streams.dice("wakeups", self.loop) if plan.config.shuffled_wakeups else None
        self.hosts = {
            name: SimHost(
                name,
                loop=self.loop,
                network=self.network,
                disk=SimDisk(self.loop, streams.dice(f"disk/{name}", self.loop), plan.disk),
                rng=streams.dice(f"node/{name}", self.loop),
                factory=lambda host: system.sim_process(host, self._nodes, plan.config.bug, self._watch),
            )
            for name in self._nodes
        }
        self._streams = streams
        self._load_s = plan.config.time_limit_s
        self._random_clients: list[asyncio.Task[None]] = []
        self._random_driver: RandomCommandDriver | None = None
        if plan.config.random_commands:
            assert system.random_commands is not None, "the registry has checked the driver"
            self._random_driver = system.random_commands
            self._random_driver.check_replies(self._watch)

    def run(self, main: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Run to the end on virtual time."""
        return sim_loop.run(main(), self.loop)

    async def open(self) -> None:
        """Start all nodes; wait until one leads, but no longer than `READY_TIMEOUT_S` (a bug may prevent it)."""
        for host in self.hosts.values():
            host.start()
        await super().open()
        if self._random_driver is not None:
            for name in (f"random-{number}" for number in range(RANDOM_CLIENTS)):
                rng = self._streams.dice(f"random_commands/{name}", self.loop)
                client = self._random_driver.send_random_commands(
                    name, self.transport(), self._nodes, rng, self._load_s
                )
                self._random_clients.append(asyncio.ensure_future(client))

    async def close(self) -> None:
        """Kill all nodes."""
        for host in self.hosts.values():
            host.kill()
        for client in self._random_clients:
            if not client.cancel() and not client.cancelled():
                client.result()  # raises what ended it

    def transport(self) -> SimTransport:
        """The clients' links."""
        return SimTransport(self)

    def facts(self) -> dict[str, Any]:
        """Counts of messages and events."""
        network = self.network
        return {
            "messages_sent": network.sent,
            "messages_lost": network.lost,
            "messages_duplicated": network.duplicated,
            **self._exit_counts(),
            "sim_events": self.loop.events_run,
            "trace_sha256": self.loop.trace_sha256,
        }

    # -- the nemesis' side ------------------------------------------------------------------------------------

    async def set_network(self, rules: Ruleset) -> None:
        """Replace all rules."""
        self.network.set_rules(rules)

    async def kill(self, node: str) -> None:
        """SIGKILL and power loss in one: what was not synced may be gone."""
        self.hosts[node].kill()

    async def start(self, node: str) -> None:
        """Start the node's process on its disk."""
        self.hosts[node].start()

    async def pause(self, node: str) -> None:
        """SIGSTOP."""
        self.hosts[node].pause()

    async def resume(self, node: str) -> None:
        """SIGCONT."""
        self.hosts[node].resume(self._wakeups)

    async def set_clock(self, node: str, rule: ClockRule) -> None:
        """Make the node's clocks exactly this; the monotonic one never jumps."""
        self.hosts[node].set_clock(rule)

    async def set_disk(self, node: str, rule: DiskRule) -> None:
        """Make the node's disk exactly this."""
        self.hosts[node].disk.set_rule(rule)

    async def damage_disk(self, node: str, damage: Damage) -> str:
        """Damage the disk of a node that is down."""
        return self.hosts[node].disk.damage(damage)

    async def set_slowness(self, node: str, factor: float) -> None:
        """Let the node take so many times as long for each event."""
        self.hosts[node].set_slowness(factor)

    async def set_crash_point(self, node: str, point: CrashPoint | None) -> None:
        """Let the node die when it next gets there, once."""
        self.hosts[node].crash_point = point

    def client_delay_us(self) -> int:
        """One way between a client and a node."""
        return CLIENT_DELAY_MIN_US + int(self._client_rng.skewed(CLIENT_DELAY_MEAN_US))


class SimTransport:
    """Requests as values over the clients' links."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._begun: list[_Exchange] = []  # the last ones, and all that have no answer
        self._timer_us = 0  # when it fires, or 0; like a node's, it is set anew when it fires too early

    def request(self, node: str, request: Any, timeout_s: float) -> asyncio.Future[Any]:
        """A future of the answer; see `harness.systems.transport`."""
        cluster = self._cluster
        loop = cluster.loop
        until_us = loop.now_us + round(timeout_s * 1_000_000)
        exchange = _Exchange(cluster, cluster.hosts[node], until_us)
        loop.post(cluster.client_delay_us(), exchange.arrive, request)
        if self._begun and self._begun[-1].answer.done():
            self._begun.pop()
        elif len(self._begun) >= BEGUN_MAX:
            self._forget_answered()
        self._begun.append(exchange)
        if not self._timer_us or until_us < self._timer_us:
            self._set_timer(until_us)
        return exchange.answer

    def _set_timer(self, at_us: int) -> None:
        self._timer_us = at_us
        self._cluster.loop.post(at_us - self._cluster.loop.now_us, self._on_timer, at_us)

    def _on_timer(self, at_us: int) -> None:
        """Time out the requests that are due."""
        if at_us != self._timer_us:
            return  # one for an earlier time has taken its place
        self._timer_us = 0
        for exchange in self._begun:
            if exchange.until_us <= at_us:
                exchange.expire()
        self._forget_answered()
        if self._begun:
            self._set_timer(min(exchange.until_us for exchange in self._begun))

    def _forget_answered(self) -> None:
        self._begun = [exchange for exchange in self._begun if not exchange.answer.done()]

    async def close(self) -> None:
        """Nothing is kept open between requests."""


class _Exchange:
    """A request in flight, and its response."""

    __slots__ = ("answer", "cluster", "host", "until_us")

    def __init__(self, cluster: SimCluster, host: SimHost, until_us: int) -> None:
        self.cluster = cluster
        self.host = host
        self.until_us = until_us
        self.answer: asyncio.Future[Any] = asyncio.Future(loop=cluster.loop)

    def arrive(self, request: Any) -> None:
        """The request has reached the machine."""
        host = self.host
        if host.process is None:
            self._fail_later(NotSent(f"{host.name} refused the connection"))
            return
        if not self.answer.done():
            host.exchanges[self] = None
        host.deliver_request(request, self.reply)

    def reply(self, response: Any) -> None:
        """The process answers."""
        self.cluster.loop.post(self.cluster.client_delay_us(), self._resolve, response)

    def lost(self) -> None:
        """The process has died."""
        if not self.answer.done():
            self._fail_later(Lost(f"{self.host.name} closed the connection"))

    def expire(self) -> None:
        """The client waits no longer."""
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
