"""How the time and memory of `splitbrain check` grow with a history, for every built-in model and checker.

    python benchmarks/growth.py [NAME ...] [--sizes 10000 100000] [--seconds 20] [--folder DIR] [--porcupine BINARY]

Each cell has the CPU seconds and the peak megabytes of the whole process, for a valid and an invalid history of
`stores.py`. The latter includes the counterexample. The exit code is 1 if a verdict is wrong.
With `--porcupine`, which is `porcupine.go` compiled, the set with results also gets our ratio to Porcupine's time. That
splits the set by element too. Both times are then medians of five paired runs.
"""

from __future__ import annotations

import argparse
import fnmatch
import json
import os
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

import sql_log
import stores
from file_to_verdict import SPLITBRAIN, by_exit_code, run
from stores import Collection, Container, Counter, Lock, Log, Register, Transactions

from splitbrain.checkers import encode_op
from splitbrain.checkers.judge.catalogue import CHECKERS
from splitbrain.checkers.models import MODELS

ROUNDS = 5
READS_AND_WRITES = partial(Register, fs=("read", "write"))
REVISIONS = partial(READS_AND_WRITES, has_revisions=True)
FEW_REGISTERS = partial(Transactions, read="read", write="write", retires_keys=False)
FENCED_LOCK = partial(Lock, has_owners=True, has_tokens=True)
STORES_OF_MODELS = {
    "register": READS_AND_WRITES,
    **dict.fromkeys(("cas-register", "etcd-register", "kv"), Register),
    "kv-with-results": partial(READS_AND_WRITES, has_results=True),
    "revision-register": REVISIONS,
    "revision-kv": stores.RevisionStore,
    "string-kv": stores.Strings,
    "versioned-kv": stores.Versions,
    **dict.fromkeys(("multi-register", "strict-multi-register"), FEW_REGISTERS),
    "counter": Counter,
    "add-and-get": partial(Counter, result=int.__add__),
    "get-and-add": partial(Counter, result=lambda old, _amount: old),
    "set": Collection,
    "set-with-results": partial(Collection, has_results=True),
    "append-list": partial(Collection, update="append"),
    **dict.fromkeys(("fifo-queue", "unordered-queue"), Container),
    "priority-queue": partial(Container, kind="priority"),
    "stack": partial(Container, kind="stack"),
    **dict.fromkeys(("mutex", "semaphore"), Lock),
    **dict.fromkeys(("owned-mutex", "reentrant-mutex"), partial(Lock, has_owners=True)),
    **dict.fromkeys(("fenced-mutex", "reentrant-fenced-mutex"), FENCED_LOCK),
    "lease": partial(Lock, has_tokens=True, releases_token=True),
}
#: Reports of etcd's robustness tests are folders in their own format.
NOT_MEASURED = {"etcd"}
STORES_OF_CHECKERS = {
    "list-append": partial(Transactions, write="append"),
    "rw-register": Transactions,
    "multi-register": FEW_REGISTERS,
    **dict.fromkeys(("set", "set-full"), Collection),
    "eventual-set": partial(Collection, final_reads=("final-read",)),
    "bank": stores.Bank,
    "counter": Counter,
    "eventual-counter": partial(Counter, final_reads=("final-read",)),
    "eventual-register": stores.EventualRegister,
    "answered:share=1.0": stores.Refusals,
    "echo": stores.Echo,
    "unique-ids": partial(stores.Tickets, f="generate"),
    "monotonic": partial(stores.Tickets, f="next"),
    **dict.fromkeys(("queue", "queue:fifo=true"), Container),
    "total-queue": partial(Container, final_reads=("drain",)),
    "log": Log,
    "watch": partial(Log, is_watched=True),
    "lease": stores.Leases,
    "session": partial(Collection, update="append"),
    **dict.fromkeys(("causal", "sequential"), READS_AND_WRITES),
    **dict.fromkeys(("causal-reverse", "long-fork"), stores.Groups),
    "g2": stores.Inserts,
    "revisions": REVISIONS,
}
ROWS = {f"--model {name}": store for name, store in STORES_OF_MODELS.items()}
ROWS |= {f"--checker {name}": store for name, store in STORES_OF_CHECKERS.items()}
#: For scans, the two models are equivalent. The first has ten lasting keys, and the second keys that live briefly.
ROWS |= {
    f"--model {model} --assume {scans}": partial(stores.ScannedKeys, is_churning=model != "kv")
    for scans in ("atomic-scans", "non-atomic-scans")
    for model in ("kv", "etcd-register")
}
SET_WITH_RESULTS = "--model set-with-results --initial []"
ROWS[SET_WITH_RESULTS] = stores.Members
#: Logs with one record for each statement; their size counts those.
ROWS |= {f"--model {level}": level for level in ("serializable", "snapshot-isolation")}


def missing_rows():
    checkers = {name.partition(":")[0] for name in STORES_OF_CHECKERS}
    return {*(MODELS.keys() - STORES_OF_MODELS.keys()), *(CHECKERS.keys() - checkers)} - NOT_MEASURED


def write(path, row, size, verdict):
    if isinstance(level := ROWS[row], str):
        records = sql_log.records(size, level, is_valid=verdict == "valid")
        path.write_text("".join(f"{json.dumps(record)}\n" for record in records))
        return
    path.write_bytes(
        b"".join(map(encode_op, stores.lines(ROWS[row](size), size, is_valid=verdict == "valid")))
    )


def measure(row, size, verdict, options, folder):
    """Return a cell of the table, and whether its verdict is wrong."""
    path = folder / f"{row.lstrip('-').replace(' ', '-')}-{size}-{verdict}.jsonl"
    if not path.exists():
        with ProcessPoolExecutor(1) as pool:  # a child's peak memory starts at that of its parent
            pool.submit(write, path, row, size, verdict).result()
    command = [*SPLITBRAIN, "check", path, *row.split(), "--seconds", str(options.seconds)]
    found = run(command, by_exit_code)
    remark = "" if found.verdict == verdict else " unknown" if found.verdict == "unknown" else " WRONG"
    cell = f"{found.cpu_s:.1f} s, {found.megabytes:.0f} MB{remark}"
    if options.porcupine and row == SET_WITH_RESULTS:
        cell += f", {beside_porcupine(command, path, verdict, options)}"
    return cell, "WRONG" in cell


def beside_porcupine(command, path, verdict, options):
    ours_s, theirs_s = [], []
    for _ in range(ROUNDS):
        ours_s.append(run(command, by_exit_code).cpu_s)
        theirs = run(
            [options.porcupine, "set-with-results", "null"],
            lambda code, output: "unknown" if code else output.strip(),
            stdin=path,
            seconds=options.seconds,
        )
        if theirs.verdict != verdict:
            return "Porcupine has no verdict" if theirs.verdict == "unknown" else "Porcupine is WRONG"
        theirs_s.append(theirs.cpu_s)
    return f"{median(ours_s) / median(theirs_s):.2f} times Porcupine's {median(theirs_s):.2f} s"


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument(
        "names", nargs="*", default=["*"], help="of models, checkers and assumptions; patterns are allowed"
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 100_000], help="in operations")
    parser.add_argument("--seconds", type=int, default=20, help="the budget of each check")
    parser.add_argument("--folder", type=Path, help="keep the files here, and use those that are there")
    parser.add_argument("--porcupine", metavar="BINARY")
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # else each run would compile the modules again
    if missing := missing_rows():
        parser.error(f"add a store for {', '.join(sorted(missing))}")
    columns = [(size, verdict) for size in options.sizes for verdict in ("valid", "invalid")]
    print(
        f"| | {' | '.join(f'{size:,} {verdict}' for size, verdict in columns)} |\n|{'---|' * (1 + len(columns))}"
    )
    is_wrong = False
    with tempfile.TemporaryDirectory() as scratch:
        folder = options.folder or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        for row in (
            row for row in ROWS if any(fnmatch.filter(row.split()[1:4:2], name) for name in options.names)
        ):
            cells, are_wrong = zip(
                *(measure(row, *column, options, folder) for column in columns), strict=True
            )
            is_wrong |= any(are_wrong)
            print(f"| `{row}` | {' | '.join(cells)} |", flush=True)
    return int(is_wrong)


if __name__ == "__main__":
    sys.exit(main())
