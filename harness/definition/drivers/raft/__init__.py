"""The driver of the reference Raft store, for the simulator and for real nodes."""
