#!/usr/bin/env python3
"""lin-kv, with a bug: each node serves reads from its local state, which may be stale."""

from lin_kv import apply, node


@node.on("read")
def read(src, body):
    return apply(body)


if __name__ == "__main__":
    node.run()
