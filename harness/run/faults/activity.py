"""Tracks the latest activity of the nodes, as far as it shows without knowing the system.

A node that has just logged a line or been elected has probably changed its state. So the load (`following_load`)
prefers to ask that node, and faults that wait for an event (`nemesis.plan.moving_cuts`) can aim at it.

    what a node does                                  counts as a change    events for the listeners
    starts, is elected, or installs a snapshot        yes
    logs a line                                       yes                   activity
    acknowledges an update                            no                    acknowledged, activity
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from splitbrain.nemesis.target import ClusterEvent, Listener

#: After these events, a node may answer differently.
CHANGES = ("started", "leader", "snapshot-installed")


class Activity:
    """The latest changes of the nodes.

    Attributes:
        changed_ns: when each node last logged a line, had one of the `CHANGES`, or was passed to `note_change`, as it
            is when it returns from a fault.
        listeners: get the events `acknowledged` and `activity`, each with its node and its time in milliseconds.
    """

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.changed_ns: dict[str, int] = {}
        self.listeners: list[Listener] = []
        self._now_ns = now_ns

    def on_event(self, event: ClusterEvent) -> None:
        if event.kind in CHANGES:
            self.note_change([event.node])

    def note_change(self, nodes: Iterable[str]) -> None:
        self.changed_ns |= dict.fromkeys(nodes, self._now_ns())

    def on_output(self, node: str) -> None:
        self.note_change([node])
        for listener in self.listeners:
            listener(ClusterEvent("activity", node, self._now_ns() / 1e6))

    def on_acknowledgement(self, node: str) -> None:
        for listener in self.listeners:
            listener(ClusterEvent("acknowledged", node, self._now_ns() / 1e6))
            listener(ClusterEvent("activity", node, self._now_ns() / 1e6))
