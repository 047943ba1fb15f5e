"""The base class of the two simulated clusters: `sim.messages` (message-level) and `sim.whole` (full-stack).

It reports invariant violations and node events, finds the leader, changes the membership, and probes whether faults
took effect. The violations come from the system's `Watch`: a monitor that sees inside all nodes and checks invariants
such as "one leader per term". Times are reported on the run's clock, which starts when `open` has waited for a leader.

Invariants
    1. Observing a run never changes it: probes have their own links and random streams, and listeners are passive.
    2. The nemesis (the fault injector) requests a membership change as an operator would, from a running process. A
       node that is dead, paused or slow does not respond.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Generic, Protocol, TypeVar, runtime_checkable

from msgspec.structs import replace

from splitbrain.harness.clusters.base import Observations, OptionalFeatures, RefusedError
from splitbrain.harness.clusters.node_events import NodeEvents
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import CommittedRequests, Watch
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import CutShort
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.messages.host import Observer
from splitbrain.nemesis.node_exits import NodeExit, count_excused
from splitbrain.nemesis.target import LinkProbe, Listener, Members, Meter, ProcessState

READY_TIMEOUT_S = 5.0
READY_POLL_S = 0.01
US_PER_MS = 1000

#: The budget of callbacks. Nodes that answer each message with several would otherwise run until memory is exhausted.
#: A healthy run needs about 2,500 callbacks per second plus 25 per operation; a full-stack run three times as many.
CALLBACKS_MAX_PER_S, CALLBACKS_MAX_PER_OP = 100_000, 1_000
FLOOD_MESSAGE = (
    "the run was aborted after {:,} events, far more than its operations need; nodes are probably multiplying "
    "messages in a loop"
)


@runtime_checkable
class MemberProcess(Protocol):
    """A process of a system whose membership can be changed."""

    def members(self) -> Members | None:
        """Return the members if this node is the leader, else None."""

    def change_members(self, voters: Sequence[str], learners: Sequence[str]) -> str | None:
        """Start a membership change. Return None, or the reason why it was rejected."""

    def transfer(self, node: str) -> str | None:
        """Start a leadership transfer to `node`. Return None, or the reason why it was rejected."""


class _Disk(Protocol):
    @property
    def troubles(self) -> Mapping[str, int]:
        """How often each kind of disk fault has taken effect."""


class _Process(Protocol):
    def leader_term(self) -> int | None: ...


class _Machine(Protocol):
    """A simulated machine: `harness.sim.messages.host.SimHost`, or `whole_cluster.WholeMachine`."""

    observer: Observer | None
    exits: list[NodeExit]

    @property
    def disk(self) -> _Disk: ...

    @property
    def process(self) -> _Process | None: ...

    @property
    def alive(self) -> bool: ...

    @property
    def paused(self) -> bool: ...

    @property
    def held(self) -> bool:
        """Whether the process cannot respond now: it is paused, slowed down or waiting for its disk."""

    @property
    def waited(self) -> int:
        """The number of events that were delayed because the process was slowed down."""

    def wall_us(self) -> int: ...

    def wipe(self) -> None: ...

    def guard(self, call: Callable[..., None]) -> None:
        """Run `call` as code of the process, so that an exception kills the process."""


M = TypeVar("M", bound=_Machine)


def _callbacks_max(config: Config) -> int:
    """Return the number of callbacks after which a run is aborted."""
    liveness_s = config.liveness_bound_s if config.liveness else 0
    length_s = config.time_limit_s + config.recovery_s + liveness_s
    return int(length_s * (CALLBACKS_MAX_PER_S + CALLBACKS_MAX_PER_OP * config.rate_hz))


class SimulatedCluster(OptionalFeatures, Generic[M]):
    """A cluster on a simulated event loop and network. A subclass fills `hosts` with one machine per node."""

    kind = "sim"

    def __init__(self, plan: Plan, watch: Watch, loop: SimLoop, network: SimNetwork) -> None:
        self.loop = loop
        callbacks_max = _callbacks_max(plan.config)
        loop.bound(callbacks_max, CutShort(FLOOD_MESSAGE.format(callbacks_max)))  # raised at the limit
        self.network = network
        self.hosts: Mapping[str, M] = {}
        self._nodes = tuple(plan.nodes)
        self._watch = watch
        self._reseed = plan.reseed  # a time from which the run draws other random numbers, or None
        self._opened_us = 0  # the loop's time at which the run's clock starts

    @property
    def nodes(self) -> Sequence[str]:
        """The names of all nodes."""
        return self._nodes

    @property
    def client_nodes(self) -> Sequence[str]:
        return self._nodes

    def interrupt(self) -> None:
        """End the run before the next callback."""
        self.loop.interrupt()

    async def open(self) -> None:
        """Wait for a leader, then start the run's clock. Give up after `READY_TIMEOUT_S`: a bug may prevent one."""
        for _ in range(int(READY_TIMEOUT_S / READY_POLL_S)):
            if await self.leader() is not None:
                break
            await asyncio.sleep(READY_POLL_S)
        self._opened_us = self._watch.opened_us = self.loop.now_us
        # Set the timer that reseeds the random streams, if the plan asks for that.
        self.network.streams.schedule(self._reseed, self.loop.post)

    def now_ns(self) -> int:
        """Return the time on the run's clock: virtual nanoseconds since the cluster was opened."""
        return (self.loop.now_us - self._opened_us) * 1000

    def exits(self) -> list[NodeExit]:
        """Return the nodes that ended although the nemesis did not kill them."""
        return [
            replace(node_exit, at_ns=node_exit.at_ns - self._opened_us * 1000)
            for host in self.hosts.values()
            for node_exit in host.exits
        ]

    def observations(self) -> Observations:
        violations = self.violations()  # first: the final checks may set the time of the violation
        return Observations(self.exits(), self.facts(), violations, self.violated_ns())

    def facts(self) -> dict[str, Any]:
        """Return the counts to store with the results."""
        raise NotImplementedError

    def _exit_counts(self) -> dict[str, int]:
        """Count the exits that a fault explains: a disk error, or a crash point (a named step that kills the node)."""
        excused = count_excused(self.exits())
        return {
            "nodes_stopped_by_their_disk": excused["disk-error"],
            "crash_points_reached": excused["crash-point"],
        }

    # -- the system's invariants --------------------------------------------------------------------------------

    def violations(self) -> list[InvariantViolation]:
        """Run the invariant monitor's final checks, and return all violations."""
        self._watch.finish()
        return self._watch.violations

    def violated_ns(self) -> int | None:
        """Return the time of the first violation on the run's clock, or None."""
        seen_us = self._watch.violated_us
        return None if seen_us is None else (seen_us - self._opened_us) * 1000

    def watch_nothing(self) -> None:
        """Turn the invariant monitor off for speed, so that only the history is checked. Call this before `open`."""
        self._watch.is_disabled = True

    def end_when_violated(self) -> None:
        """Interrupt the run as soon as an invariant is violated."""
        self._watch.on_violated = self.loop.interrupt

    async def committed(self, leader: str | None) -> CommittedRequests | str:
        """Return the log index and commit time of each committed request, or the reason why they are unknown."""
        log = self._watch.committed(self.hosts[leader].process if leader is not None else None)
        if isinstance(log, str):
            return log
        return {request: (index, (at_us - self._opened_us) * 1000) for request, (index, at_us) in log.items()}

    # -- leadership -----------------------------------------------------------------------------------------------

    def _leader_terms(self) -> dict[str, int]:
        """Return the term of each node that considers itself the leader."""
        return {
            name: term
            for name, host in self.hosts.items()
            if host.process is not None and (term := host.process.leader_term()) is not None
        }

    async def leader(self) -> str | None:
        """Return the leader with the highest term, or None. In a tie, the first node wins."""
        terms = self._leader_terms()
        return max(terms, key=terms.__getitem__, default=None)

    async def primaries(self) -> Sequence[str]:
        """Return all nodes that consider themselves the leader."""
        return list(self._leader_terms())

    # -- membership -------------------------------------------------------------------------------------------

    async def _leader_process(self) -> MemberProcess | None:
        """Return the leader's process, or None if there is no leader that can respond."""
        leader = await self.leader()
        host = self.hosts[leader] if leader is not None else None
        if host is None or host.held or host.process is None:
            return None
        if not isinstance(host.process, MemberProcess):
            raise RefusedError("this system does not support membership changes")
        return host.process

    async def members(self) -> Members | None:
        """Return the membership according to the leader, or None if no leader responds."""
        process = await self._leader_process()
        return process.members() if process is not None else None

    async def change_members(self, voters: Sequence[str], learners: Sequence[str] = ()) -> None:
        """Ask the leader to start a membership change."""
        leader = await self._leader_process()
        self._call_leader(leader, lambda process: process.change_members(voters, learners))

    async def transfer(self, node: str) -> None:
        """Ask the leader to transfer its leadership to `node`."""
        leader = await self._leader_process()
        self._call_leader(leader, lambda process: process.transfer(node))

    def _call_leader(
        self, leader_process: MemberProcess | None, call: Callable[[MemberProcess], str | None]
    ) -> None:
        """Run a request in the leader's process; raise `RefusedError` if it is rejected or there is no response.

        As with any other event, the process may die meanwhile, at a crash point or from a disk error.
        """
        # `guard` returns nothing, so the result goes into a list. It stays empty if no leader completes the call.
        responses: list[str | None] = []
        target: object = leader_process  # widened, to be comparable with `host.process`
        for host in self.hosts.values():
            if leader_process is not None and host.process is target:
                host.guard(lambda: responses.append(call(leader_process)))
        refusal = responses[0] if responses else "nobody leads"
        if refusal is not None:
            raise RefusedError(refusal)

    async def wipe(self, node: str) -> None:
        """Erase the disk of a node that is down. It restarts as a new member that joins the cluster."""
        self.hosts[node].wipe()

    # -- probes -----------------------------------------------------------------------------------------------

    async def probe_link(self, src: str, dst: str, count: int = 1, port: int = 0) -> LinkProbe:
        """Send `count` round-trip probes over a link; they take no virtual time."""
        return self.network.probe(src, dst, count, port)

    async def probe_process(self, node: str) -> ProcessState:
        """Return whether the node's process is down, paused or running."""
        host = self.hosts[node]
        if not host.alive:
            return "down"
        return "paused" if host.paused else "running"

    async def probe_clock(self, node: str) -> float:
        """Return how far the node's wall clock is ahead of true time, in milliseconds."""
        return (self.hosts[node].wall_us() - self.loop.now_us) / US_PER_MS

    async def probe_troubles(self, node: str) -> Mapping[str, int]:
        """Count how often each disk fault took effect on a node, and under `slow` how many events were delayed."""
        host = self.hosts[node]
        return dict(host.disk.troubles) | ({"slow": host.waited} if host.waited else {})

    async def probe_met(self) -> Mapping[Meter, int]:
        """Count the messages that were sent while their link had a fault."""
        return self.network.met

    # -- events -----------------------------------------------------------------------------------------------

    def subscribe(self, listener: Listener) -> None:
        """Report to the listener the events of all processes that start from now on."""
        for name, host in self.hosts.items():
            host.observer = _ForwardingObserver(NodeEvents(name, self.now_ns), listener, host.observer)


class _ForwardingObserver:
    """A host observer that calls the previous observer, then translates each event for a listener of the nemesis."""

    def __init__(self, events: NodeEvents, listener: Listener, previous: Observer | None) -> None:
        self._events, self._listener, self._previous = events, listener, previous

    def __call__(self, event: str, **fields: Any) -> None:
        if self._previous is not None:
            self._previous(event, **fields)
        for node_event in self._events.translate(event, fields):
            self._listener(node_event)
