"""Sends the requests that change members through an adapter, records them, and judges the members after the faults.

Rules
    1. A request triggers reactive faults unless it is refused at once, or only repeats an accepted one.
    2. If removed nodes may exit, a node may do so from any request to remove it that is not refused, until it is
       wiped or added again. If it turns out to be a voter still, that exit was wrong.
    3. After the faults, only the leader's voters must serve. They must agree on who the voters are.
    4. A system may refuse any request. But a change that it accepts must show in the leader's voters.
    5. If a node stays out for the whole wait after the faults, the run has not tested that it recovers.
    6. A user-defined fault without an undo excuses only the nodes that it may have removed. It does not excuse one that
       the undo of another fault should have brought back.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Mapping, Sequence

from splitbrain.harness.clusters.real.access import NodeAccess
from splitbrain.harness.clusters.real.events import EventStream
from splitbrain.harness.clusters.real.machines import Machines
from splitbrain.harness.clusters.real.monitor import Monitor
from splitbrain.harness.clusters.real.replicas import growing_pauses_s
from splitbrain.harness.definition.drivers import adapter_errors
from splitbrain.harness.definition.drivers.member_methods import METHODS
from splitbrain.harness.store.facts import Recovery
from splitbrain.harness.store.member_requests import JOINED, LEFT, REQUEST, RESPONSE
from splitbrain.nemesis.target import EventKind, MemberAction, Members, RequestOutcome

PROMPT_REFUSAL_S = 0.008  # less than the delay of the links in `nemesis.plan.interruptions`
REMOVAL_TIMEOUT_S = 3.0  # for the other nodes to learn of a removal by a user-defined fault
WAIT_SHARE = 0.5  # of the adapter's timeout, for which a change must have been due under rules 4 and 5
_TRIGGERS: Mapping[MemberAction, EventKind] = {
    "remove": "member-removing",
    "add": "member-adding",
    "transfer": "leader-transferring",
}


class Roster:
    """The members of one cluster.

    Attributes:
        last_error: why a node did not list its voters.
    """

    def __init__(self, machines: Machines, access: NodeAccess, monitor: Monitor, events: EventStream) -> None:
        self._possible_changes = 0  # the requests that were not refused
        self.last_error = ""
        self._nodes, self._traits = machines.nodes, machines.service.member_traits
        self._access, self._monitor, self._events = access, monitor, events
        self._removed: set[str] = set()  # for certain, and no request to add them may have taken effect since
        self._leaving: set[str] = set()  # those of them that the leader's voters were not yet seen to lack
        self._joining: set[str] = set()
        # For each node that was asked to leave, since when it is out; infinite while it is in.
        self._out_since_s: dict[str, float] = {}
        self._errors: dict[str, str] = {}  # the latest of the requests about each node
        self._add_times_s: dict[str, tuple[float, float]] = {}  # of the first and the latest accepted request
        self._expected_back: dict[str, bool] = {}  # see rule 6; with whether each node was wiped
        self._may_probe = machines.plan.probes_nodes

    @property
    def is_readable(self) -> bool:
        """Whether the adapter can list the voters."""
        return self._traits is not None and not self._traits.why_no_changes

    @property
    def may_have_changed(self) -> bool:
        """Whether a fault may have changed the voters, and the adapter can list them."""
        return self._possible_changes > 0 and self.is_readable

    async def note_custom_change(self) -> None:
        """Note that a user-defined fault is about to be injected, which may remove any of the present voters."""
        if self._expected_back and not (self._may_probe and await self.members()):
            self._expected_back.clear()  # they may be back
        self._possible_changes += 1

    async def is_certain_voter(self, node: str) -> bool:
        """Whether no earlier fault has removed a node."""
        if not self.may_have_changed:
            return True
        view = await self.members() if self._may_probe else None
        return view is not None and node in view.voters

    def expect_back(self, node: str, *, is_wiped: bool = False) -> None:
        """Note that the undo of a user-defined fault has to leave this node among the voters."""
        self._expected_back[node] = is_wiped
        self._possible_changes += is_wiped and self._may_probe

    def must_serve(self, node: str, view: Members) -> bool:
        """Whether a node has no excuse under rules 3 and 6."""
        return node in view.voters or node in self._expected_back

    async def request(self, action: MemberAction, node: str, via: str) -> RequestOutcome:
        """Ask `via` for a change."""
        self._possible_changes += action != "transfer"
        may_exit = action == "remove" and self._traits is not None and self._traits.must_wipe
        self._nodes[node].possible_removals += may_exit
        is_repeated = (action == "remove" and node in self._removed) or (
            action == "add" and node in self._add_times_s
        )
        self._events.record(via, REQUEST, action=action, member=node)
        call = asyncio.create_task(self._access.change_member(action, node, via))
        try:
            await asyncio.wait([call], timeout=PROMPT_REFUSAL_S)
            if not is_repeated and not (call.done() and call.result().outcome == "refused"):
                self._events.trigger(node, _TRIGGERS[action])
            outcome, error = await call
        finally:
            call.cancel()
        self._events.record(via, RESPONSE, action=action, member=node, outcome=outcome, error=error)
        if error and action != "transfer":
            self._errors[node] = f"`{METHODS[action]}`: {error}"
        if outcome == "refused":
            self._possible_changes -= action != "transfer"
            self._nodes[node].possible_removals = max(0, self._nodes[node].possible_removals - may_exit)
        elif action == "remove":
            self._note_removal(node, outcome)
        elif action == "add":
            self._note_addition(node, outcome)
            if adapter_errors.find(error):  # the node will start without having been added, and may exit
                self._nodes[node].possible_removals += 1
        return outcome

    def _note_removal(self, node: str, outcome: RequestOutcome) -> None:
        self._add_times_s.pop(node, None)
        self._joining.discard(node)
        self._expected_back.pop(node, None)
        self._out_since_s.setdefault(node, math.inf)
        if outcome == "accepted" and node not in self._removed:
            self._removed.add(node)
            self._leaving.add(node)
            self._events.trigger(node, "member-removed")

    def _note_addition(self, node: str, outcome: RequestOutcome) -> None:
        self._removed.discard(node)
        self._leaving.discard(node)
        self._joining.add(node)
        if outcome == "accepted":
            self._nodes[node].possible_removals = 0
            now_s = asyncio.get_running_loop().time()
            first_s, _ = self._add_times_s.get(node, (now_s, now_s))
            self._add_times_s[node] = first_s, now_s

    async def voters(self, node: str) -> tuple[str, ...] | None:
        """Return the voters according to a node, sorted; None if it does not respond."""
        if not self._nodes[node].can_respond:
            return None
        voters = await self._access.voters(node)
        if isinstance(voters, str):
            self.last_error = f"`voters` of {node} failed: {voters}"
            return None
        return tuple(sorted(set(voters)))

    async def members(self) -> Members | None:
        """Return the leader's view."""
        leader = await self._monitor.leader()
        if leader is None or (voters := await self.voters(leader)) is None:
            return None
        self._note_voters(voters)
        return Members(voters, leader=leader)

    def _note_voters(self, voters: Sequence[str]) -> None:
        """Record the changes that the leader's voters show."""
        now_s = asyncio.get_running_loop().time()
        for node, since_s in self._out_since_s.items():
            is_in = node in voters and node not in self._removed
            self._out_since_s[node] = math.inf if is_in else min(since_s, now_s)
        for node in voters:
            self._expected_back.pop(node, None)
        for node in sorted(self._leaving.difference(voters)):
            self._leaving.remove(node)
            self._events.record(node, LEFT)
        for node in sorted(self._joining.intersection(voters)):
            self._joining.remove(node)
            self._nodes[node].possible_removals = 0
            self._add_times_s.pop(node, None)
            self._events.record(node, JOINED)

    async def dissenters(self, view: Members) -> dict[str, Sequence[str]]:
        """Return the voters that list other voters than the leader does, each with its list."""
        lists = await asyncio.gather(*map(self.voters, view.voters))
        return {
            node: voters
            for node, voters in zip(view.voters, lists, strict=True)
            if voters is not None and voters != view.voters
        }

    async def has_left(self, node: str) -> bool:
        """Wait briefly until all voters know that a node is none of them; return whether they do."""
        for pause_s in growing_pauses_s(REMOVAL_TIMEOUT_S):
            await asyncio.sleep(pause_s)
            lists = await asyncio.gather(*(self.voters(other) for other in self._nodes if other != node))
            if any(voters and node not in voters and lists.count(voters) >= len(voters) for voters in lists):
                return True
        return False

    async def judge(self, recovery: Recovery) -> bool:
        """Apply rules 3 to 6, and return whether a leader has listed the voters."""
        view, dissenters = None, {}
        for pause_s in growing_pauses_s(recovery.timeout_s):
            await asyncio.sleep(pause_s)
            view = await self.members()
            is_joining = self._may_probe and any(self._expected_back.values())
            if view is not None and not (dissenters := await self.dissenters(view)) and not is_joining:
                break
        if view is None:
            return False
        recovery.voters, recovery.maybe_removed = view.voters, {}
        if not recovery.damaged:
            self._judge_changes(recovery)
        for name, node in self._nodes.items():
            first_s, latest_s = self._add_times_s.get(name, (0.0, 0.0))
            if latest_s - first_s > WAIT_SHARE * recovery.timeout_s and not recovery.damaged:
                recovery.unready[name] = f"{name} is no voter, although the requests to add it are accepted"
            elif not self.must_serve(name, view) or (name in self._removed and not node.is_up):
                recovery.removed.setdefault(name, "membership")
            elif name in dissenters and not recovery.damaged:
                recovery.unready[name] = (
                    f"{name} lists the voters {', '.join(dissenters[name]) or 'none'}, but the leader {view.leader} "
                    f"lists {', '.join(view.voters)}"
                )
            elif node.has_exited_as_removed:
                recovery.unready[name] = f"{name} has exited like a removed node, but it is a voter"
        return True

    def _judge_changes(self, recovery: Recovery) -> None:
        """Find the removals that had no effect, and the nodes that were not added back."""
        assert self._traits is not None, "the adapter lists the voters"
        due_s = asyncio.get_running_loop().time() - WAIT_SHARE * self._traits.timeout_s
        overdue = [node for node in self._nodes if self._out_since_s.get(node, math.inf) < due_s]
        recovery.not_removed = tuple(node for node in overdue if node in self._leaving)
        if not recovery.removed:  # the nodes that user-defined faults have removed may block further changes
            recovery.not_added = {
                node: self._errors.get(node, "")
                for node in overdue
                if node not in recovery.voters or not (self._nodes[node].is_up or node in self._leaving)
            }
            recovery.not_added |= {node: "" for node, is_wiped in self._expected_back.items() if is_wiped}
