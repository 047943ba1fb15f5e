"""The base class of Maelstrom workloads, whose clients exchange JSON messages with the nodes.

Operations
    A Maelstrom workload is an ordinary one (`harness.definition.workloads.base`) that also defines how to send an
    operation to a node. For an operation that is a single request, a subclass overrides two methods:

    request     builds the message body for the operation
    value       extracts the value for the history from the response

    If an operation needs several requests, or state from earlier responses, the subclass overrides `invoke`. One
    workload object serves all clients, so per-client state belongs in `Client.memory`.

    `begin` returns setup messages that are sent before the clients start, such as the topology in ``broadcast``.

Outcomes
    `Client.rpc` returns the body of the response, whose type must be the request's type plus ``_ok``. It raises
    `RpcError` for an error response and `TimeoutError` if none arrives. An exception that escapes `invoke` determines
    the outcome (``fail`` or ``info``) by the rules in `harness.addons.maelstrom.driver`. The function `field` reads a
    field of a response; if the field is missing it raises `MistakeError`, which reports that the node violated the
    protocol.

Final reads
    A plan's final operations run `recovery_s` after all faults are healed. `everywhere` plans one for each node.

Metrics
    Results include the number of messages between nodes per operation, and operation latencies.

>>> class Ping(Workload):
...     name = "ping"
...     def request(self, f, key, value):
...         return {"type": "ping"}
>>> Ping().request("ping", None, None)
{'type': 'ping'}
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import count
from typing import Any, Protocol

from splitbrain.checkers.history import CheckerCall
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, MistakeError, format_body
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.seeds import Streams, below, between

LATENCY_MS_MAX = 600_000

#: The options that all Maelstrom workloads share.
COMMON: Mapping[str, Option] = {
    "latency": Option(default=0.0, help="mean delay of a message between nodes, in ms", high=LATENCY_MS_MAX),
    "latency_dist": Option(
        default="constant", help="the distribution of message delays: constant, uniform or exponential"
    ),
    "loss": Option(default=0.0, help="fraction of the messages between nodes that are lost", high=1),
    "duplicate": Option(default=0.0, help="fraction of the messages between nodes that arrive twice", high=1),
    "clock": Option(
        default="auto", help="the nodes' clock: virtual, real, or auto (virtual if this machine supports it)"
    ),
}


class Client(Protocol):
    """A client process, bound to one node."""

    @property
    def node(self) -> str:
        """The node to which this client sends its requests."""

    @property
    def nodes(self) -> Sequence[str]:
        """The names of all nodes."""

    @property
    def settings(self) -> Settings:
        """A value for every option of the workload."""

    memory: dict[str, Any]  # the workload's state for this process; empty in each new process

    async def rpc(self, body: Body) -> Body:
        """Send a request and return the response. Raises `RpcError` for an error response, or `TimeoutError`."""


class Workload:
    """The base class of Maelstrom workloads. Its defaults suit operations that are a single request.

    Attributes:
        name: the value of ``--workload`` (``-w``), without the prefix ``maelstrom:``.
        summary: a one-line description of the operations and the anomalies that they detect.
        model: the name of the model for the linearizability check; "" to run only `checkers`.
        faults: kinds of fault that are always injected, in addition to the requested ones.
        reads: the names of the operations without side effects. If such an operation gets no response, it is recorded
            as ``fail`` instead of ``info``, because indeterminate operations are expensive to check.
        own_options: the options in addition to `COMMON`.
    """

    name = ""
    summary = ""
    model = ""
    faults: tuple[str, ...] = ()
    reads: frozenset[str] = frozenset({"read"})
    own_options: Mapping[str, Option] = {}

    @property
    def contract(self) -> str:
        """The key under which the Maelstrom driver looks up the client code for this workload."""
        return f"maelstrom:{self.name}"

    @property
    def options(self) -> Mapping[str, Option]:
        """The common options and this workload's own."""
        return {**COMMON, **self.own_options}

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Return the operations in time order, and the final ones. By default, call `operation` for each arrival."""
        kinds = streams.stream("workload/kinds")
        numbers = count(1)
        return arrivals(config, streams, lambda: self.operation(next(numbers), kinds.random(), settings)), ()

    def operation(self, number: int, draw: float, settings: Settings) -> tuple[str, Any, Any]:
        """Return (f, key, value) of operation `number`, counted from 1. `draw` is a random number in [0, 1)."""
        raise NotImplementedError

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """Return the checkers to run in addition to the model."""
        del settings
        return ()

    def begin(self, nodes: Sequence[str], settings: Settings) -> Sequence[tuple[str, Body]]:
        """Return (node, request) pairs to send before the clients start. They are sent one at a time, in order."""
        del nodes, settings
        return ()

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """Perform an operation and return its value for the history, or None to keep the invocation's value."""
        return self.value(f, key, value, await client.rpc(self.request(f, key, value)))

    def request(self, f: str, key: Any, value: Any) -> Body:
        """Return the message body for an operation, without `msg_id`."""
        raise NotImplementedError

    def value(self, f: str, key: Any, value: Any, response: Body) -> Any:
        """Extract an operation's value for the history from the response."""
        del f, key, value, response


def field(response: Body, name: str, kind: type | tuple[type, ...] = object) -> Any:
    """Return a required field of a response.

    Raises:
        MistakeError: the field is missing, or is not of type `kind`.
    """
    if name not in response:
        raise MistakeError(
            f'answered {format_body(response)}; the protocol requires "{name}" in "{response.get("type")}"'
        )
    value = response[name]
    if value is None and kind in (list, dict):  # Go encodes an empty slice or map as null
        return [] if kind is list else {}
    if not isinstance(value, kind) or (isinstance(value, bool) and kind is int):
        expected = " or ".join(
            _TYPE_NAMES.get(option, option.__name__)
            for option in (kind if isinstance(kind, tuple) else (kind,))
        )
        raise MistakeError(
            f'answered {format_body(response)}; the protocol requires {expected} as its "{name}"'
        )
    return value


_TYPE_NAMES: Mapping[type, str] = {list: "a list", dict: "an object", int: "a whole number", str: "a text"}


def arrivals(config: Config, streams: Streams, make: Callable[[], tuple[str, Any, Any]]) -> list[OpTuple]:
    """Plan operations from `make` at the configured rate until the time limit, each on a random worker."""
    rng = streams.stream("workload/arrivals")
    gap_max_us = 2_000_000.0 / config.rate_hz  # gaps are uniform from 0 to this, so their mean is 1 / rate
    at_us = between(rng, 0, gap_max_us)
    ops: list[OpTuple] = []
    while at_us < config.time_limit_s * 1_000_000:
        ops.append((int(at_us), below(rng, config.concurrency), *make()))
        at_us += between(rng, 0, gap_max_us)
    return ops


def everywhere(config: Config, f: str, key: Any = None, value: Any = None) -> list[OpTuple]:
    """Plan one final operation for each node, or for each client if there are fewer clients."""
    return [(0, worker, f, key, value) for worker in range(min(config.nodes, config.concurrency))]
