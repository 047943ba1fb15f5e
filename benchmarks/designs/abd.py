"""Leaderless quorum registers (ABD)."""

from base import BUGS, disk, save, serve, unique

EMPTY = [[0, ""], None]


def on_peer(m, _sender):
    held = disk.get(m["key"], EMPTY)
    if m["t"] == "put" and m["pair"][0] > held[0]:
        save({m["key"]: m["pair"]})
    return {"pair": held}


def on_client(m):
    if m["op"] == "status":
        return {}
    answers = yield {"t": "get", "key": m["key"]}
    if "sloppy" in BUGS:  # without a majority, the node's own copy will do
        answers = answers or [{"pair": disk.get(m["key"], EMPTY)}]
    if not answers:
        return {"refused": "no quorum"}
    pair = max((a["pair"] for a in answers), key=lambda p: p[0])
    if m["op"] == "write":
        pair = [[pair[0][0] + 1, unique()], m["value"]]
    else:
        if "no-write-back" in BUGS:  # a read returns what only a minority has
            return {"value": pair[1]}
        if all(a["pair"][0] == pair[0] for a in answers):
            return {"value": pair[1]}
    stored = yield {"t": "put", "key": m["key"], "pair": pair}
    return {"value": pair[1]} if stored else {"unknown": "no quorum"}


serve(on_client, on_peer)
