"""Does the search blame a correct store? `python benchmarks/sim_correct.py [--seeds 0:20000] [--jobs N]`.

Half of the seeds are those of a plain sweep. A quarter take each workload in turn, and the rest each kind of fault
that a store must survive as well. One seed of ten runs the whole program. All else is drawn as a sweep draws it.
Prints each run that is not valid, then the counts as JSON. The exit code is 1 if a run is invalid or a node died.
"""

import argparse
import json
import sys
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor
from random import Random

from splitbrain.harness.config import Config
from splitbrain.harness.subjects import run_task
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.subjects.cluster import config_of
from splitbrain.harness.systems import by_name
from splitbrain.nemesis.plan.kinds import FAULTS

WORKLOADS = sorted(by_name("raft").contracts)
KINDS = [kind for kind in FAULTS.values() if kind.survivable]
WHOLE = 0.1


def task_of(seed):
    turn, part = divmod(seed, 4)
    stated = {"depth": "whole"} if Random(seed).random() < WHOLE else {}
    if part in (0, 2):
        stated["workload"] = WORKLOADS[turn % len(WORKLOADS)]
    if part == 2:
        kind = KINDS[turn // len(WORKLOADS) % len(KINDS)]
        stated |= {"faults": tuple(filter(None, (kind.only_with, kind.name))), "nodes": 5}
        if any(FAULTS[name].category == "membership" for name in stated["faults"]):
            stated.pop("depth", None)  # the whole program has no way in for an operator
    return Task(Config(**stated), seed, keep=False, stated=tuple(stated))


def run(seed):
    task = task_of(seed)
    return config_of(task), run_task(task)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seeds", default="0:20000")
    parser.add_argument("--jobs", type=int)
    args = parser.parse_args()
    counts, seen = Counter(), defaultdict(set)
    with ProcessPoolExecutor(args.jobs) as pool:
        for config, result in pool.map(run, range(*map(int, args.seeds.split(":"))), chunksize=10):
            counts.update((result.valid, config.depth))
            counts.update(liveness=config.liveness, operations=result.ops, faults=result.faults)
            counts.update(broken=bool(result.broken))
            seen["workloads"].add(config.workload)
            seen["kinds"].update(config.faults)
            if result.valid != "valid":
                print(result.seed, config.depth, config.workload, *config.faults, result.evidence, flush=True)
    print(json.dumps({**counts, **{name: len(values) for name, values in seen.items()}}))
    return 1 if counts["broken"] else 0


if __name__ == "__main__":
    sys.exit(main())
