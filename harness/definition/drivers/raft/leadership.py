"""The invariant monitor for leader churn: every election and every step-down needs a reason.

Theory of operation
    A needless election loses no data, but clients wait until there is a leader again. Even with constant churn they
    get responses in the end, so no history shows the bug. The monitor checks the reason when the role changes:

    - A leader steps down within its term only if no majority has responded for an election timeout, or if it is no
      longer a voter.
    - Only a voter requests votes, or a node whose removal may not be committed (Raft thesis, section 4.2.2).
    - A follower requests votes only after an election timeout without a message from a leader, or when the leader of
      its term has asked it to take over.

    A node's `core` is its Raft state. A core's `heard_us` is when it last got a message from a leader, and a leader's
    `progress[name].heard_us` is when that follower last responded. `role.transfer` marks a candidate that acts on a
    leadership transfer, and `role.has_asked` a leader that has requested one.

Rules of this module
    1. Times are measured on the node's own clock, since the node decides by that clock.
    2. In a joint configuration, both majorities must have responded.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.raft.core import Core, Leader
from splitbrain.raft.core.quorum import majority
from splitbrain.raft.core.roles import Candidate, Role
from splitbrain.raft.node import Node


class Leadership:
    """The monitor of the role changes in one cluster."""

    def __init__(self) -> None:
        self._previous: dict[str, tuple[Role, int]] = {}  # each node's role and term at its previous check

    def restarted(self, name: str) -> None:
        """Forget a node's previous role."""
        self._previous.pop(name, None)

    def check(self, core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
        """Check a node after an event; return a violation if it campaigned or stepped down without a reason.

        Args:
            core: that node's core.
            nodes: the current incarnations of all nodes.
        """
        role = core.role
        previous_role, previous_term = self._previous.get(core.name, (None, 0))
        if role is previous_role and core.term == previous_term:
            return None
        self._previous[core.name] = (role, core.term)
        if isinstance(role, Candidate):
            return _check_candidacy(core, role, previous_role) or (
                _check_takeover(core, nodes) if role.transfer else None
            )
        if isinstance(previous_role, Leader) and core.term == previous_term:
            return _check_step_down(core, previous_role)
        return None


def _check_candidacy(core: Core, role: Candidate, previous_role: Role | None) -> InvariantViolation | None:
    if isinstance(previous_role, Candidate):  # it continues an election that was already checked
        return None
    if not _is_voter(core) and not _may_still_be_voter(core):
        return InvariantViolation("Elections", f"{core.name} requests votes, but is not a voter")
    silent_us = core.now_us - core.heard_us
    if role.transfer or silent_us >= core.options.election_timeout_us_min:
        return None
    return InvariantViolation(
        "Elections",
        f"{core.name} requests votes {silent_us / 1000:.0f} ms after a message from a leader, "
        f"although the shortest election timeout is {core.options.election_timeout_us_min / 1000:.0f} ms",
    )


def _check_takeover(core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
    """Check that the previous term's leader, if it still leads, has requested the transfer that `core` acts on."""
    for node in nodes:
        role = node.core.role
        if isinstance(role, Leader) and node.core.term == core.term - 1 and not role.has_asked:
            return InvariantViolation(
                "Elections",
                f"{core.name} acts on a leadership transfer that {node.name}, leader of term "
                f"{node.core.term}, never requested",
            )
    return None


def _check_step_down(core: Core, previous_role: Leader) -> InvariantViolation | None:
    config, timeout_us = core.config, core.options.election_timeout_us_max
    if not _is_voter(core):  # a leader that was removed must step down
        return None
    since_us = core.now_us - timeout_us
    responsive = [
        name
        for name, progress in previous_role.progress.items()
        if name == core.name or progress.heard_us >= since_us
    ]
    if not all(_has_majority(responsive, voters) for voters in (config.voters, config.outgoing) if voters):
        return None  # it has lost contact with a majority
    others = [name for name in responsive if name != core.name]
    return InvariantViolation(
        "Elections",
        f"{core.name} stepped down as leader of term {core.term}, although it had contact with "
        f"a majority in the last {timeout_us / 1000:.0f} ms: responses came from "
        f"{', '.join(others) or 'only itself'}",
    )


def _is_voter(core: Core) -> bool:
    return core.name in (*core.config.voters, *core.config.outgoing)


def _may_still_be_voter(core: Core) -> bool:
    """Whether an uncommitted entry has removed this node from the voters."""
    if core.config_index <= core.commit_index:
        return False
    previous = Core._config_at(core, core.config_index - 1)  # noqa: SLF001 - bypass a seeded bug's override
    return core.name in (*previous.voters, *previous.outgoing)


def _has_majority(names: Sequence[str], voters: Sequence[str]) -> bool:
    return sum(name in names for name in voters) >= majority(len(voters))
