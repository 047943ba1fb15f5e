"""The workload ``lin-mutex``: a lock that one client has at a time.

A client locks, and unlocks `hold_ms` after it asked for the lock. A node may let a ``lock`` wait, or refuse it with a
definite error while somebody else has the lock. Who was refused does not unlock. Who got no answer may have the
lock for ever: the protocol has no leases, so that after a fault a run may go on without a single success.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.config import Config
from splitbrain.harness.config.seeds import Streams
from splitbrain.harness.workloads.base import Option, OpTuple, Settings
from splitbrain.harness.workloads.maelstrom.base import Client, Workload
from splitbrain.harness.workloads.maelstrom.messages import Body, RpcError

_REFUSED = 22
_REQUESTS = {"acquire": "lock", "release": "unlock"}


class LinMutex(Workload):
    """See the module."""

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
        """Each acquire has its release behind it."""
        ops, final = super().plan(config, settings, streams)
        hold_us = int(settings["hold_ms"] * 1000)
        free_us = [0] * config.concurrency
        pairs: list[OpTuple] = []
        for at_us, worker, f, key, value in ops[::2]:
            start_us = max(at_us, free_us[worker])
            free_us[worker] = start_us + hold_us + 1
            pairs += [
                (start_us, worker, f, key, value),
                (start_us + hold_us, worker, "release", key, value),
            ]
        return sorted(pairs, key=lambda op: op[0]), final

    def operation(self, number: int, die: float, settings: Settings) -> tuple[str, Any, Any]:
        """There is one lock."""
        del number, die, settings
        return "acquire", None, None

    async def invoke(self, client: Client, f: str, key: Any, value: Any) -> Any:
        """Who has not the lock does not ask to give it back."""
        if f == "release" and not client.memory.pop("has", False):
            raise RpcError(_REFUSED, "this client has not the lock")
        told = await super().invoke(client, f, key, value)
        client.memory["has"] = f == "acquire"
        return told

    def request(self, f: str, key: Any, value: Any) -> Body:
        """``lock`` and ``unlock``."""
        del key, value
        return {"type": _REQUESTS[f]}
