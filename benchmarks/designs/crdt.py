"""Eventually consistent sets, counters and registers.

Each update is synced locally and pushed once; anti-entropy repairs the rest.
"""

import sys

from base import BUGS, ME, NODES, PORT, disk, save, send, serve

PERIOD = float(sys.argv[4])
PEERS = [n for n in NODES if n != ME]
have, by_key = dict.fromkeys(NODES, 0), {}


def index(updates):
    for name, (key, *rest) in updates.items():
        origin, _ = name.split("/")
        by_key.setdefault(key, []).append(rest)
        while f"{origin}/{have[origin] + 1}" in disk:
            have[origin] += 1


def on_peer(m, sender):
    if m["t"] == "pull":
        names = [f"{n}/{i + 1}" for n in NODES for i in range(m["have"][n], have[n])]
        for at in range(0, len(names), 300):
            send(
                (sender, PORT),
                {"t": "push", "updates": {n: disk[n] for n in names[at : at + 300] if n in disk}},
            )
    elif new := {n: u for n, u in m["updates"].items() if n not in disk}:
        save(new)
        index(new)


def anti_entropy():
    while True:
        yield PERIOD
        if "push-only" in BUGS:  # there is no anti-entropy
            continue
        for node in PEERS:
            send((node, PORT), {"t": "pull", "have": have})


def on_client(m):
    if m["op"] == "status":
        covered = [disk.get(f"{n}/{i + 1}") for n in NODES for i in range(have[n])]
        return {"have": have, "digest": sum(u[3] for u in covered if u)}
    updates = by_key.get(m["key"], [])
    if m["op"] == "list":
        return {"value": [u[2] for u in sorted(updates)]}
    if "first-write-stays" in BUGS and updates and m["value"] is not None:
        # An overwrite is only acknowledged.
        return {}
    new = {f"{ME}/{have[ME] + 1}": [m["key"], max((u[0] for u in updates), default=0) + 1, ME, m["value"]]}
    save(new)
    index(new)
    for node in PEERS:
        send((node, PORT), {"t": "push", "updates": new})
    return {}
    yield


index(disk)
if "forget-deletes" in BUGS:  # a restart drops the updates without a value
    by_key = {key: [u for u in updates if u[2] is not None] for key, updates in by_key.items()}
serve(on_client, on_peer, anti_entropy())
