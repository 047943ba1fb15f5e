#!/usr/bin/env python3
"""lin-mutex, with a bug: the lock is a flag in lin-kv, which is checked and then set without compare-and-set."""

from node import NO_SUCH_KEY, UNAVAILABLE, Error, Node

node = Node()


@node.on("lock")
async def lock(src, body):
    try:
        taken = (await node.rpc("lin-kv", {"type": "read", "key": "lock"}))["value"]
    except Error as error:
        if error.code != NO_SUCH_KEY:
            raise
        taken = None
    if taken is not None:
        raise Error(UNAVAILABLE, f"{taken} has the lock")
    await node.rpc("lin-kv", {"type": "write", "key": "lock", "value": src})
    return {"type": "lock_ok"}


@node.on("unlock")
async def unlock(src, body):
    await node.rpc("lin-kv", {"type": "write", "key": "lock", "value": None})
    return {"type": "unlock_ok"}


if __name__ == "__main__":
    node.run()
