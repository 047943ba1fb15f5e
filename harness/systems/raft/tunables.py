"""Options of the store's nodes that a run may set, by the names of the flags of `python -m splitbrain.raft`.

The values are those that a search draws from, the usual one several times. Small numbers bring rare paths about: with
a snapshot every few entries, followers are served snapshots, restarts begin from one, and logs are compacted in the
middle of everything.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.systems.raft.simulated import SIM_OPTIONS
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
    # A small value of these suits few workloads, so only a focus draws one (`harness.plan.focus.Focus.limits`).
    **{
        name: (getattr(SIM_OPTIONS, name),)
        for name in (
            "bytes_per_append_max", "inflight_bytes_max", "leases_max", "pending_reads_max", "snapshot_log_bytes",
            "snapshot_trailing_bytes", "state_bytes_max", "watch_events_bytes_max", "watch_events_max", "watches_max",
        )
    },
}  # fmt: skip


def options_with(base: Options, told: Mapping[str, Any]) -> Options:
    """The same options but for these.

    >>> options_with(Options(), {"heartbeat_ms": 20}).heartbeat_us
    20000
    """
    return settings.options_of(told, base) if told else base


def flags(told: Mapping[str, Any]) -> list[str]:
    """For the command line of a server.

    >>> flags({"lease_reads": True, "snapshot_entries": 10})
    ['--lease-reads=true', '--snapshot-entries=10']
    """
    return [f"--{name.replace('_', '-')}={str(value).lower()}" for name, value in told.items()]
