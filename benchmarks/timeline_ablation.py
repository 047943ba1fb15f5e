"""Measures how often the short timeline of a failure shows a fault that the failure needs.

    python benchmarks/timeline_ablation.py build/ablation [NAME ...]

For each seeded bug, this finds a failing run with several faults, and shrinks it. A timeline is right if the terminal's
table for the unshrunk run has a fault that the shrunk plan kept. A failure that needs no fault does not count.
In the simulator the shrinker also draws new plans, whose faults are not those of the run; so there, faults are only
removed, by delta debugging. The directory caches plans and kept faults, so a second call measures only timelines.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from msgspec.structs import replace

import splitbrain
from splitbrain.harness.definition import plan as plans
from splitbrain.harness.run.checks.history.ddmin import ddmin
from splitbrain.harness.run.rerun import rerun
from splitbrain.harness.store.fault_events import event_id
from splitbrain.harness.store.results import read_results
from splitbrain.nemesis.plan.schedule import reactive_id

SEEDS_MAX, FAULTS_MIN, SHRINK_BUDGET, COMMAND_S_MAX = 8, 3, "30s", 600
SIMULATED = "--time-limit 20 --rate 40 --fault-interval 3 --bug"
SIMULATED_BUGS = (
    "stale-read read-quorum-short term-not-persisted vote-twice uptodate-wrong-order uptodate-skipped "
    "ack-before-majority truncate-without-conflict retry-not-deduped abandoned-reported-done last-entry-cut-at-restart "
    "follower-commits-what-it-receives commit-index-falls quorum-order-broken durable-index-kept entry-cache-stale "
    "refusal-counted-as-vote read-before-own-commit"
)
VIRTUAL = (
    "--cluster virtual --system tests/support/defective_store.py:Store --time-limit 10 --rate 8 --fault-interval 3 "
    "--no-require-effect --fault kill --fault pause --fault latency --system-option"
)
VIRTUAL_DEFECTS = "read-only exits diverges forgets loses-tail replays-backwards"
STORE = "--cluster virtual --time-limit 8 --rate 25 --fault-interval 1 --no-require-effect --system examples/stores/"
#: Saved findings that a short run finds again. They need the packages in examples/splitbrain.toml, so name them.
FINDINGS = {
    "beanstalkd": f"{STORE}beanstalk.py:Beanstalk --workload total-queue --fault failpoint "
    "--payload-bytes 6666 --system-option binlog_bytes=70000",
    "turso-checkpoint": f"{STORE}turso_db.py:Turso --fault failpoint --system-option checkpoint_bytes=100",
    "rocksdict-open": f"{STORE}rocks_dict.py:RocksDict --fault failpoint --option cas=false",
}
OPTIONS = {
    **FINDINGS,
    **{bug: f"{SIMULATED} {bug}" for bug in SIMULATED_BUGS.split()},
    **{defect: f"{VIRTUAL} defect={defect}" for defect in VIRTUAL_DEFECTS.split()},
}


def command(*words: object) -> tuple[dict[str, Any], str]:
    """Run a command of splitbrain, and return its JSON and its text."""
    arguments = [sys.executable, "-P", "-m", "splitbrain", *map(str, words), "--json"]
    done = subprocess.run(arguments, capture_output=True, text=True, timeout=COMMAND_S_MAX, check=False)
    return json.loads(done.stdout.splitlines()[-1]), done.stderr


def failing_run(name: str, store: Path) -> Path | None:
    for seed in range(SEEDS_MAX):
        run_dir = Path(command("run", *OPTIONS[name].split(), "--seed", seed, "--store", store)[0]["run_dir"])
        results = read_results(run_dir)
        if (failure := results.failure) is not None:
            starts_s = [fault.start_s for fault in results.fault_events if fault.start_s is not None]
            if sum(start_s <= failure.time_ns / 1e9 for start_s in starts_s) >= FAULTS_MIN:
                return run_dir
    return None


def kept_faults(run_dir: Path) -> list[str]:
    """Return the ids of the faults that the failure needs."""
    plan, failure = plans.read(run_dir / "plan.json"), read_results(run_dir).failure
    assert failure is not None, "the run has failed"
    if not plan.config.cluster_kind.is_simulated:
        shrunk = command("shrink", run_dir, "--budget", SHRINK_BUDGET)[0]["run_dir"]
        return [fault.id for fault in plans.read(Path(shrunk) / "plan.json").faults]

    def fails(faults: list[Any]) -> bool:
        with rerun(replace(plan, faults=tuple(faults))) as attempt:
            return any(map(failure.is_like, attempt.execution.results.failures or ()))

    earlier = [fault for fault in plan.faults if fault.start_ms <= failure.time_ns / 1e6]
    return [fault.id for fault in ddmin(earlier, fails)]


def shown_faults(name: str, plan: Path) -> set[str]:
    """Run the seed of a plan again, and return the ids of the injections in the terminal's timeline."""
    with tempfile.TemporaryDirectory() as store:
        summary, text = command(
            "run", *OPTIONS[name].split(), "--seed", plans.read(plan).seed, "--store", store
        )
        lines = splitbrain.read_history(Path(summary["run_dir"]) / "history.jsonl").lines
    plan.with_suffix(".txt").write_text(text)
    times = re.findall(r"(\S+) +FAULT +inject: ", text)
    ids = {
        event_id(op.value) for op in lines if op.f.startswith("start-") and f"{op.time_ns / 1e9:.6f}" in times
    }
    return {name for fault_id in filter(None, ids) for name in (fault_id, reactive_id(fault_id))}


def main(directory: Path, names: list[str]) -> None:
    outcomes = []
    for name in names:
        cache = directory / f"{name}.json"
        if not cache.exists():
            run_dir = failing_run(name, directory / name)
            found = {"plan": str(run_dir / "plan.json"), "kept": kept_faults(run_dir)} if run_dir else {}
            cache.write_text(json.dumps(found))
        case = json.loads(cache.read_text())
        if not case.get("kept"):
            print(f"{name}: {'needs no fault' if case else 'not found'}", flush=True)
            continue
        outcomes.append(not shown_faults(name, Path(case["plan"])).isdisjoint(case["kept"]))
        print(f"{name}: {'shown' if outcomes[-1] else 'MISSED'}; needs {' '.join(case['kept'])}", flush=True)
    print(f"{sum(outcomes)} of {len(outcomes)} timelines show a fault that the failure needs")


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:] or [name for name in OPTIONS if name not in FINDINGS])
