#!/usr/bin/env python3
"""lin-mutex: a single lock with a queue of waiting clients, replicated by Raft.

A client holds the lock until it unlocks. `lock` first enqueues the client, and then waits until the client is first.
"""

import asyncio

from node import UNAVAILABLE, Error, Node

from raft import Raft

node = Node()
queue = []  # clients; the first one holds the lock


def apply(request):
    client = request["client"]
    if request["type"] == "lock":
        if client not in queue:
            queue.append(client)
        return {"type": "lock_ok", "yours": queue[0] == client}
    if not queue or queue[0] != client:
        raise Error(UNAVAILABLE, f"{client} does not hold the lock")
    queue.pop(0)
    return {"type": "unlock_ok"}


raft = Raft(node, apply)


@node.on("lock")
async def lock(src, body):
    while not (await raft.submit(src, {"type": "lock", "client": src}))["yours"]:
        await asyncio.sleep(0.02)
    return {"type": "lock_ok"}


@node.on("unlock")
async def unlock(src, body):
    return await raft.submit(src, {"type": "unlock", "client": src})


if __name__ == "__main__":
    node.run()
