"""A Raft node with a liveness bug."""

from splitbrain.raft.core import Core
from splitbrain.raft.node import Node


class NeedsEverybody(Core):
    """Elects and commits with the votes of all members: safe, and stuck as soon as one is gone."""

    __slots__ = ()

    def _election_won(self, role):
        return len(role.granted) == len(self.voters)


class NeedsEverybodyNode(Node):
    core_class = NeedsEverybody
