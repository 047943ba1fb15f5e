"""A helper program that probes links from a node, by timing TCP connection attempts.

Each time is one round trip: the first packet and its response. A refused connection counts too, and no data is sent.

`nemesis.linux.fork_server` starts it on the node. Each line of JSON on standard input is a request,

    {"address": "10.91.0.2", "port": 7000, "count": 3, "timeout_ms": 400}

and its response is a list of milliseconds, with null for a timeout. All connections are opened concurrently.
"""

from __future__ import annotations

import errno
import itertools
import select
import socket
import sys
import time

import msgspec

#: The port to which probes connect. Nothing listens there, so a probe is one packet each way, unseen by the system.
PROBE_PORT = 4
COUNT_MAX = 100
#: The results of `connect` that show a response from the peer.
_ANSWERED = (0, errno.ECONNREFUSED, errno.ECONNRESET)


class ProbeRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request for `count` probes of an address. Each probe also goes to the `aliases`, and any response counts."""

    address: str
    port: int
    count: int = 1
    timeout_ms: float = 400.0
    aliases: tuple[str, ...] = ()


def probe(request: ProbeRequest) -> list[float | None]:
    """Return the milliseconds that each connection attempt took, or None for a timeout."""
    took_ms: list[float | None] = [None] * min(request.count, COUNT_MAX)
    # Start all attempts. For those in progress, keep by descriptor: the socket, the start time and the probe's number.
    waiting: dict[int, tuple[socket.socket, float, int]] = {}
    poll = select.poll()
    for number, address in itertools.product(range(len(took_ms)), (request.address, *request.aliases)):
        sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
        sock.setblocking(False)
        if request.port != PROBE_PORT and request.count == 1:
            # By this port, the queue tells a probe from the system.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(("", PROBE_PORT))
        start_s = time.monotonic()
        error = sock.connect_ex((address, request.port))
        if error == errno.EINPROGRESS:
            waiting[sock.fileno()] = (sock, start_s, number)
            poll.register(sock, select.POLLOUT)
        else:
            if error in _ANSWERED:
                took_ms[number] = (time.monotonic() - start_s) * 1000
            sock.close()
    # Collect the responses until the timeout.
    deadline_s = time.monotonic() + request.timeout_ms / 1000
    while waiting and (left_s := deadline_s - time.monotonic()) > 0:
        for descriptor, _ in poll.poll(left_s * 1000):
            sock, start_s, number = waiting.pop(descriptor)
            poll.unregister(descriptor)
            if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) in _ANSWERED:
                took_ms[number] = (time.monotonic() - start_s) * 1000
            sock.close()
    for sock, _, _ in waiting.values():
        sock.close()
    return took_ms


def serve() -> None:
    """Respond to requests until the input ends."""
    for line in sys.stdin:
        took_ms = probe(msgspec.json.decode(line, type=ProbeRequest))
        print(msgspec.json.encode(took_ms).decode(), flush=True)  # noqa: T201 - the answer of the protocol
