"""The handshake and the two ends of a TCP connection in a virtual cluster."""

from __future__ import annotations

import errno
from abc import ABC, abstractmethod
from collections import deque

from splitbrain.harness.clusters.virtual.internet import Address, Interface
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.kernel.loop import US_PER_S
from splitbrain.harness.sim.net.pipe import Pipe, blocked, transit_us

# The defaults of Linux.
SYN_RETRIES = 6
SYN_TIMEOUT_US = US_PER_S
DATA_TIMEOUT_US = 924 * US_PER_S


class End(ABC):
    """One end of a connection, and a `harness.sim.net.pipe.PipeEnd`.

    Attributes:
        is_open: it has been neither reset nor closed. Otherwise it answers data with a reset.
        unacknowledged: the number of its bytes that have not arrived.
    """

    readable = True
    peer: End
    out: Pipe

    def __init__(self, interface: Interface, local: Address, remote: Address) -> None:
        self.interface, self.host, self.local, self.remote = interface, interface.name, local, remote
        self.timeout_us = DATA_TIMEOUT_US
        self.is_established = False
        self.is_open = True
        self.unacknowledged = 0
        self._internet = interface.internet
        self._in_flight: deque[tuple[int, bytes]] = deque()
        self._label = ""

    @abstractmethod
    def on_established(self) -> None:
        """Handle the success of `connect`."""

    @abstractmethod
    def on_data(self, item: bytes | None) -> None:
        """Handle bytes, or the end of the stream."""

    @abstractmethod
    def on_error(self, error: OSError) -> None:
        """Handle the failure of the handshake or of the connection."""

    # -- the handshake

    def connect(self, target: Interface, attempt: int = 0) -> None:
        """Send a SYN, and repeat it with backoff until there is a response."""
        internet = self._internet
        if attempt > SYN_RETRIES:
            self.reset(os_error(errno.ETIMEDOUT))
        elif self.is_open:
            internet.loop.post(transit_us(internet, self.host, target.name), self._on_syn, target, attempt)

    def _on_syn(self, target: Interface, attempt: int) -> None:
        internet = self._internet
        if blocked(internet, self.host, target.name) or blocked(internet, target.name, self.host):
            internet.loop.post(SYN_TIMEOUT_US << attempt, self.connect, target, attempt + 1)
        else:
            internet.loop.post(
                transit_us(internet, target.name, self.host), self._on_response, target, attempt
            )

    def _on_response(self, target: Interface, attempt: int) -> None:
        if not self.is_open:
            return
        bound = target.tcp_ports.find(self.remote[1], self.remote[0], self.local)
        try:
            peer = bound and bound.owner.take(self.remote, self.local)
        except BlockingIOError:  # the backlog is full
            self._internet.loop.post(SYN_TIMEOUT_US << attempt, self.connect, target, attempt + 1)
            return
        if not peer:
            self.reset(os_error(errno.ECONNREFUSED))
            return
        self.join(peer, self.remote[1])
        peer.join(self, self.remote[1])
        self.on_established()

    def join(self, peer: End, server_port: int) -> None:
        """Create the pipe to the other end."""
        self.peer, self.out, self.is_established = peer, Pipe(self._internet, self, peer), True
        self._label = f"tcp {server_port}"

    # -- data

    def send(self, item: bytes | None) -> None:
        """Send bytes, or the end of the stream."""
        self.unacknowledged += len(item or b"")
        self._in_flight.append((self._internet.loop.now_us, item or b""))
        self.out.push(item)

    def delivered(self, count: int) -> None:
        """Note that the next segment has arrived."""
        self.unacknowledged -= count
        self._record(is_lost=False)

    def _record(self, *, is_lost: bool) -> None:
        sent_us, data = self._in_flight.popleft()
        label = self._label if data else f"{self._label} close"
        self._internet.traffic.add(sent_us, self.host, self.peer.host, label, data, is_lost=is_lost)

    def receive(self, item: bytes | None) -> None:
        """Handle a segment that has arrived."""
        if self.is_open:
            self.on_data(item)
        elif item is not None:
            self.send_reset()

    # -- resets

    def send_reset(self) -> None:
        """Reset the peer after the data in flight. Across a partition, it learns that when it next sends something."""
        delay_us = transit_us(self._internet, self.host, self.peer.host)
        self._internet.loop.post(max(delay_us, self.out.flight_left_us() + 1), self._deliver_reset)

    def _deliver_reset(self) -> None:
        if not blocked(self._internet, self.host, self.peer.host):
            self.peer.reset(os_error(errno.ECONNRESET))

    def reset(self, error: OSError) -> None:
        """Break the connection at this end."""
        if self.is_established:
            self.out.drop()
        while self._in_flight:
            self._record(is_lost=True)
        if self.is_open:
            self.mark_closed()
            self.on_error(error)

    def mark_closed(self) -> None:
        """Take no more data. What was sent still arrives."""
        self.is_open, self.readable = False, True
        if self.is_established:
            self.peer.out.resume()
