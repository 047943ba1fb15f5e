"""A small simulator of one Raft cluster, independent of the harness, for tests, scenarios and experiments."""

from splitbrain.raft.api import Get, Put
from splitbrain.raft.testing.storm import Disturber, Owner, Storm, storm
from splitbrain.raft.testing.world import Disk, World

__all__ = ["Disk", "Disturber", "Get", "Owner", "Put", "Storm", "World", "storm"]
