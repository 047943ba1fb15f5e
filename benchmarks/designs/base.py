"""The common parts of the small servers: JSON over UDP, a synced journal, and generators as tasks.

A task yields a number to sleep, or a message to ask all nodes. It then gets the positive
answers of a majority, or None.
"""

import json
import os
import select
import sys
import time
from _socket import AF_INET, SOCK_DGRAM, socket

PORT = 7000
ME, NODES, BUGS = sys.argv[1], sys.argv[2].split(","), sys.argv[3].split("+")
MAJORITY = len(NODES) // 2 + 1
sock = socket(AF_INET, SOCK_DGRAM)
sock.bind((ME, PORT))
door = socket()  # an open TCP port, which shows that the node is ready
door.setsockopt(1, 2, 1)  # SO_REUSEADDR
door.bind((ME, PORT))
door.listen()
waits, disk = {}, {}
journal = open("journal", "a+b", buffering=0)
journal.seek(0)
for line in journal.read().split(b"\n"):
    try:
        disk.update(json.loads(line))
    except ValueError:
        pass  # torn, so never acknowledged
os.fsync(journal.fileno())
os.fsync(os.open(".", os.O_RDONLY))


heard = dict.fromkeys(NODES, time.monotonic())


def quorum():
    if "evict" in BUGS:  # a peer that has been silent for 5 s no longer counts
        return sum(time.monotonic() - at < 5 for at in heard.values()) // 2 + 1
    return MAJORITY


def heartbeats():
    while True:
        yield 1
        for node in NODES:
            send((node, PORT), {})


def unique():
    return os.urandom(6).hex()


def chance():
    return os.urandom(1)[0] / 256


def save(changes):
    disk.update(changes)
    journal.write(b"\n" + json.dumps(changes).encode())
    os.fsync(journal.fileno())


def send(to, message):
    try:
        sock.sendto(json.dumps(message).encode(), to)
    except OSError:
        pass


def step(task, client=None, value=None):
    try:
        wish = task.send(value)
    except StopIteration as end:
        if client:
            send(client[0], {**end.value, "id": client[1]})
        return
    name = unique()
    asks = isinstance(wish, dict)
    waits[name] = (time.monotonic() + (wish.get("wait", 0.8) if asks else wish), task, client, {})
    for node in NODES if asks else ():
        send((node, PORT), {**wish, "ask": name})


def serve(on_client, on_peer, *tasks):
    if "evict" in BUGS:
        step(heartbeats())
    for task in tasks:
        step(task)
    while True:
        pause = min((w[0] for w in waits.values()), default=time.monotonic() + 60) - time.monotonic()
        ready = select.select([sock, door], [], [], max(pause, 0))[0]
        if door in ready:
            os.close(door._accept()[0])
        if sock in ready:
            data, sender = sock.recvfrom(65535)
            m = json.loads(data)
            if not m:
                heard[sender[0]] = time.monotonic()
            elif "op" in m:
                step(on_client(m), (sender, m["id"]))
            elif "re" not in m:
                answer = on_peer(m, sender[0])
                if "ask" in m:
                    send(sender, {**answer, "re": m["ask"]})
            elif m["re"] in waits:
                _, task, client, answers = waits[m["re"]]
                answers[sender] = m
                good = [a for a in answers.values() if "no" not in a]
                if len(good) >= quorum() or len(answers) - len(good) > len(NODES) - MAJORITY:
                    del waits[m["re"]]
                    step(task, client, good if len(good) >= quorum() else None)
                if "no" in m:
                    on_peer({"t": "refused", "by": m["no"]}, sender[0])
        now = time.monotonic()
        for name in [n for n, w in waits.items() if w[0] <= now]:
            step(*waits.pop(name)[1:3])
