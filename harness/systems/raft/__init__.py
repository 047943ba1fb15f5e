"""The driver of the reference Raft store, for the simulator and for real nodes."""

from splitbrain.harness.systems.raft.driver import OF_KEYS, UNLOGGED, RaftClient, RaftDriver

__all__ = ["OF_KEYS", "UNLOGGED", "RaftClient", "RaftDriver"]
