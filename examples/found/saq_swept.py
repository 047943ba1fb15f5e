"""saq 0.26.4 aborts a healthy job, on a network without faults.

    pip install '.[services]' 'saq[redis]==0.26.4'
    splitbrain sim run examples/found/saq_swept.py:scenario

A worker takes a job by moving its ID to the list of active jobs, and only then marks the job as active. If a sweeper
reads the list between these two steps, it finds a job there that is not active, and aborts it as "swept".
"""

import asyncio
from typing import Any

from saq import Queue, Worker

from splitbrain import Host, Sim, services


async def double(_context: Any, *, number: int) -> int:
    """Run one job."""
    await asyncio.sleep(0.5)
    return 2 * number


async def work(_: Host) -> None:
    """Run a worker, which is also a sweeper."""
    await Worker(Queue.from_url("redis://cache"), functions=[double], concurrency=2).start()


async def scenario(sim: Sim) -> None:
    """Two workers share four jobs."""
    sim.node("cache", services.redis(durable=True))
    sim.node("w1", work)
    sim.node("w2", work)
    jobs = Queue.from_url("redis://cache").map("double", [{"number": number} for number in range(4)])
    assert await asyncio.wait_for(jobs, 100) == [0, 2, 4, 6]
