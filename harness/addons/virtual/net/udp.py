"""The system calls of a program on a simulated UDP socket, with the results and poll events of Linux.

The tracer, the ptrace program that runs the server, forwards each call as a `SocketCall`, whose integer arguments are
`first` and `second`. An `Interface` is the network stack of one simulated machine, and `src` and `dst` are names of
such machines. A datagram for a port without a socket returns to its sender as a *refusal*, which stands for the ICMP
error "port unreachable".
"""

from __future__ import annotations

import errno
import socket
from collections import deque
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from splitbrain.harness.addons.virtual.net import abi, ancillary
from splitbrain.harness.addons.virtual.net.abi import Address, UnsupportedCall
from splitbrain.harness.addons.virtual.net.ancillary import Datagram
from splitbrain.harness.addons.virtual.net.internet import Interface, family_of
from splitbrain.harness.addons.virtual.net.ip_socket import DONE, IpSocket, directions_of, would_block
from splitbrain.harness.addons.virtual.net.options import BUFFER_BYTES_MAX
from splitbrain.harness.addons.virtual.net.traffic import Traffic
from splitbrain.harness.sim import ports
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.nemesis.linux.tracer.control import IS_EMPTY, SocketCall, SocketResult

DATAGRAM_BYTES_MAX, DATAGRAM6_BYTES_MAX = 65_507, 65_527
HEADER_BYTES, HEADER6_BYTES = 28, 48  # the IP and UDP headers together
OVERHEAD_BYTES = 832  # the space that each datagram takes in the receive buffer, in addition to its data
REFUSALS_MAX = 256
SEGMENTS_MAX = 64  # the most datagrams into which UDP_SEGMENT splits one send
BROADCASTS = ("255.255.255.255", "10.0.255.255", "127.255.255.255")
# The values of IP_MTU_DISCOVER with which a datagram above the MTU is rejected.
DONT_FRAGMENT_MODES = (2, 3, 4)


def record(traffic: Traffic, src: str, dst: str, datagram: Datagram, *, is_lost: bool) -> None:
    """Add a datagram to the record of the cluster's traffic, unless it is a refusal."""
    if not datagram.is_refusal:
        both_ports = (datagram.source[1], datagram.destination[1])
        label = f"udp {datagram.destination[1]}"
        traffic.add(datagram.sent_us, src, dst, label, datagram.data, ports=both_ports, is_lost=is_lost)


def deliver(interface: Interface, src: str, datagram: Datagram) -> None:
    """Pass a datagram that has reached a host to its socket, or refuse it."""
    if datagram.is_refusal:
        if sender := interface.udp_ports.find(datagram.source, datagram.destination):
            sender.on_refusal(datagram)
        return
    receiver = interface.udp_ports.find(datagram.destination, datagram.source)
    is_queued = receiver is not None and receiver.queue(datagram)
    record(interface.internet.traffic, src, interface.name, datagram, is_lost=not is_queued)
    if receiver is None:
        _transmit(interface, src, replace(datagram, is_refusal=True))


def _transmit(interface: Interface, dst: str, datagram: Datagram) -> None:
    if dst == interface.name:
        deliver(interface, dst, datagram)
    else:
        both_ports = (datagram.source[1], datagram.destination[1])
        interface.internet.network.send_between_ports(interface.name, dst, datagram, both_ports)


class UdpSocket(IpSocket):
    """A datagram socket."""

    type, protocol = socket.SOCK_DGRAM, socket.IPPROTO_UDP

    def __init__(self, interface: Interface, notify: Callable[[int], None], *, is_ipv6: bool) -> None:
        super().__init__(interface, interface.udp_ports, notify, is_ipv6=is_ipv6)
        self.options.send_buffer = self.options.receive_buffer = BUFFER_BYTES_MAX
        self._queue: deque[tuple[Datagram, int]] = deque()  # with the wall clock at its arrival
        self._refusals: deque[Datagram] = deque(maxlen=REFUSALS_MAX)
        self._used_bytes = self._error = 0
        self._is_read_shut = self._is_write_shut = False

    def state(self) -> int:
        state = abi.ERROR if self._error or self._refusals else 0
        if self._queue:
            state |= abi.READABLE
        if self._is_read_shut:
            state |= abi.READABLE | abi.READ_HANGUP | (abi.HANGUP if self._is_write_shut else 0)
        if not state and not self.options.receive_timeout_us:
            state = IS_EMPTY
        return state | abi.WRITABLE | abi.BAND_WRITABLE

    def peer(self) -> Address | None:
        return self.binding.remote if self.binding is not None else None

    def take_error(self) -> int:
        error, self._error = self._error, 0
        return error

    def close(self) -> SocketResult:
        self.release()
        return DONE

    def connect(self, call: SocketCall) -> SocketResult:
        """Perform `connect`. It succeeds even for an unknown host, which programs use to find their own address."""
        if family_of(call.address) == socket.AF_UNSPEC:  # a request to disconnect
            self.move_to(*self.requested)
            # Keep the port only if the program has chosen it with `bind`.
            if self.binding is not None and self.requested[1]:
                self.binding.remote = None
            else:
                self.release()
            return DONE
        binding = self.binding or self.claim(self.local[0])
        binding.remote = self._destination(call.address)
        self.move_to(self.source_for(binding.remote[0]), binding.port)
        return DONE

    def _destination(self, sockaddr: bytes) -> Address:
        address = self.destination(sockaddr, is_ipv6=self.is_ipv6 and family_of(sockaddr) != socket.AF_INET)
        if address[0] in BROADCASTS and not self.options.broadcast:
            raise os_error(errno.EACCES)
        return address

    def shutdown(self, call: SocketCall) -> SocketResult:
        """Perform `shutdown`, which takes effect even if it fails."""
        ends_reading, ends_writing = directions_of(call)
        self._is_read_shut |= ends_reading
        self._is_write_shut |= ends_writing
        self.notify(abi.ALL_EVENTS)
        if self.peer() is None:
            raise os_error(errno.ENOTCONN)
        return DONE

    # -- sending

    def send(self, call: SocketCall) -> SocketResult:
        """Perform a send, which never waits."""
        if self.binding is None:
            self.claim(self.local[0])
        flags = call.first
        if flags & abi.MSG_OOB:
            raise os_error(errno.EOPNOTSUPP)
        if flags & abi.MSG_MORE:
            raise UnsupportedCall("send of a datagram with MSG_MORE")
        datagram = self._datagram_of(call)
        self._check_size(datagram)
        self.raise_error()
        if self._is_write_shut:
            return SocketResult(-errno.EPIPE, flags=socket.MSG_NOSIGNAL)
        # A datagram for an unknown host is dropped silently.
        if (target := self.interface.route(datagram.destination[0])) is not None:
            # UDP_SEGMENT splits the data into several datagrams. Empty data still makes one.
            data, size = datagram.data, datagram.split_bytes or DATAGRAM6_BYTES_MAX
            for start in range(0, len(data) or 1, size):
                _transmit(self.interface, target.name, replace(datagram, data=data[start : start + size]))
        self.notify(abi.WRITABLE)
        return SocketResult(len(call.payload))

    def _datagram_of(self, call: SocketCall) -> Datagram:
        destination = self._destination(call.address) if call.address else self.peer()
        if destination is None:
            raise os_error(errno.EDESTADDRREQ)
        (host, port), options = destination, self.options
        if call.address and not port:
            raise os_error(errno.EINVAL)
        if ports.is_multicast(host) or host in BROADCASTS:
            raise UnsupportedCall("sendto a multicast or broadcast address")
        datagram = Datagram(
            source=(self.source_for(host), self.local[1]),
            destination=destination,
            data=call.payload,
            sent_us=self.interface.internet.loop.now_us,
            hops=options.hops6 if ":" in host else options.hops,
            traffic_class=options.traffic_class6 if ":" in host else options.traffic_class,
            split_bytes=options.datagram_bytes,
        )
        ancillary.apply(call.control, datagram)
        if self.interface.route(datagram.source[0]) is not self.interface:
            raise os_error(errno.ENETUNREACH)
        return datagram

    def _check_size(self, datagram: Datagram) -> None:
        size, options = len(datagram.data), self.options
        header_bytes = HEADER6_BYTES if datagram.is_ipv6 else HEADER_BYTES
        unfragmented_bytes_max = self.interface.mtu_to(datagram.destination[0]) - header_bytes
        if size > (DATAGRAM6_BYTES_MAX if datagram.is_ipv6 else DATAGRAM_BYTES_MAX):
            raise os_error(errno.EMSGSIZE)
        if datagram.split_bytes:
            if datagram.split_bytes > unfragmented_bytes_max or size > SEGMENTS_MAX * datagram.split_bytes:
                raise os_error(errno.EINVAL)
            return
        mode = options.mtu_discovery6 if datagram.is_ipv6 else options.mtu_discovery
        if size > unfragmented_bytes_max and (
            mode in DONT_FRAGMENT_MODES or (datagram.is_ipv6 and options.never_fragments6)
        ):
            raise os_error(errno.EMSGSIZE)

    def on_refusal(self, datagram: Datagram) -> None:
        """Handle the refusal of a datagram that it sent. Without IP_RECVERR, an unconnected socket ignores it."""
        reports_errors = self.options.reports_errors6 if datagram.is_ipv6 else self.options.reports_errors
        if reports_errors:
            self._refusals.append(datagram)
        elif self.peer() is None:
            return
        self._error = errno.ECONNREFUSED
        self.notify(abi.ERROR)

    # -- receiving

    def queue(self, datagram: Datagram) -> bool:
        """Make a datagram readable; return False if the socket is full."""
        if self._used_bytes >= self.options.receive_buffer:
            return False
        self._used_bytes += OVERHEAD_BYTES + len(datagram.data)
        # Note whether the socket asked for the destination address (IP_PKTINFO) when the datagram arrived.
        datagram.has_route = bool(self.options.reports_destination or self.options.reports_destination6)
        self._queue.append((datagram, self.interface.clock.unix_ns()))
        self.notify(abi.READABLE)
        return True

    def receive(self, call: SocketCall) -> SocketResult:
        """Perform a receive."""
        flags = call.first
        if flags & abi.MSG_ERRQUEUE:
            return self._receive_refusal(call)
        self.raise_error()
        if not self._queue:
            is_end_of_file = self._is_read_shut and not flags & abi.MSG_DONTWAIT
            return DONE if is_end_of_file else would_block(self.options.receive_timeout_us)
        datagram, arrived_ns = self._queue[0]
        if not flags & abi.MSG_PEEK:
            self._queue.popleft()
            self._used_bytes -= OVERHEAD_BYTES + len(datagram.data)
        return self._result(
            call, datagram.data, datagram.source, ancillary.describe(datagram, self.options, arrived_ns)
        )

    def _receive_refusal(self, call: SocketCall) -> SocketResult:
        if not self._refusals:
            raise os_error(errno.EAGAIN)
        datagram = self._refusals.popleft()
        self._error = errno.ECONNREFUSED if self._refusals else 0
        return self._result(
            call,
            datagram.data,
            datagram.destination,
            [ancillary.describe_refusal(datagram, is_ipv6=self.is_ipv6)],
        )

    def _result(
        self, call: SocketCall, data: bytes, address: Address, messages: Iterable[ancillary.Message]
    ) -> SocketResult:
        """Build the result of a receive, cutting the data and the control `messages` to the program's buffers."""
        control, result_flags = ancillary.encode(messages, call.control_space)
        call_flags, buffer_bytes = call.first, call.second
        returned_data = data[:buffer_bytes]
        result_flags |= call_flags & abi.MSG_ERRQUEUE
        if len(returned_data) < len(data):
            result_flags |= abi.MSG_TRUNC
        # As an argument, MSG_TRUNC asks for the datagram's full size.
        size = len(data if call_flags & abi.MSG_TRUNC else returned_data)
        return SocketResult(size, returned_data, self.encode(address), control, flags=result_flags)

    def queue_size(self, call: SocketCall) -> SocketResult:
        """Perform an `ioctl` that asks for the size of the next datagram, or of the unsent data, which is always 0."""
        request = call.first
        if request not in (abi.SIOCINQ, abi.SIOCOUTQ):
            raise os_error(errno.ENOTTY)
        if request == abi.SIOCOUTQ or not self._queue:
            return SocketResult(0)
        datagram, _ = self._queue[0]
        return SocketResult(len(datagram.data))
