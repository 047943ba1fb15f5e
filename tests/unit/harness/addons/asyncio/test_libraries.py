"""Well-known asyncio libraries run unchanged in the simulated world, under faults, the same way each time."""

import asyncio

import aiohttp
import pytest
import websockets
from aiohttp import web
from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.const import Cardinality, Handler
from grpclib.encoding.base import CodecBase
from grpclib.exceptions import GRPCError, StreamTerminatedError
from grpclib.server import Server
from websockets.asyncio.client import connect
from websockets.asyncio.server import broadcast, serve

from splitbrain.harness.addons.asyncio.sim.world import World
from splitbrain.nemesis.target import HEALTHY, LinkRule, Ruleset

CUT = Ruleset({("n1", "test"): LinkRule(blocked=True), ("test", "n1"): LinkRule(blocked=True)})


def twice(make_world, test_of, *, same_trace=True):
    """The result of a test, of two worlds of one seed, which must go the same way."""
    runs = []
    for _ in range(2):
        world = make_world()
        runs.append((world.run(test_of(world)), world.loop.trace_sha256))
        assert world.uncaught == []
    assert runs[0][0] == runs[1][0]
    assert not same_trace or runs[0][1] == runs[1][1]
    return runs[0][0]


def aiohttp_world():
    async def program():
        host = world.hosts["n1"]

        async def put(request):
            host.storage[request.match_info["key"]] = await request.json()
            return web.json_response({"ok": True})

        async def get(request):
            await asyncio.sleep(0.01)
            return web.json_response(host.storage.get(request.match_info["key"]))

        async def talk(request):
            socket = web.WebSocketResponse()
            await socket.prepare(request)
            async for message in socket:
                await socket.send_str(message.data.upper())
            return socket

        app = web.Application()
        app.add_routes([web.put("/{key}", put), web.get("/ws", talk), web.get("/{key}", get)])
        runner = web.AppRunner(app)
        await runner.setup()
        await web.TCPSite(runner, "0.0.0.0", 8080).start()
        await asyncio.Event().wait()

    world = World(1)
    world.host("n1", program)
    return world


def test_aiohttp_serves_and_calls_and_comes_back_after_a_kill():
    def test_of(world):
        async def test():
            timeout = aiohttp.ClientTimeout(total=2)
            async with aiohttp.ClientSession("http://n1:8080", timeout=timeout) as session:
                await session.put("/a", json=[1, 2])
                answers = await asyncio.gather(*(session.get("/a") for _ in range(5)))
                values = [await answer.json() for answer in answers]
                async with session.ws_connect("/ws") as socket:
                    await socket.send_str("hello")
                    values.append((await socket.receive()).data)
                world.network.set_rules(CUT)
                with pytest.raises(TimeoutError):
                    await session.get("/a")
                world.network.set_rules(HEALTHY)
                world.hosts["n1"].kill()
                with pytest.raises(aiohttp.ClientError):
                    await session.get("/a")
                world.hosts["n1"].start()
                await asyncio.sleep(0.5)
                values.append(await (await session.get("/a")).json())
            return values

        return test

    assert twice(aiohttp_world, test_of) == [*[[1, 2]] * 5, "HELLO", [1, 2]]


def websockets_world():
    async def program():
        async def on_client(socket):
            async for message in socket:
                broadcast(server.connections, message)

        async with serve(on_client, "0.0.0.0", 8765) as server:
            await server.wait_closed()

    world = World(2)
    world.host("n1", program)
    return world


def test_websockets_broadcasts_and_tells_clients_of_a_kill():
    def test_of(world):
        async def test():
            async with connect("ws://n1:8765") as one, connect("ws://n1:8765") as two:
                await one.send("news")
                got = [await one.recv(), await two.recv()]
                world.hosts["n1"].kill()
                with pytest.raises(websockets.ConnectionClosedError):
                    await two.recv()
                return got

        return test

    # `broadcast` walks a set of connections, whose order is that of their addresses in memory: no seed can fix that.
    assert twice(websockets_world, test_of, same_trace=False) == ["news", "news"]


class Bytes(CodecBase):
    __content_subtype__ = "bytes"

    def encode(self, message, message_type):
        return message

    def decode(self, data, message_type):
        return data


class Echo:
    async def say(self, stream):
        message = await stream.recv_message()
        await asyncio.sleep(0.1)
        await stream.send_message(message + b"!")

    def __mapping__(self):
        return {"/test.Echo/Say": Handler(self.say, Cardinality.UNARY_UNARY, bytes, bytes)}


def grpclib_world():
    async def program():
        server = Server([Echo()], codec=Bytes())
        await server.start("0.0.0.0", 50051)
        await server.wait_closed()

    world = World(3)
    world.host("n1", program)
    return world


def test_grpclib_calls_over_http2_keep_their_deadlines_while_the_server_stands_still():
    def test_of(world):
        async def test():
            channel = Channel("n1", 50051, codec=Bytes())
            say = UnaryUnaryMethod(channel, "/test.Echo/Say", bytes, bytes)
            answers = list(await asyncio.gather(*(say(b"%d" % i) for i in range(3))))
            world.hosts["n1"].pause()
            with pytest.raises((TimeoutError, GRPCError, StreamTerminatedError)):
                await say(b"late", timeout=1)
            world.hosts["n1"].resume()
            answers.append(await say(b"again", timeout=5))
            channel.close()
            return answers

        return test

    assert twice(grpclib_world, test_of) == [b"0!", b"1!", b"2!", b"again!"]
