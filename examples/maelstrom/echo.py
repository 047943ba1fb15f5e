#!/usr/bin/env python3
"""echo: replies with the content of the request."""

from node import Node

node = Node()


@node.on("echo")
def echo(src, body):
    return {"type": "echo_ok", "echo": body["echo"]}


if __name__ == "__main__":
    node.run()
