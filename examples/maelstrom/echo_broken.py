#!/usr/bin/env python3
"""echo, with a bug: a mutable default argument is shared by all calls."""

from node import Node

node = Node()


@node.on("echo")
def echo(src, body, reply={"type": "echo_ok"}):  # noqa: B006
    reply.setdefault("echo", body["echo"])  # always the first message
    return reply


if __name__ == "__main__":
    node.run()
