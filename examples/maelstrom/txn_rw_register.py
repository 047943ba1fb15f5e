#!/usr/bin/env python3
"""txn-rw-register: each transaction of reads and writes is one Raft command."""

from node import Node

from raft import Raft

node = Node()
registers = {}


def apply(request):
    done = []
    for f, key, value in request["txn"]:
        if f == "w":
            registers[key] = value
        done.append([f, key, registers.get(key)])
    return {"type": "txn_ok", "txn": done}


raft = Raft(node, apply)


@node.on("txn")
async def txn(src, body):
    return await raft.submit(src, body)


if __name__ == "__main__":
    node.run()
