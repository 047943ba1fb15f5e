"""Who leads, and who asks for votes: leadership changes for a reason, or clients wait for nothing.

Theory of operation
    An election that nobody needs loses no data. It costs every client the time until somebody leads again, and a
    cluster in which that happens all the time still answers everybody in the end, so no history shows it. But the
    reason for an election can be looked up the moment it begins:

    - A leader gives its term up by itself only where no majority has answered it for an election timeout, or where it
      has left the cluster.
    - Only a voter asks for votes, and a follower does so only when it has heard nothing from a leader for an election
      timeout, or was asked to take over by the leader of that very term.

Rules of this module
    1. Time is that of the node's own clock, by which it has to decide.
    2. In a joint configuration both majorities must have answered.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.raft.core import Core, Leader
from splitbrain.raft.core.quorum import majority
from splitbrain.raft.core.roles import Candidate, Role
from splitbrain.raft.node import Node


class Leadership:
    """Of all nodes of one cluster."""

    def __init__(self) -> None:
        self._seen: dict[str, tuple[Role, int]] = {}  # what each node was at the last look, and in which term

    def restarted(self, name: str) -> None:
        """What the node was is forgotten."""
        self._seen.pop(name, None)

    def check(self, core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
        """Look at a node after an event; says what it has begun or ended without a reason, or nothing.

        Args:
            core: of that node.
            nodes: all nodes, as they live now.
        """
        role = core.role
        before, term = self._seen.get(core.name, (None, 0))
        if role is before and core.term == term:
            return None
        self._seen[core.name] = (role, core.term)
        if isinstance(role, Candidate):
            return _about_candidate(core, role, before) or (
                _about_takeover(core, nodes) if role.transfer else None
            )
        if isinstance(before, Leader) and core.term == term:
            return _about_end(core, before)
        return None


def _about_candidate(core: Core, role: Candidate, before: Role | None) -> InvariantViolation | None:
    if isinstance(before, Candidate):
        return None
    if not _is_voter(core):
        return InvariantViolation("Elections", f"{core.name} requests votes, but is not a voter")
    silent_us = core.now_us - core.heard_us
    if role.transfer or silent_us >= core.options.election_timeout_us_min:
        return None
    return InvariantViolation(
        "Elections",
        f"{core.name} requests votes {silent_us / 1000:.0f} ms after a message from a leader, "
        f"although the shortest election timeout is {core.options.election_timeout_us_min / 1000:.0f} ms",
    )


def _about_takeover(core: Core, nodes: Iterable[Node]) -> InvariantViolation | None:
    for node in nodes:
        role = node.core.role
        if isinstance(role, Leader) and node.core.term == core.term - 1 and not role.has_asked:
            return InvariantViolation(
                "Elections",
                f"{core.name} acts on a leadership transfer that {node.name}, leader of term "
                f"{node.core.term}, never requested",
            )
    return None


def _about_end(core: Core, before: Leader) -> InvariantViolation | None:
    config, timeout_us = core.config, core.options.election_timeout_us_max
    if not _is_voter(core):
        return None
    since_us = core.now_us - timeout_us
    heard = [name for name, one in before.progress.items() if name == core.name or one.heard_us >= since_us]
    if not all(_has_majority(heard, voters) for voters in (config.voters, config.outgoing) if voters):
        return None
    others = [name for name in heard if name != core.name]
    return InvariantViolation(
        "Elections",
        f"{core.name} stepped down as leader of term {core.term}, although it had contact with "
        f"a majority in the last {timeout_us / 1000:.0f} ms: responses came from "
        f"{', '.join(others) or 'only itself'}",
    )


def _is_voter(core: Core) -> bool:
    return core.name in (*core.config.voters, *core.config.outgoing)


def _has_majority(names: Sequence[str], voters: Sequence[str]) -> bool:
    return sum(name in names for name in voters) >= majority(len(voters))
