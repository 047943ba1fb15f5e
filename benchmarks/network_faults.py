"""Compares the cost of network faults with that of another checkout. Run it on an idle machine.

    python benchmarks/network_faults.py steps OTHER_CHECKOUT    the time to inject and to heal a fault, on `local`
    python benchmarks/network_faults.py seeds OTHER_CHECKOUT    Raft seeds of five containers and 5 s, as in a night
    python benchmarks/network_faults.py busy OTHER_CHECKOUT     the same, while a loop keeps each core busy

The checkouts take turns, and each figure is the median over the pairs. A seed's cost is the CPU time of all processes
that the harness starts outside the containers. Each checkout needs its images (`splitbrain images build`).
"""

import argparse
import asyncio
import contextlib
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
from splitbrain.harness.definition.config import Resolved
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.search.subjects import base, run_task
from splitbrain.harness.search.subjects.prepare import prepare
from splitbrain.nemesis.plan.faults import Latency, Partition
from splitbrain.nemesis.plan.impacts import resolve
from splitbrain.nemesis.target import HEALTHY

SEEDS, ROUNDS = (1, 4, 9), 15
FAULTS = {
    "partition": Partition(topology="halves", nodes=("n1", "n2")),
    "latency": Latency(aim="one", nodes=("n1",), delay_ms=5),
}
SUITE = {"cluster": "docker", "faults": ("partition", "partition-leader", "latency"), "time_limit_s": 5}


def measure_steps(seed: int) -> dict[str, float]:
    """Return the median milliseconds of each step, on five Raft nodes."""
    plan = splitbrain.draw_plan(splitbrain.Config(cluster="local", nodes=5, faults=("partition",)), seed)
    cluster = clusters.make_cluster(plan, by_name("raft"), Path.cwd())
    times_ms: dict[str, list[float]] = {}

    async def main() -> None:
        await cluster.open()
        await asyncio.sleep(0.5)
        for name, fault in list(FAULTS.items()) * ROUNDS:
            for step, rules in (("inject", resolve(fault, plan.nodes).rules), ("heal", HEALTHY)):
                started_s = time.perf_counter()
                await cluster.set_network(rules)
                times_ms.setdefault(f"ms to {step} {name}", []).append(
                    1000 * (time.perf_counter() - started_s)
                )
                await asyncio.sleep(0.02)
        await cluster.close()

    cluster.run(main)
    return {step: statistics.median(times) for step, times in times_ms.items()}


def measure_seed(seed: int) -> dict[str, float]:
    """Run one seed as a worker does."""
    prepared = prepare(Resolved(splitbrain.Config(**SUITE), tuple(SUITE)), "campaign", variation="search")
    before = os.times()
    result = run_task(base.Task(prepared, seed, keep=False))
    after = os.times()
    faults = getattr(result, "totals", result).faults  # the peer is an earlier release
    print(f"seed {seed}: {result.valid}, {faults} faults", file=sys.stderr)
    return {
        "CPU s of the helpers": sum(after[2:4]) - sum(before[2:4]),
        "CPU s of the harness": sum(after[:2]) - sum(before[:2]),
        "share of the planned faults": faults / len(prepared.plan(seed).faults),
    }


def measure_checkout(what: str, checkout: Path, seed: int) -> dict[str, float]:
    """Measure with the code of a checkout."""
    environment = os.environ | {"PYTHONPATH": str(checkout.resolve())}
    argv = [sys.executable, "-P", Path(__file__).resolve(), what, checkout, f"--seed={seed}"]
    with tempfile.TemporaryDirectory() as directory:
        figures: dict[str, float] = json.loads(subprocess.check_output(argv, env=environment, cwd=directory))
    return figures


def compare(what: str, other: Path) -> None:
    checkouts = (Path(__file__).resolve().parents[1], other)
    with contextlib.ExitStack() as loops:
        for _ in os.sched_getaffinity(0) if what == "busy" else ():
            loop = loops.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            loops.callback(loop.kill)
        pairs = [[measure_checkout(what, checkout, seed) for checkout in checkouts] for seed in SEEDS]
    for name in pairs[0][0]:
        ours, others = ([pair[side][name] for pair in pairs] for side in (0, 1))
        ratio = statistics.median(mine / theirs for mine, theirs in zip(ours, others, strict=True))
        print(
            f"{name}: {statistics.median(ours):.2f}, against {statistics.median(others):.2f}; ratio {ratio:.2f}"
        )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("what", choices=["steps", "seeds", "busy"])
    parser.add_argument("other", type=Path)
    parser.add_argument("--seed", type=int, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.seed is None:
        compare(args.what, args.other)
    else:
        print(json.dumps(measure_steps(args.seed) if args.what == "steps" else measure_seed(args.seed)))
