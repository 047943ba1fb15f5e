"""Does checking a run while it goes on slow down its load?

    python benchmarks/live_checking.py [OPTION ...]

Runs etcd under a load that saturates it, alternately with and without the live checker, and prints the operations
that each run completed. Options go to `splitbrain run`.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import sys
import tempfile

PAIRS = 3
RUN = "run --system etcd --cluster local --nodes 3 --workload append --rate 3000 --time-limit 15 --fault none --json"
MAIN = "import sys; from splitbrain.harness.cli import main; sys.exit(main(sys.argv[1:]))"
SWITCH_OFF = "from splitbrain.harness.run import execute; execute.SHORT_RUN_S *= 1e9; "


def operations(program: str, seed: int) -> int:
    """Return the number of operations of one run."""
    with tempfile.TemporaryDirectory() as store:
        argv = [
            sys.executable,
            "-c",
            program,
            *RUN.split(),
            "--seed",
            str(seed),
            "--store",
            store,
            *sys.argv[1:],
        ]
        return int(
            json.loads(subprocess.run(argv, capture_output=True, check=True).stdout.splitlines()[-1])["ops"]
        )


if __name__ == "__main__":
    pairs = [(operations(MAIN, seed), operations(SWITCH_OFF + MAIN, seed)) for seed in range(PAIRS)]
    print(f"operations with and without live checking: {pairs}")
    print(f"median ratio: {statistics.median(checked / unchecked for checked, unchecked in pairs):.2f}")
