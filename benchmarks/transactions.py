"""Transactions a second, from a loaded history to the verdict, for lists and registers.

    python benchmarks/transactions.py                      10,000, 100,000 and 1,000,000 transactions of each
    python benchmarks/transactions.py --sizes 10000 --model snapshot-isolation --store snapshot

Histories are made here: 20 clients, 4 micro-operations a transaction (half of them reads), 10 keys at a time, of which
each is left for a new one after 32 writes, as Elle's generator does it. The store performs each transaction at one
moment between its call and its return, or (``--store snapshot``) reads at one moment and writes at a later one.

Times are of the whole check, in seconds of the clock and of the processor. Memory is
the most that the process has held, with the history.
"""

from __future__ import annotations

import argparse
import gc
import heapq
import random
import resource
import time

from splitbrain.checkers import History, Op
from splitbrain.checkers.transactions.list_append import check_list_append
from splitbrain.checkers.transactions.rw_register import check_rw_register

CLIENTS, MICRO, KEYS, WRITES_MAX = 20, 4, 10, 32


def make(count: int, *, lists: bool, store: str = "serializable", seed: int = 1) -> History:
    """A history of so many transactions that a correct store could have given."""
    rng = random.Random(seed)
    write = "append" if lists else "w"
    names, written = list(range(KEYS)), dict.fromkeys(range(KEYS), 0)
    state: dict[int, object] = {}
    changed: dict[int, int] = {}
    events: list[tuple[int, int, int, str]] = [(rng.randrange(1000), n, n, "invoke") for n in range(CLIENTS)]
    heapq.heapify(events)
    asked: dict[int, list] = {}
    views: dict[int, tuple[int, dict]] = {}
    told: dict[int, tuple[str, list]] = {}
    lines: list[Op] = []
    begun, number = 0, CLIENTS
    while events:
        now, _, process, what = heapq.heappop(events)
        number += 1
        if what == "invoke":
            if begun == count:
                continue
            begun += 1
            ops = []
            for _ in range(MICRO):
                place = rng.randrange(KEYS)
                key = names[place]
                if rng.random() < 0.5:
                    ops.append(["r", key, None])
                    continue
                written[key] += 1
                ops.append([write, key, written[key]])
                if written[key] == WRITES_MAX:
                    names[place] = max(names) + 1
                    written[names[place]] = 0
            asked[process] = ops
            lines.append(Op(len(lines), now, process, "invoke", "txn", value=ops))
            end = now + rng.randrange(500, 1500)
            first = rng.randrange(now + 1, end - 1)
            last = rng.randrange(first + 1, end) if store == "snapshot" else first
            if store == "snapshot":
                heapq.heappush(events, (first, number, process, "read"))
            heapq.heappush(events, (last, number, process, "commit"))
            heapq.heappush(events, (end, number, process, "return"))
        elif what == "read":
            views[process] = now, {key: state.get(key) for _, key, _ in asked[process]}
        elif what == "commit":
            ops = asked[process]
            since, view = views.pop(process, (now, {}))
            local = view or {key: state.get(key) for _, key, _ in ops}
            if any(f != "r" and changed.get(key, -1) >= since for f, key, _ in ops):
                told[process] = "fail", ops
                continue
            done = []
            for f, key, value in ops:
                if f == "r":
                    held = local[key]
                    done.append(["r", key, held if not lists or held is not None else []])
                else:
                    local[key] = [*(local[key] or ()), value] if lists else value
                    done.append([f, key, value])
            for f, key, _ in ops:
                if f != "r":
                    state[key], changed[key] = local[key], now
            told[process] = "ok", done
        else:
            kind, value = told.pop(process)
            lines.append(Op(len(lines), now, process, kind, "txn", value=value))
            heapq.heappush(events, (now + rng.randrange(1, 100), number, process, "invoke"))
    return History(lines, timed=True)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 100_000, 1_000_000])
    parser.add_argument("--model", default="strict-serializable")
    parser.add_argument("--store", choices=("serializable", "snapshot"), default="serializable")
    parser.add_argument("--repeat", type=int, default=3, help="how often each is checked; the fastest counts")
    parser.add_argument("--only", choices=("lists", "registers"))
    options = parser.parse_args()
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
