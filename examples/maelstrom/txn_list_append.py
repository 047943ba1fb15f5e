#!/usr/bin/env python3
"""txn-list-append: all lists form one immutable version; a transaction writes a new one, and moves a pointer.

The versions and the pointer are in the service lin-kv. The pointer is moved by compare-and-set; if that fails, the
transaction is retried.
"""

import itertools
import time

from node import CHANGED_MEANWHILE, NO_SUCH_KEY, Error, Node

node = Node()
started = time.time_ns()
versions = itertools.count()


async def ask(kind, key, **more):
    return await node.rpc("lin-kv", {"type": kind, "key": key, **more})


async def newest():
    """Return the name of the newest version, and its lists."""
    try:
        name = (await ask("read", "newest"))["value"]
    except Error as error:
        if error.code != NO_SUCH_KEY:
            raise
        return None, {}
    return name, (await ask("read", name))["value"]


def perform(steps, lists):
    """Apply the steps, and return their results and the new lists."""
    lists = dict(lists)
    done = []
    for f, key, value in steps:
        name = str(key)  # JSON keys are strings
        if f == "append":
            lists[name] = [*lists.get(name, []), value]
        done.append([f, key, lists.get(name) if f == "r" else value])
    return done, lists


async def move(old, new):
    """Move the pointer from one version to another, and return whether that succeeded."""
    try:
        await ask("cas", "newest", **{"from": old, "to": new, "create_if_not_exists": True})
    except Error as error:
        if error.code != CHANGED_MEANWHILE:
            raise
        return False
    return True


@node.on("txn")
async def txn(src, body):
    while True:
        old, lists = await newest()
        done, changed = perform(body["txn"], lists)
        if changed == lists:
            break
        new = f"{node.id}-{started}-{next(versions)}"
        await ask("write", new, value=changed)
        if await move(old, new):
            break
    return {"type": "txn_ok", "txn": done}


if __name__ == "__main__":
    node.run()
