"""A server's metrics in the Prometheus text format."""

from __future__ import annotations

import itertools
import sys
from bisect import bisect_left
from typing import TYPE_CHECKING

from splitbrain.raft.core import Leader

if sys.platform != "win32":  # there, only the simulator imports this module
    import resource

if TYPE_CHECKING:
    from splitbrain.raft.server import Server

LATENCY_BOUNDS_S = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)


class Traffic:
    """Counts and latencies of the responses to clients.

    Attributes:
        answered: the number of responses of each kind.
        latencies: a histogram with one bucket for each of `LATENCY_BOUNDS_S`, and one for slower requests.
        sum_s: the sum of all latencies.
    """

    def __init__(self) -> None:
        self.answered: dict[str, int] = {}
        self.latencies = [0] * (len(LATENCY_BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, kind: str, seconds: float) -> None:
        """Record one response."""
        self.answered[kind] = self.answered.get(kind, 0) + 1
        self.latencies[bisect_left(LATENCY_BOUNDS_S, seconds)] += 1
        self.sum_s += seconds


def text(server: Server, traffic: Traffic, connections: int) -> str:
    """Format all metrics. `connections` is the number of connected clients."""
    lines = [
        *_gauges(server, connections),
        *_counters(server),
        *_response_counts(traffic),
        *_per_peer(server),
    ]
    return "".join(f"{line}\n" for line in [*lines, *_latencies(traffic)])


def _gauges(server: Server, connections: int) -> list[str]:
    node = server.node
    core, machine = node.core, node.machine
    gauges = {
        "raft_term": (core.term, "Current term."),
        "raft_is_leader": (int(isinstance(core.role, Leader)), "1 if this server leads."),
        "raft_has_leader": (int(core.leader is not None), "1 if this server knows a leader."),
        "raft_is_blank": (int(core.blank_id != 0), "1 until this server is founded or admitted."),
        "raft_commit_index": (core.commit_index, "Last entry known to be committed."),
        "raft_applied_index": (node.applied_index, "Last entry applied to the store."),
        "raft_last_index": (core.log.last_index, "Last entry of the log."),
        "raft_log_entries": (len(core.log.entries), "Entries of the log in memory."),
        "raft_snapshot_index": (
            core.snapshot.index if core.snapshot else 0,
            "Entry the snapshot ends with.",
        ),
        "raft_snapshot_bytes": (len(core.snapshot.data) if core.snapshot else 0, "Size of the snapshot."),
        "raft_voters": (len(core.voters), "Members that vote."),
        "raft_store_revision": (machine.keys.revision, "Changes of the store since its beginning."),
        "raft_store_keys": (len(machine.keys.records), "Keys in the store."),
        "raft_store_bytes": (machine.used_bytes, "Size of the store, as the quota counts it."),
        "raft_store_quota_bytes": (node.options.state_bytes_max, "Quota that this server sets as a leader."),
        "raft_leases": (len(machine.leases.leases), "Leases that are alive."),
        "raft_watches": (len(node.watches), "Waiting watches."),
        "raft_peer_connections": (
            len(server.inbound_connections),
            "Inbound connections from other servers.",
        ),
        "raft_connections": (connections, "Connections of clients."),
        "process_max_resident_memory_bytes": (
            resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024,
            "Largest resident memory so far.",
        ),
    }
    return [line for name, (value, text) in gauges.items() for line in _metric(name, "gauge", text, value)]


def _counters(server: Server) -> list[str]:
    values = {
        "raft_syncs_total": (server.storage.syncs, "Syncs of the log."),
        "raft_sync_seconds_total": (server.storage.sync_seconds, "Time spent in syncs of the log."),
        "raft_messages_received_total": (server.received, "Messages of other servers."),
        "raft_leader_changes_total": (server.leader_changes, "How often another leader was seen."),
        "raft_elections_total": (server.elections, "Elections that this server has started."),
    }
    return [line for name, (value, text) in values.items() for line in _metric(name, "counter", text, value)]


def _response_counts(traffic: Traffic) -> list[str]:
    lines = _header_lines("raft_answers_total", "counter", "Answers to clients, by kind.")
    answered = sorted(traffic.answered.items())
    return lines + [f'raft_answers_total{{kind="{kind}"}} {count}' for kind, count in answered]


def _per_peer(server: Server) -> list[str]:
    core = server.node.core
    lines = []
    for counter, text in (("sent", "Messages sent."), ("dropped", "Messages dropped unsent.")):
        lines += _header_lines(f"raft_messages_{counter}_total", "counter", text)
        for name, peer in server.peers.items():
            lines.append(
                f'raft_messages_{counter}_total{{peer="{_escape_label(name)}"}} {getattr(peer, counter)}'
            )
    if isinstance(core.role, Leader):
        lines += _header_lines("raft_peer_match_index", "gauge", "Last entry known to be on the peer's disk.")
        for name in core.peers:
            match_index = core.role.progress[name].match_index
            lines.append(f'raft_peer_match_index{{peer="{_escape_label(name)}"}} {match_index}')
    return lines


def _latencies(traffic: Traffic) -> list[str]:
    name = "raft_request_seconds"
    lines = _header_lines(name, "histogram", "Time from a client's request to its answer.")
    bounds = [f"{bound:g}" for bound in LATENCY_BOUNDS_S]
    for bound, count in zip([*bounds, "+Inf"], itertools.accumulate(traffic.latencies), strict=True):
        lines.append(f'{name}_bucket{{le="{bound}"}} {count}')
    return [*lines, f"{name}_sum {traffic.sum_s:.6f}", f"{name}_count {sum(traffic.latencies)}"]


def _escape_label(text: str) -> str:
    """Escape a label's value."""
    return text.replace("\\", "\\\\").replace('"', '\\"')


def _header_lines(name: str, kind: str, text: str) -> list[str]:
    return [f"# HELP {name} {text}", f"# TYPE {name} {kind}"]


def _metric(name: str, kind: str, text: str, value: float) -> list[str]:
    return [*_header_lines(name, kind, text), f"{name} {value}"]
