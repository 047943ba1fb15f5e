"""A key-value server on raftos, with its own transport and storage. Arguments: its address, then all addresses."""

import asyncio
import json
import sys
import zlib

import raftos
from raftos.cryptors import DummyCryptor
from raftos.serializers import JSONSerializer
from raftos.state import Leader

RAFT_PORT, CLIENT_PORT = 8000, 9000
CHECKSUMS_KEPT = 20  # under load, nodes are a few entries apart


class OldQueue(asyncio.Queue):
    """Accepts the argument that Python 3.10 removed."""

    def __init__(self, loop=None):
        super().__init__()


class Server:
    def __init__(self, raft):
        self.raft = raft
        self.busy_leader = None  # a leader of raftos can wait for only one command

    async def serve(self, reader, writer):
        async for line in reader:
            method, *arguments = json.loads(line)
            writer.write(json.dumps(await getattr(self, method)(*arguments)).encode() + b"\n")
        writer.close()

    async def status(self):
        return {"value": isinstance(self.raft.state, Leader) and self.raft.storage.term}

    async def checksums(self):
        """Return the CRCs of the log up to each of the last applied entries."""
        log = self.raft.log
        indexes = range(log.last_applied + 1)[-CHECKSUMS_KEPT:]
        return {"value": [(index, zlib.crc32(json.dumps(log.cache[:index]).encode())) for index in indexes]}

    async def write(self, key, value):
        leader = self.raft.state
        if not isinstance(leader, Leader) or leader is self.busy_leader:
            return {"error": "not the leader, or busy"}
        self.busy_leader = leader
        await raftos.State.set_value(key, value)
        self.busy_leader = None
        return {"value": None}

    async def read(self, key):
        """Write first, since a leader's own copy may be stale."""
        response = await self.write("barrier", None)
        return response | {"value": self.raft.state_machine.cache.get(key)}


async def main(address, *addresses):
    asyncio.Queue = OldQueue
    asyncio.futures.InvalidStateError = asyncio.InvalidStateError  # its name before Python 3.8
    settings = {"log_path": "raft", "serializer": JSONSerializer, "cryptor": DummyCryptor}
    raftos.configure(settings | {"heartbeat_interval": 0.1})
    await raftos.register(f"{address}:{RAFT_PORT}", cluster=[f"{other}:{RAFT_PORT}" for other in addresses])
    server = Server(raftos.server.Node.nodes[0].state)
    await (await asyncio.start_server(server.serve, address, CLIENT_PORT)).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
