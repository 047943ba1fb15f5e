"""Services for programs in the simulator: Redis, NATS, HTTP; see docs/simulator.md."""

from splitbrain.harness.addons.asyncio.services import Request, http, nats, redis

__all__ = ["Request", "http", "nats", "redis"]
