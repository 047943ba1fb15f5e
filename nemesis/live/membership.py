"""Drives a cluster's membership to the desired set of voters.

One background task at a time polls the leader's view of the membership. It starts when the desired set changes, and
ends when the view matches it.

1. The driver requests one step at a time, and the next only when the leader reports that no change is in progress.
2. A joining node is a learner first, so that it catches up without delaying commits, and then a voter.
3. A node that is to be replaced is wiped only after the cluster's own view shows that it has left.
4. A fault with `is_hasty` tests overlapping changes: it requests a second change right after the first. The outcome is
   ignored, since a correct system rejects that request, and the next step starts from the cluster's view in any case.
5. If the leader is unreachable or rejects a step, the driver retries, since a partition may be active. It is an error
   if the membership has not settled `SETTLE_S_MAX` after all other faults were healed.
6. An adapter changes one node at a time, so `nemesis.live.member_steps` chooses its steps. Its system may refuse them
   for good. That is no error of the nemesis: the cluster judges its members after the faults.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Any

from splitbrain.nemesis.live.member_steps import MemberSteps
from splitbrain.nemesis.target import Members, MembershipTarget

POLL_S = 0.1
SETTLE_S_MAX = 30.0


class MembershipDriver:
    """The driver of one target's membership.

    Args:
        target: the cluster.
        nodes: all of its nodes.
        wipe_and_restart: wipes a removed node and restarts it.
        leader: returns the current leader.
        single_steps: see rule 6.

    Attributes:
        steps: a log of the accepted requests and the wipes, in order.
        voters: the current voters; during a change, the nodes that vote both before and after it.
    """

    def __init__(
        self,
        target: MembershipTarget,
        nodes: Sequence[str],
        wipe_and_restart: Callable[[str], Awaitable[None]],
        leader: Callable[[], Awaitable[str | None]],
        single_steps: MemberSteps | None = None,
    ) -> None:
        self._single_steps = single_steps
        self.steps: list[str] = []
        self.voters = frozenset(nodes)
        self._target = target
        self._nodes = tuple(nodes)
        self._wipe_and_restart = wipe_and_restart
        self._leader = leader
        self._wanted = self._nodes
        self._newest_term = 0  # of all views
        self._is_hasty = False
        self._shrinks_further = False  # alternates between the two variants of `_change_again`
        self._to_wipe: set[str] = set()
        self._task: asyncio.Task[None] | None = None
        self._last_problem = ""  # the latest obstacle, for the message after a timeout

    def set_desired(
        self, removed: Collection[str], wiped: Collection[str], *, is_hasty: bool = False
    ) -> None:
        """Make all nodes but `removed` the desired voters. The `wiped` ones will return as new nodes."""
        # With single steps, the return of the nodes is as hasty as their removal was.
        if removed or self._single_steps is None:
            self._is_hasty = is_hasty
        wanted = tuple(node for node in self._nodes if node not in removed)
        newly_out = [node for node in self._wanted if node not in wanted]
        self._to_wipe |= {node for node in newly_out if node in wiped}
        if wanted == self._wanted:
            return
        self._wanted = wanted
        self.wake()

    def wake(self) -> None:
        """Compare the membership with the desired one, unless that is in progress or has failed."""
        task = self._task
        if task is None or (task.done() and (task.cancelled() or task.exception() is None)):
            self._task = asyncio.ensure_future(self._drive())

    async def wait(self, timeout_s: float | None = None) -> None:
        """Wait for the desired membership. A request of unknown outcome may have changed it since the last step."""
        if self._single_steps and self._single_steps.has_work:
            self.wake()
        if self._task is not None:
            await asyncio.wait([self._task], timeout=timeout_s)

    async def settle(self) -> str:
        """Wait for the desired membership. Return an error message, which is empty on success."""
        await self.wait(self._single_steps.traits.timeout_s if self._single_steps else SETTLE_S_MAX)
        if self._single_steps:
            self._single_steps.abandon()
        if self._task is None:
            return ""
        # Forget the task: awaiting a cancelled one later would cancel the waiter too.
        task, self._task = self._task, None
        if not task.done():
            task.cancel()
            await asyncio.wait([task])
            if self._single_steps:
                return ""
            return f"the members did not become {' '.join(self._wanted)} in {SETTLE_S_MAX:g} s: {self._last_problem}"
        error = None if task.cancelled() else task.exception()
        return _error_text(error) if error is not None else ""

    async def _drive(self) -> None:
        while True:
            if self._single_steps:
                await self._single_steps.wait_for_turn()
                if self._wanted == self._nodes and not self._single_steps.has_work:
                    self._to_wipe.clear()
                    return
            view = await self._view()
            if view is not None and await self._step(view):
                return
            await asyncio.sleep(POLL_S)

    async def _view(self) -> Members | None:
        """Return the leader's view of the membership; None if there is none, or a change is in progress."""
        try:
            view = await self._target.members()
        except Exception as error:  # noqa: BLE001 - retried until the timeout
            self._last_problem = _error_text(error)
            return None
        if view is None:
            self._last_problem = "nobody leads"
            return None
        if view.term < self._newest_term:  # it cannot know of a change that a later leader has begun
            self._last_problem = "only a deposed leader responds"
            return None
        self._newest_term = view.term
        if not view.is_settled:
            self._last_problem = "a membership change did not complete"
            return None
        self.voters = frozenset(view.voters)
        return view

    async def _step(self, view: Members) -> bool:
        """Take the next step, if any. Return whether the membership is already as desired."""
        wanted = self._wanted
        if self._single_steps:
            is_done = await self._single_steps.take(view, wanted, self._to_wipe, is_hasty=self._is_hasty)
            return is_done and wanted == self._wanted
        for node in self._nodes:
            if node in self._to_wipe and node not in (*view.voters, *view.learners):
                self._to_wipe.discard(node)
                await self._wipe_and_restart(node)
                self.steps.append(f"{node} made anew")
                return False
        joining = [node for node in wanted if node not in view.voters]
        if joining and any(node not in view.learners for node in joining):  # first add them as learners
            await self._change(view.voters, joining)
        elif set(view.voters) != set(wanted) or view.learners:  # promote learners, and remove unwanted nodes
            await self._change(wanted, ())
        else:
            # A removal that was withdrawn before it happened leaves nothing to wipe.
            self._to_wipe.clear()
            return True
        return False

    async def _change(self, voters: Sequence[str], learners: Sequence[str]) -> None:
        request = f"voters {' '.join(sorted(voters))}" + (
            f", learners {' '.join(learners)}" if learners else ""
        )
        self.voters &= frozenset(voters)  # even a request that raises may take effect
        try:
            await self._target.change_members(voters, learners)
        except Exception as error:  # noqa: BLE001 - retried until the timeout
            self._last_problem = _error_text(error)
            return
        self.steps.append(request)
        if self._is_hasty:
            await self._change_again(voters)

    async def _change_again(self, voters: Sequence[str]) -> None:
        """Request an overlapping change: alternately remove one more node, or hand over to the other nodes.

        If the system accepts both changes, a majority of the final voters need not overlap a majority of the original
        or the intermediate ones.
        """
        self._shrinks_further = not self._shrinks_further
        with contextlib.suppress(Exception):  # rule 4
            if self._shrinks_further:  # drop one voter, but not the leader
                leader = await self._leader()
                leader_first = sorted(voters, key=lambda node: (node != leader, node))
                next_voters = leader_first[: max(1, len(voters) - 1)]
            else:  # add all k non-voters and remove k + 1 voters; if that leaves none, keep the voters
                non_voters = [node for node in self._nodes if node not in voters]
                next_voters = [*non_voters, *sorted(voters)[len(non_voters) + 1 :]] or list(voters)
            await self._target.change_members(next_voters, ())
            self.voters &= frozenset(next_voters)
            self.steps.append(f"voters {' '.join(sorted(next_voters))}, at once")


def _error_text(error: Any) -> str:
    return str(error) or type(error).__name__
