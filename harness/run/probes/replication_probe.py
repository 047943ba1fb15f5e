"""Finds out whether nodes receive the data of the updates, from the bytes that reach them after small and large ones.

Traffic alone shows nothing: a standby with a wrong password retries for ever. Nor does traffic after each update: it
may be a notice such as "commit index 17". So a *round* watches four windows. Two open with a burst of small updates,
and two with as many large ones (`probe_updates`). Only the peak of each counts:

    window          small   small   large   large
    a follower        900     880    4400    4420      it receives the data
    a notified one    900     880     900     910      its notices are no larger for more data
    a rejected one    600       0     600       0      nor are its retries
    a full copier    5400    5800    9700   13600      it copies all data now and then, which the bursts have grown

Rules
    1. Both large windows must exceed the peak of the small ones, by a share of the added data. Periodic traffic cannot
       do that: if it misses both small windows, it misses a large one too.
    2. Irregular traffic can, by chance. So they must exceed its spread and its growth too, in several rounds in a row.
    3. The windows are short at first, and grow for the nodes that have not passed, up to the settle time.
    4. After faults, a replica may back off before it reconnects. So the short windows are tried again for some time.
    5. If the system takes no large update, the first two windows have no updates, and the others have small ones.
       A node can fail that comparison, but passing it does not show that the data arrives.
"""

from __future__ import annotations

import asyncio
import math
import statistics
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.definition.plan.operations import PlannedOp
from splitbrain.harness.run.probes.probe_updates import Contrast, ProbeUpdates
from splitbrain.harness.store.facts import Delivery

#: Performs a request, and returns its error; "" if it was served.
Send = Callable[[PlannedOp], Awaitable[str]]

LONG_WINDOW_S = 2.5  # the settle time may be longer still
SAMPLES_MIN = 4  # in a window. A peak is the sum of two in a row, since one may split a copy
SAMPLE_S_MAX = 0.4
UPDATES_PER_S = 100  # a burst has so many for each second of its window, if they fit into a sample
UPDATES_MAX = 32
BURST_SAMPLES_MIN = 2
#: So much of the added data must arrive. The standby of a shard gets only a part, and a link may compress that.
DATA_SHARE = 1 / 16
UPDATE_BYTES_MIN = 4  # an update adds at least this much to a batch
TRIAL_UPDATES = 2  # of each size, to see whether the system takes them
FAILURES_MAX = 6  # after so many in a row, a series of updates counts as rejected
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


class _UnseenError(Exception):
    """The bytes that reach a node cannot be counted."""


class ReplicationProbe:
    """The rounds on one cluster, whose polls must be switched off.

    Args:
        clients: by name, one for each node that serves.
    """

    def __init__(self, cluster: Cluster, clients: Mapping[str, Send], updates: ProbeUpdates) -> None:
        self._cluster, self._updates = cluster, updates
        self._serving, self._clients = list(clients), list(clients.values())
        #: The most samples that a burst has taken. Small windows get as many more, or rule 1 would not hold.
        self._burst_samples = BURST_SAMPLES_MIN

    async def deliveries(self, nodes: Collection[str], attempts: Sequence[Attempt]) -> dict[str, Delivery]:
        """Return what each of the nodes shows in the best of these attempts; {} if their traffic cannot be seen."""
        try:
            await self._read(nodes)  # where that fails, no update is sent
            return await self._try_attempts(nodes, attempts)
        except _UnseenError:
            return {}

    async def _try_attempts(self, nodes: Collection[str], attempts: Sequence[Attempt]) -> dict[str, Delivery]:
        contrast, pending = None, set(nodes)
        for attempt in attempts:
            if not pending:
                break
            await asyncio.sleep(attempt.pause_s)
            contrast = contrast or await self._choose_contrast()
            if contrast is None:
                await asyncio.sleep(attempt.window_s)  # the system may be in an election
            else:
                pending -= await self._passing(pending, contrast, attempt)
        if contrast is None:
            return dict.fromkeys(nodes, Delivery.NO_UPDATE_SERVED)
        passed = Delivery.DATA if contrast.small else Delivery.DATA_OR_NOTICES
        return {node: Delivery.NONE if node in pending else passed for node in nodes}

    # -- sending updates

    async def _choose_contrast(self) -> Contrast | None:
        """Return the best updates that the system serves; None if it serves none. This opens the connections."""
        for send in self._clients:
            await send(next(self._updates.plain[-1]))
        # Begin with plain updates, so that an outage is not mistaken for a limit on their size.
        for plain in self._updates.plain:
            if await self._perform_next(plain):
                break
        else:
            return None
        for contrast in self._updates.contrasts():
            if await self._takes_larger_updates(contrast):
                return contrast
        return Contrast(small=None, large=plain)

    async def _takes_larger_updates(self, contrast: Contrast) -> bool:
        """Return whether both sizes are served, and still differ on arrival: an adapter may hash its keys."""
        assert contrast.small is not None
        # The large ones come first, so that their copies do not fall into the first small window.
        if not (large := await self._request_sizes(contrast.large)):
            return False
        if not (small := await self._request_sizes(contrast.small)):
            return False
        return max(large) - min(small) >= contrast.extra_bytes / 2

    async def _request_sizes(self, updates: Iterator[PlannedOp]) -> list[int]:
        """Send some updates. Return the bytes that reached the serving nodes during each; [] if they are rejected."""
        sizes = []
        before = await self._bytes_of_serving()
        for _ in range(TRIAL_UPDATES):
            if not await self._perform_next(updates):
                return []
            after = await self._bytes_of_serving()
            sizes.append(after - before)
            before = after
        return sizes

    async def _bytes_of_serving(self) -> int:
        return sum([await self._cluster.bytes_received(node) or 0 for node in self._serving])

    async def _perform_next(self, updates: Iterator[PlannedOp]) -> bool:
        """Send updates until one succeeds. Return False if too many fail."""
        for _ in range(FAILURES_MAX):
            if await self._perform(next(updates)):
                return True
        return False

    async def _perform(self, update: PlannedOp) -> bool:
        """Send an update to one node after another, until one serves it. The next update begins at that node."""
        for _ in self._clients[:]:
            if not await self._clients[0](update):
                return True
            self._clients.append(self._clients.pop(0))
        return False

    async def _burst(self, updates: Iterator[PlannedOp] | None, count: int, length_s: float) -> int:
        """Send up to `count` updates for a time, and at least one. Return how many have succeeded."""
        end_ns = self._cluster.now_ns() + 1e9 * length_s
        successes = 0
        while updates and successes < count and await self._perform_next(updates):
            successes += 1
            if self._cluster.now_ns() >= end_ns:
                break
        return successes

    # -- comparing traffic

    async def _passing(self, nodes: Collection[str], contrast: Contrast, attempt: Attempt) -> set[str]:
        passing = set(nodes)
        self._burst_samples = BURST_SAMPLES_MIN
        for _ in range(attempt.rounds):
            if passing:
                passing = await self._round(passing, contrast, attempt.window_s)
        return passing

    async def _round(self, nodes: set[str], contrast: Contrast, window_s: float) -> set[str]:
        sample_s = min(window_s / SAMPLES_MIN, SAMPLE_S_MAX)
        samples = round(window_s / sample_s)
        small_samples = samples + self._burst_samples
        count = min(UPDATES_MAX, round(UPDATES_PER_S * window_s))
        length_s = sample_s

        # The first burst sends what fits into a sample. No later one sends more, or it would cause more notices.
        small_windows = []
        readings = [await self._read(nodes)]
        for _ in range(2):
            burst = self._burst(contrast.small, count, length_s)
            # The windows overlap by a sample, so that no copy is split between them.
            readings, sent = await self._watch(readings[-2:], burst, sample_s, samples, small_samples)
            small_windows.append(_spans(readings))
            if contrast.small:
                count, length_s = sent, math.inf
        longest_ns = max(span.length_ns for spans in small_windows for span in spans)

        for _ in range(2):
            if not nodes:
                break
            first = await self._read(nodes)
            burst = self._burst(contrast.large, count, length_s)
            readings, sent = await self._watch([first], burst, sample_s, samples)
            self._burst_samples = max(self._burst_samples, len(readings) - 1 - samples)
            if not sent:
                return set()
            margin = sent * max(UPDATE_BYTES_MIN, DATA_SHARE * contrast.extra_bytes)
            spans = _spans(readings)
            nodes = {
                node
                for node in nodes
                if _peak(spans, node, longest_ns) >= _ceiling(*small_windows, node=node) + margin
            }
        return nodes

    async def _watch(
        self,
        earlier: Sequence[_Reading],
        burst: Coroutine[None, None, int],
        sample_s: float,
        samples_after: int,
        samples_min: int = 0,
    ) -> tuple[list[_Reading], int]:
        """Run a burst, and take samples during and after it. Return all readings, and the number of its updates."""
        readings, nodes = list(earlier), earlier[-1].counts.keys()
        sending = asyncio.create_task(burst)
        try:
            while samples_after > 0 or len(readings) - len(earlier) < samples_min:
                if sending.done():
                    samples_after -= 1
                await asyncio.sleep(sample_s)
                readings.append(await self._read(nodes))
        finally:
            sending.cancel()
        return readings, sending.result()

    async def _read(self, nodes: Collection[str]) -> _Reading:
        counts = {}
        for node in sorted(nodes):
            if (count := await self._cluster.bytes_received(node)) is None:
                raise _UnseenError
            counts[node] = count
        return _Reading(self._cluster.now_ns(), counts)


def _spans(readings: Sequence[_Reading]) -> list[_Span]:
    return [
        _Span(
            end.at_ns - start.at_ns, {node: count - start.counts[node] for node, count in end.counts.items()}
        )
        for start, end in zip(readings, readings[2:], strict=False)
    ]


def _peak(spans: Sequence[_Span], node: str, longest_ns: int) -> float:
    """Return the most bytes of a span. One that a busy machine has made longer than any small one counts less."""
    return max(0, *(span.received[node] * min(1, longest_ns / span.length_ns) for span in spans))


def _ceiling(first: Sequence[_Span], second: Sequence[_Span], *, node: str) -> float:
    """Return the most bytes that a span may have without the added data, from the two small windows (rule 2)."""
    earlier = [span.received[node] for span in first]
    later = [span.received[node] for span in second]
    sizes = earlier + later
    spread = 0.0
    if min(sizes) > 0:  # the traffic never pauses
        spread = 2 * (statistics.median(sizes) - min(sizes))
    # A full copy of a list of notices grows with each burst, whatever the size of its updates.
    growth = max(0, max(later) - max(earlier))
    return max(0, *sizes) + spread + growth
