"""The reference system: the Raft key-value store of this project.

The client keeps to the outcome rule of `harness.systems.base`. Each command of an operation is one request with the
session's next sequence number; every attempt of it carries the same one, so that the store applies it once
however often it arrives (Raft thesis, section 6.3). That makes it safe to try again after an unknown outcome. The
session is one that nobody opens and that does not end, or with `session_ttl_ms` one with a life time: a client opens it
before it writes, and another one when it learns that the last has ended. Which commands an operation takes is the
contract of the workload (`harness.systems.raft.contracts`).

Each operation is first tried on the node that the client is bound to, as Jepsen binds clients to nodes: a client
of a deposed leader then keeps asking the deposed leader, which is where stale reads are seen.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.harness.config.seeds import HasRandom
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.messages.host import Process, SimHost
from splitbrain.harness.systems.base import ClientOptions, Driver, Machine, Outcome, Service
from splitbrain.harness.systems.raft import simulated
from splitbrain.harness.systems.raft.contracts import CONTRACTS, TELLING_KEYS, contract_of
from splitbrain.harness.systems.raft.random_commands import RandomClient
from splitbrain.harness.systems.raft.service import RaftService
from splitbrain.harness.systems.raft.session import did_nothing
from splitbrain.harness.systems.raft.tunables import TUNABLES, options_with
from splitbrain.harness.systems.raft.watch import InvariantWatch
from splitbrain.harness.systems.raft.whole import WholeServer
from splitbrain.harness.systems.transport import Lost, NotSent, Transport
from splitbrain.raft import api
from splitbrain.raft.bugs import BUGS

UNLOGGED = frozenset({*api.READS, api.Watch})  # commands that need no entry of the log
# Answered with the revision of the store at that moment; a watch may lag behind, and leases are no keys.
OF_KEYS = (api.Get, api.Range, api.Put, api.Txn, api.If)


class RaftDriver(Driver):
    """The driver of the reference store, which runs in the simulator and as real processes."""

    name = "raft"
    bugs: Mapping[str, Any] = BUGS
    contracts: Mapping[str, Any] = CONTRACTS
    service: Service
    tunables: Mapping[str, Sequence[Any]] = TUNABLES
    features = ("via", "with_log", "bug", "session_ttl_ms")

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        self._told = dict(options or {})
        self._options = options_with(simulated.SIM_OPTIONS, self._told)
        self.service = RaftService(self._told)
        self.simulation = self.random_commands = self

    def with_options(self, options: Mapping[str, Any]) -> RaftDriver:
        """Return a driver whose nodes have these options; they are those of `python -m splitbrain.raft`."""
        return RaftDriver(options)

    def numbers(self, contract: str) -> Literal["store", "key"] | None:
        """Return whether a read by this contract reports the revision of the store or of its key."""
        if contract == "lease":  # which is no key
            return None
        return "key" if contract in TELLING_KEYS else "store"

    def watch(self, now_us: Callable[[], int]) -> InvariantWatch:
        """The invariants of the protocol."""
        return InvariantWatch(now_us)

    def check_replies(self, watch: InvariantWatch) -> None:
        """Make the invariant monitor compare the state machines with a model."""
        watch.checks_replies = True

    async def send_random_commands(
        self, name: str, transport: Transport, nodes: Sequence[str], rng: HasRandom, duration_s: float
    ) -> None:
        """Act as one client that uses the whole API."""
        await RandomClient(name, transport, nodes, rng).run(duration_s)

    def sim_process(
        self, host: SimHost, nodes: tuple[str, ...], bug: str | None, watch: InvariantWatch
    ) -> Process:
        """A node's program, with the seeded bug if one is asked for."""
        return simulated.process(host, nodes, bug, watch, self._options)

    def whole_program(
        self, machine: Machine, addresses: Mapping[str, str], bug: str | None, watch: InvariantWatch
    ) -> WholeServer:
        """The program of ``python -m splitbrain.raft``."""
        return WholeServer(machine, addresses, bug, watch, self._told)

    def client(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> RaftClient:
        """A client with a session of its own."""
        return RaftClient(transport, nodes, home, client_id, options)


class RaftClient:
    """One session; see the module."""

    def __init__(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> None:
        self.settings = options.settings
        self.state: dict[str, Any] = {}
        self._contract = contract_of(options.workload)
        self._tells_store = options.workload not in TELLING_KEYS
        self._revisions: list[int] = []  # of the store, as each command of the operation has seen it
        self._deadline_s = 0.0
        self._asking = False
        self._transport = transport
        self._nodes = nodes
        self._home = nodes.index(home)
        self.client_id = client_id
        self._options = options
        self._session = "" if options.session_ttl_ms else client_id  # none is open yet
        self._seq = 0
        self.logged: list[tuple[str, int]] = []

    @functools.cached_property
    def _now_s(self) -> Callable[[], float]:
        """The clock of the loop; to ask for the loop takes a system call each time."""
        return asyncio.get_running_loop().time

    async def invoke(self, f: str, key: Any, value: Any) -> Outcome:
        """Perform an operation by the workload's contract, within its timeout."""
        self.logged = []
        self._deadline_s = self._now_s() + self._options.op_timeout_ms / 1000
        self._asking = False
        self._revisions = []
        try:
            outcome = await self._contract[f](self, key, value)
        except (TypeError, ValueError, LookupError, AttributeError) as error:
            if self._asking:
                raise
            raise ConfigError(
                f"the operation {f} of key {key!r} cannot be performed with the value {value!r} "
                f"({type(error).__name__}: {error}); fix the plan"
            ) from error
        if outcome.type == "ok" and self._revisions:
            return msgspec.structs.replace(outcome, revision=self._revisions[-1])
        return outcome

    async def ask(self, command: api.Command) -> Outcome:
        """One command of the operation: try until the system answers or the operation's time runs out."""
        self._asking = True  # what is wrong meanwhile is not the plan's value
        is_logged = type(command) not in UNLOGGED
        if is_logged and not self._session:
            opened = await self._try(self.client_id, api.OpenSession(self._options.session_ttl_ms))
            if opened.type != "ok":
                self._asking = False
                return did_nothing(opened)
            self._session = opened.value["session"]
        outcome = await self._try(self._session or self.client_id, command)
        if outcome.error == "expired" and self._options.session_ttl_ms:
            self._session = ""
        self._asking = False
        return outcome

    async def _try(self, client: str, command: api.Command) -> Outcome:
        self._seq += 1
        request = api.Request(client, self._seq, command)
        if type(command) not in UNLOGGED:
            self.logged.append((client, self._seq))
        only_home = self._options.keeps_home
        attempts = _Attempts(
            (self._nodes[self._home],) if only_home else self._nodes, 0 if only_home else self._home
        )
        now_s, most_s = self._now_s, self._options.attempt_timeout_ms / 1000
        while (left_s := self._deadline_s - now_s()) > 0:
            try:
                response = await self._transport.request(attempts.node, request, min(left_s, most_s))
            except NotSent:
                attempts.try_next()
            except (Lost, TimeoutError):
                attempts.unsure = True
                attempts.try_next()
            else:
                if (outcome := self._take(response, command, attempts)) is not None:
                    return outcome
            if attempts.exhausted():
                if only_home:
                    break
                attempts.start_over()
                await asyncio.sleep(self._options.backoff_ms / 1000)
        if attempts.unsure:
            return Outcome("info", error="timeout", node=attempts.node)
        return Outcome("fail", error="refused", node=attempts.node)

    async def close(self) -> None:
        """Close the connections; late responses are discarded."""
        await self._transport.close()

    def _take(self, response: api.Response, command: api.Command, attempts: _Attempts) -> Outcome | None:
        """The outcome, or None and the node to be asked next."""
        if type(response) is api.NotLeader:
            attempts.redirect(response.leader)
            return None
        decided = _decided(response, attempts.node, is_unsure=attempts.unsure)
        if decided is not None:
            if self._tells_store and isinstance(response, api.Done) and isinstance(command, OF_KEYS):
                self._revisions.append(response.revision)
            if self._options.follows_leader:
                self._home = self._nodes.index(attempts.node)
            return decided
        if not isinstance(response, api.Refused):  # Unknown, and whatever else a node may answer one day
            attempts.unsure = True
        attempts.try_next()
        return None


def _decided(response: api.Response, node: str, *, is_unsure: bool) -> Outcome | None:
    """How an operation ended, if this answer ends it."""
    if isinstance(response, api.Done):
        return Outcome("ok", response.value, None, node, response.mod_revision or None)
    if isinstance(response, api.Mismatch):
        return Outcome("fail", error="mismatch", node=node, revision=response.mod_revision or None)
    if isinstance(response, api.Compacted):
        return Outcome("fail", value=response.revision, error="compacted", node=node)
    if isinstance(response, api.OverLimit):
        return Outcome("fail", error="over-limit", node=node)
    if isinstance(response, api.Expired):
        # In a session that has ended, an attempt before its end may have had an effect.
        unsure = response.what == "session" and is_unsure
        return Outcome("info" if unsure else "fail", error="expired", node=node)
    return None


class _Attempts:
    """Which node to ask next, and whether any attempt may have had an effect."""

    def __init__(self, nodes: tuple[str, ...], home: int) -> None:
        self._nodes = nodes
        self._home = home
        self._next = home
        self._tried: list[str] = []
        self.node = nodes[home]
        self.unsure = False

    def exhausted(self) -> bool:
        """Whether every node was asked since the last pause."""
        return len(self._tried) >= len(self._nodes)

    def start_over(self) -> None:
        """After a pause: forget who was asked."""
        self._tried.clear()

    def try_next(self) -> None:
        """The next node of the ring."""
        self._tried.append(self.node)
        self._next = (self._next + 1) % len(self._nodes)
        self.node = self._nodes[self._next]

    def redirect(self, leader: str | None) -> None:
        """The node named a leader; follow it, unless that one was asked in vain already."""
        if leader is not None and leader in self._nodes and leader not in self._tried and leader != self.node:
            self._tried.append(self.node)
            self.node = leader
        else:
            self.try_next()
