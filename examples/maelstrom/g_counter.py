#!/usr/bin/env python3
"""g-counter: a counter in the service seq-kv, updated by compare-and-set.

seq-kv may return a stale value. So the sum is stored with a version number, and a read increments that version: the
compare-and-set succeeds only if the value was current.
"""

from node import CHANGED_MEANWHILE, NO_SUCH_KEY, Error, Node

node = Node()


async def change(delta):
    """Add to the counter, and return its sum."""
    while True:
        try:
            old = (await node.rpc("seq-kv", {"type": "read", "key": "counter"}))["value"]
        except Error as error:
            if error.code != NO_SUCH_KEY:
                raise
            old = [0, 0]
        new = [old[0] + delta, old[1] + 1]
        request = {"type": "cas", "key": "counter", "from": old, "to": new, "create_if_not_exists": True}
        try:
            await node.rpc("seq-kv", request)
        except Error as error:
            if error.code != CHANGED_MEANWHILE:
                raise
        else:
            return new[0]


@node.on("add")
async def add(src, body):
    await change(body["delta"])
    return {"type": "add_ok"}


@node.on("read")
async def read(src, body):
    return {"type": "read_ok", "value": await change(0)}


if __name__ == "__main__":
    node.run()
