"""The sockets of one traced program, and the dispatch of its calls on them."""

from __future__ import annotations

import errno
import socket

from splitbrain.harness.clusters.virtual.internet import Address, Interface, decode_address
from splitbrain.harness.clusters.virtual.tcp import TcpSocket
from splitbrain.harness.clusters.virtual.udp import UdpSocket
from splitbrain.harness.sim.kernel.failures import os_error
from splitbrain.harness.sim.net import ports
from splitbrain.nemesis.linux.tracer.control import Operation, SocketCall, SocketKind

#: `close` is not traced. So bound sockets are probed after so many new ones, and of the sockets that are neither bound
#: nor connected only the latest are remembered.
SWEEP_INTERVAL, UNUSED_MAX = 64, 1024
_LOOPBACKS = {ports.ANY: ports.LOOPBACK, ports.ANY6: ports.LOOPBACK6}


class SocketTable:
    """The sockets of a host, by inode."""

    def __init__(self, interface: Interface) -> None:
        self._interface = interface
        self._sockets: dict[int, TcpSocket | UdpSocket] = {}
        self._added = 0

    def perform(self, call: SocketCall) -> bytes | None:  # noqa: C901 - one case for each operation
        """Perform a call; this is a `SocketHandler`."""
        sock = self._sockets.get(call.inode) or self._create(call)
        match call.operation:
            case Operation.SET_OPTION:
                sock.set_option(call)
            case Operation.GET_OPTION:
                return sock.get_option(call.first, call.second)
            case Operation.LOCAL_NAME:
                return sock.encode(sock.local)
            case Operation.PEER_NAME:
                return sock.peer_name()
            case Operation.BIND:
                sock.bind(call, _address_in(call, is_ipv6=sock.is_ipv6))
            case Operation.CONNECT if isinstance(sock, UdpSocket) and call.value[:1] == bytes(
                [socket.AF_UNSPEC]
            ):
                sock.remote = None
            case Operation.CONNECT:
                sock.connect(call, _destination_in(call, is_ipv6=sock.is_ipv6))
            case Operation.LISTEN if isinstance(sock, TcpSocket):
                sock.listen(call)
            case Operation.ACCEPTED if isinstance(sock, TcpSocket):
                return self._add(call.first, sock.unaccepted.popleft()).peer_name()
            case Operation.SEND if isinstance(sock, UdpSocket):
                sock.send_to(call, _destination_in(call, is_ipv6=sock.is_ipv6))
            case Operation.RECEIVED if isinstance(sock, UdpSocket):
                return sock.sender(call.first)
            case _:
                raise os_error(errno.EOPNOTSUPP)
        return None

    def release_all(self) -> None:
        """Release the ports of a program that has ended. Its connections end as their sockets report it."""
        for sock in self._sockets.values():
            sock.release()
        self._sockets.clear()

    def _create(self, call: SocketCall) -> TcpSocket | UdpSocket:
        kind = UdpSocket if call.kind in (SocketKind.UDP4, SocketKind.UDP6) else TcpSocket
        return self._add(
            call.inode, kind(self._interface, is_ipv6=call.kind in (SocketKind.TCP6, SocketKind.UDP6))
        )

    def _add(self, inode: int, sock: TcpSocket | UdpSocket) -> TcpSocket | UdpSocket:
        self._added += 1
        if self._added % SWEEP_INTERVAL == 0:
            self._sweep()
        self._sockets[inode] = sock
        return sock

    def _sweep(self) -> None:
        unused = []
        for inode, sock in self._sockets.items():
            if sock.path:
                sock.release_if_closed()
            elif not (isinstance(sock, TcpSocket) and sock.end is not None and sock.end.is_open):
                unused.append(inode)
        for inode in unused[:-UNUSED_MAX]:
            del self._sockets[inode]


def _address_in(call: SocketCall, *, is_ipv6: bool) -> Address:
    host, port = decode_address(call.value)
    if ":" in host and not is_ipv6:
        raise os_error(errno.EAFNOSUPPORT)
    return host, port


def _destination_in(call: SocketCall, *, is_ipv6: bool) -> Address:
    host, port = _address_in(call, is_ipv6=is_ipv6)
    return _LOOPBACKS.get(host, host), port
