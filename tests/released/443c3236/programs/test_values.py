import asyncio
import contextlib

import splitbrain


async def serve(host):
    """Runs at each start of a node."""
    values = host.storage  # a dict that outlives a kill

    async def answer(reader, writer):
        key, _, value = (await reader.readline()).decode().strip().partition("=")
        if value:
            values[key] = value
        writer.write(f"{values.get(key)}\n".encode())
        writer.close()

    server = await asyncio.start_server(answer, port=7000)
    await server.serve_forever()


async def ask(node, question):
    """Retry until there is a response."""
    while True:
        try:
            async with asyncio.timeout(1):
                reader, writer = await asyncio.open_connection(node, 7000)
                with contextlib.closing(writer):
                    writer.write(f"{question}\n".encode())
                    if answer := (await reader.readline()).decode().strip():
                        return answer
        except (OSError, TimeoutError):
            await asyncio.sleep(0.1)


@splitbrain.simulate(seeds=50, faults=["kill", "partition"])
async def test_a_value_survives(sim):
    for name in ("n1", "n2", "n3"):
        sim.node(name, serve)
    await ask("n1", "key=value")
    await asyncio.sleep(2)
    assert await ask("n1", "key") == "value"
