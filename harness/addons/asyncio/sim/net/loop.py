"""The network methods of asyncio's event loop, for a world (one simulated run): servers, connections and datagrams.

A connection is opened by a handshake of one packet in each direction, each with the link's delay and loss. The listener
is looked up when the first packet arrives. The result is two `Endpoint` objects, which are asyncio transports.

Unix sockets use the same code: their "port" is the path, a string, and their address is empty.

A refused or stalled attempt to connect sets `host.incarnation.broken_us`. If the host's process later dies of an
exception, `harness.addons.asyncio.scenario.crashes` uses that time to tell whether the network was the cause.
"""

from __future__ import annotations

import asyncio
import errno
import functools
import os
import socket
from asyncio import sleep  # by name, since tests often patch `asyncio.sleep`
from typing import Any

from splitbrain.harness.addons.asyncio.sim.net import resolver
from splitbrain.harness.addons.asyncio.sim.net.protocols import NetHost, NetProcess, NetWorld
from splitbrain.harness.addons.asyncio.sim.net.sockets import SimSocket, grouped_errors, read_file_part
from splitbrain.harness.addons.asyncio.sim.net.transports import (
    DatagramEndpoint,
    Endpoint,
    Server,
    connected_endpoints,
)
from splitbrain.harness.sim.kernel import cpython
from splitbrain.harness.sim.kernel.loop import US_PER_S, SimLoop
from splitbrain.harness.sim.kernel.network import RETRANSMIT_US
from splitbrain.harness.sim.kernel.unsupported import NotSimulated
from splitbrain.harness.sim.pipe import LOCAL_US, RETRY_US_MIN, blocked
from splitbrain.harness.sim.ports import (
    ANY,
    ANY6,
    family_of,
    is_address,
    normalize_address,
    source_address,
    to_sockaddr,
)

CONNECT_TIMEOUT_US = 20_000_000
_RealSocket = socket.socket


class NetLoop(SimLoop):
    """An event loop whose network is that of a world."""

    def __init__(self, world: NetWorld) -> None:
        super().__init__()
        self._world = world
        # Each (client, server, port) for which `_why_refused` has already reported a wrong bind address.
        self._reported_unreachable: set[tuple[str, str, Any]] = set()
        self._debug_processes: set[NetProcess] = set()  # the processes in asyncio's debug mode

    def get_debug(self) -> bool:
        return self._world.current() in self._debug_processes if self._debug_processes else False

    def set_debug(self, enabled: bool) -> None:  # noqa: FBT001 - asyncio's signature
        """Set asyncio's debug mode for the running process."""
        if enabled:
            self._debug_processes.add(self._world.current())
        else:
            self._debug_processes.discard(self._world.current())

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        return resolver.getaddrinfo(self._world, host, port, **options)

    async def getnameinfo(self, sockaddr: Any, flags: int = 0) -> Any:
        return resolver.getnameinfo(self._world, sockaddr, flags)

    # -- servers ----------------------------------------------------------------------------------------------

    async def create_server(
        self, protocol_factory: Any, host: Any = None, port: int | None = None, *, ssl: Any = None,
        sock: Any = None, start_serving: bool = True, reuse_port: bool | None = None, **_options: Any,
    ) -> Server:  # fmt: skip
        local_host = self._world.current().host
        _check_socket(sock, "host/port", has_address=host is not None or port is not None)
        if sock is not None:
            sock.unlisten()
            address, port_number = sock.address()
            is_shared, only_ipv6 = sock.is_shared, sock.only_ipv6
            addresses = [(address, port_number or local_host.free_port())]
        else:
            names: list[Any] = [host] if host is None or isinstance(host, str | bytes) else list(host)
            names = [ANY, ANY6] if names in ([None], [""]) else names
            port_number = port or local_host.free_port()
            addresses = [
                (resolver.bind_address(self._world, name, port_number), port_number)
                for name in dict.fromkeys(names)
            ]
            is_shared = bool(reuse_port)
            only_ipv6 = (
                ANY,
                port_number,
            ) in addresses  # IPv4 has its own binding, which IPv6 must not overlap
        return await self._serve(
            protocol_factory, addresses, ssl, start_serving=start_serving, is_shared=is_shared, only_ipv6=only_ipv6
        )  # fmt: skip

    async def _serve(
        self, protocol_factory: Any, addresses: Any, ssl: Any, *, start_serving: bool, is_shared: bool = False,
        only_ipv6: bool = False,
    ) -> Server:  # fmt: skip
        factory = protocol_factory
        if ssl is not None:
            factory = functools.partial(self._tls_server, protocol_factory, ssl)
        server = Server(self._world, addresses, factory, is_shared=is_shared, only_ipv6=only_ipv6)
        server._ssl_context = ssl  # noqa: SLF001 - as asyncio
        server.check_addresses_free()
        if start_serving:
            await server.start_serving()
        return server

    async def create_unix_server(
        self, protocol_factory: Any, path: Any = None, *, ssl: Any = None, sock: Any = None,
        start_serving: bool = True, **_options: Any,
    ) -> Server:  # fmt: skip
        _check_socket(sock, "path", has_address=path is not None)
        if sock is None and path is None:
            raise ValueError("path was not specified, and no sock specified")
        if sock is not None:
            sock.unlisten()
            path = sock.bound
        addresses = [("", os.fspath(path))]
        return await self._serve(protocol_factory, addresses, ssl, start_serving=start_serving)

    async def create_connection(  # noqa: PLR0913 - asyncio's signature
        self, protocol_factory: Any, host: Any = None, port: Any = None, *, ssl: Any = None, sock: Any = None,
        server_hostname: str | None = None, local_addr: Any = None, family: int = 0, all_errors: bool = False,
        **_options: Any,
    ) -> tuple[Any, Any]:  # fmt: skip
        if server_hostname is not None and not ssl:
            raise ValueError("server_hostname is only meaningful with ssl")
        _check_socket(sock, "host/port", has_address=host is not None or port is not None)
        if sock is not None:
            endpoint = sock.endpoint
        elif host is None and port is None:
            raise ValueError("host and port was not specified and no sock specified")
        else:
            addresses = [resolver.address_of(self._world, host, family)]
            # A host name, unlike an IP address, stands for both an IPv4 and an IPv6 address.
            if not family and not is_address(addresses[0] if host is None else resolver.as_text(host)):
                addresses.append(resolver.address_of(self._world, host, socket.AF_INET6))
            target = resolver.host_of(self._world, host)
            with grouped_errors(is_grouped=all_errors):
                endpoint = await self._connect(target, int(port), addresses, local_addr)
        return await self._attach(endpoint, protocol_factory, ssl, server_hostname=server_hostname or host)

    async def connect_accepted_socket(
        self, protocol_factory: Any, sock: Any, *, ssl: Any = None, **_options: Any
    ) -> tuple[Any, Any]:
        return await self._attach(sock.endpoint, protocol_factory, ssl, server_side=True)

    async def _attach(
        self, endpoint: Endpoint, protocol_factory: Any, ssl: Any = None, **tls: Any
    ) -> tuple[Any, Any]:
        """Connect a new protocol to the endpoint, through TLS with these options if `ssl` is given."""
        protocol = protocol_factory()
        if not ssl:
            endpoint.attach(protocol)
            return endpoint, protocol
        waiter = self.create_future()
        layer, transport = cpython.tls_layer(self, protocol, _tls_context(ssl), waiter, **tls)
        endpoint.attach(layer)
        await waiter
        return transport, protocol

    def _tls_server(self, protocol_factory: Any, ssl: Any) -> Any:
        return cpython.tls_layer(self, protocol_factory(), _tls_context(ssl), None, server_side=True)[0]

    async def start_tls(
        self, transport: Any, protocol: Any, sslcontext: Any, *, server_side: bool = False,
        server_hostname: str | None = None, **_options: Any,
    ) -> Any:  # fmt: skip
        waiter = self.create_future()
        layer, app_transport = cpython.tls_layer(
            self, protocol, sslcontext, waiter, server_side=server_side, server_hostname=server_hostname,
            call_connection_made=False,
        )  # fmt: skip
        transport.set_protocol(layer)
        layer.connection_made(transport)
        try:
            await waiter
        except BaseException:
            transport.close()
            raise
        return app_transport

    async def create_unix_connection(
        self, protocol_factory: Any, path: Any = None, *, ssl: Any = None, sock: Any = None,
        server_hostname: str | None = None, **_options: Any,
    ) -> tuple[Any, Any]:  # fmt: skip
        _check_socket(sock, "path", has_address=path is not None)
        if sock is None and path is None:
            raise ValueError("no path and sock were specified")
        endpoint = sock.endpoint if sock is not None else await self._connect_unix(path)
        return await self._attach(endpoint, protocol_factory, ssl, server_hostname=server_hostname)

    async def _connect_unix(self, path: Any) -> Endpoint:
        return await self._connect(self._world.current().host, os.fspath(path), [""], None)

    def socketpair(self) -> tuple[SimSocket, SimSocket]:
        """Simulate `socket.socketpair`."""
        name = self._world.current().host.name
        left, right = connected_endpoints(self._world, (name, "", ""), (name, "", ""))
        # Data passes in both directions without a delay.
        left.out.is_immediate = right.out.is_immediate = True
        return SimSocket(socket.AF_UNIX, endpoint=left), SimSocket(socket.AF_UNIX, endpoint=right)

    async def sock_connect(self, sock: Any, address: Any) -> None:
        if sock.family == socket.AF_UNIX:
            sock.endpoint = await self._connect_unix(address)
        elif sock.type == socket.SOCK_DGRAM:
            sock.connect_datagrams(address)
        else:
            target = resolver.host_of(self._world, address[0])
            requested = resolver.address_of(self._world, address[0], sock.family)
            sock.endpoint = await self._connect(target, int(address[1]), [requested], sock.bound, sock.family)

    async def sock_accept(self, sock: Any) -> Any:
        return await sock.when_ready(sock.accept)

    async def sock_recv(self, sock: Any, nbytes: int) -> Any:
        return await sock.when_ready(sock.recv, nbytes)

    async def sock_recv_into(self, sock: Any, buf: Any) -> Any:
        return await sock.when_ready(sock.recv_into, buf)

    async def sock_recvfrom(self, sock: Any, bufsize: int) -> Any:
        return await sock.when_ready(sock.recvfrom, bufsize)

    async def sock_recvfrom_into(self, sock: Any, buf: Any, nbytes: int = 0) -> Any:
        return await sock.when_ready(sock.recvfrom_into, buf, nbytes)

    async def sock_sendfile(
        self, sock: Any, file: Any, offset: int = 0, count: int | None = None, *, fallback: bool | None = True
    ) -> int:
        del fallback
        data = read_file_part(file, offset, count)
        await self.sock_sendall(sock, data)
        return len(data)

    async def sock_sendall(self, sock: Any, data: Any) -> None:
        remaining = memoryview(data).cast("B")
        while remaining:
            remaining = remaining[await sock.when_ready(sock.send, remaining) :]

    async def sock_sendto(self, sock: Any, data: Any, address: Any) -> Any:
        return await sock.when_ready(sock.sendto, data, address)

    async def sendfile(
        self, transport: Any, file: Any, offset: int = 0, count: int | None = None, *, fallback: bool = True
    ) -> int:
        del fallback
        data = read_file_part(file, offset, count)
        transport.write(data)
        return len(data)

    async def _connect(
        self, target: NetHost, port: Any, addresses: list[str], local_addr: Any, family: int = 0
    ) -> Endpoint:
        """Connect to the listener on the first of these addresses that has one, and return the client's endpoint."""
        world, local_host = self._world, self._world.current().host
        await self._send_handshake(local_host, target)
        # The kernel of a paused host would accept, and the program would see the connection after the pause.
        while target.paused and port in target.ports:  # noqa: ASYNC110 - a pause has no event
            await sleep(RETRY_US_MIN / US_PER_S)
        source_port = (local_addr[1] if local_addr else 0) or local_host.free_port()
        for requested in addresses:
            address = normalize_address(requested)
            source_ip = source_address(local_host.address, address)
            binding = target.ports.find(port, address, (source_ip, source_port))
            if binding is not None:
                break
        else:
            await self._send_handshake(target, local_host)
            local_host.incarnation.broken_us = self.now_us
            raise ConnectionRefusedError(errno.ECONNREFUSED, self._why_refused(local_host, target, port))
        # The addresses that each end reports as its own and as its peer's. Those of a Unix socket are the default.
        client_local, client_remote, server_local, server_remote = "", port, port, ""
        if not isinstance(port, str):
            client_family, server_family = family or family_of(requested), family_of(binding.address)
            client_local = to_sockaddr(source_ip, source_port, client_family)
            client_remote = to_sockaddr(address, port, client_family)
            server_local = to_sockaddr(address, port, server_family)
            server_remote = to_sockaddr(source_ip, source_port, server_family)
        client_end, server_end = connected_endpoints(
            world, (local_host.name, client_local, client_remote), (target.name, server_local, server_remote)
        )
        listener = binding.owner  # a `Server`, or the backlog of a listening socket
        server_end.assign_to(listener.process)
        self.call_soon(listener.on_connection, server_end, context=listener.context.copy())
        await self._send_handshake(target, local_host)
        return client_end

    def _why_refused(self, local_host: NetHost, target: NetHost, port: Any) -> str:
        """Return why a connection is refused. If the server is bound to the wrong address, report that once."""
        reason = f"nothing listens on port {port} of {target.name}"
        if port in target.ports:
            bound_addresses = target.ports.describe_bindings(port)
            reason = (
                f"{target.name} listens on {bound_addresses} only, which this connection does not reach; "
                "listen on 0.0.0.0"
            )
            if (local_host.name, target.name, port) not in self._reported_unreachable:
                self._reported_unreachable.add((local_host.name, target.name, port))
                self._world.emit(local_host.name, f"cannot connect: {reason}")
        return reason

    async def _send_handshake(self, src: NetHost, dst: NetHost) -> None:
        """Send one packet of a handshake, and retransmit it while the link loses it or is blocked."""
        network, started_us, timeout_us = self._world.network, self.now_us, RETRANSMIT_US
        flight_us, is_lost = LOCAL_US, False
        if src is not dst:
            flight_us, is_lost = network.launch(src.name, dst.name)
        await sleep(flight_us / US_PER_S)
        while is_lost:
            await self._back_off(src, dst, started_us, timeout_us)
            is_lost = network.loses(src.name, dst.name)
            timeout_us *= 2
        if network.control.held:  # the test is holding back the traffic of some links
            released = asyncio.Event()
            if network.control.defer_if_held(src.name, dst.name, released.set):
                await released.wait()
        if blocked(self._world, src.name, dst.name):
            self._world.emit("network", f"delays a new connection between {src.name} and {dst.name}")
        while blocked(self._world, src.name, dst.name):
            await self._back_off(src, dst, started_us, RETRY_US_MIN)

    async def _back_off(self, src: NetHost, dst: NetHost, started_us: int, wait_us: int) -> None:
        """Wait before a retransmission, or raise `TimeoutError` if the attempt to connect has taken too long."""
        self._world.current().host.incarnation.broken_us = self.now_us
        if self.now_us - started_us > CONNECT_TIMEOUT_US:
            raise TimeoutError(errno.ETIMEDOUT, f"connecting {src.name} and {dst.name} timed out")
        await sleep(wait_us / US_PER_S)

    async def create_datagram_endpoint(
        self, protocol_factory: Any, local_addr: Any = None, remote_addr: Any = None, *, family: int = 0,
        reuse_port: bool | None = None, allow_broadcast: bool | None = None, sock: Any = None, **_options: Any,
    ) -> tuple[DatagramEndpoint, Any]:  # fmt: skip
        if sock is None:
            # Without `family`, take that of the first address that is given, or else IPv4.
            names = (address[0] for address in (local_addr, remote_addr) if address and address[0])
            sock = SimSocket(family or family_of(resolver.as_text(next(names, ANY))), socket.SOCK_DGRAM)
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, int(bool(reuse_port)))
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, int(bool(allow_broadcast)))
            if local_addr:
                sock.bind(local_addr)
        protocol = protocol_factory()
        return self.open_datagrams(protocol, sock, remote_addr), protocol

    def open_datagrams(self, protocol: Any, sock: SimSocket, remote_addr: Any) -> DatagramEndpoint:
        """Create the transport of a datagram socket, and bind the socket if necessary."""
        local_host = self._world.current().host
        remote = None
        if remote_addr:
            address = resolver.address_of(self._world, remote_addr[0], sock.family, socket.AI_V4MAPPED)
            remote = normalize_address(address), remote_addr[1]
        if sock.bound is None:
            any_address = ANY6 if sock.family == socket.AF_INET6 else ANY
            sock.bind(
                (source_address(local_host.address, remote[0]) if remote is not None else any_address, 0)
            )
        endpoint = DatagramEndpoint(self._world, sock, remote, protocol)
        protocol.connection_made(endpoint)
        return endpoint


def _check_socket(sock: Any, address_name: str, *, has_address: bool) -> None:
    """Validate the argument `sock`, with asyncio's error message."""
    if sock is not None and has_address:
        raise ValueError(f"{address_name} and sock can not be specified at the same time")
    if isinstance(sock, _RealSocket):
        raise NotSimulated(
            "this socket was made before the run, and is on the real network; make it in the test, in an async "
            "fixture or in a node's program"
        )


def _tls_context(context: Any) -> Any:
    import ssl  # noqa: PLC0415 - Python can be built without it

    return ssl.create_default_context() if context is True else context
