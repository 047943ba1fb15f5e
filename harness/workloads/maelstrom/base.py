"""What a workload of Maelstrom is: what clients ask, what nodes answer, and what must hold of the answers.

Theory of operation
    A workload is one of ours (`harness.workloads.base`): a plan of operations, a model or checkers, options. To that it
    adds how an operation is asked of a node. A simple operation is one request:

    request     the body that a client sends for an operation
    value       what the answer says, as it stands in the history

    One that takes several requests, or that remembers what it was told, overrides `invoke`, which awaits as many
    answers as it needs. An object of the workload serves all clients; what one remembers lies in `Client.memory`.

    `begin` has the messages that each node is sent before clients come, as its neighbours in ``broadcast``.

Outcomes
    `Client.rpc` returns the body of the answer, whose type must be that of the request with ``_ok`` behind it. It
    raises `RpcError` for an error and `TimeoutError` for silence. What `invoke` does not catch decides the outcome by
    the rules of `harness.systems.maelstrom`; `field` raises `MistakeError` for an answer without a needed field.

Final reads
    The second part of a plan is done after every fault was healed and `recovery_s` went by. `everywhere` asks each
    node.

Figures
    Results have the messages per operation among nodes, and the latencies of operations. A workload with a goal to beat
    says in `efficiency` which figures its learners look at.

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

from splitbrain.checkers.judge.catalogue import CheckerCall
from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams, below, between
from splitbrain.harness.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.workloads.maelstrom.messages import Body, MistakeError, told

LATENCY_MS_MAX = 600_000

#: What every workload takes, beside its own options.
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
    """One process of a client, bound to a node.

    Attributes:
        node: the node that it asks.
        nodes: all nodes.
        settings: a value for every option of the workload.
        memory: what the workload wants to remember of this process; empty at first, and for each new process.
    """

    @property
    def node(self) -> str:
        """See the class."""

    @property
    def nodes(self) -> Sequence[str]:
        """Likewise."""

    @property
    def settings(self) -> Settings:
        """Likewise."""

    memory: dict[str, Any]

    async def rpc(self, body: Body) -> Body:
        """Ask the node and wait for its answer; see `Outcomes` of the module."""


class Workload:
    """See the module; what is not overridden here is for the simplest workload.

    Attributes:
        name: what ``-w`` takes.
        summary: what it asks and what it finds, in a sentence.
        model: name of the model that its histories are linearizable to; "" where `checkers` decide alone.
        reads: operations that change nothing: without an answer they are ``fail``, which costs a checker less.
        options: what a user may set of this workload alone.
        efficiency: figures that its learners are asked to improve, by their names in `results.json`.
    """

    name = ""
    summary = ""
    model = ""
    faults: tuple[str, ...] = ()
    reads: frozenset[str] = frozenset({"read"})
    own_options: Mapping[str, Option] = {}
    efficiency: tuple[str, ...] = ()

    @property
    def contract(self) -> str:
        """By which a client finds the workload again."""
        return f"maelstrom:{self.name}"

    @property
    def options(self) -> Mapping[str, Option]:
        """Those of every workload, and its own."""
        return {**COMMON, **self.own_options}

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Operations in order of time, and final ones. Here: `operation` at the configured rate, and none."""
        kinds = streams.stream("workload/kinds")
        numbers = count(1)
        return arrivals(config, streams, lambda: self.operation(next(numbers), kinds.random(), settings)), ()

    def operation(self, number: int, die: float, settings: Settings) -> tuple[str, Any, Any]:
        """The f, key and value of an operation, by its number from 1 on and a number in [0, 1)."""
        raise NotImplementedError

    def checkers(self, settings: Settings) -> tuple[CheckerCall, ...]:
        """What decides, beside the model."""
        del settings
        return ()

    def begin(self, nodes: Sequence[str], settings: Settings) -> Sequence[tuple[str, Body]]:
        """Requests to nodes before clients come, each answered before the next one is sent."""
        del nodes, settings
        return ()

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """Perform an operation; returns its value for the history, None where the question says it all."""
        return self.value(f, key, value, await client.rpc(self.request(f, key, value)))

    def request(self, f: str, key: Any, value: Any) -> Body:
        """The body to send, without `msg_id`."""
        raise NotImplementedError

    def value(self, f: str, key: Any, value: Any, answer: Body) -> Any:
        """What the answer says."""
        del f, key, value, answer


def field(answer: Body, name: str, kind: type | tuple[type, ...] = object) -> Any:
    """A field that an answer must have.

    Raises:
        MistakeError: it has none, or one of another kind.
    """
    if name not in answer:
        raise MistakeError(
            f'answered {told(answer)}; the protocol requires "{name}" in "{answer.get("type")}"'
        )
    found = answer[name]
    if found is None and kind in (list, dict):  # Go encodes an empty slice or map as null
        return [] if kind is list else {}
    if not isinstance(found, kind) or (isinstance(found, bool) and kind is int):
        wanted = " or ".join(
            _NAMES.get(one, one.__name__) for one in (kind if isinstance(kind, tuple) else (kind,))
        )
        raise MistakeError(f'answered {told(answer)}; the protocol requires {wanted} as its "{name}"')
    return found


_NAMES: Mapping[type, str] = {list: "a list", dict: "an object", int: "a whole number", str: "a text"}


def arrivals(config: Config, streams: Streams, make: Callable[[], tuple[str, Any, Any]]) -> list[OpTuple]:
    """Operations at the configured rate over the time limit, each for a worker drawn at random."""
    rng = streams.stream("workload/arrivals")
    gap_us = 2_000_000.0 / config.rate_hz
    at_us = between(rng, 0, gap_us)
    ops: list[OpTuple] = []
    while at_us < config.time_limit_s * 1_000_000:
        ops.append((int(at_us), below(rng, config.concurrency), *make()))
        at_us += between(rng, 0, gap_us)
    return ops


def everywhere(config: Config, f: str, key: Any = None, value: Any = None) -> list[OpTuple]:
    """A final operation for each node; of as many nodes as there are clients."""
    return [(0, worker, f, key, value) for worker in range(min(config.nodes, config.concurrency))]
