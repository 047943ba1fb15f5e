"""The Maelstrom workload ``lin-mutex``: a lock that at most one client holds at a time.

A client requests the lock, and unlocks `hold_ms` after that request. While another client holds the lock, a node may
block a ``lock`` request or reject it with a definite error. A rejected client does not unlock. A client that got no
response may hold the lock forever, because the protocol has no leases. So after a fault, every operation may fail.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.addons.maelstrom.workloads.base import Client, Workload
from splitbrain.harness.addons.maelstrom.workloads.messages import Body, RpcError
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.seeds import Streams

_PRECONDITION_FAILED = 22  # a Maelstrom error code
_REQUESTS = {"acquire": "lock", "release": "unlock"}  # operation in the history -> type of its request


class LinMutex(Workload):
    """Pairs of acquire and release on a single lock. `Client.memory["has"]` is true while the client holds the lock."""

    name = "lin-mutex"
    summary = "a lock; no two clients may have it at once"
    model = "mutex"
    reads = frozenset()
    own_options: Mapping[str, Option] = {
        "hold_ms": Option(
            default=100.0,
            help="how long a client keeps the lock, including the wait for it, in ms",
            high=60_000,
        )
    }

    def plan(
        self, config: Config, settings: Settings, streams: Streams
    ) -> tuple[Sequence[OpTuple], Sequence[OpTuple]]:
        """Plan acquires, each followed by its release. The pairs of one worker do not overlap."""
        ops, final = super().plan(config, settings, streams)
        hold_us = int(settings["hold_ms"] * 1000)
        idle_from_us = [
            0
        ] * config.concurrency  # for each worker, the time at which its latest pair has ended
        pairs: list[OpTuple] = []
        # Each acquire adds a release, so keep every second acquire to preserve the configured rate.
        for at_us, worker, f, key, value in ops[::2]:
            start_us = max(at_us, idle_from_us[worker])
            idle_from_us[worker] = start_us + hold_us + 1
            pairs += [
                (start_us, worker, f, key, value),
                (start_us + hold_us, worker, "release", key, value),
            ]
        return sorted(pairs, key=lambda op: op[0]), final

    def operation(self, number: int, draw: float, settings: Settings) -> tuple[str, Any, Any]:
        del number, draw, settings
        return "acquire", None, None

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """Perform an operation. A release fails without a request if the client does not hold the lock."""
        if f == "release" and not client.memory.pop("has", False):
            raise RpcError(_PRECONDITION_FAILED, "this client has not the lock")
        result = await super().invoke(client, f, key, value)
        client.memory["has"] = f == "acquire"
        return result

    def request(self, f: str, key: Any, value: Any) -> Body:
        del key, value
        return {"type": _REQUESTS[f]}
