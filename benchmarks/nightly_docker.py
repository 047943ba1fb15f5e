"""Compares runs on Docker with those of another checkout, which has its own `.venv`. Run it on an idle machine.

    python benchmarks/nightly_docker.py FOLDER --baseline CHECKOUT [--budget 5m] [raft] [etcd] [bugs] [confirm]

`raft` and `etcd` count the faults of a nightly run whose effect a probe has proved. `bugs` counts the failing ones of
eight seeds, for three injected bugs behind an ordinary adapter. `confirm` saves the store's stale read, removes the
bug, and times the proof of that fix. Each is made by the other checkout, and then by this one.
"""

import argparse
import json
import shutil
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

FAULTS = 'cluster = "docker"\nfaults = ["partition", "partition-leader", "latency"]\n'
SUITES = {"raft": f"[suites.raft]\n{FAULTS}", "etcd": f'[suites.etcd]\nsystem = "etcd"\nnodes = 3\n{FAULTS}'}
BUGS = ("stale-read", "definite-error-for-maybe", "stale-suffix-retained")
BUG_SUITE = f"{FAULTS}nodes = 3\ntime_limit_s = 10\nrate_hz = 100\nbasic_checks = false\n"
#: The command `splitbrain`. It also lists the proved faults, since a night keeps no run that has passed.
MAIN = """
import runpy
from splitbrain.harness.search.subjects import cluster

def listed(execution, task, result_of=cluster._result_of_task):
    with open("proved.txt", "a") as file:
        file.writelines(f"{fault.kind}\\n" for fault in execution.results.fault_events if fault.proof == "proved")
    return result_of(execution, task)

cluster._result_of_task = listed
runpy.run_module("splitbrain", run_name="__main__")
"""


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
    """Return the number of proved faults."""
    project.mkdir()
    (project / "splitbrain.toml").write_text(SUITES[system])
    result, seconds = timed(command, project, "nightly", "--seed", args.seed, "--budget", args.budget)
    (suite,) = result["suites"]
    proved = Counter((project / "proved.txt").read_text().split())
    print(
        f"{project.name}: {result['valid']}, {suite['runs']} seeds, {suite['ops']} operations, {seconds:.0f} s"
    )
    print(f"  {proved.total()} faults proved: {dict(proved)}")
    return proved.total()


def failing_seeds(command, project, checkout):
    """Return the number of failing seeds, of all bugs together."""
    project.mkdir()
    (project / "splitbrain.toml").write_text(BUG_SUITE)
    shutil.copy(checkout / "benchmarks/sample/adapter.py", project)
    total = 0
    for bug in BUGS:
        options = f"--config splitbrain.toml --system adapter.py:Store --system-option bug={bug} --seeds 0:8 --jobs 3"
        result, seconds = timed(command, project, "sweep", *options.split())
        print(f"{project.name}: {bug} fails {result['invalid']} of 8 seeds, {seconds:.0f} s")
        total += result["invalid"]
    return total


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
    parser.add_argument("cases", nargs="*", default=[*SUITES, "bugs", "confirm"])
    parser.add_argument("--baseline", type=lambda text: Path(text).absolute(), required=True)
    parser.add_argument("--budget", default="5m")
    parser.add_argument("--seed", default="1")
    args = parser.parse_intermixed_args()
    sys.stdout.reconfigure(line_buffering=True)
    args.folder.mkdir(parents=True)
    checkouts = {"baseline": args.baseline, "this": Path(__file__).absolute().parent.parent}
    commands = {name: [checkout / ".venv/bin/python", "-c", MAIN] for name, checkout in checkouts.items()}
    for case in args.cases:
        if case == "confirm":
            save_stale_read(commands["baseline"], saved := args.folder / "saved", args)
        figures = []
        for name, command in commands.items():
            project = args.folder / f"{case}-{name}"
            if case == "confirm":
                figures.append(confirm(command, project, saved))
            elif case == "bugs":
                figures.append(failing_seeds(command, project, checkouts[name]))
            else:
                figures.append(nightly(command, project, case, args))
        print(f"{case}: {figures[1] / figures[0]:.2f} times the baseline")


if __name__ == "__main__":
    main()
