"""kademlia 2.2.3 does not find a value that it has stored, on a network without faults.

    pip install '.[found]'
    splitbrain sim run examples/found/kademlia_lookup.py:scenario --seeds 0:100

Eight nodes keep running. One stores a value, and another looks it up. The lookup finds no neighbours, although the
routing table has contacts: it alternates between the buckets to the left and to the right of the key, and stops as
soon as either side is exhausted.
"""

import asyncio
from collections.abc import Awaitable, Callable

from kademlia.network import Server

from splitbrain import Host, Sim

PORT = 8468
NAMES = [f"n{number}" for number in range(1, 9)]


def scenario(sim: Sim) -> Callable[[], Awaitable[None]]:
    """Store and look up ten values, each through randomly chosen nodes."""
    servers: dict[str, Server] = {}

    async def serve(host: Host) -> None:
        server = Server(ksize=3)
        await server.listen(PORT)
        await asyncio.sleep(0.0 if host.name == NAMES[0] else 0.1)
        others = [(sim.world.hosts[name].address, PORT) for name in NAMES[:2] if name != host.name]
        while not await server.bootstrap(others):
            print("no node has answered")
        servers[host.name] = server
        await asyncio.Event().wait()

    for name in NAMES:
        sim.node(name, serve)

    async def test() -> None:
        await asyncio.sleep(5)
        draw, joined = sim.stream("nodes"), sorted(servers)
        for number in range(10):
            await asyncio.sleep(1)
            writer, reader = draw.choice(joined), draw.choice(joined)
            key = f"key{number}"
            print(f"{writer} stores {key}, {reader} asks for it")
            assert await servers[writer].set(key, number)
            found = await servers[reader].get(key)
            assert found == number, f"{writer} has stored {key}, and {reader} does not find it"

    return test
