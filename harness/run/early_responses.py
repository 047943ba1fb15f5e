"""Finds the responses that a node gave before it could know that a majority stood behind them.

This needs no knowledge of the protocol, only the times of the segments and syncs of a virtual run. The news of a
request spreads from the node that got it, with every later segment. Each segment also carries which nodes its sender
knows to have *heard* the news, and to have finished a sync that began after that. This is a vector clock, reduced to
the one request. It overestimates what nodes know, so it may miss a wrong response.

    client  --w--.             .--ok-->
    n1           `--.---sync--'            n1 answers before it has heard from n2 or n3
    n2               `---sync---.-->

A suspicion is no verdict: flexible quorums, leases and retries cause harmless ones.
`harness.subjects.proofs` tests it.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

from splitbrain.checkers import Op
from splitbrain.harness.plan.operations import UNCONDITIONAL, PlannedOp
from splitbrain.harness.record.quorums import Quorums, Step, Suspect, Suspicion
from splitbrain.nemesis.plan.grudges import majority
from splitbrain.nemesis.target import CLIENTS

_WRITES = (*UNCONDITIONAL, "cas", "delete")
#: Reads are judged only if the first so many of a run have waited for a majority, unlike those under a lease.
FIRST_READS = 5
#: The clients take a response within this time of its arrival.
RESPONSE_US = 1_100
STEPS_MAX = 2_000  # an operation is followed for so many segments and syncs
SUSPECTS_MAX = 50  # of each kind


class _Knowledge(NamedTuple):
    """A node's knowledge of one request, from a time on."""

    since_us: int
    heard: frozenset[str]
    synced: frozenset[str]


def judge(ops: Iterable[Op], steps: Sequence[Step], nodes: Sequence[str], *, needs_syncs: bool) -> Quorums:
    """Judge the successful reads and writes of a history. The steps are in the order of their ends."""
    needed, counts, suspects = majority(len(nodes)), Counter[str](), []
    judges_reads = len(nodes) > 1
    for invocation, completion in _successes(ops):
        is_read = PlannedOp(0, 0, invocation.f, value=invocation.value).is_read
        if not (judges_reads if is_read else invocation.f in _WRITES):
            continue
        request = _Request(invocation, completion, steps, nodes)
        if not request.responses:
            continue
        suspect = request.suspect(needed, is_read=is_read, needs_syncs=needs_syncs and not is_read)
        counts["reads" if is_read else "writes"] += 1
        if suspect is None:
            counts["backed"] += not is_read
        elif is_read and counts["reads"] <= FIRST_READS:
            judges_reads = False
        elif counts[suspect.kind] < SUSPECTS_MAX:
            counts[suspect.kind] += 1
            suspects.append(suspect)
    return Quorums(counts["writes"], counts["backed"], tuple(suspects))


def _successes(ops: Iterable[Op]) -> Iterator[tuple[Op, Op]]:
    pending: dict[int | str, Op] = {}
    for op in ops:
        if op.type == "invoke":
            pending[op.process] = op
        elif op.type == "ok" and op.process in pending:
            yield pending.pop(op.process), op


class _Request:
    """The spread of one request.

    Attributes:
        responses: by node, the last sent segment that may have been its response; none if it cannot be judged.
    """

    def __init__(self, invocation: Op, completion: Op, steps: Sequence[Step], nodes: Sequence[str]) -> None:
        self._index = invocation.index
        self._start_us, self._end_us = invocation.time_ns // 1000, completion.time_ns // 1000
        first = bisect_left(steps, self._start_us, key=itemgetter(1))
        last = bisect_right(steps, self._end_us, key=itemgetter(1))
        self._steps = steps[first:last] if last - first <= STEPS_MAX else ()
        self._later_steps = steps[last : last + STEPS_MAX]
        self._nodes = frozenset(nodes)
        answers = [step for step in self._steps if step.dst == CLIENTS and step.src in self._nodes]
        recent = {
            step.src: step for step in sorted(answers) if step.ended_us >= answers[-1].ended_us - RESPONSE_US
        }
        self._known: dict[str, list[_Knowledge]] = {}
        self._spread({*recent, completion.node})
        self.responses = {node: step for node, step in recent.items() if self._carried_by(step)}

    def _carried_by(self, step: Step) -> _Knowledge | None:
        for knowledge in reversed(self._known.get(step.src, ())):
            if knowledge.since_us <= step.began_us:
                return knowledge
        return None

    def _spread(self, entries: set[str | None]) -> None:
        for step in self._steps:
            node = step.dst
            if step.src == CLIENTS:
                if node in entries and node not in self._known and step.began_us >= self._start_us:
                    self._known[node] = [_Knowledge(step.ended_us, frozenset([node]), frozenset())]
            elif node != CLIENTS and (news := self._carried_by(step)):
                own = self._known.setdefault(node, [])
                heard, synced = (
                    news.heard | {node},
                    (news.synced | {node} if step.src == node else news.synced),
                )
                if not own:
                    own.append(_Knowledge(step.ended_us, heard, synced))
                elif not (heard <= own[-1].heard and synced <= own[-1].synced):
                    own.append(_Knowledge(step.ended_us, heard | own[-1].heard, synced | own[-1].synced))

    def suspect(self, needed: int, *, is_read: bool, needs_syncs: bool) -> Suspect | None:
        """Return the suspicion against the best informed of the nodes that may have answered."""
        informed = {node: news for node, step in self.responses.items() if (news := self._carried_by(step))}
        node = max(informed, key=lambda node: (len(informed[node].synced), len(informed[node].heard)))
        if all(len(news.heard & self._nodes) < needed for news in informed.values()):
            kind = Suspicion.UNCONFIRMED_READ if is_read else Suspicion.UNREPLICATED_WRITE
            holders = informed[node].heard & self._nodes
            times_us = [known[0].since_us for other, known in self._known.items() if other not in holders]
        elif needs_syncs and len(holders := informed[node].synced & self._nodes) < needed:
            kind = Suspicion.UNSYNCED_WRITE
            syncs = (
                step for step in (*self._steps, *self._later_steps) if step.src == step.dst not in holders
            )
            times_us = [sync.began_us for sync in syncs if self._carried_by(sync)]
        else:
            return None
        spread_us = min([self._end_us, *times_us])
        return Suspect(
            kind, self._index, node, tuple(sorted(holders)), self._start_us, spread_us, self._end_us
        )
