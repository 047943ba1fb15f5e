"""Measures the CPU time of the seeds of a default sweep on `virtual`, beside an earlier release.

    python benchmarks/seed_cost.py DIR SYSTEM --baseline PYTHON [--seeds 10 | --basic-checks]

PYTHON has 0.7.0 or later. It draws the plans of a default sweep and stores them in DIR, since both versions can read
those. Then each version gets one process, which runs and checks the plans as the worker of a sweep does. The two take
turns, plan by plan. Times are CPU seconds of the whole process tree, with its start, but without compiling the tracer.

With --basic-checks, each version calibrates, and then draws and runs the six basic checks of 0.7.0 in its own way.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path

from timed_sweep import adopt_orphans, compile_tracer, descendants_cpu_s

DRAW = """
import pathlib, sys, splitbrain
from splitbrain.harness import plan
from splitbrain.harness.definition.config import Resolved
from splitbrain.harness.search.subjects.prepare import prepare
config = splitbrain.Config(cluster="virtual", system=sys.argv[1])
prepared = prepare(Resolved(config, ("cluster", "system")), "campaign", variation="search")
for seed, file in enumerate(sys.argv[2:]):
    pathlib.Path(file).write_bytes(plan.encode(prepared.plan(seed)))
"""
WORK = """
import sys, splitbrain
from splitbrain.harness.search.subjects import base, run_task
for file in sys.stdin:
    plan = splitbrain.read_plan(file.strip(), allow_code=True)
    result = run_task(base.Task(base.Prepared(plan.config), plan.seed, keep=False, plan=plan))
    print(f"{result.valid}, {result.totals.answered} answers, {result.totals.faults} faults", flush=True)
"""
CHECK = """
import sys, splitbrain
from splitbrain.harness.clusters.real.host import measurement_cache
from splitbrain.harness.definition.config import Resolved
from splitbrain.harness.search.subjects import base, run_task
from splitbrain.harness.search.subjects.prepare import prepare
measurement_cache.get_or_measure = lambda _key, measure, *_: measure()
config = splitbrain.Config(cluster="virtual", system=sys.argv[1])
prepared = prepare(Resolved(config, ("cluster", "system")), "campaign", variation="search")
for name in sys.stdin:
    result = run_task(base.Task(prepared.for_basic_check(name.strip(), 0), 0, keep=False))
    print(f"{result.valid}, {result.totals.answered} answers, {result.totals.faults} faults", flush=True)
"""
BASIC_CHECKS = (
    "no-faults",
    "isolated-leader",
    "pending-writes",
    "restart",
    "lagging-follower",
    "lost-response",
)


class Worker:
    """The process of one version, which starts with its first plan."""

    def __init__(self, python: str, folder: Path, program: str, system: str) -> None:
        compile_tracer(python)
        self._python, self._folder = python, folder
        self._command = [python, "-c", program, system]
        self._process: subprocess.Popen[str] | None = None
        self.cpu_s = 0.0

    def run(self, plan: Path | str) -> str:
        """Run a plan or a basic check, and describe its cost and its result."""
        before_s = descendants_cpu_s()
        self._process = self._process or subprocess.Popen(
            self._command,
            cwd=self._folder,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        print(plan, file=self._process.stdin, flush=True)
        if not (result := self._process.stdout.readline().strip()):
            sys.exit(f"{self._python} could not run {plan}")
        cost_s = descendants_cpu_s() - before_s
        self.cpu_s += cost_s
        return f"{cost_s:.1f} s ({result})"


def main() -> None:
    """Draw the plans that are missing, and print the cost of each and the ratio."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="DIR")
    parser.add_argument("system", help="a name, or an adapter with an absolute path")
    parser.add_argument("--baseline", metavar="PYTHON", required=True)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--basic-checks", action="store_true")
    args = parser.parse_args()
    folder = args.folder.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    plans = [folder / f"{args.system.rpartition(':')[2]}-{seed}.json" for seed in range(args.seeds)]
    if args.basic_checks:
        plans = BASIC_CHECKS
    elif not all(map(Path.exists, plans)):
        subprocess.run([args.baseline, "-c", DRAW, args.system, *plans], cwd=folder, check=True)
    adopt_orphans()
    before, now = (
        Worker(python, folder, CHECK if args.basic_checks else WORK, args.system)
        for python in (args.baseline, sys.executable)
    )
    for plan in plans:
        print(f"{Path(plan).stem}: baseline {before.run(plan)}; now {now.run(plan)}", flush=True)
    print(
        f"{now.cpu_s:.1f} s against {before.cpu_s:.1f} s: {now.cpu_s / before.cpu_s:.2f} times the CPU time"
    )


if __name__ == "__main__":
    main()
