"""Probes links from a node: opens connections to addresses and says how long each took to be answered.

Rules of this module
    1. An answer is an answer whatever it says: a refused connection has been there and back as well.
    2. The time is that of the first packet and its answer, one round trip; nothing is sent on the connection.

Theory of operation
    Run as `python -m splitbrain.nemesis.linux.prober` on the node. A line of JSON on standard input is a question,

        {"address": "10.91.0.2", "port": 7000, "count": 3, "timeout_ms": 400}

    and is answered by a list of milliseconds, null for what was not answered in time. All connections are opened at
    once. It ends when its input does, or when nothing came for `SILENCE_S`: whoever asked may be gone without a word,
    as when a network is cut. An empty line says that somebody is there.
"""

from __future__ import annotations

import errno
import itertools
import os
import select
import socket
import sys
import time
from collections.abc import Iterator

import msgspec

COUNT_MAX = 100
SILENCE_S = 30.0
BEAT_S = 5.0  # how often whoever has such a program says that he is there
_ANSWERED = (0, errno.ECONNREFUSED, errno.ECONNRESET)


class Question(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Whom to probe, how often, and how long to wait. Each probe also goes to the `aliases`; any answer counts."""

    address: str
    port: int
    count: int = 1
    timeout_ms: float = 400.0
    aliases: tuple[str, ...] = ()


def probe(question: Question) -> list[float | None]:
    """How many milliseconds each connection took; None where nobody answered in time."""
    took_ms: list[float | None] = [None] * min(question.count, COUNT_MAX)
    waiting: dict[int, tuple[socket.socket, float, int]] = {}
    poll = select.poll()
    for number, address in itertools.product(range(len(took_ms)), (question.address, *question.aliases)):
        end = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
        end.setblocking(False)
        start_s = time.monotonic()
        error = end.connect_ex((address, question.port))
        if error == errno.EINPROGRESS:
            waiting[end.fileno()] = (end, start_s, number)
            poll.register(end, select.POLLOUT)
        else:
            if error in _ANSWERED:
                took_ms[number] = (time.monotonic() - start_s) * 1000
            end.close()
    deadline_s = time.monotonic() + question.timeout_ms / 1000
    while waiting and (left_s := deadline_s - time.monotonic()) > 0:
        for descriptor, _ in poll.poll(left_s * 1000):
            end, start_s, number = waiting.pop(descriptor)
            poll.unregister(descriptor)
            if end.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) in _ANSWERED:
                took_ms[number] = (time.monotonic() - start_s) * 1000
            end.close()
    for end, _, _ in waiting.values():
        end.close()
    return took_ms


def heard(source: int) -> Iterator[bytes]:
    """The lines that come, but for empty ones, until there is an end or a silence."""
    pending = b""
    while select.select([source], [], [], SILENCE_S)[0] and (part := os.read(source, 1 << 16)):
        *lines, pending = (pending + part).split(b"\n")
        yield from filter(None, lines)


def main() -> int:
    """Answers lines until the input ends or falls silent."""
    print("ready", flush=True)  # noqa: T201 - the greeting of the protocol
    for line in heard(sys.stdin.fileno()):
        try:
            answer = msgspec.json.encode(probe(msgspec.json.decode(line, type=Question))).decode()
        except (OSError, msgspec.DecodeError) as error:
            answer = f"error: {str(error).replace(chr(10), ' ')}"
        print(answer, flush=True)  # noqa: T201 - the answer of the protocol
    return 0


if __name__ == "__main__":
    sys.exit(main())
