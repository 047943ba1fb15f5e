"""Finds out whether nodes receive the updates, from the bytes that reach them after a burst and in a quiet time.

Traffic alone shows nothing: a standby with a wrong password retries for ever. So a *round* watches four windows. Two
are quiet, and each of the other two opens with a burst of updates. Only the peak of each counts:

    window          quiet   quiet   burst   burst
    a follower        120     120     900     880      it receives the updates
    a rejected one    600       0     600       0      its retries are no larger after a burst
    a full copier    5000    5000    5400    5800      it copies all data now and then, which the bursts have grown

Rules
    1. Both bursts must exceed the quiet peak, by some bytes for each update. Periodic traffic cannot do that: if it
       misses both quiet windows, it misses a burst too.
    2. Irregular traffic can, by chance. So the bursts must exceed its spread too, in several rounds in a row.
    3. The windows are short at first, and grow for the nodes that have not passed, up to the settle time.
    4. After faults, a replica may back off before it reconnects. So the short windows are tried again for some time.
"""

from __future__ import annotations

import asyncio
import itertools
import statistics
import string
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan.operations import PlannedOp

#: Performs a request, and returns its error; "" if it was served.
Send = Callable[[PlannedOp], Awaitable[str]]

LONG_WINDOW_S = 2.5  # the settle time may be longer still
SAMPLES_MIN, SAMPLE_S_MAX = (
    4,
    0.4,
)  # in a window. A peak is the sum of two in a row, since one may split a copy
UPDATES_PER_S, UPDATES_MAX = (
    100,
    32,
)  # a burst has so many for each second of its window, if they fit into a sample
BURST_SAMPLES_MIN = 2
UPDATE_BYTES_MIN = 4  # an update adds at least this much to a batch
NEW_KEY_TRIES = 4
BACKOFF_PAUSE_S = 4.0  # it doubles


class Attempt(NamedTuple):
    """So many rounds in a row, with windows of this length, after a pause."""

    window_s: float
    rounds: int = 3
    pause_s: float = 0.0


#: Enough for a replica that gets each update at once.
QUICK_ATTEMPTS = (Attempt(0.04), Attempt(0.2))


def patient_attempts(settle_s: float, backoff_s: float) -> list[Attempt]:
    """Return the attempts for a replica that copies now and then, or reconnects within `backoff_s` (rules 3, 4)."""
    attempts = [Attempt(0.8), Attempt(max(LONG_WINDOW_S, settle_s), rounds=2)]
    pause_s = BACKOFF_PAUSE_S
    while pause_s <= backoff_s / 2:
        attempts.append(Attempt(0.8, pause_s=pause_s))
        pause_s *= 2
    return attempts


class _Reading(NamedTuple):
    at_ns: int
    counts: dict[str, int]


class _Span(NamedTuple):
    """Two samples in a row, with the bytes that each node has received in them."""

    length_ns: int
    received: dict[str, int]


class UnseenError(Exception):
    """The bytes that reach a node cannot be counted, or no update succeeds."""


class ReplicationProbe:
    """The rounds on one cluster, whose polls must be switched off.

    Args:
        clients: one for each node that serves.
        updates: requests that the system has served; at least one.
    """

    def __init__(self, cluster: Cluster, clients: Sequence[Send], updates: Sequence[PlannedOp]) -> None:
        self._cluster, self._clients = cluster, list(clients)
        self._updates: Iterator[PlannedOp] = itertools.cycle(updates)
        self._writes = [update for update in updates if update.is_unconditional_write]
        #: The most samples that a burst has taken. Quiet windows get as many more, or rule 1 would not hold.
        self._burst_samples = BURST_SAMPLES_MIN

    async def receivers(self, nodes: Collection[str], attempts: Sequence[Attempt]) -> set[str]:
        """Return those of the nodes that pass one of these attempts, or raise `UnseenError`."""
        await self._read(nodes)  # where that fails, no update is sent
        await self._choose_updates()
        pending = set(nodes)
        for attempt in attempts:
            if pending:
                await asyncio.sleep(attempt.pause_s)
                pending -= await self._passing(pending, attempt)
        return set(nodes) - pending

    async def _choose_updates(self) -> None:
        """Prefer writes of new keys, which reach every shard, and make the data grow. This opens the connections."""
        for send in self._clients:
            await send(next(self._updates))
        if self._writes and isinstance(self._writes[0].key, str):
            write = self._writes[0]
            numbers = itertools.count(self._cluster.now_ns() // 1000)  # beyond those of any earlier probe
            prefixes = itertools.cycle(string.digits + string.ascii_letters)
            on_new_keys = (replace(write, key=f"{next(prefixes)}{write.key}{number}") for number in numbers)
            if all([await self._perform(next(on_new_keys)) for _ in range(NEW_KEY_TRIES)]):
                self._updates = on_new_keys
                return
        if not any([await self._perform(next(self._updates)) for _ in range(NEW_KEY_TRIES)]):
            raise UnseenError

    async def _perform(self, update: PlannedOp) -> bool:
        """Send an update to one node after another, until one serves it. The next update begins at that node."""
        for _ in self._clients[:]:
            if not await self._clients[0](update):
                return True
            self._clients.append(self._clients.pop(0))
        return False

    async def _passing(self, nodes: Collection[str], attempt: Attempt) -> set[str]:
        passing = set(nodes)
        self._burst_samples = BURST_SAMPLES_MIN
        for _ in range(attempt.rounds):
            if passing:
                passing = await self._round(passing, attempt.window_s)
        return passing

    async def _round(self, nodes: set[str], window_s: float) -> set[str]:
        sample_s = min(window_s / SAMPLES_MIN, SAMPLE_S_MAX)
        samples = round(window_s / sample_s)
        quiet = await self._watch(await self._read(nodes), sample_s, 2 * (samples + self._burst_samples))
        longest_ns = max(span.length_ns for span in quiet)
        for _ in range(2):
            if not nodes:
                break
            updates_max = min(UPDATES_MAX, round(UPDATES_PER_S * window_s))
            first = await self._read(nodes)
            burst = asyncio.create_task(self._burst(updates_max, sample_s))
            try:
                spans = await self._watch(first, sample_s, samples, burst)
            finally:
                burst.cancel()
            self._burst_samples = max(self._burst_samples, len(spans) + 1 - samples)
            if not (updates := burst.result()):
                return set()
            margin = UPDATE_BYTES_MIN * updates
            nodes = {
                node for node in nodes if _peak(spans, node, longest_ns) >= _ceiling(quiet, node) + margin
            }
        return nodes

    async def _burst(self, updates_max: int, length_s: float) -> int:
        """Send updates for a time, and at least one. Return how many have succeeded."""
        end_ns = self._cluster.now_ns() + 1e9 * length_s
        successes = 0
        for update in itertools.islice(self._updates, updates_max):
            successes += await self._perform(update)
            if self._cluster.now_ns() >= end_ns:
                break
        return successes

    async def _watch(
        self, first: _Reading, sample_s: float, samples: int, burst: asyncio.Task[int] | None = None
    ) -> list[_Span]:
        """Take samples until a burst is over, and then so many more."""
        readings, nodes = [first], first.counts.keys()
        while samples:
            if burst is None or burst.done():
                samples -= 1
            await asyncio.sleep(sample_s)
            readings.append(await self._read(nodes))
        return [
            _Span(end.at_ns - start.at_ns, {node: end.counts[node] - start.counts[node] for node in nodes})
            for start, end in zip(readings, readings[2:], strict=False)
        ]

    async def _read(self, nodes: Collection[str]) -> _Reading:
        counts = {}
        for node in sorted(nodes):
            if (count := await self._cluster.bytes_received(node)) is None:
                raise UnseenError
            counts[node] = count
        return _Reading(self._cluster.now_ns(), counts)


def _peak(spans: Sequence[_Span], node: str, longest_ns: int) -> float:
    """Return the most bytes of a span. One that a busy machine has made longer than any quiet one counts less."""
    return max(0, *(span.received[node] * min(1, longest_ns / span.length_ns) for span in spans))


def _ceiling(quiet: Sequence[_Span], node: str) -> float:
    """Return the most bytes that a span may have without updates. If traffic never pauses, allow for its spread."""
    sizes = [span.received[node] for span in quiet]
    spread = 2 * (statistics.median(sizes) - min(sizes)) if min(sizes) > 0 else 0
    return max(0, *sizes) + spread
