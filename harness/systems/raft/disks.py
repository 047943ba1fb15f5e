"""What a node would find on its disk is what it stands for now.

Theory of operation
    A term, a vote, an entry or a membership that is not on the disk, or is read back as another one, is missed only
    by a node that restarts, and only where that matters just then. But it can be seen without a restart: a second core
    begins from the same disk, and the two must agree.

    That takes as long as a restart, so it is done for the first terms and snapshots of a node's life, then now and
    again, and whenever its log has become twice as long. The membership in a snapshot is compared each time.

Rules of this module
    1. What a node has written counts, synced or not: the question is what it writes, not when that is safe.
    2. A damaged disk is left alone. The node is not to blame.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.systems.invariants import InvariantViolation
from splitbrain.harness.systems.raft.snapshots import is_due
from splitbrain.raft.core import Config, Core
from splitbrain.raft.node import Node

LOG_SHORT = 8  # entries


class DiskLook:
    """At one node, as long as it lives."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._term = 0
        self._snapshot: object = None
        self._count = 0
        self._long = LOG_SHORT

    def look(self) -> InvariantViolation | None:
        """After a turn: what `lost_in_restart` says, if it is time to ask."""
        core = self._node.core
        if core.log.last_index >= self._long:
            self._long = 2 * core.log.last_index
            return lost_in_restart(self._node)
        if core.term == self._term and core.snapshot is self._snapshot:
            return None
        if core.snapshot is not self._snapshot and (wrong := _of_another_time(core)):
            return wrong
        self._term, self._snapshot = core.term, core.snapshot
        self._count += 1
        return lost_in_restart(self._node) if is_due(self._count) else None


def lost_in_restart(node: Node) -> InvariantViolation | None:
    """Which invariant a restart would break now; None where none."""
    host: Any = node.host
    if host.disk.is_damaged:
        return None
    core = node.core
    try:
        saved = host.storage.load()
    except ValueError as error:
        return InvariantViolation(
            "Acknowledgement", f"{core.name} could not be restarted from its disk: {error}"
        )
    again = node.core_class(
        core.name, node.members, saved, random=lambda: 0.5, now_us=core.now_us, options=core.options
    )
    return _difference(core, again)


def _difference(core: Core, again: Core) -> InvariantViolation | None:
    first = max(core.log.offset, again.log.offset)
    for invariant, what, now, then in (
        ("Monotonic Term", "be in term", core.term, again.term),
        ("Monotonic Vote", f"have voted in term {core.term} for", core.voted_for, again.voted_for),
        ("Acknowledgement", "have a log that ends at entry", core.log.last_index, again.log.last_index),
        (
            "Acknowledgement",
            f"have log entries, starting at index {first}, with the terms",
            _terms(core, first),
            _terms(again, first),
        ),
        ("Membership", "have", _named(core.config), _named(again.config)),
    ):
        if now != then:
            found, held = ("no node" if value is None else value for value in (then, now))
            return InvariantViolation(
                invariant, f"if it restarted now, {core.name} would {what} {found}, not {held}"
            )
    if again.commit_index > core.commit_index:
        return InvariantViolation(
            "Monotonic Commit",
            f"if it restarted now, {core.name} would treat entry {again.commit_index} as "
            f"committed, although it has committed only up to entry {core.commit_index}",
        )
    return None


def _of_another_time(core: Core) -> InvariantViolation | None:
    """Whether the snapshot has the membership of its own place in the log.

    One that came after it may yet be removed from the log, and only a node that lives on the snapshot would miss that.
    """
    snapshot = core.snapshot
    if snapshot is None:
        return None
    known = Core._config_at(core, snapshot.index)  # noqa: SLF001 - as it should be, whatever this node makes of it
    if not known.members or known == snapshot.config:
        return None
    return InvariantViolation(
        "Membership",
        f"the snapshot of {core.name} ends at entry {snapshot.index} and records "
        f"{_named(snapshot.config)}, but at that entry the cluster had {_named(known)}",
    )


def _terms(core: Core, first: int) -> list[int | None]:
    log = core.log
    return [log.term(first), *[entry.term for entry in log.slice(first + 1, log.last_index)]]


def _named(config: Config) -> str:
    """The members of a configuration.

    >>> _named(Config(("a", "b"), ("a", "c"), ("d",)))
    'a joint configuration from the voters a, c to the voters a, b, with the learners d'
    """
    joint = (
        f"a joint configuration from the voters {', '.join(config.outgoing)} to " if config.outgoing else ""
    )
    learners = f", with the learners {', '.join(config.learners)}" if config.learners else ""
    return f"{joint}the voters {', '.join(config.voters)}{learners}"
