"""The links between nodes and services: `harness.sim.kernel.network` with Maelstrom's latencies.

A message's delay, loss and duplication are derived from its identity: its link, its body without `msg_id` and
`in_reply_to`, and how often that body was sent on this link before. So they depend neither on when a process wrote it
nor on the other messages on the link.

Each message gets a small random delay from the plan, which stands for processing time and a fast network; without it no
two operations would ever overlap. ``--latency`` is added to that. The arrival time is rounded up to a whole
millisecond, so that messages for several nodes often arrive together and the nodes compute in parallel.
"""

from __future__ import annotations

import math
import zlib
from typing import Any

import msgspec

from splitbrain.harness.addons.maelstrom.workloads.messages import Message
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.seeds import HasRandom, Streams
from splitbrain.harness.sim.kernel.loop import SimLoop
from splitbrain.harness.sim.kernel.network import NetworkParams, SimNetwork, _Link

GRID_US = 1000
ANSWER_MIN_US, ANSWER_MEAN_US = 20, 200
DISTRIBUTIONS = ("constant", "uniform", "exponential")
_ID_FIELDS = ("msg_id", "in_reply_to")
_encode = msgspec.json.Encoder(order="deterministic").encode


class _Identity:
    """The identity of the current message, disguised as a clock.

    A `seeds.TimedRandom` derives its numbers from the `now_us` of a clock. With a hash of the message in that field, it
    derives them from the message instead.
    """

    now_us = 0


class MessageNetwork(SimNetwork):
    """A simulated network on which the fate of a message depends only on its identity.

    Attributes:
        reliable: the hosts whose links neither lose nor duplicate messages: the services.
    """

    def __init__(
        self, loop: SimLoop, streams: Streams, params: NetworkParams, latency_ms: float, distribution: str
    ) -> None:
        super().__init__(loop, streams, params)
        if distribution not in DISTRIBUTIONS:
            raise ConfigError(f"latency-dist is {distribution!r}; give {', '.join(DISTRIBUTIONS)}")
        self._identity = _Identity()
        self._response_rng = streams.timed_stream("client", self._identity)
        self._send_counts: dict[int, int] = {}  # by the hash of link and content
        self._latency_us = latency_ms * 1000
        self._distribution = distribution
        self.reliable: frozenset[str] = frozenset()

    def send(self, src: str, dst: str, message: Message) -> None:
        """Send a message, with random choices that are derived from its identity."""
        body = message.body
        content = _encode({name: body[name] for name in body if name not in _ID_FIELDS})
        digest = zlib.crc32(content, zlib.crc32(f"{src}>{dst}".encode()))
        nth = self._send_counts[digest] = self._send_counts.get(digest, 0) + 1
        self._identity.now_us = (digest << 24) + nth  # packs both into the one number that seeds the draws
        super().send(src, dst, message)

    def answer_us(self, client: str, number: int) -> int:
        """Return the delay of the response to a client's request with this msg_id.

        Requests take no time, and responses very little. Longer delays would hide anomalies, and with none, all
        consecutive operations of a client would happen at the same instant.
        """
        self._identity.now_us = zlib.crc32(f"{client}/{number}".encode())
        return ANSWER_MIN_US + int(self._response_rng.skewed(ANSWER_MEAN_US))

    def _link(self, src: str, dst: str) -> _Link:
        link = self._links.get((src, dst))
        if link is None:
            link = super()._link(src, dst)
            link.rng = self.streams.timed_stream(f"network/{src}->{dst}", self._identity)
            if src in self.reliable or dst in self.reliable:
                link.own_loss = link.own_duplicate = 0.0
                link.set_rule(link.rule)  # so that the new rates take effect
        return link

    def _delay_us(self, link: Any) -> int:
        now_us = self._loop.now_us
        at_us = now_us + super()._delay_us(link) + int(self._extra_latency_us(link.rng))
        return -(-at_us // GRID_US) * GRID_US - now_us  # rounds the arrival up

    def _extra_latency_us(self, rng: HasRandom) -> float:
        """Draw the extra delay that ``--latency`` requests."""
        mean_us = self._latency_us
        if not mean_us or self._distribution == "constant":
            return mean_us
        if self._distribution == "uniform":
            return 2 * mean_us * rng.random()
        return -mean_us * math.log(1.0 - rng.random())
