"""Measures the gain of runs on Docker that share the machine. Run it on an idle one.

    python benchmarks/nightly_docker.py FOLDER --baseline OTHER/bin/splitbrain [--budget 5m] [raft] [etcd] [confirm]

`raft` and `etcd` count the operations of a nightly run. `confirm` saves the store's stale read, removes the bug, and
times the proof of that fix. Each is made by the other installation, and then by this one.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from pathlib import Path

FAULTS = 'cluster = "docker"\nfaults = ["partition", "partition-leader", "latency"]\n'
SUITES = {"raft": f"[suites.raft]\n{FAULTS}", "etcd": f'[suites.etcd]\nsystem = "etcd"\nnodes = 3\n{FAULTS}'}


def timed(command, project, *words):
    """Return a command's JSON, and its seconds."""
    started_s = time.monotonic()
    done = subprocess.run(
        [*command, *words, "--json"], cwd=project, capture_output=True, text=True, check=False
    )
    (project / f"{words[0]}.log").write_text(done.stderr)
    if done.returncode > 2:
        sys.exit(done.stderr)
    return json.loads(done.stdout.splitlines()[-1]), time.monotonic() - started_s


def nightly(command, project, system, args):
    """Return the number of operations."""
    project.mkdir()
    (project / "splitbrain.toml").write_text(SUITES[system])
    result, seconds = timed(command, project, "nightly", "--seed", args.seed, "--budget", args.budget)
    (suite,) = result["suites"]
    print(
        f"{project.name}: {result['valid']}, {suite['runs']} seeds, {suite['ops']} operations, {seconds:.0f} s"
    )
    return suite["ops"]


def save_stale_read(command, project, args):
    project.mkdir()
    (project / "splitbrain.toml").write_text(SUITES["raft"] + 'bug = "stale-read"\n')
    timed(command, project, "nightly", "--seed", args.seed, "--budget", "1m")
    (project / "splitbrain.toml").write_text(SUITES["raft"])


def confirm(command, project, saved):
    """Return the inverse of the seconds until the failure counts as fixed."""
    shutil.copytree(saved, project, symlinks=True)
    result, seconds = timed(command, project, "confirm", "--budget", "1h")
    passed = sum(kind["passed"] for finding in result["findings"] for kind in finding["trials"])
    print(f"{project.name}: {result['valid']}, {passed} reruns passed, {seconds:.0f} s")
    return 1 / seconds


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=Path, help="a new folder for the projects")
    parser.add_argument("cases", nargs="*", default=[*SUITES, "confirm"])
    parser.add_argument("--baseline", type=lambda text: Path(text).absolute(), required=True)
    parser.add_argument("--budget", default="5m")
    parser.add_argument("--seed", default="1")
    args = parser.parse_intermixed_args()
    sys.stdout.reconfigure(line_buffering=True)
    args.folder.mkdir(parents=True)
    commands = {"baseline": [args.baseline], "this": [sys.executable, "-m", "splitbrain"]}
    for case in args.cases:
        if case == "confirm":
            save_stale_read(commands["baseline"], saved := args.folder / "saved", args)
        before, after = (
            confirm(command, args.folder / f"{case}-{name}", saved)
            if case == "confirm"
            else nightly(command, args.folder / f"{case}-{name}", case, args)
            for name, command in commands.items()
        )
        print(f"{case}: {after / before:.2f} times as fast")


if __name__ == "__main__":
    main()
