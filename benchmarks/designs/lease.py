"""A leader with a lease. Writes go to a majority, fenced by the epoch; reads are local."""

import sys
import time

from base import BUGS, ME, NODES, chance, disk, save, serve

LEASE = float(sys.argv[4])
clock = time.monotonic
if "wall-clock" in BUGS:  # leases are measured on the wall clock
    clock = time.time
holder, granted_until = None, clock() + LEASE  # a restarted node may have granted a lease
if "forget-lease" in BUGS:  # a restarted node grants a new lease at once
    granted_until = 0
epoch = highest = sequence = lease_until = 0
cache, busy = {}, set()
# Not a bug: a restarted node only joins a running group, so a total outage needs an operator.
is_member = not (disk and "operator" in BUGS)


def on_peer(m, sender):
    global holder, granted_until, highest, is_member
    promised = disk.get("epoch", 0)
    highest = max(highest, promised, m.get("by", 0))
    if m["t"] == "refused":
        return None
    taken = holder != sender and clock() < granted_until
    if m["t"] == "probe":
        return {"no": promised} if taken else {"epoch": promised}
    if m["epoch"] < promised or (m["t"] == "lease" and taken):
        return {"no": promised}
    if m["epoch"] > promised:
        save({"epoch": m["epoch"]})
    if m["t"] == "lease":
        holder, granted_until, is_member = sender, clock() + LEASE, True
        return {}
    held = disk.get("k" + m["key"], [[0, 0], None])
    if m["t"] == "put" and m["pair"][0] > held[0]:
        save({"k" + m["key"]: m["pair"]})
    return {"pair": held}


def leads():
    return clock() < lease_until and epoch


def keep_lease():
    global epoch, lease_until, cache
    while True:
        wanted = epoch
        if not epoch or highest > epoch:
            epoch = 0
            yield LEASE * (0.05 + 0.25 * chance())
            if not is_member or (holder != ME and clock() < granted_until):
                continue
            answers = yield {"t": "probe"}
            if not answers:
                continue
            top = max(highest, disk.get("used", 0), *(a["epoch"] for a in answers))
            wanted, cache = (top // 10 + 1) * 10 + NODES.index(ME), {}
            save({"used": wanted})
        start = clock()
        if (yield {"t": "lease", "epoch": wanted, "wait": LEASE * 0.6}):
            if "from-ack" in BUGS:  # the lease is counted from the answers, not from the request
                start = clock()
            epoch, lease_until = wanted, start + LEASE * 0.95
            yield LEASE / 4
        else:
            epoch = 0 if clock() > lease_until else epoch
            yield LEASE / 50


def on_client(m):
    global sequence, is_member
    if m["op"] == "bootstrap":
        is_member = True
        return {}
    if m["op"] == "status":
        return {"leads": leads() or False} if is_member else {"refused": "offline"}
    key = m["key"]
    if m["op"] == "read" and key in cache and leads():
        return {"value": cache[key]}
    for _ in range(10):
        if key in busy:
            yield 0.02
    mine, known = leads(), cache
    if not mine or key in busy:
        return {"refused": "busy" if mine else "not the leader"}
    busy.add(key)
    try:
        old = known.get(key)
        if key not in known:
            answers = yield {"t": "get", "epoch": mine, "key": key}
            if not answers:
                return {"refused": "no quorum"}
            old = max((a["pair"] for a in answers), key=lambda p: p[0])[1]
        changes = m["op"] == "write" or (m["op"] == "cas" and old == m["old"])
        new = m["value"] if changes else old
        sequence += 1
        if not (yield {"t": "put", "epoch": mine, "key": key, "pair": [[mine, sequence], new]}):
            return {"unknown": "no quorum"}
        known[key] = new
        return {"value": old, "changed": changes}
    finally:
        busy.discard(key)


serve(on_client, on_peer, keep_lease())
