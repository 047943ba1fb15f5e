"""Equivalent mutants: changes to the Raft core that break no guarantee, so no checker may report them.

They are switched on like seeded bugs, and test that the checkers raise no false alarm. Each class overrides one method
of the protocol core, and its docstring gives the change and why it is harmless.
"""

from __future__ import annotations

from splitbrain.raft.bugs.bug import Bug
from splitbrain.raft.core import AppendReply, Core, Leader, TimeoutNow
from splitbrain.raft.core.types import Index


class MatchIndexLoweredByLateAck(Core):
    """A late acknowledgement lowers the leader's `match_index` for a follower.

    This is harmless: the commit index never falls, and the next acknowledgement raises `match_index` again.
    """

    __slots__ = ()

    def _on_append_reply(self, reply: AppendReply) -> None:
        super()._on_append_reply(reply)
        if reply.ok and isinstance(self.role, Leader) and reply.src in self.role.progress:
            self.role.progress[reply.src].match_index = reply.index


class SnapshotOneEntryOld(Core):
    """A snapshot's index is one too low, so a node that restores the snapshot applies its last entry again.

    This is harmless: the client's session recognizes the entry as a duplicate.
    """

    __slots__ = ()

    def compact(self, index: Index, data: bytes) -> None:
        super().compact(index - 1, data)


class TransferTooEarly(Core):
    """In a leadership transfer, the leader tells the target to campaign (TimeoutNow) before the target has caught up.

    This is harmless: a candidate that lacks committed entries loses the election.
    """

    __slots__ = ()

    def _finish_transfer(self, role: Leader) -> None:
        if role.transfer_to is not None:
            role.has_asked = True  # records that TimeoutNow was sent, which voids the leader's read lease
            self._send(TimeoutNow(self.name, role.transfer_to, self.term))


class WritesDuringTransfer(Core):
    """The leader accepts writes during a leadership transfer.

    This is harmless: each such write is either committed, or reported to its client as having an unknown outcome.
    """

    __slots__ = ()

    def propose(self, data: bytes, now_us: int) -> Index | None:
        role = self.role
        if not isinstance(role, Leader):
            return None
        target, role.transfer_to = role.transfer_to, None  # hide the transfer from `super().propose`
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
        MatchIndexLoweredByLateAck,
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
