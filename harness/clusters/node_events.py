"""Translates the events that nodes log into the `ClusterEvent`s that trigger reactive faults."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.nemesis.target import ClusterEvent, EventKind

#: The kind of `ClusterEvent` for each event that a Raft node logs; `NodeEvents._kind` has the special cases.
KINDS: Mapping[str, EventKind] = {
    "candidate": "candidate",
    "leader": "leader",
    "truncated": "truncated",
    "snapshot": "snapshot-taken",
    "receiving": "snapshot-receiving",
    "restored": "snapshot-installed",
    "started": "started",
    "stopped": "stopped",
    "crashed": "crashed",
}
#: The events that show that a node no longer leads.
DEPOSING = ("follower", "pre-candidate", "candidate", "started", "killed", "crashed")


class NodeEvents:
    """Translates the events of one node, in their order.

    It tracks whether the node leads, to report when it is deposed. It also tracks whether the node has started: a
    snapshot that is restored before that is the node's own, not one from the leader.
    """

    def __init__(self, node: str, now_ns: Callable[[], int]) -> None:
        self._node = node
        self._now_ns = now_ns
        self._leads = False
        self._has_started = False

    def ended(self) -> None:
        """Note that the node's process has exited, even if it logged nothing about it."""
        self._has_started = False

    def translate(self, event: str, fields: Mapping[str, Any]) -> list[ClusterEvent]:
        """Return the translated event, if there is one, preceded by `deposed` if it ends the node's leadership."""
        if event == "committed":
            return []  # the most frequent event, and no trigger
        translated = []
        if event in ("killed", "crashed"):
            self.ended()
        if self._leads and event in DEPOSING:
            self._leads = False
            translated.append(self._event("deposed", {}))
        kind = self._kind(event, fields)
        if kind is not None:
            self._leads = self._leads or kind == "leader"
            self._has_started = self._has_started or kind == "started"
            translated.append(self._event(kind, fields))
        return translated

    def _kind(self, event: str, fields: Mapping[str, Any]) -> EventKind | None:
        if event == "configured":  # a membership change; it has `outgoing` voters during joint consensus
            return "joint" if fields.get("outgoing") else "configured"
        if event == "restored" and not self._has_started:
            return None
        return KINDS.get(event)

    def _event(self, kind: EventKind, fields: Mapping[str, Any]) -> ClusterEvent:
        return ClusterEvent(kind, self._node, self._now_ns() / 1_000_000, dict(fields))
