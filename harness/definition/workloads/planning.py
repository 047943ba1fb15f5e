"""Helpers that turn a generator of operations into a plan, and choose the keys.

A plan lists all operations ahead of the run, so that the run can be replayed, and shrunk by removing operations. A
generator that ignores results becomes a plan by simulation against an ideal cluster, where every operation succeeds
within a few milliseconds. Each operation is planned at its simulated time, for the thread that performed it. In the
real run, a slower worker performs its operations late, and only as many as fit in the time limit.

Logic that depends on responses within one operation, such as a dequeue that reads before it removes, belongs in the
contract (`harness.definition.drivers.base.Driver.contracts`). Dependencies between operations cannot be planned: a
workload with `live` set drives the runner with its generator, and its operations become a plan afterwards
(`harness.run.generated_load`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.generators.base import Context, Event, Kind
from splitbrain.harness.definition.generators.simulate import simulate
from splitbrain.harness.definition.generators.threads import clients
from splitbrain.harness.definition.generators.timing import stagger
from splitbrain.harness.definition.workloads.base import OpTuple
from splitbrain.harness.seeds import Streams, below, between

LATENCY_US = 5_000  # the minimum latency of the ideal cluster; the maximum is three times as long


def _complete_ideally(event: Event, context: Context) -> tuple[int, Kind, Any]:
    """Return the latency, outcome and value of an operation on the ideal cluster. `dice` is a seeded random source."""
    return LATENCY_US + context.dice.below(2 * LATENCY_US), "ok", event.value


def planned(generator: Any, config: Config, streams: Streams) -> list[OpTuple]:
    """Simulate a generator at the configured rate until the time limit, and return its operations.

    Args:
        generator: anything that `harness.definition.generators.base.lift` accepts, without a rate or time limit of its
            own. All its operations go to clients.
        config: supplies the rate, time limit and concurrency.
        streams: the run's random streams, of which this uses `workload/generator`.

    Raises:
        GeneratorError: the generator emitted an invalid operation.
    """
    paced = stagger(1 / config.rate_hz, clients(generator))  # random pauses with this mean, as in Jepsen
    seed = int(streams.stream("workload/generator").random() * 2**53)
    events = simulate(
        paced,
        concurrency=config.concurrency,
        seed=seed,
        nemesis=False,
        complete=_complete_ideally,
        until_us=int(config.time_limit_s * 1_000_000),
    )
    return [
        (event.time_us, event.thread, event.f, event.key, event.value)
        for event in events
        if event.kind == "invoke"
    ]


def finals(keys: Sequence[Any], config: Config, f: str = "read") -> list[OpTuple]:
    """Plan one final operation for each key, assigned to the workers round-robin."""
    return [(0, n % config.concurrency, f, key, None) for n, key in enumerate(keys)]


@dataclass(slots=True)
class _ActiveKey:
    name: str
    ops_left: int
    was_drawn: bool = False


class Keys:
    """A pool of active keys, each replaced by a new one after about `ops_per_key` operations.

    This bounds the length of a key's history, and so the cost of checking it. With a `skew` above 1, each active key is
    drawn `skew` times as often as the next. `used` lists the keys drawn so far, in order of first use.
    """

    def __init__(
        self, active_count: int, ops_per_key: int, streams: Streams, prefix: str = "k", *, skew: float = 1.0
    ) -> None:
        self._skew = skew
        self._rng = streams.stream("workload/keys")
        self._ops_per_key = ops_per_key
        self._prefix = prefix
        self._numbers = count(1)
        self.used: list[str] = []
        self._active = [self._new_key() for _ in range(active_count)]

    @classmethod
    def of(cls, config: Config, streams: Streams, prefix: str = "k") -> Keys:
        """Create the pool from a configuration."""
        return cls(config.keys, config.ops_per_key, streams, prefix, skew=config.key_skew)

    def _draw_index(self) -> int:
        """Draw the index of an active key."""
        count = len(self._active)
        if self._skew == 1:
            return below(self._rng, count)
        # Sample a geometric distribution that is truncated at `count`, by inverting its distribution function.
        tail = 1 - self._rng.random() * (1 - self._skew**-count)
        return min(count - 1, int(-math.log(tail, self._skew)))

    def _new_key(self) -> _ActiveKey:
        name = f"{self._prefix}{next(self._numbers)}"
        # The lifetime varies by 10%, so that keys do not all retire at once.
        return _ActiveKey(name, ops_left=max(1, int(self._ops_per_key * between(self._rng, 0.9, 1.1))))

    def next(self) -> str:
        """Draw the key for the next operation."""
        index = self._draw_index()
        key = self._active[index]
        if not key.was_drawn:
            self.used.append(key.name)
            key.was_drawn = True
        key.ops_left -= 1
        if key.ops_left <= 0:
            self._active[index] = self._new_key()
        return key.name

    def next_several(self, count_max: int) -> list[str]:
        """Draw between one and `count_max` distinct keys."""
        names = dict.fromkeys(self.next() for _ in range(1 + below(self._rng, count_max)))
        return list(names)


def forever(make: Callable[[], Any]) -> Iterator[Any]:
    """Yield the results of calling `make`, endlessly."""
    while True:
        yield make()
