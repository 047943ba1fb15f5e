"""Finds the responses that a node gave before it could know that a majority stood behind them.

    client  --w--.             .--ok-->
    n1           `--.---sync--'            n1 answers before it has heard from n2 or n3
    n2               `---sync---.-->

This needs no knowledge of the protocol, only the *steps* of a traced run: its TCP segments and its disk syncs. Each is
a `Step(began_us, ended_us, src, dst)`, and a sync has its node as both `src` and `dst`.

The *history* has an `Op(index, time_ns, process, type, f)` for the start and for the end of each operation. Here n1
gets a write at 10 us, passes it to n2, and answers at 80 us:

>>> ops = [Op(0, 0, 0, "invoke", "write"), Op(1, 99_000, 0, "ok", "write")]
>>> request, forward, response = Step(0, 10, CLIENTS, "n1"), Step(10, 20, "n1", "n2"), Step(80, 90, "n1", CLIENTS)
>>> (suspect,) = judge(ops, [request, forward, response], ["n1", "n2", "n3"], needs_syncs=False).suspects
>>> suspect.describe()
'acknowledges [0], although to its knowledge only n1 has received it'

With a segment from n2 back to n1 before the response, n1 could have known that two nodes of three had the write:

>>> reply = Step(40, 50, "n2", "n1")
>>> judge(ops, [request, forward, reply, response], ["n1", "n2", "n3"], needs_syncs=False).suspects
()

The contents of segments are not read. Instead, we assume that each segment tells its receiver all that its sender knows
about the request (the *news*): which nodes have *heard* of it, and which have synced since they heard. Above:

    at 10 us   n1 knows that n1 has heard
    at 20 us   n2 knows that n1 and n2 have heard
    at 50 us   n1 knows that too, from the reply

This overestimates what nodes know, so it may miss a wrong response.

A suspect response is not yet a bug: flexible quorums, leases and retries cause harmless ones. So another module,
`harness.search.subjects.proofs`, repeats the run with a fault at that moment, to see whether harm follows.

A run is judged up to its first change of members. A read is suspect if it asked no majority, although the first five
reads of the run did.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from splitbrain.checkers import Op
from splitbrain.harness.definition.plan.operations import UNCONDITIONAL, PlannedOp
from splitbrain.harness.store.quorums import Quorums, Step, Suspect, Suspicion
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.target import CLIENTS

#: `UNCONDITIONAL` has "write", "append" and the like. A "cas" is a compare-and-set.
_WRITES = (*UNCONDITIONAL, "cas", "delete")
#: If one of a run's first so many reads had no majority, the system seems to use a lease, and no read is judged.
FIRST_READS = 5
#: A client's operation completes within this time of the arrival of its response.
RESPONSE_US = 1_100
STEPS_MAX = 2_000  # an operation during which more segments and syncs ended is not judged
SUSPECTS_MAX = 50  # of each kind
_ENDED_US = attrgetter("ended_us")


class _Knowledge(NamedTuple):
    """What a node could know about one request, from a time on.

    Attributes:
        heard: the nodes that have heard of the request, itself included.
        synced: the nodes that have finished a sync which began after they had heard of it.
    """

    since_us: int
    heard: frozenset[str]
    synced: frozenset[str]


def judge(ops: Iterable[Op], steps: Sequence[Step], nodes: Sequence[str], *, needs_syncs: bool) -> Quorums:
    """Count the successful writes of a history that had a majority behind them, and list the suspect operations.

    Args:
        ops: the history.
        steps: the segments and syncs of the run, in the order of their ends.
        nodes: the replicas, of which a majority is needed.
        needs_syncs: whether a majority must have synced a write, and not only received it.
    """
    needed = majority(len(nodes))
    judges_reads = len(nodes) > 1  # a single node has no other to ask
    reads = writes = backed_writes = 0
    suspects: list[Suspect] = []
    suspects_by_kind: Counter[Suspicion] = Counter()

    for invocation, completion in _successes(ops):
        is_read = PlannedOp(at_us=0, worker=0, f=invocation.f, value=invocation.value).is_read
        if is_read and not judges_reads:
            continue
        if not is_read and invocation.f not in _WRITES:
            continue
        request = _Request(invocation, completion, steps, nodes)
        if not request.knowledge_at_response:  # no response was found, so it cannot be judged
            continue

        if is_read:
            reads += 1
            suspect = request.suspect(needed, is_read=True, needs_syncs=False)
        else:
            writes += 1
            suspect = request.suspect(needed, is_read=False, needs_syncs=needs_syncs)
            if suspect is None:
                backed_writes += 1
        if suspect is None:
            continue

        if is_read and reads <= FIRST_READS:
            judges_reads = False  # this system seems to read without a majority by design, as under a lease
        elif suspects_by_kind[suspect.kind] < SUSPECTS_MAX:
            suspects_by_kind[suspect.kind] += 1
            suspects.append(suspect)
    return Quorums(writes, backed_writes, tuple(suspects))


def _successes(ops: Iterable[Op]) -> Iterator[tuple[Op, Op]]:
    """Yield the invocation and the completion of each successful operation."""
    pending: dict[int | str, Op] = {}  # by process
    for op in ops:
        if op.type == "invoke":
            pending[op.process] = op
        elif op.type == "ok" and op.process in pending:
            yield pending.pop(op.process), op


class _Request:
    """The spread of the news of one request.

    Segments are not decoded, so it is not certain which one was the response. Each node counts as a possible sender if
    it sent the clients something at about the right time.

    Attributes:
        knowledge_at_response: for each such node that had heard of the request, what it could know when it sent that
            segment. Empty if the request cannot be judged.
    """

    def __init__(self, invocation: Op, completion: Op, steps: Sequence[Step], nodes: Sequence[str]) -> None:
        self._index = invocation.index
        self._contacted = completion.node
        self._start_us = invocation.time_ns // 1000
        self._end_us = completion.time_ns // 1000
        self._nodes = frozenset(nodes)

        first = bisect_left(steps, self._start_us, key=_ENDED_US)
        last = bisect_right(steps, self._end_us, key=_ENDED_US)
        self._steps: Sequence[Step] = ()  # those that ended during the operation; none if they are too many
        if last - first <= STEPS_MAX:
            self._steps = steps[first:last]
        self._later_steps = steps[last : last + STEPS_MAX]

        responses = self._possible_responses()
        self._known: dict[str, list[_Knowledge]] = {}  # by node: each growth of its knowledge, in order
        self._spread(entry_nodes={*responses, completion.node})

        self.knowledge_at_response: dict[str, _Knowledge] = {}
        for node, response in responses.items():
            knowledge = self._carried_by(response)
            if knowledge is not None:
                self.knowledge_at_response[node] = knowledge

    def _possible_responses(self) -> dict[str, Step]:
        """Return, by node, the segment that it sent last among those that may have been the response."""
        to_clients = [step for step in self._steps if step.dst == CLIENTS and step.src in self._nodes]
        if not to_clients:
            return {}
        earliest_us = to_clients[-1].ended_us - RESPONSE_US
        responses = {}
        for step in sorted(to_clients):  # in the order of sending, so a later one replaces an earlier one
            if step.ended_us >= earliest_us:
                responses[step.src] = step
        return responses

    def _carried_by(self, step: Step) -> _Knowledge | None:
        """Return what the source of a step knew when the step began; None if it had not heard of the request."""
        for knowledge in reversed(self._known.get(step.src, ())):
            if knowledge.since_us <= step.began_us:
                return knowledge
        return None

    def _spread(self, entry_nodes: set[str | None]) -> None:
        """Fill `_known`, by following the news from the nodes to which the client may have sent the request."""
        for step in self._steps:
            node = step.dst
            if step.src == CLIENTS:
                # The first segment that such a node gets from the clients after the invocation may be the request.
                if node in entry_nodes and node not in self._known and step.began_us >= self._start_us:
                    self._known[node] = [_Knowledge(step.ended_us, frozenset([node]), synced=frozenset())]
                continue
            if node == CLIENTS:  # a segment to a client tells no node anything
                continue
            news = self._carried_by(step)
            if news is None:  # the sender had not heard of the request
                continue

            heard = news.heard | {node}
            synced = news.synced
            if step.src == node:  # the step is a sync, and it began after the node had heard
                synced = synced | {node}

            if node not in self._known:
                self._known[node] = [_Knowledge(step.ended_us, heard, synced)]
                continue
            previous = self._known[node][-1]
            if not (heard <= previous.heard and synced <= previous.synced):  # the node learns something
                merged = _Knowledge(step.ended_us, heard | previous.heard, synced | previous.synced)
                self._known[node].append(merged)

    def suspect(self, needed: int, *, is_read: bool, needs_syncs: bool) -> Suspect | None:
        """Return the suspicion against the response; None if it may have had `needed` nodes behind it.

        If several nodes may have answered, the benefit of the doubt goes to the system: the best informed one counts.
        """
        candidates = self.knowledge_at_response
        node = max(candidates, key=lambda node: (len(candidates[node].synced), len(candidates[node].heard)))
        most_synced = len(candidates[node].synced & self._nodes)
        most_heard = max(len(knowledge.heard & self._nodes) for knowledge in candidates.values())
        # The history names the node that answered. The others have only answered other clients at that time.
        if self._contacted in candidates:
            node = self._contacted
        known = candidates[node]

        # The `holders` are the nodes known to have the request. `spread_us` is when the first other node heard
        # of it, or began to sync it; at the latest, the end of the operation. A repeated run needs its fault by then.
        # Example: n1 answers alone at 80 us, and n2 had heard at 20 us. The only holder is n1, and `spread_us` is 20.
        spread_us = self._end_us
        if most_heard < needed:
            kind = Suspicion.UNCONFIRMED_READ if is_read else Suspicion.UNREPLICATED_WRITE
            holders = known.heard & self._nodes
            for other, knowledge_over_time in self._known.items():
                if other not in holders:
                    spread_us = min(spread_us, knowledge_over_time[0].since_us)
        elif needs_syncs and most_synced < needed:
            kind = Suspicion.UNSYNCED_WRITE
            holders = known.synced & self._nodes
            # A sync that began before the response may end after it.
            for step in (*self._steps, *self._later_steps):
                is_sync = step.src == step.dst
                if is_sync and step.src not in holders and self._carried_by(step) is not None:
                    spread_us = min(spread_us, step.began_us)
        else:
            return None

        return Suspect(
            kind=kind,
            index=self._index,
            node=node,
            holders=tuple(sorted(holders)),
            invoked_us=self._start_us,
            spread_us=spread_us,
            completed_us=self._end_us,
        )
