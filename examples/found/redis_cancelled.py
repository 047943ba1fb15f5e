"""redis-py 4.5.1 returns the response to a cancelled command to the next caller, who sees another user's data.

    pip install '.[found]'
    splitbrain sim run examples/found/redis_cancelled.py:scenario --fault latency

A web server caches each user's page. A browser times out after 50 ms, so the server cancels the command.
The response stays in the connection, and the next user of the connection reads it. Later versions close such a
connection.
"""

import asyncio
import random

import redis.asyncio as redis

import splitbrain
from splitbrain import Host, Sim

USERS = [f"user{number}" for number in range(5)]


async def cache(_: Host) -> None:
    """Serve a subset of the Redis protocol, in which the value of each key is its name."""

    async def on_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while header := await reader.readline():
            words = []
            for _ in range(int(header[1:])):
                size = int((await reader.readline())[1:])
                words.append((await reader.readexactly(size + 2))[:-2])
            answer = b"$%d\r\n%b\r\n" % (len(words[1]), words[1]) if words[0] == b"GET" else b"+OK\r\n"
            writer.write(answer)
        writer.close()

    async with await asyncio.start_server(on_client, port=6379) as server:
        await server.serve_forever()


async def scenario(sim: Sim) -> None:
    """Five users request their pages from a web server for ten seconds."""

    async def web(_: Host) -> None:
        pool = redis.Redis(host="cache", port=6379)

        async def browse(user: str) -> None:
            while True:
                await asyncio.sleep(random.random())
                try:
                    async with asyncio.timeout(0.05):
                        page = await pool.get(user)
                except (OSError, redis.RedisError) as error:
                    print(f"{user} gives up: {type(error).__name__}")
                else:
                    splitbrain.always(
                        page == user.encode(), "users see their own pages", user=user, page=page
                    )

        await asyncio.gather(*map(browse, USERS))

    sim.node("cache", cache)
    sim.node("web", web)
    await asyncio.sleep(10)
