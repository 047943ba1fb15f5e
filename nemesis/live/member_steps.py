"""The steps of `nemesis.live.membership` for a system that takes requests for one node at a time.

Rules
    1. Only an accepted request shows that a removal is committed. The leader's voters may be uncommitted or stale.
       A node returns only once they lack it too, or a removal that had no effect would go unnoticed.
    2. A request of unknown outcome may take effect at any later time. So a node that was ever asked to leave is brought
       back whenever it is missing. No other node is touched.
    3. A wiped node has forgotten its votes and entries, so no node may count on it. It is wiped only when it is down,
       no node that can still run lists it, and its removal was accepted once more after it went down.
    4. Nodes return one at a time, and before any other leaves. Those that keep their data come first: see rule 3.
    5. A wiped node starts once a request to add it may have taken effect. If the system keeps refusing, it starts
       anyway, since the system may be waiting for it.
    6. A step leaves at least `VOTERS_MIN` voters: a leader's only peer may never learn that the leader has left.

States
    Each node begins as UNCERTAIN, and is UNCERTAIN again once it has returned.

    UNCERTAIN --removal accepted--> REMOVED --killed for a wipe--> STOPPED
        ^                              |                              |
        |                       asked to add it                 wiped (rule 3)
        |                              v                              v
        +-------seen to vote------- JOINING <--started (rule 5)---- WIPED

    UNCERTAIN --asked to add it--> JOINING    if it is missing from the voters (rule 2), and needs no wipe
    JOINING --removal accepted--> REMOVED
            --removal of unknown outcome--> UNCERTAIN
"""

from __future__ import annotations

import asyncio
import enum
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import NamedTuple

from splitbrain.nemesis.target import MemberAction, MemberRequestTarget, Members, MemberTraits, RequestOutcome

VOTERS_MIN = 2
OVERLAP_S = 0.01  # between two requests that are meant to overlap
START_DELAY_S = 0.3  # a request to add a node may block until that node runs
REFUSALS_BEFORE_START = 12
#: A step that repeats the previous one waits this much longer each time.
BACKOFF_S, BACKOFF_S_MAX = 0.1, 2.0


class _State(enum.Enum):
    """The known state of a node that was asked to leave."""

    UNCERTAIN = enum.auto()  # it runs, and is a member if the leader says so
    REMOVED = enum.auto()  # it runs, and its removal is committed
    STOPPED = enum.auto()  # it is removed and kept down
    WIPED = enum.auto()  # it is still kept down, with an empty disk
    JOINING = enum.auto()  # it runs, and was not yet seen to vote


_DOWN = (_State.STOPPED, _State.WIPED)


class _Step(NamedTuple):
    """The node that a step was about, and its state before."""

    node: str
    state: _State


class MemberSteps:
    """The requests of one run.

    Args:
        target: the cluster.
        traits: what its system supports.
        hold: kills a node and keeps it down.
        release: lets it start again.
        is_suspended: whether another fault is changing the members, so that no step may be taken.
    """

    def __init__(
        self,
        target: MemberRequestTarget,
        traits: MemberTraits,
        hold: Callable[[str], Awaitable[None]],
        release: Callable[[str], Awaitable[None]],
        is_suspended: Callable[[], bool],
    ) -> None:
        self.traits = traits
        self._target = target
        self._hold, self._release, self._is_suspended = hold, release, is_suspended
        self._states: dict[str, _State] = {}
        self._requests: list[asyncio.Task[RequestOutcome]] = []
        self._last_step: _Step | None = None
        self._repetitions = 0

    @property
    def has_work(self) -> bool:
        """Whether a request is in flight, or rule 2 applies to a node."""
        return bool(self._requests or self._states)

    def transfer(self, node: str, via: str) -> None:
        """Request a transfer of leadership, without waiting for the response."""
        self._send("transfer", node, via)

    def evict_others(self, via: str) -> None:
        """Ask a node to remove all other members, without waiting for the responses."""
        for position, node in enumerate(self._members_except(via)):
            self._send("remove", node, via, delay_s=position * OVERLAP_S)

    async def wait_for_turn(self) -> None:
        """Wait until no request is in flight, and no other fault is changing the members."""
        while self._requests or self._is_suspended():
            await (self._requests.pop() if self._requests else asyncio.sleep(BACKOFF_S))
        if self._last_step and self._last_step.state is self._state(self._last_step.node):
            # It has changed nothing.
            await asyncio.sleep(min(self._repetitions * BACKOFF_S, BACKOFF_S_MAX))

    def abandon(self) -> None:
        """Leave the members as they are. The nodes that are kept down are known to be removed."""
        while self._requests:
            self._requests.pop().cancel()
        self._states.clear()

    async def take(
        self, view: Members, wanted: Collection[str], to_wipe: set[str], *, is_hasty: bool
    ) -> bool:
        """Take the next step, and return whether none was left. A node leaves `to_wipe` when it is wiped."""
        if self._requests or self._is_suspended():  # that began while the view was fetched
            return False
        await self._update_states(view, wanted, to_wipe)
        returning = [node for node in self._states if node in wanted and not self._is_member(node, view)]
        leaving = [node for node in self._target.nodes if node not in wanted and self._may_remove(node, view)]
        # A node that is to be wiped must first be known to be removed, or rule 3 would block the others.
        returning.sort(
            key=lambda node: (self._needs_wipe(node, to_wipe), self._states[node] is _State.STOPPED)
        )
        node = next(iter(returning or leaving), None)
        self._count_step(node)
        if node is None:
            return True
        if not returning:
            await self._overlap("remove", node, view, is_hasty=is_hasty)
        elif self._states[node] is _State.REMOVED and node in view.voters:
            self._send("remove", node, view.leader)
        elif not self._needs_wipe(node, to_wipe):
            await self._add(node, view, is_hasty=is_hasty)
        elif self._states[node] is not _State.STOPPED:
            self._send("remove", node, view.leader)
        elif await self._is_forgotten(node, view):
            await self._target.wipe(node)
            self._states[node] = _State.WIPED
            to_wipe.discard(node)
        return False

    async def _update_states(self, view: Members, wanted: Collection[str], to_wipe: set[str]) -> None:
        for node, state in list(self._states.items()):
            if state is _State.JOINING and node in view.voters:
                self._states[node] = _State.UNCERTAIN
            # If it may, a removed node keeps running until it is wanted again: it must not disturb the others.
            elif state is _State.REMOVED and (self.traits.must_wipe or (node in to_wipe and node in wanted)):
                self._states[node] = _State.STOPPED
                await self._hold(node)
        to_wipe.difference_update([node for node in wanted if self._is_member(node, view)])

    def _count_step(self, node: str | None) -> None:
        step = None if node is None else _Step(node, self._state(node))
        self._repetitions = self._repetitions + 1 if step and step == self._last_step else 0
        self._last_step = step

    def _state(self, node: str) -> _State:
        return self._states.get(node, _State.UNCERTAIN)

    def _is_member(self, node: str, view: Members) -> bool:
        return self._state(node) is _State.UNCERTAIN and node in view.voters

    def _members_except(self, *excepted: str) -> Sequence[str]:
        others = (node for node in self._target.nodes if node not in excepted)
        return [node for node in others if self._state(node) is _State.UNCERTAIN]

    def _may_remove(self, node: str, view: Members) -> bool:
        is_removed = self._state(node) in (_State.REMOVED, *_DOWN)
        return not is_removed and len(set(view.voters) - {node}) >= VOTERS_MIN

    def _needs_wipe(self, node: str, to_wipe: Collection[str]) -> bool:
        if self._states[node] in (_State.WIPED, _State.JOINING):
            return False
        return self.traits.must_wipe or node in to_wipe or self._states[node] is _State.STOPPED

    async def _is_forgotten(self, node: str, view: Members) -> bool:
        """Apply rule 3 to a node that is down."""
        if node in view.voters:  # an old request, or the system itself, has added it again
            self._send("remove", node, view.leader)
            return False
        others = [other for other in self._target.nodes if self._state(other) not in _DOWN]
        views = await asyncio.gather(*map(self._target.voters, others))
        if any(voters is None or node in voters for voters in views):
            return False
        return await self._send("remove", node, view.leader) == "accepted"

    async def _add(self, node: str, view: Members, *, is_hasty: bool) -> None:
        request = await self._overlap("add", node, view, is_hasty=is_hasty)
        await asyncio.wait([request], timeout=START_DELAY_S)
        if self._states[node] is _State.WIPED:
            is_refused = request.done() and request.result() == "refused"
            if is_refused and self._repetitions < REFUSALS_BEFORE_START:
                return
            await self._release(node)
        self._states[node] = _State.JOINING

    async def _overlap(
        self, action: MemberAction, node: str, view: Members, *, is_hasty: bool
    ) -> asyncio.Task[RequestOutcome]:
        """Send a request. With `is_hasty`, repeat it while it is pending, and ask to remove another follower too."""
        request = self._send(action, node, view.leader)
        # Only the first request for a change is overlapped, or the changes would never end.
        if is_hasty and not self._repetitions and self._state(node) is not _State.JOINING:
            await asyncio.wait([request], timeout=OVERLAP_S)
            if not request.done():
                self._send(action, node, view.leader)
                followers = self._members_except(node, view.leader)
                if action == "remove" and node != view.leader and followers:
                    self._send("remove", followers[0], view.leader)
        return request

    def _send(
        self, action: MemberAction, node: str, via: str, delay_s: float = 0.0
    ) -> asyncio.Task[RequestOutcome]:
        async def request() -> RequestOutcome:
            await asyncio.sleep(delay_s)
            outcome = await self._target.request_change(action, node, via)
            if action == "remove" and outcome == "accepted" and self._state(node) not in _DOWN:
                self._states[node] = _State.REMOVED
            elif (
                action == "remove"
                and outcome == "unknown"
                and self._state(node) not in (_State.REMOVED, *_DOWN)
            ):
                self._states[node] = _State.UNCERTAIN
            return outcome

        self._requests.append(asyncio.create_task(request()))
        return self._requests[-1]
