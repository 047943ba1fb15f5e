"""Leaderless registers with compare-and-set (CASPaxos)."""

import time

from base import BUGS, chance, disk, save, serve, unique

ZERO = [0, ""]
highest = 0


def on_peer(m, _sender):
    global highest
    highest = max(highest, (m.get("by") or m["ballot"])[0])
    if m["t"] == "refused":
        return None
    key = m["key"]
    accepted = disk.get("a" + key, [ZERO, None])
    floor = max(disk.get("p" + key, ZERO), accepted[0])
    if m["ballot"] < floor:
        return {"no": floor}
    if m["t"] == "accept":
        save({"a" + key: [m["ballot"], m["value"]]})
        return {}
    if "forget-promise" in BUGS:  # promises are kept only in memory
        disk["p" + key] = m["ballot"]
        return {"accepted": accepted}
    save({"p" + key: m["ballot"]})
    return {"accepted": accepted}


def on_client(m):
    global highest
    if m["op"] == "status":
        return {}
    end = time.monotonic() + 0.5
    while time.monotonic() < end:
        highest += 1
        head = {"key": m["key"], "ballot": [highest, unique()]}
        answers = yield {"t": "prepare", **head}
        if answers:
            old = max((a["accepted"] for a in answers), key=lambda p: p[0])[1]
            changes = m["op"] == "write" or (m["op"] == "cas" and old == m["old"])
            if (yield {"t": "accept", "value": m["value"] if changes else old, **head}):
                return {"value": old, "changed": changes}
            if changes:
                return {"unknown": "not accepted by a majority"}
        yield 0.05 * chance()
    return {"refused": "no quorum"}


serve(on_client, on_peer)
