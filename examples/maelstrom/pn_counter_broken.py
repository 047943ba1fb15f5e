#!/usr/bin/env python3
"""pn-counter, with a bug: each node has a single sum, and reports are merged by taking the maximum.

That is correct for a grow-only counter, but it loses decrements.
"""

from node import Node

node = Node()
sums = {}  # node -> its sum


@node.on("add")
def add(src, body):
    sums[node.id] = sums.get(node.id, 0) + body["delta"]
    return {"type": "add_ok"}


@node.on("read")
def read(src, body):
    return {"type": "read_ok", "value": sum(sums.values())}


@node.on("merge")
def merge(src, body):
    for name, value in body["sums"].items():
        sums[name] = max(sums.get(name, value), value)


@node.every(0.2)
def tell():
    for other in node.others:
        node.send(other, {"type": "merge", "sums": sums})


if __name__ == "__main__":
    node.run()
