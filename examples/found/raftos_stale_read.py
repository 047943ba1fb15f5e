"""raftos 0.2.6, an asyncio Raft library, is not linearizable when its leader is killed.

    pip install '.[found]' && pip install --no-deps raftos==0.2.6
    splitbrain sim run examples/found/raftos_stale_read.py:scenario --fault kill

Three servers replicate one value. Clients read and write it through the leader. The checker finds that no order of
their operations explains all responses.
"""

import asyncio
import json
import tempfile
from collections.abc import Awaitable, Callable
from typing import Any

import raftos.server

from splitbrain import Host, Sim

NAMES = ["n1", "n2", "n3"]
PORT = 9000


class Plain:
    """Replaces raftos's encryption, whose library is unavailable on Python 3.11."""

    def __init__(self, _config: object) -> None:
        pass

    def encrypt(self, data: bytes) -> bytes:
        return data

    decrypt = encrypt


class Json:
    """Replaces raftos's serializer, whose library is unavailable on Python 3.11."""

    @staticmethod
    def pack(data: Any) -> bytes:
        return json.dumps(data).encode()

    @staticmethod
    def unpack(data: bytes) -> Any:
        return json.loads(data)


class OldAsyncio:
    """Accepts the `loop` argument that raftos passes, which Python 3.10 removed."""

    def __getattr__(self, name: str) -> Any:
        return getattr(asyncio, name)

    def Queue(self, loop: object = None) -> asyncio.Queue[Any]:  # noqa: N802 - asyncio's name
        del loop
        return asyncio.Queue()


async def ask(name: str, question: dict[str, int]) -> dict[str, Any]:
    """Send one request to a server."""
    async with asyncio.timeout(1):
        reader, writer = await asyncio.open_connection(name, PORT)
        writer.write(json.dumps(question).encode() + b"\n")
        line = await reader.readline()
        writer.close()
    if not line:
        raise ConnectionError("the server has closed the connection")
    answer: dict[str, Any] = json.loads(line)
    return answer


async def client(sim: Sim, number: int) -> None:
    """Read and write through random servers; only the leader accepts requests."""
    draw = sim.stream(f"client {number}")
    for count in range(250):
        await asyncio.sleep(draw.random() / 5)
        name, reads = draw.choice(NAMES), draw.random() < 0.5
        value = None if reads else 1000 * number + count
        with sim.operation("read" if reads else "write", "value", value) as operation:
            answer = await ask(name, {} if value is None else {"write": value})
            operation.done(answer["value"], ok=answer["ok"], node=name)


def scenario(sim: Sim) -> Callable[[], Awaitable[Any]]:
    """Run three clients for 25 seconds."""
    sim.model = "etcd-register"
    sim.expect_crash(ValueError)  # a second bug: raftos cannot read a log that has lost unsynced writes
    logs = tempfile.mkdtemp()

    async def serve(host: Host) -> None:

        raftos.server.asyncio = OldAsyncio()
        asyncio.futures.InvalidStateError = asyncio.InvalidStateError  # its name before Python 3.8
        raftos.configure({"log_path": f"{logs}/{host.name}", "serializer": Json, "cryptor": Plain})
        addresses = {name: f"{sim.world.hosts[name].address}:8000" for name in NAMES}
        await raftos.register(addresses[host.name], cluster=list(addresses.values()))

        async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            asked = json.loads(await reader.readline())
            leads = raftos.get_leader() == addresses[host.name]
            value = raftos.Replicated(name="value")
            if leads and "write" in asked:
                await value.set(asked["write"])
            answer = {"ok": leads, "value": await value.get() if leads and not asked else None}
            writer.write(json.dumps(answer).encode() + b"\n")
            writer.close()

        async with await asyncio.start_server(on_client, port=PORT) as server:
            await server.serve_forever()

    for name in NAMES:
        sim.node(name, serve)
    return lambda: asyncio.gather(*(client(sim, number) for number in (1, 2, 3)))
