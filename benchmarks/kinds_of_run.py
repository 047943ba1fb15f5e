"""The verdicts and the CPU time of a default sweep's seeds, by kind of run.

    python benchmarks/kinds_of_run.py COUNT [--first SEED] [--only NAME,...] OPTIONS OF `splitbrain sweep`

It runs COUNT seeds, without the basic checks. With --only, it passes over the seeds of all other kinds; a name is that
of a kind of run, or the first word of its group, such as `members`.
"""

from __future__ import annotations

import argparse
import itertools
import time
from collections import Counter

from timed_sweep import adopt_orphans, descendants_cpu_s

from splitbrain.harness import cli
from splitbrain.harness.definition.config import flags
from splitbrain.harness.run.checks.coverage.gaps import Variety
from splitbrain.harness.search.subjects import run_task, settings
from splitbrain.harness.search.subjects.base import Task
from splitbrain.harness.search.subjects.prepare import prepare


def cpu_s() -> float:
    return time.process_time() + descendants_cpu_s()


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    parser.add_argument("count", type=int)
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--only", type=lambda text: set(text.split(",")))
    args, options = parser.parse_known_args()
    sweep = cli.parser(["sweep"]).parse_args(["sweep", *options])
    resolved = settings.load(sweep.config, flags.options_of(sweep))
    prepared = prepare(resolved, "campaign", variation="search")
    kinds = [
        kind
        for kind in prepared.kinds()
        if kind.share and (not args.only or args.only & {kind.name, kind.group.split()[0]})
    ]
    if not kinds:
        parser.error("this sweep has no such kind of run")
    seeds = ((seed, kind) for seed in itertools.count(args.first) for kind in kinds if kind.has(seed))
    times_s, verdicts, situations = Counter(), Counter(), Counter()
    adopt_orphans()
    for seed, kind in itertools.islice(seeds, args.count):
        before_s = cpu_s()
        result = run_task(Task(prepared, seed))
        if result.code == "interrupted":
            raise KeyboardInterrupt
        took_s = cpu_s() - before_s
        times_s[kind.group] += took_s
        verdicts[result.valid] += 1
        situations.update(result.figures[Variety].situations)
        print(
            seed,
            kind.name,
            f"{took_s:.1f} s",
            result.valid,
            *result.evidence[:1],
            result.run_dir or "",
            flush=True,
        )
    for counts in (verdicts, +situations):
        print(", ".join(f"{count} {name}" for name, count in counts.items()))
    print(", ".join(f"{group} {took_s / times_s.total():.0%}" for group, took_s in times_s.items()))


if __name__ == "__main__":
    main()
