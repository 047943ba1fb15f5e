"""Does each adapter give the right verdict on its real server, on every workload that it supports?

    python benchmarks/adapters.py DIR [SYSTEM ...] [--jobs 1] [--long 5m] [--rate 30]

Each system first runs one workload for `--long` under the default faults. Every other workload then runs for three
fault episodes, with partitions and kills that outlast the failover. Clusters have three nodes, unless the adapter
fixes their number. DIR holds the runs and `results.jsonl`; starting again with the same DIR continues where the last
run stopped, and repeats the runs that were not valid if `--repeat` is given.

A server in `build/servers` (`.ci/prepare servers NAME`) is used instead of the one on the PATH.
"""

from __future__ import annotations

import argparse
import json
import math
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from splitbrain.harness.definition import drivers
from splitbrain.nemesis.plan.timing import Timing

SERVERS = Path(__file__).resolve().parents[1] / "build" / "servers"
EPISODES = 3
RUN_TIMEOUT_S = 1_800
#: The package in `SERVERS`, and the workload of the long run.
SYSTEMS = {
    "consul": ("consul", "register"),
    "etcd": ("etcd", "register"),
    "galera": ("", "append"),
    "hashicorp_raft": ("raftkv", "register"),
    "mongodb": ("mongodb", "append"),
    "mysql": ("mysql-server", "append"),
    "nats": ("nats-server", "log"),
    "nomad": ("nomad", "register"),
    "nuraft": ("nuraftkv", "register"),
    "openbao:Vault": ("vault", "register"),
    "postgresql": ("postgresql", "append"),
    "pysyncobj": ("", "register"),
    "rabbitmq": ("", "total-queue"),
    "redis": ("redis-server", "set"),
    "redis_cluster": ("redis-server", "register"),
    "zookeeper": ("", "register"),
}

Result = dict[str, Any]


def run(system: str, workload: str, options: list[str], folder: Path) -> Result:
    """Run once, and append the result to the file."""
    command = [sys.executable, "-m", "splitbrain", "run", "--cluster", "local", "--system", system]
    command += ["--workload", workload, "--nodes", str(drivers.by_name(system).node_count or 3)]
    command += [*options, "--store", str(folder / "store"), "--json"]
    package = SYSTEMS[system][0]
    if package and (SERVERS / package / "bin").is_dir():
        command += ["--binaries", str(SERVERS / package / "bin")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_TIMEOUT_S, check=False)
    result: Result = {"system": system, "workload": workload, "valid": "error", "why": done.stderr[-300:]}
    if done.returncode in (0, 1, 2):
        summary = json.loads(done.stdout.splitlines()[-1])
        run_dir = Path(summary["run_dir"])
        found = json.loads((run_dir / "results.json").read_text())
        config = json.loads((run_dir / "plan.json").read_text())["config"]
        result |= {
            "valid": summary["valid"],
            "why": summary.get("signature", ""),
            "run_dir": str(run_dir),
            "version": found["facts"].get("server_version"),
            "available": 1 - found["availability"]["share_out_in_all"],
            "times_s": [config["failover_s"], config["restart_s"]],
        }
    with (folder / "results.jsonl").open("a") as file:
        file.write(json.dumps(result) + "\n")
    print(result, flush=True)
    return result


def stored(folder: Path) -> dict[tuple[str, str], Result]:
    """Return the latest result of each system and workload."""
    file = folder / "results.jsonl"
    results = map(json.loads, file.read_text().splitlines() if file.exists() else [])
    return {(result["system"], result["workload"]): result for result in results}


def run_system(system: str, args: argparse.Namespace) -> None:
    """Run what is missing for one system."""
    done = {
        workload: result
        for (name, workload), result in stored(args.folder).items()
        if name == system and (result["valid"] is True or not args.repeat)
    }
    first, rate = SYSTEMS[system][1], ["--rate", args.rate]
    long = done.get(first) or run(system, first, [*rate, "--time-limit", args.long], args.folder)
    if long["valid"] == "error":
        return
    failover_s, restart_s = long["times_s"]
    time_limit_s = math.ceil(EPISODES * Timing(1000 * failover_s, 1000 * restart_s).slot_ms / 1000)
    options = [*rate, "--time-limit", str(time_limit_s), "--failover", str(failover_s)]
    options += ["--restart", str(restart_s), "--fault", "kill"]
    driver = drivers.by_name(system)
    options += ["--fault", "pause" if driver.node_count == 1 else "partition"]
    for workload in driver.contracts:
        if workload != first and workload not in done:
            run(system, workload, options, args.folder)


def table(results: list[Result]) -> str:
    """Return the results as Markdown."""
    lines = ["| system | version | valid | lowest availability | not valid |", "|---|---|---|---|---|"]
    for system in sorted({result["system"] for result in results}):
        own = [result for result in results if result["system"] == system]
        others = [
            f"{one['workload']}: {one['valid']}, {one['why']}" for one in own if one["valid"] is not True
        ]
        cells = [
            system,
            own[0].get("version") or "",
            f"{len(own) - len(others)} of {len(own)}",
            f"{min(result.get('available', 0) for result in own):.0%}",
            "; ".join(others),
        ]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def main() -> None:
    """Run what is missing, and print the table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="DIR")
    parser.add_argument("systems", nargs="*", metavar="SYSTEM", help=f"default: all of {', '.join(SYSTEMS)}")
    parser.add_argument("--jobs", type=int, default=1, help="how many systems run at a time")
    parser.add_argument("--long", default="5m", help="the time limit of each system's first run")
    parser.add_argument("--rate", default="30", help="operations per second")
    parser.add_argument("--repeat", action="store_true", help="repeat the runs that were not valid")
    args = parser.parse_args()
    if unknown := [name for name in args.systems if name not in SYSTEMS]:
        parser.error(f"unknown system {unknown[0]!r}; give one of {', '.join(SYSTEMS)}")
    args.folder = args.folder.resolve()
    args.folder.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(args.jobs) as threads:
        list(threads.map(lambda system: run_system(system, args), args.systems or SYSTEMS))
    print(table(list(stored(args.folder).values())))


if __name__ == "__main__":
    main()
