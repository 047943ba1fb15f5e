"""Fake Redis, NATS and HTTP servers, which programs in the simulator reach with their usual client libraries.

    sim.node("cache", splitbrain.services.redis())
    sim.node("queue", splitbrain.services.nats())
    sim.node("payments", splitbrain.services.http({"POST /charges": {"id": 1}}))

Each function returns a program for `Sim.node`. Faults affect a service like any other node. A kill erases its data,
except with `redis(durable=True)`.
"""

from splitbrain.harness.addons.asyncio.services.http import Request as Request
from splitbrain.harness.addons.asyncio.services.http import http as http
from splitbrain.harness.addons.asyncio.services.nats import nats as nats
from splitbrain.harness.addons.asyncio.services.redis import redis as redis
