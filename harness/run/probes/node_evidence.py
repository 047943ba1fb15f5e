"""Decides which nodes of a healthy cluster take no part in it. A run and `splitbrain verify` both ask that.

A node takes part if it serves clients itself, or if it receives the updates. A node that fails this test, or refuses
the clients that it should serve, is reported as *silent*. A *replica* holds a copy of the data, and a *shard* only a
part of the keys:

    node          receives updates   a client that connects to it           result
    a follower    yes                is served, perhaps by another node     takes part
    a standby     yes                is refused                             is reported
    a shard       no                 is served, for some keys               takes part
    a dead copy   no                 is refused, or served by another node  is reported, and rules out a pass
    no server     not asked          finds nothing there                    is reported

A client library (a *driver*) that is given all hosts may send a request elsewhere, and a connection alone proves
nothing. So a node counts as serving only if it is seen to send packets while its requests succeed. Equal digests show
that it receives the updates, and otherwise `replication_probe` looks.

The requests stay out of the history. They may have effects, so a run makes them after its final reads.

A silent node counts as a replica if it has the role of a node that serves, if the adapter starts it for clients, or if
it has the same image and listens on `port`. Only the adapter's `holds_no_data` excuses it.
"""

from __future__ import annotations

import contextlib
import string
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.probes.probe_updates import ProbeUpdates
from splitbrain.harness.run.probes.replication_probe import (
    QUICK_ATTEMPTS,
    Attempt,
    ReplicationProbe,
    Send,
    patient_attempts,
)
from splitbrain.harness.store.facts import Delivery, SilentNode

#: A node must send packets during so many successful requests. With fewer, it may just be closing an old connection.
RESPONSES_MIN = 4
SEARCH_S_MAX = 5.0  # for each node, to find a request that it serves
SERVED_ELSEWHERE = "another node served its requests"
NO_CLIENT_ROLE = "its role serves no clients"

#: Opens a client whose only node is this one, and which sends values as they are given.
Connect = Callable[[str], AbstractAsyncContextManager[Send]]


class Writer(NamedTuple):
    """How to send the updates that the replicas must receive.

    Attributes:
        updates: those that the system serves when healthy.
        payload_bytes_max: the most payload data under one key; 0 if these updates take no payloads.
    """

    connect: Connect
    updates: Sequence[PlannedOp]
    payload_bytes_max: int


def on_other_keys(request: PlannedOp) -> Iterator[PlannedOp]:
    """Yield the request with many other keys, so that some belong to each shard: by hash, range or final number.

    >>> keys = [other.key for other in on_other_keys(PlannedOp(at_us=0, worker=0, f="read", key="k1"))]
    >>> keys[8:12], keys[70:75]
    (['8k1', '9k1', 'ak1', 'bk1'], ['k18', 'k19', 'k149', 'k1343', 'k12401'])
    """
    if isinstance(request.key, str):
        for letter in string.digits + string.ascii_letters:
            yield replace(request, key=letter + request.key)
        for number in (*range(10), *(7**exponent for exponent in range(2, 11))):
            yield replace(request, key=f"{request.key}{number}")


class NodeEvidence:
    """The evidence from the nodes of one cluster.

    Args:
        requests: those that the system serves when healthy; at least one. The first is tried first.
        settle_s, backoff_s: how long a replica may take to copy an update; and to reconnect after the faults.
    """

    def __init__(
        self,
        cluster: Cluster,
        connect: Connect,
        requests: Sequence[PlannedOp],
        writer: Writer,
        *,
        settle_s: float = 0.0,
        backoff_s: float = 0.0,
    ) -> None:
        self._cluster, self._connect, self._requests = cluster, connect, requests
        self._patient_attempts = patient_attempts(settle_s, backoff_s)
        self._writer = writer

    async def silent_nodes(
        self, nodes: Sequence[str], answered: Collection[str], excused: Collection[str] = ()
    ) -> dict[str, SilentNode]:
        """Return those of the nodes that are silent, by name. This sends requests.

        `answered` are the nodes whose clients have already been served, by whichever node. No time is spent on
        waiting for those that are `excused`.
        """
        cluster, client_nodes = self._cluster, self._cluster.client_nodes
        errors = await self._why_silent(nodes, answered, self._requests[:1])
        serving = [node for node in client_nodes if node not in errors]
        replicas = [node for node in errors if await cluster.is_copy_of(node, serving or client_nodes)]
        deliveries = dict.fromkeys(errors, Delivery.UNSEEN)
        if replicas:
            level = await cluster.level_with(serving)
            deliveries |= dict.fromkeys(level.intersection(replicas), Delivery.DATA)

        def unproven() -> list[str]:
            return [node for node in replicas if node in errors and deliveries[node] is not Delivery.DATA]

        deliveries |= await self._probe(unproven(), serving, QUICK_ATTEMPTS)
        for node in unproven():  # it may be a shard, and serve other requests than the first
            if not await self._why_silent([node], answered, self._requests):
                del errors[node]
                serving.append(node)
        awaited = [node for node in unproven() if node not in excused]
        awaited = [node for node in awaited if deliveries[node] is not Delivery.DATA_OR_NOTICES]
        deliveries |= await self._probe(awaited, serving, self._patient_attempts)

        silent = {}
        for node, error in errors.items():
            has_refused_client = error not in (NO_CLIENT_ROLE, SERVED_ELSEWHERE)
            if has_refused_client or node in unproven():
                silent[node] = SilentNode(error, deliveries[node], is_replica=node in replicas)
        return silent

    async def _why_silent(
        self, nodes: Sequence[str], answered: Collection[str], requests: Sequence[PlannedOp]
    ) -> dict[str, str]:
        """Return the nodes that are not seen to serve one of these requests, each with the reason."""
        client_nodes = self._cluster.client_nodes
        errors = {}
        for node in nodes:
            if node not in client_nodes:
                errors[node] = NO_CLIENT_ROLE
            elif len(client_nodes) > 1:  # another node may have answered in its place
                errors[node] = await self._search_for_request(node, requests, has_answered=node in answered)
        return {node: error for node, error in errors.items() if error}

    async def _probe(
        self, nodes: Sequence[str], via: Sequence[str], attempts: Sequence[Attempt]
    ) -> dict[str, Delivery]:
        """Send updates to the nodes `via`, and return what reaches each of `nodes`; {} if that cannot be seen."""
        cluster, writer = self._cluster, self._writer
        if not (nodes and writer.updates):
            return {}
        # The time gives numbers beyond those of any earlier probe.
        updates = ProbeUpdates(
            writer.updates, writer.payload_bytes_max, first_number=cluster.now_ns() // 1000
        )
        async with cluster.without_polls(), contextlib.AsyncExitStack() as stack:
            senders = via or cluster.client_nodes
            clients = {node: await stack.enter_async_context(writer.connect(node)) for node in senders}
            return await ReplicationProbe(cluster, clients, updates).deliveries(nodes, attempts)

    async def _search_for_request(
        self, node: str, requests: Sequence[PlannedOp], *, has_answered: bool
    ) -> str:
        """Look for a request that a node serves itself. Return "" if there is one, and else the reason."""
        cluster = self._cluster
        others = [other for other in cluster.client_nodes if other != node]
        # `successes` counts the requests that any node has served, and `responses` the repetitions that this one has.
        first_error, successes, responses = "", 0, 0
        async with cluster.without_polls(), self._connect(node) as send:
            end_ns = cluster.now_ns() + SEARCH_S_MAX * 1e9
            others_before = await self._packets_of(others)
            for request in requests:
                if cluster.now_ns() > end_ns:
                    break
                # This attempt may also open the connection, for which a driver may ask every host for its role.
                if error := await send(request):
                    first_error = first_error or error
                    continue
                successes += 1
                while await self._repeat_and_watch(node, send, request):
                    responses += 1
                    if responses == RESPONSES_MIN:
                        return ""
            others_sent = await self._packets_of(others) - others_before

        if not successes:
            # Nothing was served, so no other node answers in its place. If its clients got answers earlier, those were
            # therefore its own, and it is not silent.
            return "" if has_answered else first_error
        # Requests were served, but not visibly by this node. If the others have sent a packet for each, they served
        # them. Otherwise the responses took a hidden path, such as a shared file, and the node is not reported.
        return SERVED_ELSEWHERE if others_sent >= successes else ""

    async def _repeat_and_watch(self, node: str, send: Send, request: PlannedOp) -> bool:
        """Repeat a request. Return whether it succeeded, and the node sent something meanwhile."""
        before = await self._packets_of([node])
        if await send(request):
            return False
        return await self._packets_of([node]) > before

    async def _packets_of(self, nodes: Iterable[str]) -> int:
        return sum([await self._cluster.packets_sent(node) for node in nodes])
