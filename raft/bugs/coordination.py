"""Seeded bugs in leases, sessions and watches. Their descriptions are in `raft.bugs.catalogue`.

Each class overrides a step that the correct store does as follows. Only the leader runs the expiry timer
(`_drives_expiry`). When a lease or session is due, the leader proposes a log entry that carries the cluster's time
(`_expire_due`), and every node expires the lease or session when it applies that entry. A keep-alive goes through the
log like any write (`_propose`).
"""

from __future__ import annotations

from splitbrain.raft.api import Done, KeepAlive, Reply, Request
from splitbrain.raft.core import Leader
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node


class LeaseExpiredLocally(Node):
    """Each node ends leases by its own timer, without an entry in the log."""

    def _drives_expiry(self) -> bool:
        return True

    def _expire_due(self, clock_us: int) -> None:
        self.machine.advance(clock_us)
        self._on_state_changed()


class SessionExpiryNotReplicated(Node):
    """Each node forgets sessions by its own timer, without an entry in the log."""

    def _drives_expiry(self) -> bool:
        return True

    def _expire_due(self, clock_us: int) -> None:
        self.machine.sessions.expire(clock_us)
        # Leases still expire correctly, through the log. `next_end_us` is None if nothing is left to expire.
        if isinstance(self.core.role, Leader) and self.machine.next_end_us is not None:
            super()._expire_due(clock_us)


class KeepAliveNotReplicated(Node):
    """The leader renews a lease only in its own memory, so the next leader sees no renewal."""

    def _propose(self, request: Request, reply: Reply) -> None:
        lease = request.command.lease if isinstance(request.command, KeepAlive) else ""
        if lease not in self.machine.leases.leases:  # anything but the renewal of an existing lease
            super()._propose(request, reply)
            return
        ttl_us = self.machine.leases.keep_alive(lease, self._cluster_us())
        reply(Done({"lease": lease, "ttl_ms": ttl_us // 1000}))


class WatchGap(KeyValue):
    """A restore discards the events before the snapshot, without reporting them to watchers as compacted."""

    __slots__ = ()

    def restore(self, loaded: KeyValue) -> None:
        super().restore(loaded)
        self.keys.forget_events()
