#!/usr/bin/env python3
"""g-counter, with a bug: it reads and writes the counter without compare-and-set, so updates are lost."""

from node import NO_SUCH_KEY, Error, Node

node = Node()


async def value():
    try:
        return (await node.rpc("seq-kv", {"type": "read", "key": "counter"}))["value"]
    except Error as error:
        if error.code != NO_SUCH_KEY:
            raise
        return 0


@node.on("add")
async def add(src, body):
    total = await value() + body["delta"]
    await node.rpc("seq-kv", {"type": "write", "key": "counter", "value": total})
    return {"type": "add_ok"}


@node.on("read")
async def read(src, body):
    return {"type": "read_ok", "value": await value()}


if __name__ == "__main__":
    node.run()
