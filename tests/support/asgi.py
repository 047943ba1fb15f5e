"""Requests to an ASGI application, without a socket."""

import asyncio


def request(app, path, host=b"localhost:8420", method="GET"):
    """Return the status, the headers and the text of a page."""
    path, _, query = path.partition("?")
    scope = {
        "type": "http", "method": method, "path": path, "raw_path": path.encode(), "query_string": query.encode(),
        "headers": [(b"host", host)], "scheme": "http", "server": ("localhost", 80), "root_path": "",
    }  # fmt: skip
    sent = []

    async def receive():
        await asyncio.sleep(3600)

    async def send(message):
        sent.append(message)

    asyncio.run(app(scope, receive, send))
    text = b"".join(message.get("body", b"") for message in sent[1:]).decode()
    return sent[0]["status"], {name.decode(): value.decode() for name, value in sent[0]["headers"]}, text
