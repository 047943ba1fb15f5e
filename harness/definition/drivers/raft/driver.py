"""The driver and the client of the reference system, this project's Raft key-value store.

The client follows the outcome rule of `harness.definition.drivers.base`. The workload's contract
(`harness.definition.drivers.raft.contracts`) translates an operation into commands. Each command is one request with
the session's next sequence number. All its attempts carry that number, so the store applies it at most once (Raft
thesis, section 6.3), and a retry after an unknown outcome is safe. By default the session is implicit, and never
expires. With `session_ttl_ms`, the client opens a session before its first write, and a new one when the old one has
expired.

As in Jepsen, each client is bound to a *home* node, where it first tries each operation. So the clients of a deposed
leader keep sending to it, which exposes stale reads.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.harness.definition.config.system_profiles import DISK_ERROR, LARGE_BYTES, POWER_LOSS
from splitbrain.harness.definition.drivers.base import ClientOptions, Driver, Machine, Outcome, Service
from splitbrain.harness.definition.drivers.payloads import Payloads
from splitbrain.harness.definition.drivers.raft import prefixed_keys, simulated
from splitbrain.harness.definition.drivers.raft.contracts import (
    CONTRACTS,
    KEY_REVISION_CONTRACTS,
    contract_of,
)
from splitbrain.harness.definition.drivers.raft.random_commands import RandomClient
from splitbrain.harness.definition.drivers.raft.service import RaftService
from splitbrain.harness.definition.drivers.raft.session import as_failure
from splitbrain.harness.definition.drivers.raft.tunables import TUNABLES, options_with
from splitbrain.harness.definition.drivers.raft.watch import InvariantWatch
from splitbrain.harness.definition.drivers.raft.whole import WholeServer
from splitbrain.harness.definition.drivers.transport import HasKeyPrefix, Lost, NotSent, Transport
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import HasRandom
from splitbrain.harness.sim.messages.host import Process, SimHost
from splitbrain.raft import api
from splitbrain.raft.bugs.catalogue import BUGS

UNLOGGED = frozenset({*api.READS, api.Watch})  # commands that need no log entry
# The commands that read or write keys. Their responses carry the store's current revision. A watch is not among them
# because it may lag behind.
OF_KEYS = (api.Get, api.Range, api.Put, api.Txn, api.If)


class RaftDriver(Driver):
    """The driver of the reference store, which runs in the simulator and as real processes."""

    name = "raft"
    bugs: Mapping[str, Any] = BUGS
    contracts: Mapping[str, Any] = CONTRACTS
    service: Service
    tunables: Mapping[str, Sequence[Any]] = TUNABLES
    features = ("via", "with_log", "bug", "session_ttl_ms")
    payload_bytes_max = LARGE_BYTES
    option_values: Mapping[str, Sequence[Any]] = {
        "snapshot_entries": (500, 500, 40, 40, 40, 10, 10, 10, 20, 80, 160),
        "snapshot_trailing": (100, 0, 0),
    }
    atomic_scans = pages_scans = True
    survives = (POWER_LOSS, DISK_ERROR)
    sweep_workloads = ("register", "append", "watch", "lease")

    def __init__(self, options: Mapping[str, Any] | None = None) -> None:
        self._user_options = dict(options or {})
        # The options of a node in the message-level simulation.
        self._options = options_with(simulated.SIM_OPTIONS, self._user_options)
        if not (self._options.pre_vote and self._options.check_quorum):
            self.why_no_election_s = (
                "without pre_vote or check_quorum, a removed node may depose every leader"
            )
        elif "state_bytes_max" in self._user_options:
            self.why_no_election_s = "with state_bytes_max, a full store refuses updates"
        else:
            self.election_s = self._options.election_timeout_us_max / 1e6
        self.service = RaftService(self._user_options)
        self.simulation = self.random_commands = self  # it is its own `SimDriver` and `RandomCommandDriver`

    def with_options(self, options: Mapping[str, Any]) -> RaftDriver:
        """Return a driver whose nodes have these options; they are those of `python -m splitbrain.raft`."""
        return RaftDriver(options)

    def numbers(self, contract: str) -> Literal["store", "key"] | None:
        """Return whether a read by this contract reports the revision of the store or of its key."""
        if contract == "lease":  # leases have no revisions
            return None
        return "key" if contract in KEY_REVISION_CONTRACTS else "store"

    def watch(self, now_us: Callable[[], int]) -> InvariantWatch:
        """Return a new monitor of the protocol's invariants."""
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
        """Create a node for the message-level simulation, with the seeded bug if one is given."""
        return simulated.process(host, nodes, bug, watch, self._options)

    def whole_program(
        self, machine: Machine, addresses: Mapping[str, str], bug: str | None, watch: InvariantWatch
    ) -> WholeServer:
        """Create the server of ``python -m splitbrain.raft`` for the full-stack simulation."""
        return WholeServer(machine, addresses, bug, watch, self._user_options)

    def client(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> RaftClient:
        """Create a client with its own session."""
        return RaftClient(transport, nodes, home, client_id, options)


class RaftClient:
    """A client that performs operations in one session, with retries and redirects."""

    def __init__(
        self, transport: Transport, nodes: tuple[str, ...], home: str, client_id: str, options: ClientOptions
    ) -> None:
        self.settings = options.settings
        self.state: dict[str, Any] = {}
        self._contract = contract_of(options.workload)
        self._payloads = Payloads(options.workload, options.payload_bytes)
        self._reports_store_revision = options.workload not in KEY_REVISION_CONTRACTS
        self._revisions: list[int] = []  # the store's revision at each command of the operation
        self._deadline_s = 0.0
        self._in_request = False  # whether `ask` is running, as opposed to the contract's own code
        self._transport = transport
        self._nodes = nodes
        self._home = nodes.index(home)
        self._key_prefix = transport.key_prefix if isinstance(transport, HasKeyPrefix) else ""
        # It names the client's session and its leases, which must not be those of an earlier run either.
        self.client_id = self._key_prefix + client_id
        self._options = options
        self._session = "" if options.session_ttl_ms else self.client_id  # "" until a session is opened
        self._seq = 0
        self.logged: list[tuple[str, int]] = []  # session and sequence number of the operation's writes

    @functools.cached_property
    def _now_s(self) -> Callable[[], float]:
        """The event loop's clock, cached because getting the loop costs a system call each time."""
        return asyncio.get_running_loop().time

    async def invoke(self, f: str, key: Any, value: Any) -> Outcome:
        """Perform an operation by the workload's contract, within its timeout."""
        self.logged = []
        self._deadline_s = self._now_s() + self._options.op_timeout_ms / 1000
        self._in_request = False
        self._revisions = []
        try:
            outcome = await self._contract[f](self, key, self._payloads.expand(f, value))
        except (TypeError, ValueError, LookupError, AttributeError) as error:
            if self._in_request:
                raise
            raise ConfigError(
                f"the operation {f} of key {key!r} cannot be performed with the value {value!r} "
                f"({type(error).__name__}: {error}); fix the plan"
            ) from error
        if self._options.payload_bytes and outcome.type != "fail":
            outcome = msgspec.structs.replace(outcome, value=self._payloads.reduce(f, outcome.value))
        if outcome.type == "ok" and self._revisions:
            return msgspec.structs.replace(outcome, revision=self._revisions[-1])
        return outcome

    async def ask(self, command: api.Command) -> Outcome:
        """Send one command of the operation, and retry until the store decides it or the operation times out."""
        self._in_request = True  # `invoke` must not blame the plan for an exception raised here
        is_logged = type(command) not in UNLOGGED
        if is_logged and not self._session:
            open_outcome = await self._send_with_retries(
                self.client_id, api.OpenSession(self._options.session_ttl_ms)
            )
            if open_outcome.type != "ok":
                self._in_request = False
                # This is `fail` even after a timeout, because the command itself was not sent.
                return as_failure(open_outcome)
            self._session = open_outcome.value["session"]
        if self._key_prefix:
            command = prefixed_keys.added(self._key_prefix, command)
        outcome = await self._send_with_retries(self._session or self.client_id, command)
        if self._key_prefix and outcome.type == "ok":
            value = prefixed_keys.removed(self._key_prefix, command, outcome.value)
            outcome = msgspec.structs.replace(outcome, value=value)
        if outcome.error == "expired" and self._options.session_ttl_ms:
            self._session = ""
        self._in_request = False
        return outcome

    async def _send_with_retries(self, client: str, command: api.Command) -> Outcome:
        """Send a command with a new sequence number to one node after another, until it is decided or time is up."""
        self._seq += 1
        request = api.Request(client, self._seq, command)
        if type(command) not in UNLOGGED:
            self.logged.append((client, self._seq))
        only_home = self._options.keeps_home
        attempts = _Attempts(
            (self._nodes[self._home],) if only_home else self._nodes, 0 if only_home else self._home
        )
        now_s, attempt_timeout_s = self._now_s, self._options.attempt_timeout_ms / 1000
        while (left_s := self._deadline_s - now_s()) > 0:
            try:
                response = await self._transport.request(
                    attempts.node, request, min(left_s, attempt_timeout_s)
                )
            except NotSent:
                attempts.try_next()
            except (Lost, TimeoutError):
                attempts.is_indeterminate = True
                attempts.try_next()
            else:
                if (outcome := self._handle_response(response, command, attempts)) is not None:
                    return outcome
            if attempts.exhausted():
                if only_home:
                    break
                attempts.start_over()
                await asyncio.sleep(self._options.backoff_ms / 1000)
        if attempts.is_indeterminate:
            return Outcome("info", error="timeout", node=attempts.node)
        return Outcome("fail", error="refused", node=attempts.node)

    async def close(self) -> None:
        """Close the connections; late responses are discarded."""
        await self._transport.close()

    def _handle_response(
        self, response: api.Response, command: api.Command, attempts: _Attempts
    ) -> Outcome | None:
        """Return the outcome if the response is final; otherwise choose the next node, and return None."""
        if type(response) is api.NotLeader:
            attempts.redirect(response.leader)
            return None
        decided = _final_outcome(response, attempts.node, has_indeterminate_attempt=attempts.is_indeterminate)
        if decided is not None:
            if (
                self._reports_store_revision
                and isinstance(response, api.Done)
                and isinstance(command, OF_KEYS)
            ):
                self._revisions.append(response.revision)
            if self._options.follows_leader:
                self._home = self._nodes.index(attempts.node)
            return decided
        if not isinstance(response, api.Refused):  # Unknown, or a response that this client does not know
            attempts.is_indeterminate = True
        attempts.try_next()
        return None


def _final_outcome(response: api.Response, node: str, *, has_indeterminate_attempt: bool) -> Outcome | None:
    """Return the outcome for a final response, or None if the command must be retried."""
    if isinstance(response, api.Done):
        return Outcome("ok", value=response.value, node=node, revision=response.mod_revision or None)
    if isinstance(response, api.Mismatch):
        return Outcome("fail", error="mismatch", node=node, revision=response.mod_revision or None)
    if isinstance(response, api.Compacted):
        return Outcome("fail", value=response.revision, error="compacted", node=node)
    if isinstance(response, api.OverLimit):
        return Outcome("fail", error="over-limit", node=node)
    if isinstance(response, api.Expired):
        # An earlier attempt may have taken effect before the session expired.
        is_indeterminate = response.what == "session" and has_indeterminate_attempt
        return Outcome("info" if is_indeterminate else "fail", error="expired", node=node)
    return None


class _Attempts:
    """The retry state of one request: the node to try next, and whether an attempt may have taken effect."""

    def __init__(self, nodes: tuple[str, ...], home: int) -> None:
        self._nodes = nodes
        self._next = home  # the position in the round-robin order, which a redirect does not change
        self._tried: list[str] = []
        self.node = nodes[home]
        self.is_indeterminate = False

    def exhausted(self) -> bool:
        """Whether every node was tried since the last backoff."""
        return len(self._tried) >= len(self._nodes)

    def start_over(self) -> None:
        """Forget which nodes were tried."""
        self._tried.clear()

    def try_next(self) -> None:
        """Move to the next node in round-robin order."""
        self._tried.append(self.node)
        self._next = (self._next + 1) % len(self._nodes)
        self.node = self._nodes[self._next]

    def redirect(self, leader: str | None) -> None:
        """Move to the named leader, or to the next node if that leader is unknown or was already tried."""
        if leader is not None and leader in self._nodes and leader not in self._tried and leader != self.node:
            self._tried.append(self.node)
            self.node = leader
        else:
            self.try_next()
