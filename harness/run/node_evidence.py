"""Decides which nodes of a healthy cluster take no part in it. A run and `splitbrain verify` both ask that.

A node takes part if it exchanges data with another node (a *peer*), or if it serves clients itself. A node that fails
this test, or refuses the clients that it should serve, is reported as *silent*. A *replica* holds a copy of the data,
and a *shard* only a part of the keys:

    node          talks to peers   a client that connects to it           result
    a follower    yes              is served                              takes part
    a standby     yes              is refused                             is reported
    a shard       no               is served, for some keys               takes part
    a dead copy   no               is refused, or served by another node  is reported, and rules out a pass
    no server     no               finds nothing there                    is reported

A client library (a *driver*) that is given all hosts may send a request elsewhere, and a connection alone proves
nothing. So a node without peers counts as serving only if it is seen to send packets while its requests succeed.

The requests stay out of the history. They may have effects, so a run makes them after its final reads.

A silent node counts as a replica if it has the role of a node that serves, if the adapter starts it for clients, or if
it has the same image and listens on `port`. Only the adapter's `holds_no_data` excuses it.
"""

from __future__ import annotations

import asyncio
import string
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager

from msgspec.structs import replace

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.store.facts import SilentNode

#: A node must send packets during so many successful requests. With fewer, it may just be closing an old connection.
RESPONSES_MIN = 4
SEARCH_S_MAX = 5.0  # for each node, to find a request that it serves
#: A replica must send a packet for each of so many updates, at the latest this long after the last.
UPDATES, REPLICATION_S = 8, 0.5
SERVED_ELSEWHERE = "another node served its requests"
NO_CLIENT_ROLE = "its role serves no clients"

#: Performs a request, and returns its error; "" if it was served.
Send = Callable[[PlannedOp], Awaitable[str]]
#: Opens a client whose only node is this one.
Connect = Callable[[str], AbstractAsyncContextManager[Send]]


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
    """

    def __init__(self, cluster: Cluster, connect: Connect, requests: Sequence[PlannedOp]) -> None:
        self._cluster, self._connect, self._requests = cluster, connect, requests

    async def silent_nodes(
        self, has_peer_traffic: Mapping[str, bool | None], answered: Collection[str]
    ) -> dict[str, SilentNode]:
        """Return the silent nodes, by name. This may send requests.

        A node that is not meant to serve clients is silent only if it has no peer traffic.

        Args:
            has_peer_traffic: for each node; None if the cluster cannot see that.
            answered: the nodes whose clients have already been served, by whichever node.
        """
        client_nodes = self._cluster.client_nodes  # those whose role is to serve clients
        errors: dict[str, str] = {}
        for node, has_traffic in has_peer_traffic.items():
            error = await self._why_silent(node, has_traffic=has_traffic, has_answered=node in answered)
            if error:
                errors[node] = error

        serving = [node for node in client_nodes if node not in errors]
        silent = {}
        for node, error in errors.items():
            is_replica = await self._cluster.is_copy_of(node, serving or client_nodes)
            has_client_role = node in client_nodes
            found = SilentNode(error, has_peer_traffic[node], is_replica, has_client_role)
            # A replica without traffic seems dead. Before it is called so, watch it while updates are made.
            if found.is_dead_replica and serving and await self._try_replication(node, via=serving[0]):
                found = found._replace(has_peer_traffic=True)
            if found.has_client_role or not found.has_peer_traffic:
                silent[node] = found
        return silent

    async def _why_silent(self, node: str, *, has_traffic: bool | None, has_answered: bool) -> str:
        """Return why a node seems to serve no client; "" if it does, or need not."""
        client_nodes = self._cluster.client_nodes
        if node not in client_nodes:
            return NO_CLIENT_ROLE if has_traffic is False else ""
        if has_traffic is False and len(client_nodes) > 1:  # another node may have answered in its place
            return await self._search_for_request(node, has_answered=has_answered)
        if has_answered:
            return ""
        async with self._connect(node) as send:
            return await send(self._requests[0])

    async def _try_replication(self, node: str, via: str) -> bool:
        """Send updates to `via`, and return whether `node` sends packets meanwhile, as a live replica would.

        `has_peer_traffic` may have missed that: it can come from tables of sockets, which forget a reset connection.
        """
        update = next((request for request in self._requests if not request.is_read), None)
        if update is None:
            return False
        # The harness's own polls for a node's status would also make it send packets.
        async with self._cluster.without_polls(), self._connect(via) as send:
            # The first update opens the connection, for which a driver may ask every host for its role.
            await send(update)
            before = await self._packets_of([node])
            for _ in range(UPDATES):
                if await send(update):
                    return False  # after an error, the driver's questions to all hosts would be counted
            await asyncio.sleep(REPLICATION_S)
            return await self._packets_of([node]) - before >= UPDATES

    async def _search_for_request(self, node: str, *, has_answered: bool) -> str:
        """Look for a request that a node serves itself. Return "" if there is one, and else the reason."""
        cluster = self._cluster
        others = [other for other in cluster.client_nodes if other != node]
        # `successes` counts the requests that any node has served, and `responses` the repetitions that this one has.
        first_error, successes, responses = "", 0, 0
        async with cluster.without_polls(), self._connect(node) as send:
            end_ns = cluster.now_ns() + SEARCH_S_MAX * 1e9
            others_before = await self._packets_of(others)
            for request in self._requests:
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
