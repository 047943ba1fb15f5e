"""Snapshots of the Raft store's state machine in one call each."""

from splitbrain.raft.kv import KeyValue


def snapshot_of(machine: KeyValue, step_bytes: int = 300) -> bytes:
    """By default in batches of a few records, so that small states have several."""
    return b"".join(machine.snapshot(step_bytes))


def restore(machine: KeyValue, data: bytes) -> None:
    loaded = KeyValue(machine.own_limits)
    for _ in loaded.load(data, machine):
        pass
    machine.restore(loaded)
