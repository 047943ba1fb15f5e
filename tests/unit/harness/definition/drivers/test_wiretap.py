"""The proxy of `splitbrain verify`: drivers pass through it wherever they learned the address of a node."""

import asyncio
import socket

import pytest

from splitbrain.harness.definition.drivers.wiretap import Wiretap


def by_socket(address):
    with socket.create_connection(address, 5) as driver:
        driver.sendall(b"1")
        return driver.recv(10)


async def by_streams(address):
    reader, writer = await asyncio.open_connection(*address)
    writer.write(b"1")
    try:
        return await reader.read(10)
    finally:
        writer.close()


@pytest.mark.parametrize("ask", [lambda address: asyncio.to_thread(by_socket, address), by_streams])
def test_an_answer_is_kept_back_once(ask):
    async def node(reader, writer):
        writer.write(b"done " + await reader.read(10))
        writer.close()

    async def main():
        server = await asyncio.start_server(node, "127.0.0.1", 0)
        address = server.sockets[0].getsockname()
        wiretap = Wiretap()
        await wiretap.open(*address)
        said = [await ask(address)]
        wiretap.arm()
        try:
            said.append(await ask(address))
        except ConnectionError:
            said.append(b"")
        said.append(await ask(address))
        seen = (wiretap.passed, wiretap.cut)
        wiretap.close()
        said.append(await ask(address))
        server.close()
        return said, seen, wiretap.passed

    assert asyncio.run(main()) == ([b"done 1", b"", b"done 1", b"done 1"], (3, 1), 3)
    assert "connect" not in vars(socket.socket)


def test_one_datagram_is_dropped():
    class Node(asyncio.DatagramProtocol):
        def connection_made(self, transport):
            self.transport = transport

        def datagram_received(self, data, address):
            self.transport.sendto(b"done " + data, address)

    async def main():
        loop = asyncio.get_running_loop()
        node, _ = await loop.create_datagram_endpoint(Node, local_addr=("127.0.0.1", 0))
        address, wiretap = node.get_extra_info("sockname"), Wiretap()
        await wiretap.open(*address)
        wiretap.arm()
        with socket.socket(type=socket.SOCK_DGRAM) as driver:
            driver.setblocking(False)
            driver.connect(address)
            for request in (b"1", b"2"):
                driver.send(request)
            response = await asyncio.wait_for(loop.sock_recv(driver, 10), 30)
        wiretap.close()
        node.close()
        return response, wiretap.passed, wiretap.cut

    assert asyncio.run(main()) == (b"done 2", 2, 1)


def test_an_answer_that_is_late_is_not_the_one_to_keep_back():
    """It belongs to a request that somebody has given up."""
    asked, late = asyncio.Event(), asyncio.Event()

    async def node(reader, writer):
        await reader.read(10)
        asked.set()
        await late.wait()
        writer.write(b"done")
        writer.close()

    async def main():
        server = await asyncio.start_server(node, "127.0.0.1", 0)
        address = server.sockets[0].getsockname()
        wiretap = Wiretap()
        await wiretap.open(*address)
        reader, writer = await asyncio.open_connection(*address)
        writer.write(b"1")
        await asked.wait()
        wiretap.arm()
        late.set()
        said = await reader.read(10)
        writer.close()
        wiretap.close()
        server.close()
        return said, wiretap.cut

    assert asyncio.run(main()) == (b"done", 0)
