"""One direction of a simulated TCP connection, called a pipe.

Each write is one segment. A segment arrives after the link's delay, and never before its predecessor. A lost segment is
retransmitted. While the link is blocked by a partition, the oldest segment is retransmitted with backoff until it
passes or the sender times out. So bytes arrive whole and in order, or the connection is reset.
"""

from __future__ import annotations

import errno
import itertools
from collections import deque
from typing import Protocol

import msgspec

from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import SimLoop, SimTimer
from splitbrain.harness.sim.kernel.network import RETRANSMIT_US, Ports, SimNetwork

RETRY_US_MIN, RETRY_US_MAX = 200_000, 3_000_000  # the backoff on a blocked link
RETRANSMIT_US_MAX = 120_000_000  # Linux's longest retransmission timeout
CHUNK_BYTES = 256 * 1024  # the most that asyncio reads at once
LOCAL_US = 20  # the delay within one host
IMMEDIATE_MAX = 100  # how many segments a socket pair delivers before virtual time must pass
SPREAD_SEGMENTS_MAX = 5  # with more, a connection might never catch up with frequent heartbeats
SHOWN_BYTES = 60  # how much of a stalled segment the timeline shows

# A segment carries bytes or one of these two markers: the end of the stream (FIN), or a reset (RST).
EOF = None
_RESET = b""


class Links(Protocol):
    """The part of a simulation that a pipe uses: its event loop, its network and its timeline (a log for users)."""

    @property
    def loop(self) -> SimLoop:
        """The event loop."""

    @property
    def network(self) -> SimNetwork:
        """The links between hosts."""

    def emit(self, source: str, text: str, /) -> None:
        """Report an event for the timeline."""


class PipeEnd(Protocol):
    """The sender or the receiver of a pipe; `host` is the name of its host."""

    host: str

    @property
    def timeout_us(self) -> int:
        """The time that this end, as a sender, waits for an acknowledgement."""

    @property
    def readable(self) -> bool:
        """Whether this end accepts data now. If not, it calls `Pipe.resume` when it does again."""

    def receive(self, item: bytes | None) -> None:
        """Handle bytes, or the end of the stream."""

    def delivered(self, count: int) -> None:
        """Tell the sender that its oldest segment, of `count` bytes, has arrived."""

    def reset(self, error: OSError) -> None:
        """Break the connection at this end."""


class _Segment(msgspec.Struct, gc=False):
    """A segment in flight.

    Attributes:
        at_us: when it is due at the receiver.
        item: its bytes, `EOF` or `_RESET`.
        sent_us: when it was first sent.
        retry_us: the next retransmission timeout if the segment was lost, and otherwise 0.
    """

    at_us: int
    item: bytes | None
    sent_us: int
    retry_us: int = 0


class Pipe:
    """One direction of a connection.

    `dst` is the name of the destination host. It defaults to the receiver's host; pass it if the receiver is only a
    stand-in for an end on another host.
    """

    def __init__(
        self,
        world: Links,
        sender: PipeEnd,
        receiver: PipeEnd,
        *,
        dst: str = "",
        retry_us_max: int = RETRY_US_MAX,
        ports: Ports = (),
    ) -> None:
        self._world = world
        self._sender = sender
        self._receiver = receiver
        self._src, self.dst = sender.host, dst or receiver.host
        self._retry_us_max = retry_us_max
        self._ports = ports
        self._queue: deque[_Segment] = deque()
        self._stalled_since_us: int | None = None  # when delivery first failed because the link is blocked
        self._retry_us = RETRY_US_MIN  # the current backoff on a blocked link
        self._timer: SimTimer | None = None
        self.is_immediate = False  # whether data arrives without a delay, as on a socket pair
        # The virtual time of the latest immediate segment, and the number of segments sent at that time.
        self._instant_us, self._sent_in_instant = 0, 0

    def push(self, item: bytes | None) -> None:
        """Send bytes, or the end of the stream."""
        size_bytes = len(item) if item is not None else 0
        loop, network = self._world.loop, self._world.network
        flight_us, retry_us = LOCAL_US, 0
        if self._src != self.dst:
            if network.may_reset and network.resets(self._src, self.dst):
                item = _RESET  # the data is lost, and only the receiver sees the reset
            flight_us, is_lost = network.launch(self._src, self.dst, size_bytes, self._ports)
            if is_lost:
                flight_us += RETRANSMIT_US
                retry_us = 2 * RETRANSMIT_US
        elif self._takes_no_time():
            flight_us = 0
        self._queue.append(_Segment(loop.now_us + flight_us, item, loop.now_us, retry_us))
        if self._timer is None:
            self._timer = timer = SimTimer(self._deliver_due, ())
            if self.is_immediate and not flight_us:
                loop.post_ready(timer.fire)
            else:
                loop.post(flight_us, timer.fire)

    def _takes_no_time(self) -> bool:
        """Count a segment, and return whether it arrives without a delay.

        At most `IMMEDIATE_MAX` do at one virtual time, so that an endless exchange cannot stop the clock.
        """
        if not self.is_immediate:
            return False
        now_us = self._world.loop.now_us
        self._sent_in_instant = self._sent_in_instant + 1 if now_us == self._instant_us else 1
        self._instant_us = now_us
        return self._sent_in_instant <= IMMEDIATE_MAX

    def flight_left_us(self) -> int:
        """Return the time until all data in flight is due."""
        now_us = self._world.loop.now_us
        return max((segment.at_us - now_us for segment in self._queue), default=0)

    def cut(self, size_bytes: int) -> None:
        """Keep only the first `size_bytes` of the data in flight."""
        kept: deque[_Segment] = deque()
        for segment in self._queue:
            size_bytes -= len(segment.item or b"")
            if size_bytes < 0:
                break
            kept.append(segment)
        self._queue = kept

    def pull(self) -> None:
        """Deliver all data at once if both ends are on one host."""
        while self._src == self.dst and self._queue:
            item = self._queue.popleft().item
            self._sender.delivered(len(item or b""))
            self._receiver.receive(item)

    def drop(self) -> None:
        """Discard the data in flight."""
        self._queue.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def resume(self) -> None:
        """Resume delivery, because the receiver reads again."""
        if self._queue and self._timer is None:
            if self._takes_no_time():
                self._timer = SimTimer(self._deliver_due, ())
                self._world.loop.post_ready(self._timer.fire)
            else:
                self._wait_until(self._world.loop.now_us)

    def _wait_until(self, at_us: int) -> None:
        loop = self._world.loop
        self._timer = loop.schedule(at_us - loop.now_us, self._deliver_due)

    def _deliver_due(self) -> None:
        """Deliver the segments that are due, and set the timer for the next."""
        self._timer = None
        control = self._world.network.control
        # If the test is holding back this link's traffic, `resume` is called when it releases the link.
        if control.held and control.defer_if_held(self._src, self.dst, self.resume):
            return
        now_us = self._world.loop.now_us
        delivered_bytes = 0
        while self._queue and self._queue[0].at_us <= now_us:
            if not self._first_segment_passes(now_us):
                break
            if not self._receiver.readable:
                return  # the receiver calls `resume` when it reads again
            item = self._queue.popleft().item
            if item is _RESET:
                self.drop()
                self._receiver.reset(os_error(errno.ECONNRESET))
                return
            size_bytes = len(item) if item is not None else 0
            self._sender.delivered(size_bytes)
            self._receiver.receive(item)
            delivered_bytes += size_bytes
            if delivered_bytes >= CHUNK_BYTES:  # the receiver may want to pause
                break
        if self._queue and self._timer is None:
            self._wait_until(self._queue[0].at_us)

    def _first_segment_passes(self, now_us: int) -> bool:
        """Whether the first segment gets through now; if not, schedule a retransmission or the timeout."""
        segment = self._queue[0]
        is_retransmission = self._stalled_since_us is not None
        if (drops if is_retransmission else blocked)(self._world, self._src, self.dst, self._ports):
            self._stall(now_us)
            return False
        self._stalled_since_us, self._retry_us = None, RETRY_US_MIN
        if is_retransmission and self._resumes_later(now_us):
            return False
        # If the segment was lost, draw whether its retransmission is lost too.
        if segment.retry_us and self._world.network.loses(self._src, self.dst, self._ports):
            at_us, deadline_us = segment.at_us + segment.retry_us, segment.sent_us + self._sender.timeout_us
            if at_us >= deadline_us:
                self._give_up_at(max(now_us, deadline_us))
            segment.at_us, segment.retry_us = at_us, min(2 * segment.retry_us, RETRANSMIT_US_MAX)
            return False
        segment.retry_us = 0  # it has arrived, even if the program has not read it yet
        return True

    def _resumes_later(self, now_us: int) -> bool:
        """Postpone the first segments after a partition, if a fault says so; return whether the very first is."""
        is_closed = self._queue[-1].item is EOF
        late_us, gap_us = self._world.network.resumption(self._src, self.dst, is_closed=is_closed)
        if late_us or gap_us:
            for number, segment in enumerate(itertools.islice(self._queue, SPREAD_SEGMENTS_MAX)):
                segment.at_us = max(segment.at_us, now_us + late_us + number * gap_us)
        return late_us > 0

    def _stall(self, now_us: int) -> None:
        """Handle a blocked link: retry with exponential backoff until the sender's timeout."""
        if self._stalled_since_us is None:
            self._stalled_since_us = now_us
            item = self._queue[0].item
            shown = "the end of a connection" if item is EOF else repr(bytes(item[:SHOWN_BYTES]))
            self._world.emit("network", f"holds up {self._src} -> {self.dst}: {shown}")
        deadline_us = self._stalled_since_us + self._sender.timeout_us
        retry_us = self._world.network.prompt_retry_us or self._retry_us
        if now_us + retry_us >= deadline_us:
            self._give_up_at(max(now_us, deadline_us))
            return
        self._wait_until(now_us + retry_us)
        self._retry_us = min(self._retry_us * 2, self._retry_us_max)

    def _give_up_at(self, at_us: int) -> None:
        loop = self._world.loop
        self._timer = loop.schedule(at_us - loop.now_us, self._give_up)

    def _give_up(self) -> None:
        self.drop()
        self._sender.reset(TimeoutError(errno.ETIMEDOUT, "Connection timed out"))


def blocked(world: Links, src: str, dst: str, ports: Ports = ()) -> bool:
    """Whether the link is blocked; a host always reaches itself."""
    return src != dst and world.network.blocked(src, dst, ports)


def drops(world: Links, src: str, dst: str, ports: Ports = ()) -> bool:
    """Like `blocked`, for a packet that has not been counted yet: a dropped one is evidence of the fault's effect."""
    return src != dst and world.network.drops(src, dst, ports)


def transit_us(world: Links, src: str, dst: str, size_bytes: int = 0, ports: Ports = ()) -> int:
    """Draw the delay of a segment, retransmissions included."""
    return LOCAL_US if src == dst else world.network.transit_us(src, dst, size_bytes, ports)
