"""The options of the store's nodes that a run may set, named like the flags of `python -m splitbrain.raft`.

A sweep, which runs many seeds, chooses each option at random from the listed values; a repeated value is more likely.
Small values reach rare paths. With a snapshot every few entries, for example, followers receive snapshots, restarts
begin from a snapshot, and compaction interleaves with everything else.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.definition.drivers.raft.simulated import SIM_OPTIONS
from splitbrain.raft import settings
from splitbrain.raft.core import Options

TUNABLES: Mapping[str, Sequence[Any]] = {
    "snapshot_entries": (500, 15, 6, 3, 3),
    "snapshot_trailing": (100, 0, 0, 0, 0, 5),
    "snapshot_chunk_bytes": (4096, 65536, 300, 64, 64),
    "entries_per_append_max": (64, 64, 12, 4),
    "inflight_appends_max": (64, 64, 3, 1),
    "committed_per_turn_max": (256, 256, 3, 1),
    "uncommitted_entries_max": (1024, 1024, 1024, 8),
    "uncommitted_bytes_max": (64 << 20, 64 << 20, 64 << 20, 2_000),
    "pre_vote": (True, True, False),
    "check_quorum": (True, True, False),
    "lease_reads": (False, False, True),
    "follower_reads": (False, False, True),
    "promotes_learners": (False, False, True),
    "election_timeout_ms_max": (300, 300, 160, 600),
    "heartbeat_ms": (50, 50, 20, 120),
    # Small values of these limits would break most workloads, so only the default is listed. They are lowered only by a
    # *focus*: a profile that directs a sweep at one feature (`harness.definition.plan.focus.Focus.limits`).
    **{
        name: (getattr(SIM_OPTIONS, name),)
        for name in (
            "bytes_per_append_max", "inflight_bytes_max", "leases_max", "pending_reads_max", "snapshot_log_bytes",
            "snapshot_trailing_bytes", "state_bytes_max", "watch_events_bytes_max", "watch_events_max", "watches_max",
        )
    },
}  # fmt: skip


def options_with(base: Options, overrides: Mapping[str, Any]) -> Options:
    """Return `base` with the options that a run has set.

    >>> options_with(Options(), {"heartbeat_ms": 20}).heartbeat_us
    20000
    """
    return settings.options_of(overrides, base) if overrides else base


def flags(options: Mapping[str, Any]) -> list[str]:
    """Format options as flags of a server.

    >>> flags({"lease_reads": True, "snapshot_entries": 10})
    ['--lease-reads=true', '--snapshot-entries=10']
    """
    return [f"--{name.replace('_', '-')}={str(value).lower()}" for name, value in options.items()]
