#!/usr/bin/env python3
"""lin-kv: registers with read, write and compare-and-set, replicated by Raft."""

from node import CHANGED_MEANWHILE, NO_SUCH_KEY, Error, Node

from raft import Raft

node = Node()
store = {}


def apply(request):
    kind, key = request["type"], request["key"]
    if kind == "write":
        store[key] = request["value"]
        return {"type": "write_ok"}
    if key not in store:
        raise Error(NO_SUCH_KEY, f"there is no {key}")
    if kind == "read":
        return {"type": "read_ok", "value": store[key]}
    if store[key] != request["from"]:
        raise Error(CHANGED_MEANWHILE, f"{key} is {store[key]}, not {request['from']}")
    store[key] = request["to"]
    return {"type": "cas_ok"}


raft = Raft(node, apply)
for kind in ("read", "write", "cas"):
    node.on(kind)(raft.submit)

if __name__ == "__main__":
    node.run()
