"""The model of a node with a clock, for checking leader leases under clock drift.

It extends `raft.explore.model.Automaton`, which computes a node's transitions with the real protocol core and refers to
each `NodeState` by an integer (`node`). With a *lease*, a leader serves reads without asking its followers, because
they vote for no other node within an election timeout after its last heartbeat.

Theory of operation
    Only differences of times matter, so a node's state holds ages instead of times, and "now" is a constant. All ages
    beyond an election timeout are equivalent. When time passes, all clocks advance by `FAST_TICKS`, except one, which
    advances less and may be a different one each time. With half as many ticks, the drift is exactly the
    `lease_drift_max` of this model. That is the worst case: a leader with the slow clock keeps its lease longest, and
    voters with fast clocks are free to vote soonest.

    A node may campaign as soon as it has not heard from a leader for the shortest election timeout, and a leader
    without contact never steps down. Both allow more behaviour than the core has, so the results hold for the core.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from splitbrain.raft.core import Core, Entry, EntryKind, HardState, Leader, Options
from splitbrain.raft.explore.model import Ages, Automaton, NodeState

ELECTION_TICKS = 4  # a tick is a microsecond to the core
FAST_TICKS = 2
_NOW_US = 1_000
OPTIONS = Options(
    election_timeout_us_min=ELECTION_TICKS,
    election_timeout_us_max=ELECTION_TICKS,
    heartbeat_us=1,
    pre_vote=False,
    lease_reads=True,
    lease_drift_max=0.5,
    snapshot_entries=1 << 30,
)


class ClockedAutomaton(Automaton):
    """An `Automaton` whose states include the node's `Ages`, and which has an event for the passing of time."""

    now_us = _NOW_US

    def initial(self, position: int, terms: Sequence[int]) -> int:
        """Return an initial state whose last contact with a leader is so old that it may vote for any candidate."""
        entries = tuple(Entry(index, term, EntryKind.COMMAND) for index, term in enumerate(terms, 1))
        durable = (HardState(terms[-1] if terms else 0), entries)
        core = self._core(self.names[position], durable)
        core.heard_us -= ELECTION_TICKS
        return self._intern_state(core, durable)

    def may_campaign(self, state: NodeState) -> bool:
        """Whether a node's election timeout may have passed."""
        assert state.clock is not None
        return state.role != "leader" and state.clock.heard >= ELECTION_TICKS

    def later(self, position: int, node: int, ticks: int) -> int:
        """Return a node's state after its clock has advanced by `ticks`."""
        outcome = self.react(position, node, ("pass", ticks))
        assert not outcome.sent, "by itself, time changes ages only"
        return outcome.node

    def _apply_event(self, core: Core, event: object) -> None:
        match event:
            case ("pass", int(ticks)):
                # "Now" is constant, so time passes by moving the stored times into the past: the last contact with a
                # leader, the end of the lease, and the send times of unconfirmed heartbeats.
                core.heard_us -= ticks
                role = core.role
                if isinstance(role, Leader):
                    role.lease_us -= ticks
                    role.sent_us = deque((seq, at_us - ticks) for seq, at_us in role.sent_us)
            case _:
                super()._apply_event(core, event)

    def _rebuild(self, state: NodeState, name: str) -> Core:
        core, ages = super()._rebuild(state, name), state.clock
        assert ages is not None
        core.heard_us = _NOW_US - ages.heard
        if isinstance(core.role, Leader):
            core.role.lease_us = _NOW_US + ages.lease
            core.role.sent_us = deque((seq, _NOW_US - age) for seq, age in ages.sent)
        return core

    def _ages(self, core: Core) -> Ages:
        role = core.role
        heard = min(_NOW_US - core.heard_us, ELECTION_TICKS)
        if not isinstance(role, Leader):
            return Ages(heard, 0, ())
        sent = tuple((seq, min(_NOW_US - at_us, ELECTION_TICKS)) for seq, at_us in role.sent_us)
        return Ages(heard, max(0, role.lease_us - _NOW_US), sent)
