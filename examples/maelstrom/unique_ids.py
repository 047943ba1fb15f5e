#!/usr/bin/env python3
"""unique-ids: an ID combines the node's name, its start time and a counter."""

import itertools
import time

from node import Node

node = Node()
started = time.time_ns()  # the counter restarts after a kill
numbers = itertools.count()


@node.on("generate")
def generate(src, body):
    return {"type": "generate_ok", "id": f"{node.id}-{started}-{next(numbers)}"}


if __name__ == "__main__":
    node.run()
