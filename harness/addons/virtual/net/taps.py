"""Finds the requests on a TCP connection between two nodes, and breaks single ones (`nemesis.requests`).

A *tap* acts as a proxy or a firewall on the way could. It acknowledges what it gets, and never changes, repeats or
reorders the bytes of a connection. Here the caller has a timeout of 15 s:

    effect          0 s                           15 s                  17 s
    reset-before    both ends are reset
    reset-after     the reply resets the caller
    hold-request    the request is held           the caller closes     the request and the close arrive
    hold-reply      the reply is held             the caller closes     the reply arrives

Further data from the caller ends a hold in the same way. It also shows that the connection has several calls at once.
Without a hold, data that follows an unanswered request after a while is a new request, as in a one-way stream.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from splitbrain.harness.definition.config.credentials.masking import mask_bytes
from splitbrain.harness.sim.kernel.loop import US_PER_S, SimLoop
from splitbrain.nemesis.requests import CALLEE_RESET_MS, LINGER_MS, Hit, RequestListener, SeenRequest, kind_of

SHORT_BYTES_MAX = 16  # such a request has no room for an argument
REQUEST_US_MAX = US_PER_S // 4  # data that follows the start of a request within this time is a part of it
#: The first segment of HTTP/2 has its preface, or a TLS greeting that offers it.
_HTTP2_PREFACE, _TLS_GREETING, _HTTP2_OFFER = b"PRI * HTTP/2", b"\x16\x03", b"\x02h2"


class Direction(Protocol):
    """The segments from one end of a connection to the other."""

    host: str

    def hand_over(self, sent_us: int, segment: bytes | None) -> None:
        """Let a segment arrive."""

    def lose(self, sent_us: int, segment: bytes | None) -> None:
        """Record that a segment never arrives."""

    def reset_receiver(self) -> None:
        """Reset the end at which segments arrive."""


@dataclass(slots=True)
class Taps:
    """What the taps of a cluster share. `on_activity` learns whether any hit is active, at each change."""

    loop: SimLoop
    listener: RequestListener
    on_activity: Callable[[bool], None]
    has_secrets: bool = True
    _active: int = 0

    def count(self, change: int) -> None:
        self._active += change
        self.on_activity(self._active > 0)


class Tap:
    """The tap of one connection."""

    def __init__(self, taps: Taps, requests: Direction, replies: Direction) -> None:
        self._taps, self._loop, self._requests, self._replies = taps, taps.loop, requests, replies
        self._is_new = True
        self._latest_kind, self._latest_us = "", 0
        self._is_multiplexed = self._is_cut = False
        self._asked_us: int | None = None  # when the request began that has no reply yet
        self._hit: Hit | None = None
        self._held_direction: Direction | None = None
        self._held: list[tuple[int, bytes | None]] = []
        self._held_bytes = 0

    def held_bytes(self, direction: Direction) -> int:
        """Return how much of the receiver's window is taken up."""
        return self._held_bytes if direction is self._held_direction else 0

    def on_segment(self, direction: Direction, sent_us: int, segment: bytes | None) -> None:
        """Pass on, hold or lose a segment: its data, or None for a FIN."""
        if not self._is_cut and direction is self._requests:
            self._on_caller_sent(segment)
        elif not self._is_cut:
            self._on_callee_sent(segment)

        if self._is_cut:
            direction.lose(sent_us, segment)
        elif direction is self._held_direction:
            self._held.append((sent_us, segment))
            self._held_bytes += len(segment or b"")
        else:
            direction.hand_over(sent_us, segment)

    def on_closed(self, outgoing: Direction) -> None:
        """Handle the end of the side that sends in this direction."""
        if self._hit is not None and outgoing is not self._held_direction:
            self._hit.outlasted_caller |= outgoing is self._requests
            self._end(self._hit)

    def _on_caller_sent(self, segment: bytes | None) -> None:
        if segment is not None and self._asked_us is not None:
            if self._loop.now_us <= self._asked_us + REQUEST_US_MAX:
                return  # it belongs to the latest request
            self._is_multiplexed = True

        hit = self._hit
        if hit is not None and self._held_direction is not None:
            if not hit.outlasted_caller:
                hit.outlasted_caller = True
                linger_ms = hit.linger_ms if segment is None else min(hit.linger_ms, LINGER_MS)
                self._loop.post(round(1000 * linger_ms), self._end, hit)
            self._is_multiplexed |= segment is not None
        elif segment is not None:
            if hit is not None:  # it waits for a reply, which a one-way stream never has
                self._end(hit)
            self._on_request(segment)

    def _on_request(self, segment: bytes) -> None:
        if self._is_new:
            offers_http2 = segment.startswith(_TLS_GREETING) and _HTTP2_OFFER in segment
            self._is_multiplexed = offers_http2 or segment.startswith(_HTTP2_PREFACE)
        self._taps.has_secrets |= mask_bytes(segment) != segment  # one that the test was not given
        now_us = self._loop.now_us
        needs_context = len(segment) <= SHORT_BYTES_MAX and now_us <= self._latest_us + REQUEST_US_MAX
        request = SeenRequest(
            self._requests.host,
            self._replies.host,
            kind_of(segment),
            is_secret=self._taps.has_secrets,
            is_multiplexed=self._is_multiplexed,
            previous_kind=self._latest_kind if needs_context else "",
        )
        self._is_new, self._asked_us = False, now_us
        self._latest_kind, self._latest_us = request.kind, now_us
        hit = self._hit = self._taps.listener(request)
        if hit is None:
            return
        hit.ended.add_done_callback(lambda _: self._end(hit))
        if hit.effect == "reset-before":
            self._cut(hit, callee_after_us=0)
        elif hit.effect == "hold-request":
            self._hold(hit, self._requests)

    def _on_callee_sent(self, segment: bytes | None) -> None:
        hit = self._hit
        if self._held_direction is not self._requests:
            self._asked_us = None
        if hit is None or hit.begun.done():
            return
        if segment is None:
            self._end(hit)
        elif hit.effect == "reset-after":
            self._cut(hit, callee_after_us=1000 * CALLEE_RESET_MS)
        else:
            self._hold(hit, self._replies)

    def _hold(self, hit: Hit, direction: Direction) -> None:
        self._held_direction = direction
        self._begin(hit)

    def _cut(self, hit: Hit, callee_after_us: int) -> None:
        self._is_cut = True
        self._begin(hit)
        self._end(hit)
        self._loop.post(0, self._replies.reset_receiver)
        self._loop.post(callee_after_us, self._requests.reset_receiver)

    def _begin(self, hit: Hit) -> None:
        hit.begun.set_result(True)
        self._taps.count(+1)

    def _end(self, hit: Hit) -> None:
        """End a hit, unless it has ended, and let what it holds arrive."""
        if hit is not self._hit:
            return
        direction, held = self._held_direction, self._held
        self._hit, self._held_direction, self._held, self._held_bytes = None, None, [], 0
        if hit.has_begun:
            self._taps.count(-1)
        if not hit.begun.done():
            hit.begun.set_result(False)
        if not hit.ended.done():
            hit.ended.set_result(None)
        if direction is not None:
            for sent_us, segment in held:
                direction.hand_over(sent_us, segment)
