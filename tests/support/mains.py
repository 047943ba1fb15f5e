"""The usual ways to start a server; each responds on port 7000 with its command line."""

# ruff: noqa: PLC0415 - each program imports only its own framework

import argparse
import asyncio
import os
import signal
import sys
import threading


def greeting():
    return " ".join(sys.argv[1:]).encode()


async def listen():
    async def on_client(reader, writer):
        await reader.read(1000)
        writer.write(greeting())
        writer.close()

    return await asyncio.start_server(on_client, port=7000)


async def serve():
    await (await listen()).serve_forever()


def run():
    asyncio.run(serve())


def runner():
    with asyncio.Runner() as one:
        server = one.run(listen())
        one.run(server.serve_forever())


def run_forever():
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    loop.add_signal_handler(signal.SIGTERM, loop.stop)
    loop.run_until_complete(listen())
    loop.run_forever()
    loop.close()


async def background_loop():
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(serve(), loop))


def with_anyio():
    import anyio

    anyio.run(serve)


def with_aiohttp():
    from aiohttp import web

    async def index(_request):
        return web.Response(body=greeting())

    app = web.Application()
    app.router.add_get("/", index)
    web.run_app(app, port=7000)


def with_uvicorn():
    import uvicorn

    async def app(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": greeting()})

    uvicorn.run(app, host="0.0.0.0", port=7000, lifespan="off")


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--name", required=True)
    sys.stdout.reconfigure(line_buffering=True)
    sys.stdout.buffer.write(
        f"{parser.parse_args().name} {os.environ['ROLE']} {sys.stdin.read()!r}\n".encode()
    )
    run()
