"""Random small histories of transactions: the checkers against brute force, over all consistency models.

    python benchmarks/transactions_fuzz.py                                  10,000 histories of each kind
    python benchmarks/transactions_fuzz.py --histories 100000 --only lists
    python benchmarks/transactions_fuzz.py --histories 100000 --tally FILE  the whole, or what is left of it
    python benchmarks/transactions_fuzz.py --seed 7 --histories 1           one again

The histories come from stores that are serializable, that isolate snapshots, that only read what is committed, that lag
behind, and that are broken. They have up to five transactions, of which some fail or have an unknown outcome. The exit
code is 1 at the first answer that is wrong, which is printed with its seed; answers ``unknown`` are counted. With
``--tally`` a run goes on where the last one stopped, so count what was tried on the same code.

``repeats`` are registers with only two values. Half of them have initial rows, and then some reads are scans. Brute
force tries every write that each read may have seen.
"""

from __future__ import annotations

import argparse
import collections
import dataclasses
import itertools
import json
import random
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))  # for tests.support

from splitbrain.checkers import History, Op
from splitbrain.checkers.history import CheckerCall
from splitbrain.checkers.judge.catalogue import run_checker
from splitbrain.checkers.transactions.check import check_models
from splitbrain.checkers.transactions.isolation import MODELS
from splitbrain.checkers.transactions.list_append import Lists
from splitbrain.checkers.transactions.rw_register import Registers
from tests.support.transaction_oracle import Txn, allowed

STORES = ("serializable", "snapshot", "committed", "lagging", "broken")
KINDS = ("lists", "registers", "repeats")
MATCHINGS_MAX = 24  # a history of repeats with more ways to match reads with writes is skipped


def random_txns(rng, *, lists, store=None):
    """A few transactions that a store of this kind could have performed."""
    store = store or rng.choice(STORES)
    count = rng.randrange(2, 6)
    keys = "xyz"[: rng.choice((1, 2, 2, 3))]
    processes = rng.choice((1, 2, 3, count))
    counter = dict.fromkeys(keys, 0)
    plans = []
    free = [0] * processes
    for _ in range(count):
        process = rng.randrange(processes)
        call = free[process] + rng.randrange(1, 9)
        ret = free[process] = call + rng.randrange(2, 16)
        ops = []
        for _ in range(rng.choice((1, 2, 2, 3, 3) if count < 5 else (1, 2, 2, 3))):
            key = rng.choice(keys)
            if rng.random() < 0.5:
                ops.append(["r", key, None])
            else:
                counter[key] += 1
                ops.append(["w", key, counter[key]])
        begin = rng.randrange(call, ret)
        commit = rng.randrange(begin + 1, ret + 1)
        status = "ok" if rng.random() < 0.85 else rng.choice(("info", "fail"))
        plans.append((process, call, ret, status, ops, begin, commit))
    versions = {key: [(-99, () if lists else None)] for key in keys}  # (time, value)
    done = []
    for n, (process, call, ret, status, ops, begin, commit) in sorted(
        enumerate(plans), key=lambda p: p[1][6]
    ):
        moments = [commit if store == "serializable" else begin] * len(ops)
        if store == "lagging":
            moments = [begin - rng.randrange(25)] * len(ops)
        elif store in ("committed", "broken"):
            moments = [begin + (commit - begin) * place // len(ops) for place in range(len(ops))]
        answered, own, locked = perform(
            rng, ops, moments, versions, counter, lists=lists, broken=store == "broken"
        )
        refused = store == "snapshot" and any(versions[key][-1][0] > begin for key in own)
        if store == "committed":
            refused = any(versions[key][-1][0] > moment for key, moment in locked.items())
        end = "fail" if refused else status
        if (
            end == "ok"
            or (end == "info" and rng.random() < 0.5)
            or (store == "broken" and rng.random() < 0.3)
        ):
            for key, mine in own.items():
                versions[key].append((commit, (*versions[key][-1][1], *mine) if lists else mine[-1]))
        done.append((n, Txn(process, call, ret, end, tuple(answered if end == "ok" else map(tuple, ops)))))
    return [one for _, one in sorted(done)]


def perform(rng, ops, moments, versions, counter, *, lists, broken):
    """What a transaction is answered, what it writes to each key, and when it wrote to each first."""
    own, locked, answered = {}, {}, []
    for (f, key, value), moment in zip(ops, moments, strict=True):
        base = [version for version in versions[key] if version[0] <= moment][-1][1]
        if broken and rng.random() < 0.15:
            base = rng.choice(versions[key])[1]
        if f == "w":
            locked.setdefault(key, moment)
            own.setdefault(key, []).append(value)
            answered.append(("w", key, value))
            continue
        mine = own.get(key, [])
        if lists:
            seen = (*base, *mine)
            if broken and rng.random() < 0.08 and seen:
                seen = seen[:-1] if rng.random() < 0.6 else tuple(rng.sample(seen, len(seen)))
        else:
            seen = mine[-1] if mine else base
            if broken and rng.random() < 0.08 and counter[key]:
                seen = rng.randrange(1, counter[key] + 1)
        answered.append(("r", key, seen))
    return answered, own, locked


def history_of(txns, *, lists):
    """The transactions as a history."""
    write = "append" if lists else "w"
    events = []
    for one in txns:
        asked = [[write, key, value] if f == "w" else ["r", key, None] for f, key, value in one.ops]
        told = [
            [write if f == "w" else "r", key, list(value) if isinstance(value, tuple) else value]
            for f, key, value in one.ops
        ]
        events.append((one.call, 0, one.process, "invoke", asked))
        events.append((one.ret, 1, one.process, one.status, told if one.status == "ok" else asked))
    events.sort(key=lambda event: event[:3])
    return History.of(
        Op(n, time_ns, process, kind, "txn", value=value)
        for n, (time_ns, _, process, kind, value) in enumerate(events)
    )


def disagreements(seed, *, lists):
    """(model, what brute force says, the verdict) where they differ, and how often each verdict was given."""
    txns = random_txns(random.Random(seed), lists=lists)
    told = collections.Counter()
    if not any(one.status == "ok" for one in txns):
        return [], told
    history = history_of(txns, lists=lists)
    data = Lists if lists else Registers
    fits = allowed(txns, lists=lists)
    due = {model: "valid" if model in fits else "invalid" for model in MODELS}
    if seed % 16:
        # A history is valid for models that are asked for together if it is for each.
        together = "+".join(model for model in MODELS if model in fits)
        if together and check_models(history, [together], "", data, notes=False)[0].valid == "valid":
            told["valid"] += len(fits)
            due = {model: answer for model, answer in due.items() if answer == "invalid"}
            if not due:
                return [], told
    wrong = []
    for model, verdict in zip(due, check_models(history, list(due), "", data, notes=False), strict=True):
        told[verdict.valid] += 1
        if verdict.valid not in (due[model], "unknown"):
            wrong.append((model, due[model], verdict))
    return wrong, told


def allowed_with_repeats(txns, shown):
    """Return the models that some matching of reads with writes satisfies; None if there are too many matchings.

    The values of `txns` are unique, and the checker sees `shown(value)` in place of each.
    """
    written = collections.defaultdict(lambda: [None])  # by key, with the initial value
    for one in txns:
        for key, values in one.wrote.items():
            written[key] += values
    alternatives = []  # for each transaction, all that it may have been
    for one in txns:
        steps = []
        for f, key, value in one.ops:
            if f == "r" and one.status == "ok":
                alike = [other for other in written[key] if shown(other) == shown(value)]
                steps.append([(f, key, other) for other in alike or [value]])
            else:
                steps.append([(f, key, value)])
        alternatives.append([dataclasses.replace(one, ops=ops) for ops in itertools.product(*steps)])
    matchings = list(itertools.islice(itertools.product(*alternatives), MATCHINGS_MAX + 1))
    if len(matchings) > MATCHINGS_MAX:
        return None
    fits = set()
    for matching in matchings:
        fits |= allowed(matching, lists=False)
        if len(fits) == len(MODELS):
            break
    return fits


def as_scan(step):
    """Return a read of one key as a scan of its prefix."""
    f, key, value = step
    if f != "r":
        return step
    return ["scan", key, None if value is None else [[key, value]]]


def disagreements_with_repeats(seed):
    """Like `disagreements`, for a few models."""
    rng = random.Random(seed)
    txns = random_txns(rng, lists=False)
    has_rows = rng.random() < 0.5
    told = collections.Counter()

    def shown(value):
        if value is None:
            return 0 if has_rows else None
        return value % 2

    fits = allowed_with_repeats(txns, shown)
    if fits is None or not any(one.status == "ok" for one in txns):
        return [], told
    recorded = [
        dataclasses.replace(one, ops=tuple((f, key, shown(value)) for f, key, value in one.ops))
        for one in txns
    ]
    history = history_of(recorded, lists=False)
    if has_rows:
        history.initial = dict.fromkeys("xyz", 0)
        for op in history.lines:
            if op.process % 2 == 0:
                op.value[:] = map(as_scan, op.value)

    wrong = []
    for model in rng.sample(sorted(MODELS), 8):
        verdict = run_checker(CheckerCall("rw-register", {"model": model}), history)
        told[verdict.valid] += 1
        due = "valid" if model in fits else "invalid"
        if verdict.valid not in (due, "unknown"):
            wrong.append((model, due, verdict))
    return wrong, told


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--histories", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", choices=KINDS)
    parser.add_argument("--tally", type=Path, help="file to go on from, and to keep the counts in")
    options = parser.parse_args()
    kinds = KINDS if options.only is None else (options.only,)
    tally = json.loads(options.tally.read_text()) if options.tally and options.tally.exists() else {}
    for kind in kinds:
        tally.setdefault(kind, {"histories": 0, "seconds": 0.0, "answers": {}})
    while any(tally[kind]["histories"] < options.histories for kind in kinds):
        for kind in kinds:
            so_far = tally[kind]
            began, told = time.process_time(), collections.Counter(so_far["answers"])
            first = options.seed + so_far["histories"]
            for seed in range(first, min(first + _AT_ONCE, options.seed + options.histories)):
                if kind == "repeats":
                    wrong, answers = disagreements_with_repeats(seed)
                else:
                    wrong, answers = disagreements(seed, lists=kind == "lists")
                told += answers
                for model, due, verdict in wrong:
                    print(f"seed {seed}, {kind}, {model}: brute force says {due}", *verdict.lines(), sep="\n")
                if wrong:
                    return 1
                so_far["histories"] += 1
            so_far["answers"] = dict(told)
            so_far["seconds"] += time.process_time() - began
        if options.tally:
            options.tally.write_text(json.dumps(tally))
    for kind in kinds:
        count, seconds, answers = (tally[kind][name] for name in ("histories", "seconds", "answers"))
        print(f"{count:,} histories of {kind}, {answers}, none wrong, {seconds:.0f} s of the processor")
    return 0


_AT_ONCE = 500  # histories of one kind, then of the next


if __name__ == "__main__":
    raise SystemExit(main())
