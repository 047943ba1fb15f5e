"""Does it pay to guide the search? `python benchmarks/sim_guided.py OUT_DIR [REPETITIONS] [SECONDS_MAX] [BUG ...]`.

For each seeded bug and each repetition, four searches run plans until one is invalid, or `SECONDS_MAX` of processor
time are spent:

    random      one configuration under many seeds, as `sweep --as-stated` runs it
    swarm       each seed draws its faults and rates, as `sweep --swarm` does
    default     each seed draws what is not stated, as `sweep` does
    guided      three runs in ten are such seeds. The others have the configuration of a run that reached what no run
                had reached before it, with up to two of its settings drawn anew, and another seed. Taken most often are
                those that reached what few runs reach

In all of them a run has the workload register, and is as short as most runs of a sweep. All searches start from the
same seed, another one in each repetition. Results are appended to OUT_DIR/guided.jsonl, so that it can be stopped and
started again; the figure OUT_DIR/guided.png needs matplotlib.
"""

import itertools
import json
import random
import sys
import time
from collections import Counter
from pathlib import Path

import msgspec

from splitbrain.harness import plan as plans
from splitbrain.harness.config import Config
from splitbrain.harness.plan.search import SHORT_RECOVERY_S, SHORT_S, varied
from splitbrain.harness.subjects import run_task
from splitbrain.harness.subjects.base import Task
from splitbrain.harness.subjects.prepare import Prepared

BUGS = ("stale-suffix-retained", "uptodate-wrong-order")
ARMS = {"random": "#888888", "swarm": "#d9930d", "default": "#2c6fbb", "guided": "#c0392b"}
SMALL = {"time_limit_s": SHORT_S, "recovery_s": SHORT_RECOVERY_S, "workload": "register"}
STATED = ("bug", *SMALL)
SEEDS_APART = 64_000
RESAMPLES = 4_000

FRESH = 0.3
FRESH_FIRST = 4
CHANGES = (0, 1, 1, 2)
#: Settings that are drawn anew together: not all of their values go with each other.
SETTINGS = (
    ("nodes", "faults"), ("keys",), ("via",), ("session_ttl_ms",), ("attempt_timeout_ms", "liveness", "system_options"),
)  # fmt: skip


class Guided:
    """Configurations that reached something new, and which to take next."""

    def __init__(self, config, seed):
        self.config = config
        self.rng = random.Random(seed)
        self.kept = []
        self.taken = Counter()
        self.reached = Counter()

    def plan(self, seed):
        config = varied(self.config, seed, STATED)
        if len(self.kept) >= FRESH_FIRST and self.rng.random() >= FRESH:
            groups = self.rng.sample(SETTINGS, self.rng.choice(CHANGES))
            anew = {name: getattr(config, name) for group in groups for name in group}
            config = msgspec.structs.replace(self.take(), **anew)
        return plans.draw(config, seed)

    def take(self):
        weights = [
            1 / min(self.reached[feature] for feature in features) / (1 + self.taken[at])
            for at, (_, features) in enumerate(self.kept)
        ]
        (chosen,) = self.rng.choices(range(len(self.kept)), weights)
        self.taken[chosen] += 1
        return self.kept[chosen][0]

    def learn(self, plan, features):
        is_new = any(feature not in self.reached for feature in features)
        self.reached.update(features)
        if is_new:
            self.kept.append((plan.config, features))


def hunt(bug, arm, first, seconds_max):
    """How many runs and seconds of the processor it took, and whether the bug was found."""
    config = Config(bug=bug, **SMALL)
    guided = Guided(config, first)
    started_s = time.process_time()
    runs = 0
    while True:
        seed, runs = first + runs, runs + 1
        plan = guided.plan(seed) if arm == "guided" else None
        prepared = Prepared(config, tuple(STATED), {"default": "search", "swarm": "swarm"}.get(arm, "none"))
        result = run_task(Task(prepared, seed, keep=False, plan=plan))
        seconds = time.process_time() - started_s
        if result.broken or seconds >= seconds_max:
            return {"runs": runs, "seconds": round(seconds, 3), "found": bool(result.broken)}
        if plan is not None:
            guided.learn(plan, result.features)


def measure(path, bugs, repetitions, seconds_max):
    hunt(bugs[0], "default", 0, 0)  # what is imported on the way is no search
    done = {(row["bug"], row["arm"], row["repetition"]) for row in rows_of(path)}
    for repetition, bug, arm in itertools.product(range(repetitions), bugs, ARMS):
        if (bug, arm, repetition) not in done:
            row = {"bug": bug, "arm": arm, "repetition": repetition}
            row |= hunt(bug, arm, SEEDS_APART * (repetition + 1), seconds_max)
            with path.open("a") as file:
                file.write(json.dumps(row) + "\n")


def rows_of(path):
    return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []


def summary(rows):
    """Per bug and search the mean runs and seconds, where what was not found counts as all; beside the default."""
    rng, table = random.Random(1), []
    for bug in dict.fromkeys(row["bug"] for row in rows):
        mine = {arm: [row for row in rows if (row["bug"], row["arm"]) == (bug, arm)] for arm in ARMS}
        drawn = {arm: resampled(rng, [row["seconds"] for row in some]) for arm, some in mine.items()}
        for arm, some in mine.items():
            ratios = [one / other for one, other in zip(drawn["default"], drawn[arm], strict=True)]
            table.append(
                {
                    "bug": bug, "search": arm, "repetitions": len(some), "found": sum(row["found"] for row in some),
                    "mean_runs": round(mean([row["runs"] for row in some]), 1),
                    "mean_seconds": round(mean([row["seconds"] for row in some]), 2),
                    "seconds_95": middle(drawn[arm]),
                    "times_as_fast": round(mean([row["seconds"] for row in mine["default"]])
                                           / mean([row["seconds"] for row in some]), 2),
                    "times_as_fast_95": middle(ratios),
                }
            )  # fmt: skip
    return table


def resampled(rng, numbers):
    return [mean(rng.choices(numbers, k=len(numbers))) for _ in range(RESAMPLES)]


def middle(numbers):
    """Between which 95 % of them are."""
    ordered = sorted(numbers)
    return [round(ordered[RESAMPLES // 40], 2), round(ordered[-RESAMPLES // 40], 2)]


def mean(numbers):
    return sum(numbers) / len(numbers)


def draw(rows, table, path):
    import matplotlib as mpl

    mpl.use("Agg")
    from matplotlib import pyplot as plt

    bugs = list(dict.fromkeys(line["bug"] for line in table))
    figure, axes = plt.subplots(1, len(bugs), figsize=(3.8 * len(bugs), 3.6), sharey=True, squeeze=False)
    for axis, bug in zip(axes[0], bugs, strict=True):
        last_s = max(row["seconds"] for row in rows if row["bug"] == bug)
        for line in (line for line in table if line["bug"] == bug):
            arm, mine = (
                line["search"],
                [row for row in rows if (row["bug"], row["arm"]) == (bug, line["search"])],
            )
            found = sorted(row["seconds"] for row in mine if row["found"])
            ys = [0, *((at + 1) / len(mine) for at in range(len(found))), len(found) / len(mine)]
            low, high = line["seconds_95"]
            label = f"{arm}: {line['mean_seconds']:g} s ({low:g} to {high:g})"
            axis.step([0, *found, last_s], ys, where="post", color=ARMS[arm], label=label)
        axis.set_title(bug, fontsize=10)
        axis.set_xlabel("processor seconds")
        axis.set_ylim(0, 1.02)
        axis.set_xlim(left=0)
        axis.legend(fontsize=7, loc="lower right", title="mean, with 95 % interval", title_fontsize=7)
        axis.grid(alpha=0.3)
    axes[0][0].set_ylabel("found, part of the repetitions")
    figure.tight_layout()
    figure.savefig(path, dpi=110)


def main():
    out = Path(sys.argv[1])
    out.mkdir(parents=True, exist_ok=True)
    repetitions = int(sys.argv[2]) if len(sys.argv) > 2 else 30
    seconds_max = float(sys.argv[3]) if len(sys.argv) > 3 else 5.0
    path = out / "guided.jsonl"
    measure(path, sys.argv[4:] or BUGS, repetitions, seconds_max)
    rows = rows_of(path)
    table = summary(rows)
    draw(rows, table, out / "guided.png")
    for line in table:
        print(json.dumps(line))


if __name__ == "__main__":
    main()
