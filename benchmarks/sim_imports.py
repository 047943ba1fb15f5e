"""CPU time of trivial simulated seeds, with and without imports that the simulated program does not use.

python benchmarks/sim_imports.py [--seeds 50] [--runs 9] [PACKAGE ...]
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import importlib
import statistics
import subprocess
import sys
import time

import splitbrain

PACKAGES = ["numpy", "networkx", "aiohttp", "paramiko", "docker"]


async def idle(_host):
    await asyncio.Event().wait()


def measure(seeds, packages):
    """Return the CPU seconds of the first simulation of this process, without the imports."""
    for name in packages:
        importlib.import_module(name)

    @splitbrain.simulate(seeds=seeds)
    async def test_idle(sim):
        sim.node("n1", idle)
        await asyncio.sleep(1)

    gc.collect()  # the garbage of the imports
    started = time.process_time()
    test_idle()
    return time.process_time() - started


def in_new_process(seeds, packages):
    command = [sys.executable, __file__, "--once", f"--seeds={seeds}", *packages]
    return float(subprocess.run(command, capture_output=True, check=True).stdout)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("packages", nargs="*")
    parser.add_argument("--seeds", type=int, default=50)
    parser.add_argument("--runs", type=int, default=9)
    parser.add_argument("--once", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.once:
        print(measure(args.seeds, args.packages))
        return
    packages = args.packages or PACKAGES
    pairs = [(in_new_process(args.seeds, []), in_new_process(args.seeds, packages)) for _ in range(args.runs)]
    alone, beside = map(statistics.median, zip(*pairs, strict=True))
    print(f"{args.seeds} seeds, median of {args.runs} processes")
    print(f"{alone:6.3f} s without other imports")
    print(f"{beside:6.3f} s with {', '.join(packages)}: {beside / alone:.2f} times as much")


if __name__ == "__main__":
    main()
