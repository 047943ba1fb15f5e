"""Equivalent mutants: changes of order or timing that break no guarantee, so no checker may report them.

Each docstring gives the change, and why it is harmless.
"""

from __future__ import annotations

from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.core import AppendReply, Core, Leader, TimeoutNow
from splitbrain.raft.core.types import Index


class LateAckLowersMatch(Core):
    """A late acknowledgement lowers `match_index`. The commit index never falls, and the next one raises it again."""

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        super()._on_append_reply(reply)
        if reply.ok and isinstance(self.role, Leader) and reply.src in self.role.progress:
            self.role.progress[reply.src].match_index = reply.index


class SnapshotOneEntryOld(Core):
    """A snapshot's index is one too low. After a restore, the session deduplicates the entry that is reapplied."""

    __slots__ = ()

    def compact(self, index: Index, data: bytes) -> None:
        super().compact(index - 1, data)


class TransferTooEarly(Core):
    """The leader sends TimeoutNow before the target has caught up. A candidate that lacks committed entries loses."""

    __slots__ = ()

    def _finish_transfer(self, role: Leader) -> None:
        if role.transfer_to is not None:
            role.has_asked = True
            self._send(TimeoutNow(self.name, role.transfer_to, self.term))


class WritesDuringTransfer(Core):
    """The leader accepts writes during a transfer. They are either committed or reported as unknown."""

    __slots__ = ()

    def propose(self, data: bytes, now_us: int) -> Index | None:
        role = self.role
        if not isinstance(role, Leader):
            return None
        target, role.transfer_to = role.transfer_to, None
        index = super().propose(data, now_us)
        role.transfer_to = target
        return index


class ChangeBeforeOwnCommit(Core):
    """A new leader changes the membership before it has committed an entry of its term.

    Only single-server changes need that rule (Ongaro 2015). Joint consensus requires both majorities anyway.
    """

    __slots__ = ()

    def _may_change_config(self) -> bool:
        return True


def _mutant(name: str, summary: str, core: type[Core]) -> Bug:
    return Bug(name=name, summary=summary, breaks=(), needs=(), reference="an equivalent mutant", core=core)


EQUIVALENT = (
    _mutant(
        "late-ack-lowers-match",
        "a late acknowledgement lowers the leader's match index for a follower",
        LateAckLowersMatch,
    ),
    _mutant(
        "snapshot-one-entry-old",
        "a snapshot records a last index that is one too low",
        SnapshotOneEntryOld,
    ),
    _mutant(
        "transfer-too-early", "leadership is offered to a node that still lacks entries", TransferTooEarly
    ),
    _mutant(
        "writes-during-transfer",
        "a leader keeps accepting writes during a leadership transfer",
        WritesDuringTransfer,
    ),
    _mutant(
        "config-change-before-own-commit",
        "a new leader changes the membership before it has committed an entry of its term",
        ChangeBeforeOwnCommit,
    ),
)
