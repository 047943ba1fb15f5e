"""How small the failures become that a plain sweep finds, and how soon.

    python benchmarks/sim_shrink.py [--budget-s 60] [--look-s 10] [BUG ...]

For each seeded bug, the seeds 0, 1, ... are run as a sweep without options runs them. The first failure is shrunk as
`splitbrain shrink` does. Each result must fail in the same way as the run did, and must not fail without the bug.
Prints one line a failure, then what that comes to, and JSON last. All times are processor seconds of this process, so
that other work on the machine does not change the result much; `small_s` is when the plan first was as small as is
asked for.
"""

import argparse
import itertools
import json
import statistics
import time
from pathlib import Path

import msgspec

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import by_name
from splitbrain.harness.definition.plan.search import nondefault_settings
from splitbrain.harness.search.shrink.attempt import attempt
from splitbrain.harness.search.shrink.driver import Budget
from splitbrain.harness.search.shrink.simulated import shrink
from splitbrain.harness.search.subjects import run_task
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import Prepared

OPERATIONS_MAX, FAULTS_MAX = 12, 5


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--budget-s", type=float, default=60.0, help="for shrinking one failure")
    parser.add_argument("--look-s", type=float, default=10.0, help="for finding one")
    parser.add_argument(
        "--plans", type=Path, metavar="DIR", help="keep what is left, for `splitbrain replay`"
    )
    parser.add_argument("bugs", nargs="*", metavar="BUG")
    args = parser.parse_args()
    rows = []
    for bug in args.bugs or [name for name, bug in by_name("raft").bugs.items() if bug.breaks]:
        plan = failing(bug, args.look_s)
        if plan is None:
            print(f"{bug}: not found in {args.look_s:g} s", flush=True)
            continue
        rows.append(shrunk(bug, plan, args.budget_s, args.plans))
        print(*(f"{name} {value}" for name, value in rows[-1].items()), sep="  ", flush=True)
    small = [row for row in rows if row["small_s"] is not None]
    print(
        f"\n{len(small)} of {len(rows)} became at most {OPERATIONS_MAX} operations and {FAULTS_MAX} faults within "
        f"{args.budget_s:g} s of one core; {sum(row['complete'] for row in rows)} were done by then"
    )
    for name in (
        "operations",
        "became",
        "faults",
        "became_faults",
        "settings",
        "became_settings",
        "nodes",
        "seconds",
    ):
        values = [row[name] for row in rows]
        if values:
            print(f"{name}: median {statistics.median(values):g}, highest {max(values):g}")
    print(json.dumps(rows))


def failing(bug, look_s):
    """The plan of the first run that fails."""
    started_s = time.process_time()
    for seed in itertools.count():
        task = Task(Prepared(Config(bug=bug), ("bug",), "search"), seed, keep=False)
        if run_task(task).broken:
            return task.draw()
        if time.process_time() - started_s > look_s:
            break
    return None


def shrunk(bug, plan, budget_s, directory):
    small_at = []

    def note(step):
        smaller = step.candidate
        planned = len(smaller.ops) + len(smaller.final)
        if step.fails and not small_at and planned <= OPERATIONS_MAX and len(smaller.faults) <= FAULTS_MAX:
            small_at.append(time.process_time())

    started_s = time.process_time()
    result = shrink(plan, Budget(seconds=budget_s, clock=time.process_time), note)
    if directory is not None:
        (directory / f"{bug}.json").write_bytes(plans.encode(result.case))
    correct = msgspec.structs.replace(result.case.config, bug=None)
    found = attempt(msgspec.structs.replace(result.case, config=correct)).violations
    if found:
        print(f"{bug}: NOT THE BUG'S FAULT: {found}", flush=True)
    return {
        "bug": bug, "seed": plan.seed, "what": result.run.violations[0].what,
        "operations": len(plan.ops) + len(plan.final), "became": clients_operations(result.run.ops),
        "faults": len(plan.faults), "became_faults": len(result.case.faults),
        "settings": len(nondefault_settings(plan.config)),
        "became_settings": len(nondefault_settings(result.case.config)),
        "nodes": len(result.case.nodes),
        "small_s": round(small_at[0] - started_s, 1) if small_at else None,
        "attempts": result.attempts, "seconds": round(result.seconds, 1), "complete": result.is_complete,
    }  # fmt: skip


def clients_operations(ops):
    return sum(1 for op in ops if op.type == "invoke" and isinstance(op.process, int))


if __name__ == "__main__":
    main()
