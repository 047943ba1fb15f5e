#!/usr/bin/env python3
"""g-set: a grow-only set; each node gossips its whole set to the others."""

from node import Node

node = Node()
elements = set()


@node.on("add")
def add(src, body):
    elements.add(body["element"])
    return {"type": "add_ok"}


@node.on("read")
def read(src, body):
    return {"type": "read_ok", "value": sorted(elements)}


@node.on("merge")
def merge(src, body):
    elements.update(body["elements"])


@node.every(0.2)
def tell():
    for other in node.others:
        node.send(other, {"type": "merge", "elements": sorted(elements)})


if __name__ == "__main__":
    node.run()
