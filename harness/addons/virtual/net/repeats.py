"""Slows down two nodes that keep exchanging the same messages, while a run waits for its cluster to recover.

A stuck leader may resend an entry as soon as its follower rejects it. At one round trip in a millisecond, a minute of
that costs more than a CPU minute, and the nodes' own code takes most of it. The wait keeps its length, and an exchange
that makes progress keeps its speed, since one new message in either direction ends the delay:

>>> repeats = Repeats(from_us=0)
>>> [repeats.delay_us("n1", "n2", b"again", now_us=0) for _ in range(FREE_REPEATS + 2)][-2:]
[0, 20000]
>>> repeats.delay_us("n2", "n1", b"news", now_us=0), repeats.delay_us("n1", "n2", b"again", now_us=0)
(0, 0)
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

FULL_SPEED_US = 1_000_000  # at the start of the wait, in which most recoveries end
DELAY_US = 20_000  # no more than the fault `latency` adds, under which a system must serve
FREE_REPEATS = 6  # so many in quick succession are not delayed
PAUSE_US = 3_000  # a message after such a silence comes from a timer, as a heartbeat does
REMEMBERED = 1_000  # different messages between two nodes; then all are forgotten


@dataclass(slots=True)
class _Exchange:
    """The latest different messages between two nodes, and how many in a row have repeated one of them."""

    messages: set[bytes] = field(default_factory=set)
    repeats: int = 0
    silent_from_us: int = 0


class Repeats:
    """The exchanges of a cluster, from the time `from_us` on."""

    def __init__(self, from_us: int) -> None:
        self._from_us = from_us
        self._exchanges: defaultdict[frozenset[str], _Exchange] = defaultdict(_Exchange)

    def delay_us(self, src: str, dst: str, message: bytes, now_us: int) -> int:
        """Note a message, and return its additional delay."""
        if now_us < self._from_us:
            return 0
        exchange = self._exchanges[frozenset((src, dst))]
        if message not in exchange.messages:
            if len(exchange.messages) == REMEMBERED:
                exchange.messages.clear()
            exchange.messages.add(message)
            exchange.repeats = 0
        elif now_us > exchange.silent_from_us + PAUSE_US:
            exchange.repeats = 0
        else:
            exchange.repeats += 1
        delay_us = DELAY_US if exchange.repeats > FREE_REPEATS else 0
        exchange.silent_from_us = max(exchange.silent_from_us, now_us + delay_us)
        return delay_us
