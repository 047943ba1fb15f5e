"""The time to check transactions that an unmodified PostgreSQL has performed, in which values repeat.

    python benchmarks/transactions_postgres.py                     1,000 transactions of each workload at each level
    python benchmarks/transactions_postgres.py --folder DIR        keep the logs, and use those that are there

It starts its own server in a temporary folder, which listens only on a socket there. It needs the programs of
PostgreSQL and psycopg. Eight threads record their work with `Recorder.transaction`. The workloads are:

    bank      moves 1 to 5 between two of eight accounts, or lists all balances
    on-call   lists a pair of flags; it clears one if both are set, and else sets one
    queue     inserts a job, or lists the jobs and deletes one of the oldest

Each log is checked at the model that its level keeps, and at the next stronger one. Times are CPU seconds of the whole
`splitbrain check`. The exit code is 1 if a log is not valid at its own level, or undecided at the stronger one.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import random
import resource
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg

import splitbrain

#: For each level of PostgreSQL, the model that it keeps and the next stronger one.
LEVELS = {
    "read committed": ("read-committed", "snapshot-isolation"),
    "repeatable read": ("snapshot-isolation", "serializable"),
    "serializable": ("serializable", "strict-serializable"),
}
VERDICTS = {0: "valid", 1: "invalid", 2: "unknown"}
ACCOUNTS, PAIRS = 8, 3
JOB_MAX = 1_000_000
THINKING_S = 0.002  # at most, between a read and a write, so that transactions overlap
_job_numbers = itertools.count()


def scan(db, txn, start, end):
    rows = db.execute("select k, v from t where k >= %s and k < %s order by k", [start, end]).fetchall()
    txn.scan(rows, start=start, end=end)
    return dict(rows)


def read(db, txn, key):
    (value,) = db.execute("select v from t where k = %s", [key]).fetchone()
    txn.read(key, value)
    return value


def update(db, txn, key, value):
    db.execute("update t set v = %s where k = %s", [value, key])
    txn.write(key, value)


def bank(db, txn, rng):
    if rng.random() < 0.2:
        scan(db, txn, 0, ACCOUNTS)
        return
    first, second = sorted(rng.sample(range(ACCOUNTS), 2))  # locks in one order cause no deadlock
    amount = rng.choice((-1, 1)) * rng.randint(1, 5)
    first_balance, second_balance = read(db, txn, first), read(db, txn, second)
    time.sleep(rng.uniform(0, THINKING_S))
    update(db, txn, first, first_balance - amount)
    update(db, txn, second, second_balance + amount)


def on_call(db, txn, rng):
    start = 2 * rng.randrange(PAIRS)
    flags = scan(db, txn, start, start + 2)
    time.sleep(rng.uniform(0, THINKING_S))
    absent = [doctor for doctor, flag in flags.items() if flag == 0]
    if absent:
        update(db, txn, rng.choice(absent), 1)
    else:
        update(db, txn, rng.choice(list(flags)), 0)


def queue(db, txn, rng):
    if rng.random() < 0.35:
        job = next(_job_numbers)
        db.execute("insert into t values (%s, 1)", [job])
        txn.write(job, 1)
        return
    jobs = list(scan(db, txn, 0, JOB_MAX))
    time.sleep(rng.uniform(0, THINKING_S))
    if jobs:
        job = rng.choice(jobs[:3])
        count = db.execute("delete from t where k = %s", [job]).rowcount
        txn.delete(job, found=count == 1)


#: Each workload with its initial rows.
WORKLOADS = {
    "bank": (bank, dict.fromkeys(range(ACCOUNTS), 100)),
    "on-call": (on_call, dict.fromkeys(range(2 * PAIRS), 1)),
    "queue": (queue, {}),
}


@contextlib.contextmanager
def server():
    """Run PostgreSQL, and yield the folder of its socket."""
    programs = Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
    user = "postgres" if os.geteuid() == 0 else None  # it refuses to run as root
    with tempfile.TemporaryDirectory() as folder:

        def run(program, *arguments):
            command = [programs / program, "-D", f"{folder}/data", *arguments]
            subprocess.run(command, check=True, user=user, cwd=folder, stdout=subprocess.DEVNULL)

        if user:
            subprocess.run(["chown", user, folder], check=True)
        run("initdb", "--no-sync", "--auth=trust", "--username=postgres")
        run("pg_ctl", "start", "-l", f"{folder}/log", "-o", f"-k {folder} -c listen_addresses= -c fsync=off")
        try:
            yield folder
        finally:
            run("pg_ctl", "stop", "-m", "immediate")


def record(path, socket_folder, workload, level, options):
    """Write the log of one workload at one level."""
    perform, rows = WORKLOADS[workload]
    with psycopg.connect(host=socket_folder, user="postgres") as db:
        db.execute("drop table if exists t")
        db.execute("create table t (k int primary key, v int)")
        db.cursor().executemany("insert into t values (%s, %s)", rows.items())
    recorder = splitbrain.Recorder(path, checkers="rw-register", initial=rows or None)
    conflicts = (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)

    def client(number):
        rng = random.Random(f"{options.seed} {number}")
        with psycopg.connect(host=socket_folder, user="postgres") as db:
            db.isolation_level = psycopg.IsolationLevel[level.upper().replace(" ", "_")]
            for _ in range(number, options.transactions, options.clients):
                try:
                    with recorder.transaction(definite=conflicts) as txn:
                        perform(db, txn, rng)
                        db.commit()
                except conflicts:
                    db.rollback()

    with ThreadPoolExecutor(options.clients) as pool:
        list(pool.map(client, range(options.clients)))


def children_cpu_s():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def check(path, model, seconds):
    """Return the verdict, and the CPU time."""
    command = [sys.executable, "-Pm", "splitbrain", "check", path, "--model", model, "--seconds", seconds]
    before_s = children_cpu_s()
    code = subprocess.run(command, check=False, stdout=subprocess.DEVNULL).returncode
    return VERDICTS.get(code, f"exit {code}"), children_cpu_s() - before_s


def measure(folder, options):
    paths = {}
    for workload, level in itertools.product(WORKLOADS, LEVELS):
        paths[workload, level] = folder / f"{workload}-{level.replace(' ', '-')}.jsonl"
    missing = [case for case, path in paths.items() if not path.exists()]
    if missing:
        with server() as socket_folder:
            for workload, level in missing:
                record(paths[workload, level], socket_folder, workload, level, options)

    is_right = True
    print("| workload | level | at its own model | s | at the next stronger one | s |")
    print("|---|---|---|---|---|---|")
    for (workload, level), path in paths.items():
        own_model, stronger_model = LEVELS[level]
        own, own_s = check(path, own_model, options.seconds)
        stronger, stronger_s = check(path, stronger_model, options.seconds)
        is_right &= own == "valid" and stronger in ("valid", "invalid")
        print(f"| {workload} | {level} | {own} | {own_s:.1f} | {stronger} | {stronger_s:.1f} |", flush=True)
    return 0 if is_right else 1


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--transactions", type=int, default=1000)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", default="10", help="the limit of each check")
    parser.add_argument("--folder", type=Path, help="keep the logs here, and use those that are there")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        folder = options.folder or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        return measure(folder, options)


if __name__ == "__main__":
    raise SystemExit(main())
