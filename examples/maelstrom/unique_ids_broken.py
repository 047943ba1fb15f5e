#!/usr/bin/env python3
"""unique-ids, with a bug: each node uses its own counter, so different nodes return the same IDs."""

import itertools

from node import Node

node = Node()
numbers = itertools.count()


@node.on("generate")
def generate(src, body):
    return {"type": "generate_ok", "id": next(numbers)}


if __name__ == "__main__":
    node.run()
