#!/usr/bin/env python3
"""g-set, with a bug: a peer's set replaces the local set, instead of being merged into it."""

from g_set import elements, node


@node.on("merge")
def merge(src, body):
    elements.clear()
    elements.update(body["elements"])


if __name__ == "__main__":
    node.run()
