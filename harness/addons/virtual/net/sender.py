"""The output of one end of a simulated TCP connection: its send buffer, its segments, and their acknowledgements.

Between hosts (simulated machines), segments travel through the simulator's `Pipe`, which delays them, keeps their order
and retransmits them. An acknowledgement or a window update takes no time, unless a partition blocks it. Within a host,
data arrives before the call returns, as on Linux's loopback interface. A segment is `bytes`, or None for a FIN.

The sender is *stalled* while the peer's window is closed or acknowledgements are blocked. It then probes the peer with
exponential backoff, until it can continue or times out.
"""

from __future__ import annotations

import errno
from collections import deque
from typing import Protocol

from splitbrain.harness.addons.virtual.net.abi import WRITABLE
from splitbrain.harness.addons.virtual.net.internet import Internet
from splitbrain.harness.addons.virtual.net.options import Options
from splitbrain.harness.addons.virtual.net.taps import Tap
from splitbrain.harness.sim.kernel.loop import US_PER_S, SimTimer
from splitbrain.harness.sim.pipe import RETRANSMIT_US_MAX, RETRY_US_MIN, Pipe, drops

# The defaults of Linux.
SEGMENT_BYTES, LOOPBACK_SEGMENT_BYTES = 1448, 65483
BUFFER_BYTES, LOOPBACK_BUFFER_BYTES, BUFFER_BYTES_MAX = 87_040, 2_626_560, 4 << 20
DATA_TIMEOUT_US = 924 * US_PER_S
CORK_US = 200_000  # the longest that TCP_CORK or MSG_MORE holds back a partial segment
#: Once `SINGLE_SEGMENTS` are in flight, up to `BATCH_SEGMENTS` travel as one, as a network card would merge them.
SINGLE_SEGMENTS, BATCH_SEGMENTS = 10, 16
BUFFER_GROWTH = 4  # the bytes by which a full send buffer grows for each acknowledged byte


class End(Protocol):
    """One end of a connection, as its senders see it."""

    host: str
    is_remote: bool
    options: Options
    ports: tuple[int, int]

    def window(self) -> int:
        """Return how many more bytes it can receive."""

    def receive(self, segment: bytes | None) -> None:
        """Handle a segment: its data, or None for a FIN."""

    def on_acknowledged(self, events: int, *, is_fin: bool) -> None:
        """Handle an acknowledgement, which may cause poll events."""

    def on_reset(self) -> None:
        """Handle a reset."""

    def fail(self, error: int) -> None:
        """Close the connection with an error."""


class Sender:
    """The output of the connection end `owner` to the end `peer`.

    Its `Pipe` calls it back in both roles: as the sending end (`delivered`, `reset`) and the receiving end (`receive`).

    Attributes:
        unacknowledged: the number of bytes that have been sent and not acknowledged.
        is_full: the program waits for room, and gets a poll event when there is enough.
        tap: what stands between the two ends, if single requests may be broken.
    """

    # Tells the pipe that it may always deliver, because `transmit` respects the peer's window.
    readable = True

    def __init__(self, internet: Internet, owner: End, peer: End, server_port: int) -> None:
        self.host = owner.host
        self.unsent = bytearray()
        self.unacknowledged = 0
        self.is_full = False
        self.tap: Tap | None = None
        # The smallest of the link's limit and both ends' TCP_MAXSEG options, where 0 means that one is not set.
        largest = SEGMENT_BYTES if owner.is_remote else LOOPBACK_SEGMENT_BYTES
        self.segment_bytes = min(
            filter(None, (largest, owner.options.segment_bytes, peer.options.segment_bytes))
        )
        self._internet, self._loop, self._owner, self._peer = internet, internet.loop, owner, peer
        self._label = f"tcp {server_port}"
        self._pipe = Pipe(
            internet, self, self, dst=peer.host, retry_us_max=RETRANSMIT_US_MAX, ports=owner.ports
        )
        self._capacity = BUFFER_BYTES if owner.is_remote else LOOPBACK_BUFFER_BYTES
        self._in_flight: deque[tuple[int, bytes]] = deque()  # the time of sending, and the data
        # The sizes of the segments that have arrived, but whose acknowledgements have not come back yet.
        self._pending_acks: list[int] = []
        self._has_unsent_fin = self._is_corked = False
        self._small_segments = 0  # the unacknowledged partial segments, for Nagle's algorithm
        self._stall_timer: SimTimer | None = None

    # -- the buffer

    def capacity(self) -> int:
        """Return the size of the send buffer."""
        return self._owner.options.send_buffer or self._capacity

    def queued(self) -> int:
        """Return the number of bytes in the send buffer."""
        return len(self.unsent) + self.unacknowledged

    def is_writable(self) -> bool:
        """Return whether poll reports the socket as writable. If not, arrange for a poll event when it becomes so."""
        low_water = self._owner.options.unsent_low_water
        # As on Linux, a third of the buffer must be free, and less than half of TCP_NOTSENT_LOWAT may be unsent.
        if 3 * self.queued() > 2 * self.capacity() or 0 < low_water <= 2 * len(self.unsent):
            self.is_full = True
            return False
        return True

    def write(self, data: bytes, *, has_more: bool = False) -> int:
        """Take as much data as there is room for, and return its size. With `has_more`, a partial segment waits."""
        room = self.capacity() - self.queued()
        if room <= 0 or 0 < self._owner.options.unsent_low_water <= len(self.unsent):
            self.is_full = True
            return 0
        data = data[: max(room, self.segment_bytes)]  # if there is any room, a whole segment fits
        self.unsent += data
        was_corked, self._is_corked = self._is_corked, has_more or bool(self._owner.options.cork)
        if self._is_corked and not was_corked:
            self._loop.post(CORK_US, self.flush)
        self.transmit()
        return len(data)

    def finish(self) -> None:
        """Send a FIN after the data."""
        self._has_unsent_fin = True
        self.flush()

    def flush(self) -> None:
        """Stop holding a partial segment back."""
        self._is_corked = False
        self.transmit()

    def discard(self) -> None:
        """Drop what has not been sent, and ignore further acknowledgements."""
        self.unsent.clear()
        self._has_unsent_fin = False
        self._pending_acks.clear()
        self._end_stall()

    def drop_in_flight(self) -> None:
        """Lose the segments that have not arrived."""
        self._pipe.drop()
        while self._in_flight:
            self.lose(*self._in_flight.popleft())

    def flight_left_us(self) -> int:
        """Return the time until all segments in flight are due."""
        return self._pipe.flight_left_us()

    # -- segments

    def transmit(self) -> None:
        """Send what the windows and Nagle's algorithm allow."""
        while self.unsent and (size := self._next_size()) > 0:
            data = bytes(self.unsent[:size])
            del self.unsent[:size]
            self._send(data)
        if self.unsent and not self.unacknowledged and self._window() <= 0:
            self._begin_stall()
        if self._has_unsent_fin and not self.unsent:
            self._has_unsent_fin = False
            self._send(None)

    def _next_size(self) -> int:
        """Return the size of the next segment; at most 0 if nothing may be sent now."""
        size, segment = len(self.unsent), self.segment_bytes
        if len(self._pending_acks) >= SINGLE_SEGMENTS:  # the initial congestion window is used up
            return 0
        # Send whole segments if there are any. A partial one waits while the socket is corked, or, by Nagle's
        # algorithm, while an earlier partial one is unacknowledged.
        if size >= segment:
            is_batch = len(self._in_flight) >= SINGLE_SEGMENTS
            size = segment * min(size // segment, BATCH_SEGMENTS if is_batch else 1)
        elif self._is_corked or (
            self._small_segments and not self._owner.options.no_delay and not self._has_unsent_fin
        ):
            return 0
        return min(size, self._window() - self.unacknowledged)

    def _window(self) -> int:
        return self._peer.window() - (self.tap.held_bytes(self) if self.tap else 0)

    def _send(self, segment: bytes | None) -> None:
        size = len(segment or b"")
        self.unacknowledged += size
        self._small_segments += size < self.segment_bytes  # 1 for a partial segment, else 0
        if self._owner.is_remote:
            self._in_flight.append((self._loop.now_us, segment or b""))
            self._pipe.push(segment)
        else:
            self._acknowledge(size)
            self._peer.receive(segment)

    def _acknowledge(self, size: int) -> None:
        """Apply the acknowledgement of one segment; a size of 0 stands for the FIN."""
        self.unacknowledged -= size
        self._small_segments -= size < self.segment_bytes
        self._end_stall()
        events = 0
        if self.is_full:
            self._capacity = min(self._capacity + BUFFER_GROWTH * size, BUFFER_BYTES_MAX)
            if self.is_writable():
                self.is_full, events = False, WRITABLE
        self._owner.on_acknowledged(events, is_fin=not size)

    def _record(self, sent_us: int, data: bytes, *, is_lost: bool) -> None:
        """Add a segment to the record of the cluster's traffic."""
        label = self._label if data else f"{self._label} close"
        self._internet.traffic.add(
            sent_us, self.host, self._peer.host, label, data, ports=self._owner.ports, is_lost=is_lost
        )

    # -- `taps.Direction`

    def hand_over(self, sent_us: int, segment: bytes | None) -> None:
        self._record(sent_us, segment or b"", is_lost=False)
        self._peer.receive(segment)

    def lose(self, sent_us: int, segment: bytes | None) -> None:
        self._record(sent_us, segment or b"", is_lost=True)

    def reset_receiver(self) -> None:
        self._peer.on_reset()

    # -- `harness.sim.pipe.PipeEnd`

    @property
    def timeout_us(self) -> int:
        """How long the sender waits for an acknowledgement before the connection fails."""
        return (1000 * self._owner.options.user_timeout_ms) or DATA_TIMEOUT_US

    def delivered(self, count: int) -> None:
        """Acknowledge a segment of `count` bytes that has arrived, unless a partition blocks the way back."""
        self._pending_acks.append(count)
        if drops(self._internet, self._peer.host, self.host, self._owner.ports):
            self._begin_stall()
        else:
            self.catch_up()

    def receive(self, item: bytes | None) -> None:
        """Pass on the segment that has arrived."""
        sent_us, _ = self._in_flight.popleft()
        if self.tap is None:
            self.hand_over(sent_us, item)
        else:
            self.tap.on_segment(self, sent_us, item)

    def reset(self, error: OSError) -> None:
        """Handle a timeout, or a fault that resets the connection."""
        self._owner.fail(error.errno or errno.ECONNRESET)
        if error.errno == errno.ECONNRESET:
            self._peer.fail(errno.ECONNRESET)

    # -- a closed window, or acknowledgements that a partition blocks

    def catch_up(self) -> None:
        """Apply all outstanding acknowledgements. They are cumulative, so any segment from the peer carries them."""
        while self._pending_acks:
            self._acknowledge(self._pending_acks.pop(0))
        if self.unsent:
            self._loop.post(0, self.transmit)

    def is_reachable(self) -> bool:
        """Send a probe, and return whether it gets a response."""
        here, there, ports = self.host, self._peer.host, self._owner.ports
        return not drops(self._internet, here, there, ports) and not drops(self._internet, there, here, ports)

    def _begin_stall(self) -> None:
        if self._stall_timer is None:
            self._stall_timer = self._loop.schedule(
                RETRY_US_MIN, self._probe, self._loop.now_us, RETRY_US_MIN
            )

    def _end_stall(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
            self._stall_timer = None

    def _probe(self, since_us: int, interval_us: int) -> None:
        """End the stall, time out, or probe again after twice `interval_us`. The timeout counts from `since_us`."""
        if self.is_reachable():
            if self._pending_acks or self._window() > 0:
                self._end_stall()
                self.catch_up()
                return
            if not self._owner.options.user_timeout_ms:  # a live peer may keep its window closed for ever
                since_us = self._loop.now_us
        left_us = since_us + self.timeout_us - self._loop.now_us
        if left_us <= 0:
            self._owner.fail(errno.ETIMEDOUT)
        else:
            interval_us = self._internet.network.prompt_retry_us or min(2 * interval_us, RETRANSMIT_US_MAX)
            self._stall_timer = self._loop.schedule(
                min(interval_us, left_us), self._probe, since_us, interval_us
            )
