"""The time from a failing night to a green one, on Docker or for an application on the virtual cluster.

    python benchmarks/red_to_green.py FOLDER {raft,etcd} SEED [--busy 8] [--budget 2m]
    python benchmarks/red_to_green.py FOLDER application SEED --project DIR [--budget 6m]

The first night runs beside `--busy` busy loops. The replay, `confirm` without the bug, and the next night run on the
idle machine, each in a fresh clone. The exit code is 0 if each step has the expected verdict.

An application's DIR has its files, its suite in `deployment.toml`, and two patches for `patch -p0`: `fix.diff`, and
`false-fix.diff`, which leaves the bug in place. `confirm` must reject that first.
"""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from nightly_real import fresh_clone, git, splitbrain

SUITE = '[suites.db]\ncluster = "docker"\nnodes = 3\n'
#: The further settings of each suite, and those that switch its bug on.
SYSTEMS = {
    "raft": ("", 'bug = "stale-read"\n'),
    "etcd": (
        'system = "db.py:Db"\nfaults = ["partition-leader"]\ntime_limit_s = 8\n',
        "system_options.serializable = true\n",
    ),
}
ADAPTER = "from splitbrain.harness.systems.adapters.etcd import Etcd\n\n\nclass Db(Etcd):\n    pass\n"


def cpu_s():
    """Return the CPU time of the finished commands. It includes virtual nodes, but not containers."""
    times = os.times()
    return times.children_user + times.children_system


def timed(clone, *words):
    started_s, started_cpu_s = time.monotonic(), cpu_s()
    code, result = splitbrain(clone, *words)
    print(
        f"{words[0]}: exit {code} after {time.monotonic() - started_s:.0f} s, {cpu_s() - started_cpu_s:.0f} CPU s"
    )
    for finding in result.get("findings", ()):
        print(f"  {finding['signature']}: {finding['status']}")
    for form in result.get("forms", ()):
        print(f"  on {form['cluster']}: {form['outcome']}, in {form['reproduced']} of {form['tries']} tries")
    return code


def write_project(clone, args):
    (clone / ".gitignore").write_text("nightly\nstore\n__pycache__\n")
    if args.system == "application":
        shutil.copytree(args.project, clone, dirs_exist_ok=True, copy_function=shutil.copyfile)
        clone.chmod(0o755)  # it has got the mode of the project, which may be read-only
        (clone / "deployment.toml").rename(clone / "splitbrain.toml")
    else:
        settings, bug = SYSTEMS[args.system]
        (clone / "db.py").write_text(ADAPTER)
        (clone / "splitbrain.toml").write_text(SUITE + settings + bug)


def patch(clone, name, *options):
    subprocess.run(["patch", "--quiet", "-p0", "--input", name, *options], cwd=clone, check=True)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=lambda text: Path(text).resolve(), help="a new folder for the clones")
    parser.add_argument("system", choices=[*SYSTEMS, "application"])
    parser.add_argument("seed")
    parser.add_argument("--busy", type=int, default=0)
    parser.add_argument("--budget", default="2m", help="of the first night")
    parser.add_argument("--project", type=lambda text: Path(text).resolve(), help="the application's folder")
    args = parser.parse_args()
    is_application = args.system == "application"
    if is_application != (args.project is not None):
        parser.error("give --project for an application, and only for that")
    sys.stdout.reconfigure(line_buffering=True)
    folder = args.folder
    jobs = ["--jobs", "1"] if is_application else []
    folder.mkdir(parents=True)
    git(folder, "init", "--bare", "origin.git")
    with fresh_clone(folder) as clone, contextlib.ExitStack() as loops:
        write_project(clone, args)
        for _ in range(args.busy):
            loops.callback(loops.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"])).kill)
        codes = [timed(clone, "nightly", "--seed", args.seed, "--budget", args.budget, *jobs)]
    with fresh_clone(folder) as clone:
        failure = min(clone.glob("failures/*"))
        for file in filter(Path.exists, (failure / f"{name}.json" for name in ("original", "plan", "exact"))):
            plan = json.loads(file.read_text())
            print(
                f"  {file.name}: {len(plan['ops'] + plan['final'])} operations, {len(plan['faults'])} faults"
            )
        codes.append(timed(clone, "replay", failure))
    if is_application:
        with fresh_clone(folder) as clone:
            patch(clone, "false-fix.diff")
            codes.append(timed(clone, "confirm", *jobs))
            patch(clone, "false-fix.diff", "--reverse")
    with fresh_clone(folder) as clone:
        if is_application:
            patch(clone, "fix.diff")
        else:
            settings, _ = SYSTEMS[args.system]
            (clone / "splitbrain.toml").write_text(SUITE + settings)
        codes.append(timed(clone, "confirm", *jobs))
    with fresh_clone(folder) as clone:
        codes.append(timed(clone, "nightly", "--budget", "2m" if is_application else "30s", *jobs))
    return int(codes != ([1, 1, 1, 0, 0] if is_application else [1, 1, 0, 0]))


if __name__ == "__main__":
    sys.exit(main())
