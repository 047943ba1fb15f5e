"""What a test does to the network itself: `sim.partition`, `heal`, `hold`, `release`."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.addons.asyncio.scenario import run
from splitbrain.harness.errors import ConfigError


async def echo(_host):
    async def on_client(reader, writer):
        while line := await reader.readline():
            writer.write(line)
        writer.close()

    await (await asyncio.start_server(on_client, port=80)).serve_forever()


def passes(test, **options):
    ran = run(test, 1, **options)
    assert ran.valid == "valid", ran.lines
    return ran


async def ask(reader, writer, line):
    writer.write(line)
    async with asyncio.timeout(1):
        return await reader.readline()


def test_a_partition_lasts_until_it_is_healed():
    async def test(sim):
        for name in ("n1", "n2"):
            sim.node(name, echo)
        await asyncio.sleep(1)
        streams = await asyncio.open_connection("n1", 80)
        others = await asyncio.open_connection("n2", 80)
        sim.partition("test", ["n1"])
        with pytest.raises(TimeoutError):
            await ask(*streams, b"1\n")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1):
                await asyncio.open_connection("n1", 80)
        assert await ask(*others, b"2\n") == b"2\n"
        sim.heal()
        async with asyncio.timeout(5):
            assert await streams[0].readline() == b"1\n"
        for _, writer in (streams, others):
            writer.close()

    passes(test)


def test_what_is_held_arrives_in_order_and_breaks_nothing():
    async def test(sim):
        sim.node("n1", echo)
        await asyncio.sleep(1)
        reader, writer = await asyncio.open_connection("n1", 80)
        sim.hold("n1", "test", one_way=True)
        writer.write(b"1\n")
        writer.write(b"2\n")
        late = asyncio.ensure_future(asyncio.open_connection("n1", 80))
        await asyncio.sleep(100)
        assert not late.done()
        sim.release()
        assert await reader.readexactly(4) == b"1\n2\n"
        other = await late
        assert await ask(*other, b"3\n") == b"3\n"
        writer.close()
        other[1].close()

    passes(test)


def test_datagrams_are_lost_or_kept():
    class Heard(asyncio.DatagramProtocol):
        def __init__(self, heard):
            self.heard = heard

        def datagram_received(self, data, _address):
            self.heard.append(data)

    async def test(sim):
        heard = []

        async def listen(_host):
            await asyncio.get_running_loop().create_datagram_endpoint(lambda: Heard(heard), ("0.0.0.0", 53))
            await asyncio.Event().wait()

        sim.node("n1", listen)
        await asyncio.sleep(1)
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            asyncio.DatagramProtocol, remote_addr=("n1", 53)
        )
        sim.partition("test", "n1")
        transport.sendto(b"lost")
        await asyncio.sleep(1)
        sim.heal()
        sim.hold("test", "n1")
        transport.sendto(b"kept")
        await asyncio.sleep(1)
        assert heard == []
        sim.release("test", "n1")
        await asyncio.sleep(1)
        assert set(heard) == {b"kept"}

    passes(test)


@pytest.mark.parametrize(
    ("groups", "said"),
    [
        (("n1", "n9"), "sim.partition: there is no host 'n9'; the hosts are test, n1"),
        (("n1",), "it takes two hosts or groups of hosts"),
    ],
)
def test_hosts_are_named_as_they_are(groups, said):
    async def test(sim):
        sim.node("n1", echo)
        sim.partition(*groups)

    with pytest.raises(ConfigError, match=said):
        run(test, 1)
