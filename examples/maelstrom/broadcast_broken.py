#!/usr/bin/env python3
"""broadcast, with a bug: each message is sent only once, so a lost message is never resent."""

from broadcast import node, tell, unconfirmed


@node.every(0.1)
def forget():
    tell()
    for waiting in unconfirmed.values():
        waiting.clear()


if __name__ == "__main__":
    node.run()
