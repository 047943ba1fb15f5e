"""Does a Maelstrom node replay on virtual time, and what does virtual time cost?

    python benchmarks/maelstrom_time.py replay [--runs 10] -- -w lin-kv --bin ./raft.rb --seed 3 ...
    python benchmarks/maelstrom_time.py search [--seeds 10] -- -w lin-kv --bin ./broken.rb ...

`replay` repeats one seed on an idle machine, and then beside one busy process for each CPU. It counts the different
histories and failure signatures, and reports the range of messages per operation.

`search` runs the same seeds on both clocks, and reports how many failed and the CPU time of all processes.
Everything after ``--`` goes to `splitbrain maelstrom`.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

RUN_TIMEOUT_S = 900


def run(flags: list[str], *own_flags: str) -> dict[str, Any]:
    """Run one test, and return its results with the seconds and the CPU seconds of the whole process."""
    with tempfile.TemporaryDirectory() as store:
        command = [sys.executable, "-m", "splitbrain", "maelstrom", "--store", store, *own_flags, *flags]
        started_s, cpu_before_s = time.monotonic(), sum(os.times()[2:4])
        done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_TIMEOUT_S, check=False)
        figures = {"seconds": time.monotonic() - started_s, "cpu_s": sum(os.times()[2:4]) - cpu_before_s}
        if not (results := Path(store, "latest", "results.json")).exists():
            sys.exit(done.stderr)
        return {**json.loads(results.read_text()), **figures}


@contextlib.contextmanager
def busy_processes(count: int) -> Iterator[None]:
    """Keep so many CPUs busy."""
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            process = subprocess.Popen([sys.executable, "-c", "while True: pass"], start_new_session=True)
            stack.enter_context(process)
            stack.callback(process.kill)
        yield


def replay(flags: list[str], runs: int) -> None:
    """Print how much the runs of one seed differ."""
    histories = set()
    for machine, load in (("idle", 0), ("loaded", os.cpu_count() or 1)):
        with busy_processes(load):
            results = [run(flags, "--seed", "1") for _ in range(runs)]
        histories |= {result["history_sha256"] for result in results}
        rates = [result["facts"]["messages_per_op"] for result in results]
        print(
            f"{machine}: {dict(Counter(result['signature'] or 'valid' for result in results))}; "
            f"messages per operation: {sorted(set(rates), key=str)}; {results[0]['sim_seconds']:.0f} s simulated in "
            f"a median of {statistics.median(result['seconds'] for result in results):.1f} s",
            flush=True,
        )
    print(f"different histories in {2 * runs} runs: {len(histories)}")


def search(flags: list[str], seeds: int) -> None:
    """Print how many seeds fail on each clock, and at what cost."""
    for clock in ("virtual", "real"):
        results = [run(flags, "--seed", str(seed), "--clock", clock) for seed in range(seeds)]
        failing = [result["seed"] for result in results if result["valid"] is False]
        print(
            f"{clock}: seeds {failing} of {seeds} are invalid; {sum(result['cpu_s'] for result in results):.1f} CPU "
            f"seconds, {sum(result['seconds'] for result in results):.0f} s",
            flush=True,
        )


def main() -> None:
    """Run the chosen measurement."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("measurement", choices=("replay", "search"))
    parser.add_argument("--runs", type=int, default=10)
    parser.add_argument("--seeds", type=int, default=10)
    words = sys.argv[1:]
    split = words.index("--") if "--" in words else len(words)
    args = parser.parse_args(words[:split])
    if args.measurement == "replay":
        replay(words[split + 1 :], args.runs)
    else:
        search(words[split + 1 :], args.seeds)


if __name__ == "__main__":
    main()
