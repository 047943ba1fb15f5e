"""`Facts`: the typed view of what a cluster reports about itself, which is `facts` in `results.json`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from splitbrain.harness.store.quorums import Quorums


class VersionChange(msgspec.Struct, frozen=True):
    """The version that a node has had since a time of the run."""

    at_s: float
    node: str
    version: str


class Cut(msgspec.Struct, frozen=True):
    """A shorter plan that has shown all failures of a run again; see `harness.search.shrink.cut`.

    Attributes:
        end_ms: when its load ends.
        same_until_s: both runs had the same history before this time, by which the failures had happened.
        events_sha256: the digest of its run's events.
    """

    end_ms: int
    same_until_s: float
    events_sha256: str


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that the harness reads. A cluster may store further counts, and omits those that do not apply.

    Attributes:
        first_leaders: the nodes that led before any load, each with its term.
        packets_dropped_by_accident: those that the queues of network faults had no room for.
        restarts_by_node: how often each real node was started again, up to the last time that it was ready.
        services: the service of each node of a deployment.
        left_behind, removal: see `harness.store.left_behind`.
        secrets: where the secrets come from for which evidence is withheld, such as "the variable DB_PASSWORD".
        discarded_file: one of the user's files that a node has written only in its own temporary folders.
        programs, environment: digests or versions of all that a virtual run depends on, by name.
        refused_calls: see `harness.store.refused_calls`.
        is_exact: whether a second run had the same events; None if there was none. If not, `divergence` says where.
        cut: if that second run ended soon after the failures, where.
        fails_on_ext4: whether a rerun with that crash model had the same failure, or else passed; None if neither.
        clock: "real" or "virtual" for Maelstrom nodes, to which the following fields belong.
    """

    server_version: str | None = None
    node_versions: tuple[VersionChange, ...] = ()
    failed_assertions: dict[str, str] = {}
    sometimes: dict[str, bool] = {}
    roles: dict[str, str] = {}
    is_leaderless: bool = False
    first_leaders: dict[str, Any] = {}
    has_several_terms: bool = False
    network_backend: dict[str, Any] | None = None
    packets_dropped_by_accident: int = 0
    disk_backend: str | None = None
    messages_sent: int = 0
    restarts_by_node: dict[str, int] = {}

    left_behind: str = ""
    removal: str = ""
    secrets: tuple[str, ...] = ()

    client_nodes: tuple[str, ...] | None = None
    services: dict[str, str] = {}
    finished_jobs: tuple[str, ...] = ()
    restarts_by_policy: dict[str, int] = {}

    discarded_file: str = ""
    programs: dict[str, str] = {}
    environment: dict[str, str] = {}
    preempted_hosts: tuple[str, ...] = ()
    refused_calls: tuple[str, ...] = ()
    date_advice: str = ""
    debugger: tuple[str, ...] = ()
    is_exact: bool | None = None
    divergence: tuple[str, ...] = ()
    cut: Cut | None = None
    fails_on_ext4: bool | None = None
    quorums: Quorums = Quorums()

    clock: str = ""
    clock_reason: str = ""
    timers_lost_s: float = 0.0
    messages_per_op: float | None = None
    connected_nodes: tuple[str, ...] = ()
    preemptions: int = 0

    @classmethod
    def of(cls, stored: Mapping[str, Any]) -> Facts:
        """Read the stored form; raise `ValueError` if a value has the wrong type."""
        return msgspec.convert(stored, cls)
