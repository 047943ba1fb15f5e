"""The invariant monitor for persistence: a restart must recover the node's current term, vote, log and membership.

Theory of operation
    State that is missing from the disk, or is read back differently, affects a history only if the node restarts at a
    moment when that state matters. The monitor needs no restart: it builds a second core from the same disk, and the
    two cores must agree. A *core* is a node's Raft state machine without any I/O (`raft.core.Core`). An *incarnation*
    is the life of a node from one start to the next crash.

    This costs as much as a restart. So it is done only after the first few changes of term or snapshot, then
    periodically (`is_due`), and whenever the log has doubled in length. A cheaper check runs for every snapshot: that
    it records the right cluster membership.

Rules of this module
    1. Unsynced writes count too: this monitor checks what a node writes, and `promises` checks when that is durable.
    2. A damaged disk is skipped, because the damage is not the node's fault.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.raft.snapshots import is_due
from splitbrain.raft.core import Config, Core
from splitbrain.raft.node import Node

FIRST_CHECK_INDEX = 8  # the length of the log at its first check


class DiskMonitor:
    """The monitor of one incarnation of a simulated node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._term = 0
        self._snapshot: object = None
        self._change_count = 0
        self._next_check_index = FIRST_CHECK_INDEX

    def check(self) -> InvariantViolation | None:
        """Run the checks that are due after the node has handled an event, and return a violation or None."""
        core = self._node.core
        if core.log.last_index >= self._next_check_index:
            self._next_check_index = 2 * core.log.last_index
            return lost_in_restart(self._node)
        if core.term == self._term and core.snapshot is self._snapshot:
            return None
        if core.snapshot is not self._snapshot and (violation := _check_snapshot_membership(core)):
            return violation
        self._term, self._snapshot = core.term, core.snapshot
        self._change_count += 1
        return lost_in_restart(self._node) if is_due(self._change_count) else None


def lost_in_restart(node: Node) -> InvariantViolation | None:
    """Return the violation that a restart of this node would cause now, or None."""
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
    # The second core never runs, so its random election timeout does not matter.
    recovered = node.core_class(
        core.name, node.members, saved, random=lambda: 0.5, now_us=core.now_us, options=core.options
    )
    return _difference(core, recovered)


def _difference(core: Core, recovered: Core) -> InvariantViolation | None:
    """Compare a running core with one recovered from its disk, and return the first violation or None."""
    # A log's `offset` is the index up to which it is compacted; the term of that entry is still known.
    first_common_index = max(core.log.offset, recovered.log.offset)
    for invariant, phrase, current, after_restart in (
        ("Monotonic Term", "be in term", core.term, recovered.term),
        ("Monotonic Vote", f"have voted in term {core.term} for", core.voted_for, recovered.voted_for),
        ("Acknowledgement", "have a log that ends at entry", core.log.last_index, recovered.log.last_index),
        (
            "Acknowledgement",
            f"have log entries, starting at index {first_common_index}, with the terms",
            _terms(core, first_common_index),
            _terms(recovered, first_common_index),
        ),
        ("Membership", "have", _describe_config(core.config), _describe_config(recovered.config)),
    ):
        if current != after_restart:
            recovered_text, current_text = (
                "no node" if value is None else value for value in (after_restart, current)
            )
            return InvariantViolation(
                invariant,
                f"if it restarted now, {core.name} would {phrase} {recovered_text}, not {current_text}",
            )
    if recovered.commit_index > core.commit_index:
        return InvariantViolation(
            "Monotonic Commit",
            f"if it restarted now, {core.name} would treat entry {recovered.commit_index} as "
            f"committed, although it has committed only up to entry {core.commit_index}",
        )
    return None


def _check_snapshot_membership(core: Core) -> InvariantViolation | None:
    """Check that the snapshot records the membership that was in effect at its last index.

    A later membership may still be truncated from the log, and only a node restored from the snapshot would keep it.
    """
    snapshot = core.snapshot
    if snapshot is None:
        return None
    expected = Core._config_at(core, snapshot.index)  # noqa: SLF001 - bypass a seeded bug's override
    if not expected.members or expected == snapshot.config:
        return None
    return InvariantViolation(
        "Membership",
        f"the snapshot of {core.name} ends at entry {snapshot.index} and records "
        f"{_describe_config(snapshot.config)}, but at that entry the cluster had {_describe_config(expected)}",
    )


def _terms(core: Core, first: int) -> list[int | None]:
    log = core.log
    return [log.term(first), *[entry.term for entry in log.slice(first + 1, log.last_index)]]


def _describe_config(config: Config) -> str:
    """Describe a configuration for a message.

    >>> _describe_config(Config(("a", "b"), ("a", "c"), ("d",)))
    'a joint configuration from the voters a, c to the voters a, b, with the learners d'
    """
    joint = (
        f"a joint configuration from the voters {', '.join(config.outgoing)} to " if config.outgoing else ""
    )
    learners = f", with the learners {', '.join(config.learners)}" if config.learners else ""
    return f"{joint}the voters {', '.join(config.voters)}{learners}"
