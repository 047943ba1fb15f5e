"""Transactions a second, from a loaded history to the verdict, for lists and registers.

    python benchmarks/transactions.py                      10,000, 100,000 and 1,000,000 transactions of each
    python benchmarks/transactions.py --sizes 10000 --model snapshot-isolation --store snapshot
    python benchmarks/transactions.py --sizes 10000 --shapes 40 --seed 1 --only registers
    python benchmarks/transactions.py --sizes 10000 100000 --growth --awdit BINARY

Histories are made here. By default they have 20 clients, 4 micro-operations a transaction (half of them reads), and 10
keys at a time, of which each is left for a new one after 32 writes, as Elle's generator does it. The stores are:

    serializable   performs each transaction at one moment between its call and its return
    snapshot       reads at one moment and commits at a later one; the first committer wins
    committed      lets each read see the latest commit
    lagging        is serializable, but read-only transactions use a replica that lags
    replica        is like snapshot, but every transaction reads from a replica that lags

Times are of the check alone, in seconds of the clock and of the processor. Memory is the most that the process has
held, with the history. Three options instead measure `splitbrain check` as a whole process, from a file. Their exit
code is 1 if a history is not valid at the level that its store keeps.

    --shapes   draws the store, 5 to 50 clients, 10 to 10,000 keys and 2 to 15 micro-operations, with 1 % timeouts.
               The *unit* is the time of the default history.
    --growth   checks each store at two sizes, with 1,000 keys, 8 micro-operations and 1 % timeouts
    --awdit    checks the default history in Plume's format, at read-committed and causal
"""

from __future__ import annotations

import argparse
import bisect
import collections
import functools
import gc
import heapq
import random
import resource
import statistics
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from splitbrain.checkers import History, Op, encode_op
from splitbrain.checkers.plugins.own_code import module_from_file
from splitbrain.checkers.transactions.list_append import check_list_append
from splitbrain.checkers.transactions.rw_register import check_rw_register

WRITES_MAX = 32  # to a key that is retired
#: The strongest model that each store keeps.
LEVELS = {
    "serializable": "strict-serializable",
    "snapshot": "strong-snapshot-isolation",
    "committed": "read-committed",
    "lagging": "strong-session-serializable",
    "replica": "snapshot-isolation",
}


@dataclass(frozen=True)
class Shape:
    """The load on a store. Lists always retire their keys, since each read returns a whole list."""

    clients: int = 20
    keys: int = 10
    steps: int = 4
    timeouts: float = 0.0  # the share of transactions
    retires_keys: bool = True
    values: int = 0  # if not 0, writes draw from so many values, which then repeat
    lag_max: int = 5_000  # of a replica; a transaction takes about 1,000


EASY = Shape()


def draw_shape(rng: random.Random) -> Shape:
    keys = round(10 ** rng.uniform(1, 4))
    return Shape(rng.randint(5, 50), keys, rng.randint(2, 15), timeouts=0.01, retires_keys=False)


class Store:
    """A store that keeps every version of every key."""

    def __init__(self, kind: str, *, lists: bool) -> None:
        self.kind = kind
        self.lists = lists
        self.commit_times: dict[int, list[int]] = {}
        self.values: dict[int, list] = {}

    def value_before(self, key: int, moment: int):
        count = bisect.bisect_left(self.commit_times.get(key, ()), moment)
        if count:
            return self.values[key][count - 1]
        return [] if self.lists else None

    def perform(self, ops: list, moments: list[int], now: int) -> list | None:
        """Commit a transaction whose steps read at these moments. Return the steps with results; None if it aborts."""
        if self.kind in ("snapshot", "replica"):
            for f, key, _ in ops:
                if f != "r" and self.commit_times.get(key, [-1])[-1] >= moments[0]:
                    return None
        written = {}
        done = []
        for (f, key, value), moment in zip(ops, moments, strict=True):
            if f == "r":
                done.append([f, key, written[key] if key in written else self.value_before(key, moment)])
                continue
            done.append([f, key, value])
            if self.lists:
                written[key] = [*written.get(key, self.value_before(key, now + 1)), value]
            else:
                written[key] = value
        for key, value in written.items():
            self.commit_times.setdefault(key, []).append(now)
            self.values.setdefault(key, []).append(value)
        return done


def make(
    count: int, *, lists: bool, store: str = "serializable", seed: int = 1, shape: Shape = EASY
) -> History:
    """A history of so many transactions that a correct store could have given."""
    rng = random.Random(seed)
    database = Store(store, lists=lists)
    active_keys = list(range(shape.keys))
    write_counts = dict.fromkeys(active_keys, 0)

    def draw_ops():
        ops = []
        for _ in range(shape.steps):
            place = rng.randrange(shape.keys)
            key = active_keys[place]
            if rng.random() < 0.5:
                ops.append(["r", key, None])
                continue
            write_counts[key] += 1
            value = rng.randint(1, shape.values) if shape.values else write_counts[key]
            ops.append(["append" if lists else "w", key, value])
            if write_counts[key] == WRITES_MAX and (lists or shape.retires_keys):
                active_keys[place] = len(write_counts)
                write_counts[active_keys[place]] = 0
        if lists and store == "committed":  # its own appends have no place in a list before it commits
            ops.sort(key=lambda op: op[0] != "r")
        return ops

    events = [(rng.randrange(1000), client, client, "invoke") for client in range(shape.clients)]
    heapq.heapify(events)
    # By client:
    processes = list(range(shape.clients))
    oldest_view = [0] * shape.clients  # a replica must have what the client has seen or written
    requests: dict[int, tuple[list, list[int]]] = {}
    responses: dict[int, tuple[str, list]] = {}
    lines: list[Op] = []
    begun, number = 0, shape.clients
    while events:
        now, _, client, what = heapq.heappop(events)
        number += 1
        if what == "invoke":
            if begun == count:
                continue
            begun += 1
            ops = draw_ops()
            lines.append(Op(len(lines), now, processes[client], "invoke", "txn", value=ops))
            end = now + rng.randrange(500, 1500)
            start = commit = rng.randrange(now + 1, end - 1)
            view = commit + 1  # it sees every earlier commit, also one at the same time
            if store in ("snapshot", "committed"):
                view = start
                commit = rng.randrange(start + 1, end)
            elif store == "lagging" and all(f == "r" for f, _, _ in ops):
                view = max(oldest_view[client], commit - rng.randrange(shape.lag_max))
            elif store == "replica":
                view = start - rng.randrange(shape.lag_max)
            oldest_view[client] = view
            moments = [view] * len(ops)
            if store == "committed":
                moments = sorted(rng.randrange(start, commit) for _ in ops)
            requests[client] = ops, moments
            heapq.heappush(events, (commit, number, client, "commit"))
            heapq.heappush(events, (end, number, client, "return"))
        elif what == "commit":
            ops, moments = requests.pop(client)
            if shape.timeouts and rng.random() < shape.timeouts:
                if rng.random() < 0.5:  # only the response is lost
                    database.perform(ops, moments, now)
                responses[client] = "info", ops
            else:
                done = database.perform(ops, moments, now)
                responses[client] = ("fail", ops) if done is None else ("ok", done)
        else:
            kind, value = responses.pop(client)
            lines.append(Op(len(lines), now, processes[client], kind, "txn", value=value))
            if kind == "info":  # as in Jepsen, a process ends with its timeout
                processes[client] += shape.clients
            heapq.heappush(events, (now + rng.randrange(1, 100), number, client, "invoke"))
    return History(lines, timed=True)


def write_file(path: Path, size: int, arguments: dict) -> None:
    history = make(size, **arguments)
    encode = whole_command().plume_lines if path.suffix == ".plume" else encode_op
    path.write_bytes(b"".join(map(encode, history.lines)))


def file_of(folder: Path, name: str, size: int, **arguments) -> Path:
    """Return a file with the history that `make` gives, and write it unless it exists."""
    path = folder / name
    if not path.exists():
        with ProcessPoolExecutor(1) as pool:  # a child's peak memory starts at that of its parent
            pool.submit(write_file, path, size, arguments).result()
    return path


@functools.cache
def whole_command():
    """Return the benchmark that measures processes."""
    return module_from_file(Path(__file__).with_name("file_to_verdict.py"))


def run_check(path: Path, model: str):
    """Return the verdict, the CPU time and the memory of `splitbrain check`."""
    measure = whole_command()
    return measure.run([*measure.SPLITBRAIN, "check", path, "--model", model], measure.by_exit_code)


def check_shapes(folder: Path, options: argparse.Namespace) -> bool:
    """Check random shapes, each at the level of its store. Return whether all are valid."""
    size = options.sizes[0]
    easy = file_of(folder, f"easy-{size}.jsonl", size, lists=False)
    unit_s = statistics.median(run_check(easy, "strict-serializable").cpu_s for _ in range(5))
    rng = random.Random(options.seed)
    runs = []
    print("| of | store | clients | keys | steps | verdict | s | units |")
    print("|---|---|---|---|---|---|---|---|")
    for number in range(options.shapes):
        store = rng.choice(list(LEVELS))
        kind = options.only or rng.choice(("lists", "registers"))
        shape = draw_shape(rng)
        seed = rng.randrange(1 << 30)
        name = f"shape-{options.seed}-{number}-{kind}-{size}.jsonl"
        path = file_of(folder, name, size, lists=kind == "lists", store=store, seed=seed, shape=shape)
        run = run_check(path, LEVELS[store])
        runs.append(run)
        cells = [kind, store, shape.clients, shape.keys, shape.steps, run.verdict]
        print("|", " | ".join(map(str, cells)), f"| {run.cpu_s:.2f} | {run.cpu_s / unit_s:.1f} |", flush=True)

    units = [run.cpu_s / unit_s for run in runs]
    verdicts = collections.Counter(run.verdict for run in runs)
    print(
        f"{dict(verdicts)}; the unit is {unit_s:.2f} s; the median is {statistics.median(units):.1f} units, and the "
        f"slowest {max(units):.1f}"
    )
    return verdicts.keys() == {"valid"}


def check_growth(folder: Path, options: argparse.Namespace) -> bool:
    """Check each store at the first and the last size. Return whether all are valid."""
    small, large = options.sizes[0], options.sizes[-1]
    kind = options.only or "registers"
    shape = Shape(keys=1000, steps=8, timeouts=0.01, retires_keys=False)
    all_valid = True
    print(f"| store | s for {small:,} | s for {large:,} | ratio | MB |")
    print("|---|---|---|---|---|")
    for store, model in LEVELS.items():
        runs = []
        for size in (small, large):
            name = f"{store}-{kind}-{size}.jsonl"
            path = file_of(folder, name, size, lists=kind == "lists", store=store, shape=shape)
            runs.append(run_check(path, model))
            all_valid &= runs[-1].verdict == "valid"
        first, last = runs
        print(
            f"| {store} | {first.cpu_s:.2f} | {last.cpu_s:.2f} | {last.cpu_s / first.cpu_s:.1f} | "
            f"{last.megabytes:.0f} |",
            flush=True,
        )
    return all_valid


def compare_with_awdit(folder: Path, options: argparse.Namespace) -> bool:
    """Check one file in Plume's format with both programs. Return whether both find it valid."""
    measure = whole_command()
    size = options.sizes[-1]
    path = file_of(folder, f"easy-{size}.plume", size, lists=False)
    all_valid = True
    for level in ("read-committed", "causal"):
        awdit = [options.awdit, "check", "-i", level, path]
        runners = {
            "ours": functools.partial(run_check, path, level),
            "AWDIT": functools.partial(measure.run, awdit, verdict_of_awdit),
        }
        found = measure.medians(runners, options.repeat)
        all_valid &= all(run.verdict == "valid" for run in found.values())
        print(f"{level}: {measure.row_of(path, found)}", flush=True)
    return all_valid


def verdict_of_awdit(code: int, output: str) -> str:
    if code:
        return "unknown"
    return "valid" if "Consistent." in output else "invalid"


def check_files(options: argparse.Namespace) -> int:
    """Run the measurements of the whole command that the options ask for."""
    all_valid = True
    with tempfile.TemporaryDirectory() as scratch:
        folder = options.folder or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        if options.shapes:
            all_valid &= check_shapes(folder, options)
        if options.growth:
            all_valid &= check_growth(folder, options)
        if options.awdit:
            all_valid &= compare_with_awdit(folder, options)
    return 0 if all_valid else 1


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 100_000, 1_000_000])
    parser.add_argument("--model", default="strict-serializable")
    parser.add_argument("--store", choices=LEVELS, default="serializable")
    parser.add_argument("--repeat", type=int, default=3, help="how often each is checked; the fastest counts")
    parser.add_argument("--only", choices=("lists", "registers"))
    parser.add_argument("--shapes", type=int, help="check so many random shapes instead")
    parser.add_argument("--seed", type=int, default=1, help="of the shapes")
    parser.add_argument("--growth", action="store_true", help="compare the first size with the last instead")
    parser.add_argument("--awdit", metavar="BINARY", help="compare with AWDIT at the last size instead")
    parser.add_argument("--folder", type=Path, help="keep the files here, and use those that are there")
    options = parser.parse_args()
    if options.shapes or options.growth or options.awdit:
        return check_files(options)
    print("| transactions | of | verdict | s | s of the processor | transactions a second | GB at most |")
    print("|---|---|---|---|---|---|---|")
    for size in options.sizes:
        for kind, check in (("lists", check_list_append), ("registers", check_rw_register)):
            if options.only not in (None, kind):
                continue
            history = make(size, lists=kind == "lists", store=options.store)
            best, busy, verdict = float("inf"), float("inf"), None
            for _ in range(options.repeat):
                gc.collect()
                began, worked = time.perf_counter(), time.process_time()
                verdict = check(history, model=options.model)
                busy = min(busy, time.process_time() - worked)
                best = min(best, time.perf_counter() - began)
            most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6
            assert verdict is not None
            print(
                f"| {size:,} | {kind} | {verdict.valid} | {best:.2f} | {busy:.2f} | {size / best:,.0f} | {most:.1f} |",
                flush=True,
            )
            del history
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
