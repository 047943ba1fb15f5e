"""Uses a descriptor, closes it in each possible way, and prints whether the other end notices."""

import fcntl
import os
import select
import signal
import socket
import sys
import time


def tcp_ends():
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection(server.getsockname())
        return server.accept()[0].detach(), client.detach()


def by_dup2(descriptor):
    os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)
    os.write(descriptor, b"this goes elsewhere")


def by_dup3(descriptor):
    os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor, inheritable=False)


def by_close_range(descriptor):
    os.closerange(descriptor, descriptor + 20)


def by_exec(_descriptor):
    os.execvp("sleep", ["sleep", "30"])


def by_exit(_descriptor):
    os._exit(0)


def by_kill(_descriptor):
    os.kill(os.getpid(), signal.SIGKILL)


def by_discarding_in_flight(descriptor):
    here, there = socket.socketpair()
    socket.send_fds(here, [b"."], [descriptor])
    os.close(descriptor)
    time.sleep(0.01)
    there.recv(1)
    time.sleep(30)


def closed_in_child(create, close):
    reading, writing = create()
    if (child := os.fork()) == 0:
        os.write(writing, b"x")
        close(writing)
        time.sleep(30)
    os.close(writing)
    received = [os.read(reading, 99) for _ in range(2) if select.select([reading], [], [], 10)[0]]
    os.kill(child, signal.SIGKILL)
    os.waitpid(child, 0)
    return received


for create in (os.pipe, tcp_ends):
    for close in (
        os.close,
        by_dup2,
        by_dup3,
        by_close_range,
        by_exec,
        by_exit,
        by_kill,
        by_discarding_in_flight,
    ):
        print(create.__name__, close.__name__, closed_in_child(create, close), flush=True)

for _ in range(2):
    with open("lock", "wb", buffering=0) as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        file.write(b"x")

# More descriptors than the tracer caches.
pipes = [os.pipe() for _ in range(300)]
for number, (_, writing) in enumerate(pipes):
    os.write(writing, b"x" * (number % 7 == 0))
print(len(select.select([reading for reading, _ in pipes], [], [], 0)[0]))
sys.stdout.write("end\n")
