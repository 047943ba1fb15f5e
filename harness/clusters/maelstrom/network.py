"""The links between nodes and services: `harness.sim.kernel.network` with Maelstrom's latencies.

Theory of operation
    What becomes of a message is drawn from dice that are set by what it is: its link, what it says (but for the
    numbers in `msg_id` and `in_reply_to`), and how often that was said before on this link. So neither the moment at
    which a process wrote it nor a message more or less on the link changes its fate.

    Each message takes the plan's skewed delay, which stands for the time that programs and a fast network
    need; without it no two operations would ever overlap. ``--latency`` comes on top. The sum is rounded up to whole
    milliseconds: so messages for several nodes often arrive at one moment, and the nodes compute side by side.
"""

from __future__ import annotations

import math
import zlib
from typing import Any

import msgspec

from splitbrain.harness.config.seeds import HasRandom, Streams
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import NetworkParams, SimNetwork, _Link
from splitbrain.harness.workloads.maelstrom.messages import Message

GRID_US = 1000
ANSWER_MIN_US, ANSWER_MEAN_US = 20, 200
DISTRIBUTIONS = ("constant", "uniform", "exponential")
_NUMBERS = ("msg_id", "in_reply_to")
_encode = msgspec.json.Encoder(order="deterministic").encode


class _Identity:
    """Takes the place of the clock by which dice are set."""

    now_us = 0


class MessageNetwork(SimNetwork):
    """See the module.

    Attributes:
        reliable: hosts whose links lose and repeat nothing: the services.
    """

    def __init__(
        self, loop: SimLoop, streams: Streams, params: NetworkParams, latency_ms: float, distribution: str
    ) -> None:
        super().__init__(loop, streams, params)
        if distribution not in DISTRIBUTIONS:
            raise ConfigError(f"latency-dist is {distribution!r}; give {', '.join(DISTRIBUTIONS)}")
        self._identity = _Identity()
        self._answers = streams.dice("client", self._identity)
        self._said: dict[int, int] = {}
        self._latency_us = latency_ms * 1000
        self._distribution = distribution
        self.reliable: frozenset[str] = frozenset()

    def send(self, src: str, dst: str, message: Message) -> None:
        """Send it; its fate is its own."""
        body = message.body
        says = _encode({name: body[name] for name in body if name not in _NUMBERS})
        what = zlib.crc32(says, zlib.crc32(f"{src}>{dst}".encode()))
        nth = self._said[what] = self._said.get(what, 0) + 1
        self._identity.now_us = (what << 24) + nth
        super().send(src, dst, message)

    def answer_us(self, client: str, number: int) -> int:
        """How long the answer to that request of a client takes.

        Requests take no time, and answers little: more would hide what is wrong, and none would let all that a client
        does one after the other happen at one moment.
        """
        self._identity.now_us = zlib.crc32(f"{client}/{number}".encode())
        return ANSWER_MIN_US + int(self._answers.skewed(ANSWER_MEAN_US))

    def _link(self, src: str, dst: str) -> _Link:
        link = self._links.get((src, dst))
        if link is None:
            link = super()._link(src, dst)
            link.rng = self._streams.dice(f"network/{src}->{dst}", self._identity)
            if src in self.reliable or dst in self.reliable:
                link.own_loss = link.own_duplicate = 0.0
                link.set_rule(link.rule)
        return link

    def _delay_us(self, link: Any) -> int:
        now_us = self._loop.now_us
        at_us = now_us + super()._delay_us(link) + int(self._own_us(link.rng))
        return -(-at_us // GRID_US) * GRID_US - now_us

    def _own_us(self, rng: HasRandom) -> float:
        """The latency that the user asked for."""
        mean_us = self._latency_us
        if not mean_us or self._distribution == "constant":
            return mean_us
        if self._distribution == "uniform":
            return 2 * mean_us * rng.random()
        return -mean_us * math.log(1.0 - rng.random())
