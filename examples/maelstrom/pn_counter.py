#!/usr/bin/env python3
"""pn-counter: each node sums its own increments and decrements, and gossips both sums.

Both sums only grow, so two reports about a node are merged by taking the maximum.
"""

from node import Node

node = Node()
added = {}  # node -> sum of its increments
taken = {}  # node -> sum of its decrements


@node.on("add")
def add(src, body):
    counts = added if body["delta"] > 0 else taken
    counts[node.id] = counts.get(node.id, 0) + abs(body["delta"])
    return {"type": "add_ok"}


@node.on("read")
def read(src, body):
    return {"type": "read_ok", "value": sum(added.values()) - sum(taken.values())}


@node.on("merge")
def merge(src, body):
    for mine, theirs in ((added, body["added"]), (taken, body["taken"])):
        for name, count in theirs.items():
            mine[name] = max(mine.get(name, 0), count)


@node.every(0.2)
def tell():
    for other in node.others:
        node.send(other, {"type": "merge", "added": added, "taken": taken})


if __name__ == "__main__":
    node.run()
