"""Compares the time to inject and to heal a network fault on the cluster `local` with that of another checkout.

    python benchmarks/network_faults.py OTHER_CHECKOUT

The checkouts take turns. Each figure is the median over the pairs of this checkout's time divided by the other's.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import splitbrain
from splitbrain.harness import clusters
from splitbrain.harness.definition.drivers import by_name
from splitbrain.nemesis.plan.faults import Latency, Partition
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.target import HEALTHY

PAIRS, ROUNDS = 3, 15
FAULTS = {
    "partition": Partition(topology="halves", nodes=("n1", "n2")),
    "latency": Latency(aim="one", nodes=("n1",), delay_ms=5),
}


def measure(directory: Path) -> dict[str, float]:
    """Return the median milliseconds of each step, on five Raft nodes."""
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", nodes=5, faults=("partition",)), 1)
    cluster = clusters.make_cluster(plan, by_name("raft"), directory)
    times_ms: dict[str, list[float]] = {}

    async def main() -> None:
        await cluster.open()
        await asyncio.sleep(0.5)
        for name, fault in list(FAULTS.items()) * ROUNDS:
            for step, rules in (("inject", resolve(fault, plan.nodes).rules), ("heal", HEALTHY)):
                started_s = time.perf_counter()
                await cluster.set_network(rules)
                times_ms.setdefault(f"{step} {name}", []).append(1000 * (time.perf_counter() - started_s))
                await asyncio.sleep(0.02)
        await cluster.close()

    cluster.run(main)
    return {step: statistics.median(times) for step, times in times_ms.items()}


def measure_checkout(checkout: Path) -> dict[str, float]:
    """Run `measure` with the code of a checkout."""
    environment = os.environ | {"PYTHONPATH": str(checkout.resolve())}
    output = subprocess.check_output(
        [sys.executable, "-P", Path(__file__).resolve()], env=environment, cwd=checkout
    )
    times_ms: dict[str, float] = json.loads(output)
    return times_ms


if __name__ == "__main__":
    if len(sys.argv) == 1:
        with tempfile.TemporaryDirectory() as scratch:
            print(json.dumps(measure(Path(scratch))))
        sys.exit()
    checkouts = (Path(__file__).resolve().parents[1], Path(sys.argv[1]))
    pairs = [[measure_checkout(checkout) for checkout in checkouts] for _ in range(PAIRS)]
    for step in pairs[0][0]:
        ratio = statistics.median(ours[step] / other[step] for ours, other in pairs)
        print(f"{step}: {ratio:.2f} times as long ({pairs[-1][0][step]:.1f} and {pairs[-1][1][step]:.1f} ms)")
