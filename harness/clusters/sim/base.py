"""What the simulated clusters of both depths share: what they tell, probes, membership, and what nodes do meanwhile.

Rules of this module
    1. Nothing here moves a draw of the run: probes have links and dice of their own, and whoever listens only
       listens.
    2. What the nemesis asks of a node it asks as an operator would, by a request to a process that runs: one that
       is dead, paused or slow does not answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Generic, Protocol, TypeVar, runtime_checkable

from msgspec.structs import replace

from splitbrain.harness.clusters.base import Observations, OptionalFeatures, RefusedError
from splitbrain.harness.clusters.node_events import NodeEvents
from splitbrain.harness.config import Config
from splitbrain.harness.errors import CutShort
from splitbrain.harness.plan import Plan
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import SimNetwork
from splitbrain.harness.sim.messages.host import Observer
from splitbrain.harness.systems.base import CommittedRequests, Watch
from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.nemesis.node_exits import NodeExit, count_excused
from splitbrain.nemesis.target import Link, LinkProbe, Listener, Members, ProcessState

READY_TIMEOUT_S = 5.0
READY_POLL_S = 0.01
US_PER_MS = 1000

#: Nodes that answer each message with more than one would keep a run going until the memory is full. A healthy run has
#: about 2,500 callbacks a second, and 25 for each operation; with the whole program three times as many.
CALLBACKS_MAX_PER_S, CALLBACKS_MAX_PER_OP = 100_000, 1_000
FLOODED = (
    "the run was aborted after {:,} events, far more than its operations need; nodes are probably multiplying "
    "messages in a loop"
)


@runtime_checkable
class MemberProcess(Protocol):
    """A process of a system whose membership can be changed."""

    def members(self) -> Members | None:
        """The members, if this node leads."""

    def change_members(self, voters: Sequence[str], learners: Sequence[str]) -> str | None:
        """Begins a change; why not, if it does not."""

    def transfer(self, node: str) -> str | None:
        """Hands over leadership; why not, if it does not."""


class _Disk(Protocol):
    @property
    def troubles(self) -> Mapping[str, int]: ...


class _Process(Protocol):
    def leader_term(self) -> int | None: ...


class _Machine(Protocol):
    """A simulated machine: `harness.sim.messages.host.SimHost`, or `harness.clusters.sim.whole.WholeMachine`."""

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
    def held(self) -> bool: ...

    @property
    def waited(self) -> int: ...

    def wall_us(self) -> int: ...

    def wipe(self) -> None: ...

    def guard(self, call: Callable[..., None]) -> None: ...


M = TypeVar("M", bound=_Machine)


def _callbacks_max(config: Config) -> int:
    length_s = config.time_limit_s + config.recovery_s + config.liveness_bound_s * config.liveness
    return int(length_s * (CALLBACKS_MAX_PER_S + CALLBACKS_MAX_PER_OP * config.rate_hz))


class SimulatedCluster(OptionalFeatures, Generic[M]):
    """See the module; whoever inherits from it fills `hosts`."""

    kind = "sim"

    def __init__(self, plan: Plan, watch: Watch, loop: SimLoop, network: SimNetwork) -> None:
        self.loop = loop
        callbacks_max = _callbacks_max(plan.config)
        loop.bound(callbacks_max, CutShort(FLOODED.format(callbacks_max)))
        self.network = network
        self.hosts: Mapping[str, M] = {}
        self._nodes = tuple(plan.nodes)
        self._watch = watch
        self._opened_us = 0

    @property
    def nodes(self) -> Sequence[str]:
        """Names of all nodes."""
        return self._nodes

    @property
    def client_nodes(self) -> Sequence[str]:
        return self._nodes

    def interrupt(self) -> None:
        """End the run before the next callback."""
        self.loop.interrupt()

    async def open(self) -> None:
        """Wait until a node leads, but no longer than `READY_TIMEOUT_S` (a bug may prevent it)."""
        for _ in range(int(READY_TIMEOUT_S / READY_POLL_S)):
            if await self.leader() is not None:
                break
            await asyncio.sleep(READY_POLL_S)
        self._opened_us = self._watch.opened_us = self.loop.now_us

    def now_ns(self) -> int:
        """Virtual nanoseconds since the cluster was opened."""
        return (self.loop.now_us - self._opened_us) * 1000

    def exits(self) -> list[NodeExit]:
        """Return the nodes that ended although the nemesis did not kill them."""
        return [
            replace(one, at_ns=one.at_ns - self._opened_us * 1000)
            for host in self.hosts.values()
            for one in host.exits
        ]

    def observations(self) -> Observations:
        violations = self.violations()  # first: the final checks may set the time of the violation
        return Observations(self.exits(), self.facts(), violations, self.violated_ns())

    def facts(self) -> dict[str, Any]:
        """Return the counts to store with the results."""
        raise NotImplementedError

    def _exit_counts(self) -> dict[str, int]:
        excused = count_excused(self.exits())
        return {
            "nodes_stopped_by_their_disk": excused["disk-error"],
            "crash_points_reached": excused["crash-point"],
        }

    # -- what the system's own invariants say -------------------------------------------------------------------

    def violations(self) -> list[InvariantViolation]:
        """Invariants of the system that its nodes broke."""
        self._watch.finish()
        return self._watch.violations

    def violated_ns(self) -> int | None:
        """When the first of them was seen, on the run's clock; None where there is none."""
        seen_us = self._watch.violated_us
        return None if seen_us is None else (seen_us - self._opened_us) * 1000

    def watch_nothing(self) -> None:
        """Only clients are to judge this run, which makes it faster; to be called before the cluster is opened."""
        self._watch.is_idle = True

    def end_when_violated(self) -> None:
        """End the run at the very moment at which an invariant is broken, as if it had been interrupted."""
        self._watch.on_violated = self.loop.interrupt

    async def committed(self, leader: str | None) -> CommittedRequests | str:
        """What is in the committed log, with times of the run."""
        log = self._watch.committed(self.hosts[leader].process if leader is not None else None)
        if isinstance(log, str):
            return log
        return {request: (index, (at_us - self._opened_us) * 1000) for request, (index, at_us) in log.items()}

    # -- who leads ------------------------------------------------------------------------------------------------

    def _terms(self) -> dict[str, int]:
        """The term of each node that thinks it leads."""
        return {
            name: term
            for name, host in self.hosts.items()
            if host.process is not None and (term := host.process.leader_term()) is not None
        }

    async def leader(self) -> str | None:
        """The node that leads in the highest term, of those that think they lead; the first one of two in one term."""
        terms = self._terms()
        return max(terms, key=terms.__getitem__, default=None)

    async def primaries(self) -> Sequence[str]:
        """All nodes that think they lead."""
        return list(self._terms())

    # -- membership -------------------------------------------------------------------------------------------

    async def _leading(self) -> MemberProcess | None:
        leader = await self.leader()
        host = self.hosts[leader] if leader is not None else None
        if host is None or host.held or host.process is None:
            return None
        if not isinstance(host.process, MemberProcess):
            raise RefusedError("this system does not support membership changes")
        return host.process

    async def members(self) -> Members | None:
        """What the leader says."""
        leading = await self._leading()
        return leading.members() if leading is not None else None

    async def change_members(self, voters: Sequence[str], learners: Sequence[str] = ()) -> None:
        """Ask the leader to begin the change."""
        leading = await self._leading()
        self._ask(leading, lambda process: process.change_members(voters, learners))

    async def transfer(self, node: str) -> None:
        """Ask the leader to hand over."""
        leading = await self._leading()
        self._ask(leading, lambda process: process.transfer(node))

    def _ask(self, leading: MemberProcess | None, call: Callable[[MemberProcess], str | None]) -> None:
        """Ask it; it may die of that, at a crash point or of its disk, as of any other event."""
        said: list[str | None] = []
        asked: object = leading  # as its host holds it
        for host in self.hosts.values():
            if leading is not None and host.process is asked:
                host.guard(lambda: said.append(call(leading)))
        refusal = said[0] if said else "nobody leads"
        if refusal is not None:
            raise RefusedError(refusal)

    async def wipe(self, node: str) -> None:
        """Forget the disk of a node that is down; it comes back as one that joins."""
        self.hosts[node].wipe()

    # -- probes -----------------------------------------------------------------------------------------------

    async def probe_link(self, src: str, dst: str, count: int = 1) -> LinkProbe:
        """Probes over the link and back, all at this moment."""
        return self.network.probe(src, dst, count)

    async def probe_process(self, node: str) -> ProcessState:
        """What the host says."""
        host = self.hosts[node]
        if not host.alive:
            return "down"
        return "paused" if host.paused else "running"

    async def probe_clock(self, node: str) -> float:
        """How far the wall clock is ahead."""
        return (self.hosts[node].wall_us() - self.loop.now_us) / US_PER_MS

    async def probe_troubles(self, node: str) -> Mapping[str, int]:
        """How often the disk has made trouble, and the pace let something wait."""
        host = self.hosts[node]
        return dict(host.disk.troubles) | ({"slow": host.waited} if host.waited else {})

    async def probe_met(self) -> Mapping[Link, int]:
        """How many messages have met each link that was not healthy then."""
        return self.network.met

    # -- events -----------------------------------------------------------------------------------------------

    def subscribe(self, listener: Listener) -> None:
        """Tell the listener what nodes that are started from now on do."""
        for name, host in self.hosts.items():
            host.observer = _Telling(NodeEvents(name, self.now_ns), listener, host.observer)


class _Telling:
    """An observer that also tells a listener, in the words of the nemesis."""

    def __init__(self, events: NodeEvents, listener: Listener, before: Observer | None) -> None:
        self._events, self._listener, self._before = events, listener, before

    def __call__(self, event: str, **fields: Any) -> None:
        if self._before is not None:
            self._before(event, **fields)
        for told in self._events.translate(event, fields):
            self._listener(told)
