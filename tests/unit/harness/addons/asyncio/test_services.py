"""`splitbrain.services` with the clients that everybody uses."""

from __future__ import annotations

import asyncio

import aiohttp
import nats
import pytest
import redis.asyncio as redis

import splitbrain
from splitbrain import services
from splitbrain.harness.addons.asyncio.scenario import run
from splitbrain.harness.errors import ConfigError


def passes(test, **options):
    ran = run(test, 1, **options)
    assert ran.valid == "valid", ran.lines


@pytest.mark.integration
@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_finds_a_redis(protocol):
    pytest.importorskip("fakeredis")

    async def test(sim):
        sim.node("cache", services.redis())
        await asyncio.sleep(0.1)
        client = redis.Redis(host="cache", protocol=protocol, decode_responses=True)
        assert await client.set("a", "1")
        assert [await client.get("a"), await client.get("b"), await client.incr("a")] == ["1", None, 2]
        assert (await client.info("server"))["redis_version"]
        await client.hset("h", mapping={"x": 1, "y": 2})
        assert await client.hgetall("h") == {"x": "1", "y": "2"}
        await client.sadd("s", "b", "a")
        assert await client.smembers("s") == {"a", "b"}
        await client.zadd("z", {"m": 1.5})
        assert await client.zscore("z", "m") == 1.5
        with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
            await client.lpush("a", 1)
        await client.set("short", 1, px=500)
        await asyncio.sleep(1)
        assert await client.get("short") is None
        async with client.pipeline(transaction=True) as pipeline:
            assert (await pipeline.set("q", 1).get("q").execute())[1] == "1"
        async with client.pubsub() as channel:
            await channel.subscribe("news")
            await channel.get_message(timeout=1)
            await client.publish("news", "hello")
            assert (await channel.get_message(timeout=1))["data"] == "hello"
        assert await client.blpop("jobs", timeout=1) is None
        later = asyncio.ensure_future(client.blpop("jobs", timeout=10))
        await asyncio.sleep(1)
        await client.rpush("jobs", 7)
        assert list(await later) == ["jobs", "7"]
        await client.aclose()

    passes(test)


@pytest.mark.integration
@pytest.mark.parametrize("protocol", [2, 3])
def test_a_redis_runs_scripts(protocol):
    pytest.importorskip("fakeredis")
    pytest.importorskip("lupa")

    async def test(sim):
        sim.node("cache", services.redis())
        await asyncio.sleep(0.1)
        client = redis.Redis(host="cache", protocol=protocol, decode_responses=True)
        async with client.lock("mine", timeout=5):  # its release is a script
            assert not await client.set("mine", 1, nx=True)
        assert await client.get("mine") is None
        await client.aclose()

    passes(test)


@pytest.mark.parametrize("durable", [True, False])
def test_a_redis_keeps_what_it_is_told_to_keep(durable):
    pytest.importorskip("fakeredis")

    async def test(sim):
        sim.node("cache", services.redis(durable=durable))
        await asyncio.sleep(0.1)
        client = redis.Redis(
            host="cache", retry_on_error=[redis.ConnectionError]
        )  # reconnects after the kill
        await client.set("a", "1")
        await sim.world.kill("cache")
        await sim.world.start("cache")
        await asyncio.sleep(0.1)
        assert await client.get("a") == (b"1" if durable else None)
        await client.aclose()

    passes(test)


def test_nats_py_finds_a_nats():
    async def test(sim):
        sim.node("queue", services.nats())
        await asyncio.sleep(0.1)
        client = await nats.connect("nats://queue:4222")
        seen = []

        async def see(message):
            seen.append((message.subject, message.data, message.headers))

        await client.subscribe("a.*", cb=see)
        for _ in range(2):
            await client.subscribe("a.>", queue="workers", cb=see)
        await client.publish("a.b", b"1", headers={"k": "v"})
        await client.publish("a.b.c", b"2")
        await client.publish("a", b"3")
        await client.flush()
        await asyncio.sleep(0.1)
        assert sorted(seen, key=str) == [("a.b", b"1", {"k": "v"})] * 2 + [("a.b.c", b"2", None)]

        async def answer(message):
            await message.respond(b"yes, " + message.data)

        await client.subscribe("questions", cb=answer)
        assert (await client.request("questions", b"you?")).data == b"yes, you?"
        with pytest.raises(nats.errors.NoRespondersError):
            await client.request("nobody", b"you?")
        await client.drain()

    passes(test)


def test_the_limit_of_a_nats_subscription_counts_its_earlier_messages():
    async def test(sim):
        sim.node("queue", services.nats())
        await asyncio.sleep(0.1)
        reader, writer = await asyncio.open_connection("queue", 4222)
        publish = b"PUB a 1\r\nx\r\n"
        writer.write(
            b"CONNECT {}\r\nSUB a 1\r\n" + publish * 2 + b"UNSUB 1 3\r\n" + publish * 3 + b"PING\r\n"
        )
        assert (await reader.readuntil(b"PONG")).count(b"MSG a 1") == 3
        writer.close()

    passes(test)


def test_http_clients_find_an_http_service():
    async def charge(request):
        return 201, {"got": request.json(), "query": dict(request.query)}

    async def body():
        yield b"[1,"
        yield b"2]"

    async def test(sim):
        routes = {"POST /charges": charge, "GET /busy": (503, "no")}
        routes["GET /users/{name}"] = lambda request: request.parts["name"]
        sim.node("payments", services.http(routes))
        await asyncio.sleep(0.1)
        async with aiohttp.ClientSession("http://payments") as client:
            async with client.post("/charges?a=b", data=body()) as answer:
                assert (answer.status, await answer.json()) == (201, {"got": [1, 2], "query": {"a": "b"}})
            async with client.get("/users/ann%20b") as answer:
                assert await answer.text() == "ann b"
            for path, status in (("/busy", 503), ("/nothing", 404)):
                async with client.get(path) as answer:
                    assert answer.status == status

    passes(test)


@pytest.mark.parametrize(
    ("service", "port", "said"),
    [
        (services.http({}), 80, b"HTTP/1.1 400 "),
        (services.nats(), 4222, b"-ERR 'Unknown Protocol Operation'"),
    ],
)
def test_nonsense_is_answered_and_ends_the_connection(service, port, said):
    async def test(sim):
        sim.node("n1", service)
        await asyncio.sleep(0.1)
        reader, writer = await asyncio.open_connection("n1", port)
        writer.write(b"nonsense\r\n\r\n")
        assert said in await reader.read()
        writer.close()

    passes(test)


def test_a_route_has_a_method():
    with pytest.raises(ConfigError, match="'/users' has no method"):
        services.http({"/users": 1})


def test_an_http_answer_without_a_body_leaves_the_connection_in_order():
    async def test(sim):
        sim.node("payments", services.http({"DELETE /users/1": (204, None), "GET /users": [2]}))
        await asyncio.sleep(0.1)
        async with aiohttp.ClientSession(
            "http://payments", connector=aiohttp.TCPConnector(limit=1)
        ) as client:
            for _ in range(3):
                assert (await client.delete("/users/1")).status == 204
                assert await (await client.get("/users")).json() == [2]

    passes(test)


def test_a_client_of_a_function_that_raises_does_not_wait_for_ever():
    def broken(request):
        raise KeyError(request.path)

    async def test(sim):
        sim.node("payments", services.http({"GET /users": broken}))
        await asyncio.sleep(0.1)
        reader, writer = await asyncio.open_connection("payments", 80)
        writer.write(b"GET /users HTTP/1.1\r\n\r\n")
        assert await asyncio.wait_for(reader.read(), 5) == b""
        writer.close()

    ran = run(test, 1)
    assert {check.name for check in ran.checks if check.valid != "valid"} == {"nodes"}, "the client was told"


def test_ordinary_requests_of_an_http_client():
    routes = {"POST /upload": "stored", "GET /files/{name}": lambda request: request.parts["name"]}

    async def scenario(sim):
        sim.node("api", splitbrain.services.http(routes))
        await asyncio.sleep(1)
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(10)) as session:
            assert (
                await (await session.post("http://api/upload", data=b"x", expect100=True)).text() == "stored"
            )
            assert await (await session.get("http://api/files/a%2Fb")).text() == "a/b"
            assert (await session.head("http://api/files/a")).status == 200

    assert splitbrain.run_scenario(scenario, 1).lines == ()
