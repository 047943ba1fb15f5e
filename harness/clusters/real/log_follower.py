"""Copies the committed log from real nodes during a run, before they compact it into snapshots.

The nodes are polled in turn for committed entries beyond those that are known. An entry's time is that of the first
response that contained it, which is an upper bound on when it was committed.

The copy is trusted only if it is complete and consistent:

    1. No entry was compacted before it was read.
    2. The final leader has committed an entry of its own term, so it has every entry that was ever committed.
    3. The entries that this leader still has equal those that were read earlier.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from splitbrain.harness.definition.drivers.base import Call, CommittedRequests, LoggedEntry, LogPart

POLL_S = 0.1
PARTS_MAX = 100_000  # requests in one poll of a node


class LoggedService(Protocol):
    """A system whose nodes export their committed log."""

    def log_call(self, after: int) -> Call:
        """Return the request for the entries after that index."""

    def log_part(self, body: bytes) -> LogPart:
        """Parse the response to that request."""


Ask = Callable[[str, Call], Awaitable[bytes | None]]


class LogFollower:
    """The copy of the log for one run. `ask` sends a request to a node, and returns None without a response."""

    def __init__(
        self, service: LoggedService, nodes: Sequence[str], ask: Ask, now_ns: Callable[[], int]
    ) -> None:
        self._service = service
        self._nodes = nodes
        self._ask = ask
        self._now_ns = now_ns
        self._entries: list[LoggedEntry] = []  # entry 1, 2, ...
        self._first_seen_ns: list[int] = []  # when each entry was first seen
        self._problem = ""  # why the copy cannot be trusted

    async def follow(self) -> None:
        """Poll the nodes in turn, until cancelled."""
        for node in itertools.cycle(self._nodes):
            await self._read(node)
            await asyncio.sleep(POLL_S)

    async def committed(self, leader: str | None, term: int | None) -> CommittedRequests | str:
        """Return the committed requests, given the final leader and its term; or why the copy cannot be trusted."""
        if leader is None or term is None:
            return "there was no leader at the end of the run"
        commit_index = await self._read(leader)
        if commit_index is None:
            return f"{leader}, the leader at the end of the run, did not respond"
        if not self._problem:
            await self._compare(leader)
        if self._problem:
            return self._problem
        if not commit_index or self._entries[commit_index - 1].term != term:
            return "the leader had committed nothing of its own term at the end of the run"
        # Maps (client, request number) to the index (`place`) and the time of the first entry with that request.
        requests: dict[tuple[str, int], tuple[int, int]] = {}
        for entry, at_ns in zip(self._entries, self._first_seen_ns, strict=True):
            if entry.request is not None:
                requests.setdefault(entry.request, (entry.place, at_ns))
        return requests

    async def _read(self, node: str) -> int | None:
        """Append a node's new entries, and return its commit index; None on a failure."""
        for _ in range(PARTS_MAX):
            part = await self._fetch_part(node, len(self._entries))
            if part is None or self._problem:
                return None
            if part.after > len(self._entries):
                self._problem = f"entry {len(self._entries) + 1} of the log was compacted before it was seen"
                return part.commit_index
            self._entries += part.entries
            self._first_seen_ns += [self._now_ns()] * len(part.entries)
            if len(self._entries) >= part.commit_index:
                return part.commit_index
        return None

    async def _compare(self, node: str) -> None:
        """Record a problem if an entry that the node still has differs from the copy."""
        after = 0
        while after < len(self._entries):
            part = await self._fetch_part(node, after)
            if part is None or not part.entries:
                return
            for entry in part.entries[: len(self._entries) - part.after]:  # those that the copy also has
                if entry != self._entries[entry.place - 1]:
                    self._problem = (
                        f"two nodes reported different entries at index {entry.place}, so "
                        "their committed logs differ"
                    )
                    return
            after = part.after + len(part.entries)

    async def _fetch_part(self, node: str, after: int) -> LogPart | None:
        """Fetch a batch of the node's committed entries after this index; None on a failure.

        If the node has compacted some of them, the batch begins later: its own `after` is then higher.
        """
        body = await self._ask(node, self._service.log_call(after))
        if body is not None:
            with contextlib.suppress(ValueError, KeyError, TypeError):
                return self._service.log_part(body)
        return None
