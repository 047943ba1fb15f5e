"""Which addresses simulated hosts have, who listens on them, and who reaches that."""

from __future__ import annotations

import asyncio
import errno
import socket
import struct

import pytest

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.harness.sim.ports import address6, normalize_address


def serving(*addresses, **options):
    """A program that says on which server a client is."""

    async def program():
        async def answer(_reader, writer):
            writer.write(repr(writer.get_extra_info("peername")[0]).encode())
            writer.close()

        for address in addresses:
            await asyncio.start_server(answer, address, 7000, **options)
        await asyncio.sleep(1000)

    return program


def asked(address, *listening, **options):
    """What a server on another host, or why there is no connection."""

    async def test():
        await asyncio.sleep(0.1)
        try:
            reader, writer = await asyncio.open_connection(address, 7000, **options)
        except OSError as error:
            return str(error)
        found = (await reader.read()).decode()
        writer.close()
        return found

    world = World(1, inline_executor=False)
    world.host("n1", serving(*listening))
    return world.run(test)


def test_a_server_on_the_loopback_address_is_for_its_host_alone():
    said = asked("n1", "127.0.0.1")
    assert (
        "n1 listens on 127.0.0.1:7000 only, which this connection does not reach; listen on 0.0.0.0" in said
    )

    async def both():
        await asyncio.start_server(lambda _reader, writer: writer.close(), "127.0.0.1", 80)
        _, writer = await asyncio.open_connection("localhost", 80)
        writer.close()
        with pytest.raises(ConnectionRefusedError):
            await asyncio.open_connection("test", 80)

    World(1).run(both)


@pytest.mark.parametrize(
    ("address", "listening", "peer"),
    [
        ("n1", None, "'10.0.0.1'"),
        ("n1", "::", "'::ffff:10.0.0.1'"),
        ("n1", "fd00::a00:2", "'fd00::a00:1'"),
        ("fd00::a00:2", "::", "'fd00::a00:1'"),
        ("fd00::0a00:0002", None, "'fd00::a00:1'"),
        ("::ffff:10.0.0.2", "0.0.0.0", "'10.0.0.1'"),
    ],
)
def test_a_name_and_both_kinds_of_address_reach_a_host(address, listening, peer):
    assert asked(address, listening) == peer


def test_a_package_may_have_replaced_how_sockets_write_addresses(monkeypatch):
    """PySyncObj does, with what works on Windows only."""
    for name in ("inet_ntop", "inet_pton"):
        monkeypatch.setattr(socket, name, None)
    address6.cache_clear()
    normalize_address.cache_clear()
    assert asked("fd00::a00:2", "::") == "'fd00::a00:1'"
    assert normalize_address("::FFFF:10.0.0.1") == "10.0.0.1"


def test_an_ipv6_address_is_not_reached_by_ipv4():
    assert "listens on [fd00::a00:2]:7000 only" in asked("10.0.0.2", "fd00::a00:2")


def test_names_resolve_to_ipv4_and_to_ipv6_where_that_is_asked_for():
    async def test():
        loop = asyncio.get_running_loop()
        kinds = {"type": socket.SOCK_STREAM}
        found = [
            await loop.getaddrinfo("test", 80, family=family, **kinds) for family in (0, socket.AF_INET6)
        ]
        found += [await loop.getaddrinfo("::1", 80, **kinds)]
        with pytest.raises(socket.gaierror):
            await loop.getaddrinfo("127.0.0.1", 80, family=socket.AF_INET6)
        return [(one[0][0], one[0][4]) for one in found]

    assert World(1).run(test) == [
        (socket.AF_INET, ("10.0.0.1", 80)),
        (socket.AF_INET6, ("fd00::a00:1", 80, 0, 0)),
        (socket.AF_INET6, ("::1", 80, 0, 0)),
    ]


def test_a_port_is_shared_by_those_who_all_say_so():
    served = []

    async def test():
        def accept(number):
            return lambda _reader, writer: (served.append(number), writer.close())

        for number in range(3):
            await asyncio.start_server(accept(number), port=80, reuse_port=True)
        for _ in range(60):
            _, writer = await asyncio.open_connection("test", 80)
            writer.close()
        with pytest.raises(OSError, match="in use") as caught:
            await asyncio.start_server(accept(4), "127.0.0.1", port=80)
        return caught.value.errno

    assert World(1).run(test) == errno.EADDRINUSE
    assert set(served) == {0, 1, 2}


class Heard(asyncio.DatagramProtocol):
    def __init__(self, heard, name):
        self.heard, self.name = heard, name

    def datagram_received(self, data, addr):
        self.heard.append((self.name, data, addr[0]))

    def error_received(self, exc):
        self.heard.append((self.name, type(exc).__name__))


def heard_by_three(send, **options):
    heard = []

    def program(name):
        async def listen():
            loop = asyncio.get_running_loop()
            transport, _ = await loop.create_datagram_endpoint(
                lambda: Heard(heard, name), local_addr=("0.0.0.0", 5000), **options
            )
            if name != "n3":
                joined = struct.pack("4s4s", socket.inet_aton("239.1.2.3"), bytes(4))
                sock = transport.get_extra_info("socket")
                sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, joined)
            await asyncio.sleep(0.1)
            if name == "n1":
                send(transport)
            await asyncio.sleep(1000)

        return listen

    world = World(1)
    for name in ("n1", "n2", "n3"):
        world.host(name, program(name))
    world.run(lambda: asyncio.sleep(2))
    return sorted(heard)


def test_a_broadcast_reaches_every_host_and_has_to_be_allowed():
    def send(transport):
        transport.sendto(b"hello", ("255.255.255.255", 5000))

    expected = [(name, b"hello", "10.0.0.2") for name in ("n1", "n2", "n3")]
    assert heard_by_three(send, allow_broadcast=True) == expected
    assert heard_by_three(send) == [("n1", "PermissionError")]


def test_a_group_hears_what_its_members_are_sent():
    def send(transport):
        transport.sendto(b"hello", ("239.1.2.3", 5000))

    assert heard_by_three(send) == [("n1", b"hello", "10.0.0.2"), ("n2", b"hello", "10.0.0.2")]


def test_a_datagram_socket_on_the_loopback_address_reaches_its_host_alone():
    heard = []

    async def test():
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(
            lambda: Heard(heard, "test"), local_addr=("127.0.0.1", 5000)
        )
        transport.sendto(b"x", ("127.0.0.1", 5000))
        transport.sendto(b"x", ("n1", 5000))
        transport.sendto(b"x", ("no-such-host", 5000))
        await asyncio.sleep(1)

    world = World(1)
    world.host("n1", serving())
    world.run(test)
    assert set(heard) == {("test", "OSError"), ("test", "gaierror"), ("test", b"x", "127.0.0.1")}


def test_ports_of_clients_stay_in_the_range_of_ports():
    async def test():
        await asyncio.start_server(lambda _reader, writer: writer.close(), port=80)
        here, seen = asyncio.get_running_loop()._world.current().host, set()
        for _ in range(20_000):
            seen.add(here.free_port())
        return max(seen)

    assert World(1).run(test) < 65_536


def test_a_server_of_the_standard_library_and_names_of_addresses():
    def serve():
        with socket.create_server(("", 80), backlog=5) as listening:
            client, (address, _) = listening.accept()
            with client:
                client.sendall(socket.gethostbyaddr(address)[0].encode())

    async def program():
        await asyncio.to_thread(serve)

    async def test():
        await asyncio.sleep(0.1)
        reader, writer = await asyncio.open_connection("n1", 80)
        said = await reader.read()
        writer.close()
        names = [
            socket.getnameinfo((one, 80), 0) for one in ("10.0.0.2", "fd00::a00:2", "127.0.0.1", "10.9.9.9")
        ]
        return said, socket.gethostbyname_ex("n1"), names

    world = World(1, inline_executor=False)
    world.host("n1", program)
    assert world.run(test) == (
        b"test",
        ("n1", [], ["10.0.0.2"]),
        [("n1", "80"), ("n1", "80"), ("localhost", "80"), ("10.9.9.9", "80")],
    )


def test_packages_that_list_interfaces_find_those_of_the_host():
    psutil = pytest.importorskip("psutil")
    real = psutil.net_if_addrs()

    async def test():
        return {name: [one.address for one in found] for name, found in psutil.net_if_addrs().items()}

    assert World(1).run(test) == {"lo": ["127.0.0.1", "::1"], "eth0": ["10.0.0.1", "fd00::a00:1"]}
    assert psutil.net_if_addrs() == real
