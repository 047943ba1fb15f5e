"""The time from a failing night on Docker to a green one.

    python benchmarks/red_to_green.py FOLDER {raft,etcd} SEED [--busy 8] [--budget 2m]

The first night runs beside `--busy` busy loops. The replay, `confirm` without the bug, and the next night run on the
idle machine, each in a fresh clone. The exit code is 0 if each of the four has the expected verdict.
"""

import argparse
import contextlib
import json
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


def timed(clone, *words):
    started_s = time.monotonic()
    code, result = splitbrain(clone, *words)
    print(f"{words[0]}: exit {code} after {time.monotonic() - started_s:.0f} s")
    for finding in result.get("findings", ()):
        print(f"  {finding['signature']}: {finding['status']}")
    for form in result.get("forms", ()):
        print(f"  on {form['cluster']}: {form['outcome']}, in {form['reproduced']} of {form['tries']} tries")
    return code


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=lambda text: Path(text).resolve(), help="a new folder for the clones")
    parser.add_argument("system", choices=SYSTEMS)
    parser.add_argument("seed")
    parser.add_argument("--busy", type=int, default=0)
    parser.add_argument("--budget", default="2m", help="of the first night")
    args = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    folder, (settings, bug) = args.folder, SYSTEMS[args.system]
    folder.mkdir(parents=True)
    git(folder, "init", "--bare", "origin.git")
    with fresh_clone(folder) as clone, contextlib.ExitStack() as loops:
        (clone / ".gitignore").write_text("nightly\nstore\n__pycache__\n")
        (clone / "db.py").write_text(ADAPTER)
        (clone / "splitbrain.toml").write_text(SUITE + settings + bug)
        for _ in range(args.busy):
            loops.callback(loops.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"])).kill)
        codes = [timed(clone, "nightly", "--seed", args.seed, "--budget", args.budget)]
    with fresh_clone(folder) as clone:
        failure = min(clone.glob("failures/*"))
        for file in filter(Path.exists, (failure / f"{name}.json" for name in ("original", "plan", "exact"))):
            plan = json.loads(file.read_text())
            print(
                f"  {file.name}: {len(plan['ops'] + plan['final'])} operations, {len(plan['faults'])} faults"
            )
        codes.append(timed(clone, "replay", failure))
    with fresh_clone(folder) as clone:
        (clone / "splitbrain.toml").write_text(SUITE + settings)
        codes.append(timed(clone, "confirm"))
    with fresh_clone(folder) as clone:
        codes.append(timed(clone, "nightly", "--budget", "30s"))
    return int(codes != [1, 1, 0, 0])


if __name__ == "__main__":
    sys.exit(main())
