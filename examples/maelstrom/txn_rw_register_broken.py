#!/usr/bin/env python3
"""txn-rw-register, with a bug: each read and write is a separate Raft command, so transactions interleave."""

from txn_rw_register import node, raft


@node.on("txn")
async def txn(src, body):
    done = []
    for step in body["txn"]:
        done += (await raft.submit(src, {"type": "txn", "txn": [step]}))["txn"]
    return {"type": "txn_ok", "txn": done}


if __name__ == "__main__":
    node.run()
