"""Do unmodified servers replay exactly on `--cluster virtual`, and how fast do they run?

    python benchmarks/virtual_cluster.py DIR replay SYSTEM [--seeds 0:20] [OPTION ...]
    python benchmarks/virtual_cluster.py DIR run SYSTEM [--seeds 0:20] [OPTION ...]
    python benchmarks/virtual_cluster.py DIR shrink SYSTEM [--seeds 0:20] [OPTION ...]

replay   runs each seed for 30 s, and replays it from another directory, with another environment
run      only runs the seeds, to count false alarms
shrink   sweeps seeds until one fails, shrinks it for at most 10 minutes, and replays the result 10 times

All use the default faults, three nodes and 50 operations a second. Further options go to `splitbrain run`, such as
--binaries and --workload. The speed is the simulated time of a run for each CPU second of the whole command, which
includes starting the servers and checking the history. DIR holds the runs and `results.jsonl`; seeds that are in it
are not run again. Run this as a user other than root, on a busy machine.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

from splitbrain.harness.seeds import seed_range

LOAD = ("--cluster", "virtual", "--nodes", "3", "--rate", "50")
COMMAND_TIMEOUT_S = 3_600
REPLAYS = 10


def splitbrain(directory: Path, *words: str) -> dict[str, Any]:
    """Run a command in a directory, and return its JSON summary with its CPU time."""
    directory.mkdir(parents=True, exist_ok=True)
    environment = os.environ | {"PATH": f"{os.environ['PATH']}:{directory}", "PWD": str(directory)}
    before_s = sum(os.times()[2:4])
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain", *words, "--json"],
        cwd=directory, env=environment, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False,
    )  # fmt: skip
    if not done.stdout:
        sys.exit(f"splitbrain {' '.join(words)} failed: {done.stderr[-800:]}")
    return json.loads(done.stdout.splitlines()[-1]) | {"cpu_s": sum(os.times()[2:4]) - before_s}


def replay_elsewhere(folder: Path, run_dir: str) -> dict[str, Any]:
    """Replay a run from another directory; the new run is kept only if it differs."""
    replay = splitbrain(
        folder / "another" / "directory",
        "replay",
        run_dir,
        "--tries",
        "1",
        "--store",
        str(folder / "replays"),
    )
    if replay["identical"]:
        shutil.rmtree(replay["run_dir"])
    return replay


def measure(args: argparse.Namespace, options: list[str], seed: int) -> dict[str, Any]:
    """Return the figures of one seed."""
    folder = args.folder.resolve()
    words = ("--system", args.system, *LOAD, *options, "--store", str(folder / "store"))
    if args.mode == "shrink":
        sweep = splitbrain(folder, "sweep", *words, "--seeds", f"{seed}:{seed + 1}")
        if sweep["valid"] is not False:
            return {"seed": seed, "valid": sweep["valid"]}
        run = sweep | sweep["groups"][0]
    else:
        run = splitbrain(folder, "run", "--time-limit", "30", *words, "--seed", str(seed))
    stored = json.loads((Path(run["run_dir"]) / "results.json").read_text())
    figures = {name: stored.get(name) for name in ("seed", "valid", "signature", "ops", "run_dir")}
    figures["version"] = stored["facts"]["server_version"]
    if "is_exact" not in stored["facts"]:  # a failure is run twice, so its replay is timed instead
        figures["speed"] = round(stored["sim_seconds"] / run["cpu_s"], 2)
    if args.mode == "replay":
        replay = replay_elsewhere(folder, run["run_dir"])
        figures["identical"] = bool(replay["identical"])
        figures.setdefault("speed", round(replay["sim_seconds"] / replay["cpu_s"], 2))
    if args.mode == "shrink":
        shrunk = splitbrain(folder, "shrink", run["run_dir"], "--budget", args.budget)
        figures["shrunk"] = {name: shrunk[name] for name in ("operations", "faults", "seconds", "run_dir")}
        figures["identical_replays"] = sum(
            bool(replay_elsewhere(folder, shrunk["run_dir"])["identical"]) for _ in range(REPLAYS)
        )
    return figures


def main() -> None:
    """Run the seeds that are missing, and print the totals."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="DIR")
    parser.add_argument("mode", choices=("replay", "run", "shrink"))
    parser.add_argument("system")
    parser.add_argument("--seeds", default="0:20")
    parser.add_argument("--budget", default="9m", help="for shrinking; the last attempt may exceed it")
    args, options = parser.parse_known_args()
    row, file = " ".join([args.mode, args.system, *options]), args.folder / "results.jsonl"
    stored = map(json.loads, file.read_text().splitlines()) if file.exists() else ()
    results = [result for result in stored if result["row"] == row]
    for seed in range(*seed_range(args.seeds)):
        if not any(result["seed"] == seed or "shrunk" in result for result in results):
            results.append({"row": row, **measure(args, options, seed)})
            with file.open("a") as out:
                out.write(json.dumps(results[-1]) + "\n")
            print(results[-1], flush=True)
    print(f"{row}: valid {dict(Counter(result['valid'] for result in results))}")
    if args.mode == "replay":
        print(f"identical histories: {sum(result['identical'] for result in results)} of {len(results)}")
    if speeds := [result["speed"] for result in results if "speed" in result]:
        print(f"simulated seconds for each CPU second, median: {statistics.median(speeds):.2f}")


if __name__ == "__main__":
    main()
