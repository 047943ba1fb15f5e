"""What a leader knows of one follower (Figure 2: `nextIndex[]`, `matchIndex[]`), and how fast it may send.

Three ways of sending
    probe       The leader does not know where the logs agree. It sends one message and waits for the reply, or for the
                next heartbeat, which probes again.
    replicate   The logs agree up to `match_index`. The leader keeps sending without waiting (`next_index` runs ahead of
                `match_index`) until the *window*, the limit on unacknowledged messages and bytes, is full.
    snapshot    The follower needs entries that are compacted. It gets the snapshot, one chunk at a time, and then the
                leader probes again.

A rejection leads from replicate back to probe, a success from probe to replicate. A lost message needs no timer of its
own: the next heartbeat names the entry before `next_index`, which the follower lacks, so the follower rejects it.

A message that overtakes another is rejected too, with all that follow it, and everything is sent again. If that keeps
happening, a large window only wastes messages. So a rejection narrows the window to half of the messages in flight, and
each success widens it by one.
"""

from __future__ import annotations

from collections import deque

from splitbrain.raft.core.types import Index, Snapshot

WINDOW_MIN, WINDOW_MAX = 4, 1024


class Progress:
    """One follower as its leader sees it. `match_index` falls only when the follower rejects entries up to it."""

    __slots__ = (
        "_inflight",
        "_inflight_bytes",
        "_inflight_max",
        "doubted_index",
        "heard_us",
        "is_recovering",
        "match_index",
        "next_index",
        "probe_sent",
        "probing",
        "read_seq",
        "snapshot",
        "snapshot_heard",
        "snapshot_offset",
    )

    def __init__(self, next_index: Index, now_us: int = 0) -> None:
        self.match_index: Index = 0
        # What `match_index` was before it fell, until it is back there; else 0 (`raft.core.admission`).
        self.doubted_index: Index = 0
        self.next_index: Index = next_index
        self.probing = True
        self.probe_sent = False
        # The newest round of leadership confirmation that the follower has acknowledged (`raft.core.reads`).
        self.read_seq = 0
        self.heard_us = now_us  # the time of the follower's latest reply
        self.snapshot: Snapshot | None = None
        self.snapshot_offset = 0  # of the chunk in flight
        self.snapshot_heard = 0  # the bytes that the follower has received, according to its latest reply
        # From a snapshot transfer until the follower has caught up. The leader keeps the entries that it will need.
        self.is_recovering = False
        self._inflight: deque[tuple[Index, int]] = deque()  # last index and size of each message
        self._inflight_bytes = 0
        self._inflight_max = WINDOW_MAX

    @property
    def state(self) -> str:
        """Which of the three ways of sending is in use."""
        if self.snapshot is not None:
            return "snapshot"
        return "probe" if self.probing else "replicate"

    @property
    def inflight(self) -> int:
        """How many messages with entries are not answered yet."""
        return len(self._inflight)

    @property
    def inflight_bytes(self) -> int:
        """The size of the entries in the unanswered messages."""
        return self._inflight_bytes

    def may_send(self, appends_max: int, bytes_max: int) -> bool:
        """Whether entries may be sent now, without waiting for an answer."""
        if self.probing:
            return not self.probe_sent
        count = len(self._inflight)
        return count < appends_max and count < self._inflight_max and self._inflight_bytes < bytes_max

    def sent(self, last_index: Index, size: int) -> None:
        """Record that a message with entries up to `last_index`, of `size` bytes, was sent."""
        if self.probing:
            self.probe_sent = True
        elif last_index >= self.next_index:
            self.next_index = last_index + 1
            self._inflight.append((last_index, size))
            self._inflight_bytes += size

    def accepted(self, index: Index) -> bool:
        """Record that the follower has everything up to `index`; return whether `match_index` advanced.

        During a snapshot transfer, a reply that does not advance it is stale, and must not allow another send: each
        duplicate of such a reply would start its own stream of chunks.
        """
        inflight = self._inflight
        while inflight and inflight[0][0] <= index:
            self._inflight_bytes -= inflight.popleft()[1]
        if self.snapshot is not None and index >= self.snapshot.index:
            self.snapshot = None
        is_news = index > self.match_index
        if not is_news and self.snapshot is not None:
            return False
        self.probe_sent = False
        if self.next_index <= index:
            self.next_index = index + 1
        self.probing = False
        if not is_news:
            return False
        self.match_index = index
        if index >= self.doubted_index:
            self.doubted_index = 0
        # Widen the window by one message, up to `WINDOW_MAX`.
        self._inflight_max += self._inflight_max < WINDOW_MAX
        return True

    def rejected(self, prev_index: Index, try_index: Index) -> bool:
        """Record that the follower lacks `prev_index`, and probe again from `try_index`; return False if that is stale.

        The rejection of an earlier message than the latest is stale while probing, or if the follower has acknowledged
        `prev_index`. Any other is believed, even below `match_index`: a damaged disk loses acknowledged entries. If
        such a rejection was only late, the next acknowledgement restores `match_index`.
        """
        is_latest = prev_index == self.next_index - 1
        if not is_latest and (self.probing or prev_index <= self.match_index):
            return False
        if self._inflight:
            self._inflight_max = max(WINDOW_MIN, len(self._inflight) // 2)
        self.next_index = max(1, min(prev_index, try_index + 1))
        if self.next_index <= self.match_index:
            self.doubted_index = max(self.doubted_index, self.match_index)
            self.match_index = self.next_index - 1
        self.probe_again()
        return True

    def probe_again(self) -> None:
        """Forget the messages in flight and any snapshot transfer, and return to probing."""
        self.probing = True
        self.probe_sent = False
        self.snapshot = None
        self._inflight.clear()
        self._inflight_bytes = 0
