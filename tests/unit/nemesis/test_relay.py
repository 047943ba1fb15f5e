"""TCP connections over the pipes of a process."""

import asyncio
import socket
import sys

import pytest

from splitbrain.nemesis.linux import relay


def test_connections_are_kept_apart_and_a_refusal_is_no_broken_connection():
    async def echo(reader, writer):
        writer.write(await reader.readexactly(300_000))
        writer.close()

    async def exchange(near, address, data):
        reader, writer = await near.dial(*address)
        writer.write(data)
        assert await reader.read() == data
        writer.close()

    async def main():
        pipe = asyncio.subprocess.PIPE
        far = await asyncio.create_subprocess_exec(
            sys.executable, "-m", relay.__name__, stdin=pipe, stdout=pipe
        )
        near = relay.Relay(far.stdout, far.stdin.write)
        async with await asyncio.start_server(echo, "127.0.0.1") as server:
            address = server.sockets[0].getsockname()
            await asyncio.gather(*(exchange(near, address, bytes([number]) * 300_000) for number in range(4)))
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            with pytest.raises(OSError, match="ConnectionRefusedError"):
                await near.dial(*closed.getsockname())
        far.stdin.close()
        assert await far.wait() == 0
        await near.receiver
        with pytest.raises(OSError, match="the relay has ended"):
            await near.dial(*address)

    asyncio.run(main())
