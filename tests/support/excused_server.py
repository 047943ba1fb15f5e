"""Quorum registers that misbehave on schedule, for the twins of each excuse.

Each switch has a window in seconds since the node's first request of the load, and may name a node, as in
`busy=2-10` or `exits=5-6@3`. A node that restarts remembers when the load began.

    busy       refuses all clients
    read-only  refuses all writes
    no-deletes refuses all deletes, with an error of their own
    garbles    answers clients with a part of a response
    needs-all  needs the answers of all nodes
    exits      exits with an error, once
    panics     logs a panic, and goes on
    sulks      refuses all clients after a failed write or sync, instead of exiting
    blunders   raises a `TypeError` after a failed write or sync
    notices    exits once, with the words of a node that has found its clock to be wrong
"""

import os
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[2] / "benchmarks/designs"))
import base

serve, base.serve = base.serve, lambda *_: None
import abd  # noqa: E402 - it would start to serve at once

NUMBER = str(base.NODES.index(base.ME) + 1)
send, save = base.send, base.save
has_failed_disk = False


def is_on(name):
    elapsed_s = time.monotonic() - base.disk.get("began", float("inf"))
    for switch in base.BUGS:
        given, _, window = switch.partition("=")
        window, _, node = window.partition("@")
        if given == name and node in ("", NUMBER):
            from_s, to_s = map(float, window.split("-"))
            if from_s <= elapsed_s < to_s:
                return True
    return False


def save_or_sulk(changes):
    global has_failed_disk  # noqa: PLW0603
    try:
        save(changes)
        base.journal.write(b" ")  # fails if that write was cut short
    except OSError:
        if is_on("blunders"):
            raise TypeError("the handler is wrong") from None
        if not is_on("sulks"):
            raise
        has_failed_disk = True


def send_or_garble(to, message):
    if "id" in message and "value" in message and is_on("garbles"):
        base.sock.sendto(b'{"value": ', to)
    else:
        send(to, message)


def on_client(message):
    if message["op"] == "status":
        return {}
    if "began" not in base.disk:
        save({"began": time.monotonic()})
    if is_on("busy") or has_failed_disk or (is_on("read-only") and message["op"] == "write"):
        return {"refused": "busy"}
    if is_on("no-deletes") and message["op"] == "write" and message["value"] is None:
        return {"refused": "cannot delete"}
    return (yield from abd.on_client(message))


def on_peer(message, sender):
    if message["t"] == "refused":
        return {}
    answer = {} if has_failed_disk else abd.on_peer(message, sender)
    return {"no": "disk"} if has_failed_disk else answer


def watch():
    while True:
        yield 0.2
        if is_on("panics"):
            print("panic: a gap in the log", flush=True)
        if (is_on("exits") or is_on("notices")) and "exited" not in base.disk:
            save({"exited": True})
            print("the clocks disagree" if is_on("notices") else "giving up", flush=True)
            os._exit(1)


base.send, abd.save = send_or_garble, save_or_sulk
base.quorum = lambda: len(base.NODES) if is_on("needs-all") else base.MAJORITY
serve(on_client, on_peer, watch())
