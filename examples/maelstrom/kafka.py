#!/usr/bin/env python3
"""kafka: one node owns each log; the other nodes forward requests to the owner."""

import asyncio
import zlib

from node import Node

node = Node()
logs = {}  # the logs that this node owns: key -> messages
committed = {}  # key -> committed offset


def keeper(key):
    """Return the owner of a log, chosen by a hash that is the same in every process."""
    return node.ids[zlib.crc32(key.encode()) % len(node.ids)]


async def ask(key, body):
    """Send a request to the owner of a log."""
    if keeper(key) == node.id:
        return HERE[body["type"]](node.id, body)
    return await node.rpc(keeper(key), body)


async def ask_all(requests):
    """Send a request to the owners of several logs."""
    return dict(zip(requests, await asyncio.gather(*map(ask, requests, requests.values())), strict=True))


def append_here(src, body):
    log = logs.setdefault(body["key"], [])
    log.append(body["msg"])
    return {"type": "appended", "offset": len(log) - 1}


def read_here(src, body):
    first = body["offset"]
    return {"type": "messages", "messages": list(enumerate(logs.get(body["key"], [])[first:], first))}


def commit_here(src, body):
    committed[body["key"]] = max(body["offset"], committed.get(body["key"], 0))
    return {"type": "committed", "offset": committed[body["key"]]}


def committed_here(src, body):
    return {"type": "committed", "offset": committed.get(body["key"])}


HERE = {"append": append_here, "read_log": read_here, "commit": commit_here, "committed": committed_here}
for kind, handler in HERE.items():
    node.on(kind)(handler)


@node.on("send")
async def send(src, body):
    reply = await ask(body["key"], {"type": "append", "key": body["key"], "msg": body["msg"]})
    return {"type": "send_ok", "offset": reply["offset"]}


@node.on("poll")
async def poll(src, body):
    offsets = body["offsets"].items()
    replies = await ask_all(
        {key: {"type": "read_log", "key": key, "offset": offset} for key, offset in offsets}
    )
    return {"type": "poll_ok", "msgs": {key: reply["messages"] for key, reply in replies.items()}}


@node.on("commit_offsets")
async def commit_offsets(src, body):
    offsets = body["offsets"].items()
    await ask_all({key: {"type": "commit", "key": key, "offset": offset} for key, offset in offsets})
    return {"type": "commit_offsets_ok"}


@node.on("list_committed_offsets")
async def list_committed_offsets(src, body):
    replies = await ask_all({key: {"type": "committed", "key": key} for key in body["keys"]})
    offsets = {key: reply["offset"] for key, reply in replies.items() if reply["offset"] is not None}
    return {"type": "list_committed_offsets_ok", "offsets": offsets}


if __name__ == "__main__":
    node.run()
