#!/usr/bin/env python3
"""broadcast: each node resends messages to its neighbours until they acknowledge them."""

from node import Node

PAUSE = 0.1  # batching interval in seconds: longer means fewer messages, but higher latency

node = Node()
seen = {}  # used as an ordered set
unconfirmed = {}  # neighbour -> messages that it has not acknowledged


def learn(messages, src):
    for message in messages:
        if message not in seen:
            seen[message] = True
            for neighbour, waiting in unconfirmed.items():
                if neighbour != src:
                    waiting[message] = True


@node.on("topology")
def topology(src, body):
    for neighbour in body["topology"][node.id]:
        unconfirmed.setdefault(neighbour, dict(seen))
    return {"type": "topology_ok"}


@node.on("broadcast")
def broadcast(src, body):
    learn([body["message"]], src)
    return {"type": "broadcast_ok"}


@node.on("read")
def read(src, body):
    return {"type": "read_ok", "messages": list(seen)}


@node.on("gossip")
def gossip(src, body):
    learn(body["messages"], src)
    node.send(src, {"type": "confirm", "messages": body["messages"]})


@node.on("confirm")
def confirm(src, body):
    for message in body["messages"]:
        unconfirmed[src].pop(message, None)


@node.every(PAUSE)
def tell():
    for neighbour, waiting in unconfirmed.items():
        if waiting:
            node.send(neighbour, {"type": "gossip", "messages": list(waiting)})


if __name__ == "__main__":
    node.run()
