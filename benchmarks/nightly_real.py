"""Whether a rare bug of a real server stays open over many nights, and becomes fixed after its fix.

    python benchmarks/nightly_real.py FOLDER [--nights 20] [--budget 15s] [--replays 10]

The server is a one-node register store on the `local` cluster. In one start of ten, at random, it does not invalidate
its read cache. Each night and each replay runs in a fresh clone at a path of its own, which is removed afterwards;
nights push their saved failures. The exit code is 0 if no night after the discovery was green or called the bug fixed,
nine replays of ten reproduced it, and it became fixed after the fix.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import shutil
import subprocess
import sys
from pathlib import Path

NIGHTS_MAX = 30  # until the discovery, and after the fix
BUG = "random.random() >= 0.1"
SERVER = f"""#!/usr/bin/env python3
import json, random, socketserver, sys, threading

invalidates = {BUG}
data, cache, lock = {{}}, {{}}, threading.Lock()

def answer(op, key, *args):
    if op == "read":
        return cache.setdefault(key, data.get(key))
    if op == "cas" and data.get(key) != args[0]:
        return False
    data[key] = args[-1]
    if invalidates:
        cache.pop(key, None)
    return True

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            with lock:
                response = answer(*json.loads(line))
            self.wfile.write(json.dumps(response).encode() + b"\\n")

class Server(socketserver.ThreadingTCPServer):
    request_queue_size, daemon_threads = 64, True

Server((sys.argv[1], 7878), Handler).serve_forever()
"""
ADAPTER = """
import json, socket, splitbrain

def request(db, *words):
    print(json.dumps(words), file=db, flush=True)
    return json.loads(db.readline())

class Cached(splitbrain.System):
    port, programs = 7878, ("server.py",)
    def start(self, node): return ["server.py", node.address]
    def leads(self, node): return bool(self.connect(node, 1))
    def connect(self, node, timeout_s): return socket.create_connection((node.address, 7878), timeout_s).makefile("rw")
    def read(self, db, key): return request(db, "read", key)
    def write(self, db, key, value): request(db, "write", key, value)
    def cas(self, db, key, old, new): return request(db, "cas", key, old, new)
"""
SUITES = """
[suites.cached]
system = "cached.py:Cached"
cluster = "local"
nodes = 1
faults = []
time_limit_s = 1
recovery_s = 0.1
"""
FILES = {
    "server.py": SERVER, "cached.py": ADAPTER, "splitbrain.toml": SUITES, ".gitignore": "nightly\nstore\n__pycache__\n"
}  # fmt: skip
clones = itertools.count()


def git(folder, *words):
    identity = ["-c", "user.name=splitbrain", "-c", "user.email=splitbrain@example.org"]
    subprocess.run(["git", *identity, *words], cwd=folder, check=True, capture_output=True)


@contextlib.contextmanager
def fresh_clone(folder):
    """Yield a new clone; then push its changes and remove it."""
    clone = folder / f"job-{next(clones)}" / "project"
    git(folder, "clone", "origin.git", str(clone))
    yield clone
    git(clone, "add", "--all")
    git(clone, "commit", "--allow-empty", "-m", "Changes of a job")
    git(clone, "push", "origin", "HEAD")
    shutil.rmtree(clone.parent)


def splitbrain(clone, *words):
    argv = [sys.executable, "-m", "splitbrain", *words, "--json"]
    done = subprocess.run(argv, cwd=clone, capture_output=True, text=True, check=False)
    if done.returncode > 2:
        sys.exit(done.stderr)
    return done.returncode, json.loads(done.stdout.splitlines()[-1])


def night(folder, title, budget):
    """Return the exit code and the findings of a night."""
    with fresh_clone(folder) as clone:
        code, values = splitbrain(clone, "nightly", "--budget", budget)
    statuses = [f"{finding['signature']}: {finding['status']}" for finding in values["findings"]]
    print(
        f"{title}: exit {code}, {values['suites'][0]['runs']} fresh seeds",
        *statuses,
        *values["problems"],
        sep="; ",
    )
    return code, values["findings"]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("folder", type=lambda text: Path(text).resolve(), help="a new folder for the clones")
    parser.add_argument("--nights", type=int, default=20)
    parser.add_argument("--budget", default="15s", help="of a night with the bug")
    parser.add_argument("--budget-after", default="2m", help="of a night after the fix")
    parser.add_argument("--replays", type=int, default=10)
    args = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    folder = args.folder
    folder.mkdir(parents=True)
    git(folder, "init", "--bare", "origin.git")
    with fresh_clone(folder) as clone:
        for name, text in FILES.items():
            (clone / name).write_text(text)
        (clone / "server.py").chmod(0o755)

    searches = (night(folder, f"search {number + 1}", args.budget)[1] for number in range(NIGHTS_MAX))
    failure = next(filter(None, searches))[0]["directory"]
    nights = [night(folder, f"night {number + 1}", args.budget) for number in range(args.nights)]
    green = sum(code == 0 for code, _ in nights)
    fixed = sum(finding["state"] == "fixed" for _, findings in nights for finding in findings)
    print(f"{green} of {args.nights} nights were green, {fixed} called the bug fixed")

    reproduced = 0
    for number in range(args.replays):
        with fresh_clone(folder) as clone:
            code, values = splitbrain(clone, "replay", failure)
        print(f"replay {number + 1}: exit {code}, reproduced {values['reproduced']} of {values['tries']}")
        reproduced += code == 1 and values["reproduced"] > 0
    print(f"{reproduced} of {args.replays} replays reproduced it")

    with fresh_clone(folder) as clone:
        (clone / "server.py").write_text(SERVER.replace(BUG, "True"))
    later = (
        night(folder, f"night {number + 1} after the fix", args.budget_after) for number in range(NIGHTS_MAX)
    )
    is_fixed = any(code == 0 for code, _ in later)
    return int(bool(green or fixed) or reproduced < 0.9 * args.replays or not is_fixed)


if __name__ == "__main__":
    sys.exit(main())
