"""Logs of statements with deletes, ranges, initial rows and lost commits get the verdict of brute force."""

import itertools
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from splitbrain.checkers.transactions import lifetimes
from splitbrain.checkers.transactions import rows as rewriting
from tests.support.layouts import LAYOUTS, verdict_of

pytestmark = pytest.mark.filterwarnings("ignore:weak pass")
LEVELS = ("strict-serializable", "serializable", "snapshot-isolation")


def in_range(rows, step):
    return sorted(key for key in rows if step["gte"] <= key < step["lt"])


def perform(step, rows, written):
    """Return the result. As in SQL, a delete writes only the rows that it finds."""
    if step["f"] == "read":
        return rows.get(step["key"])
    if step["f"] == "scan":
        return [[key, rows[key]] for key in in_range(rows, step)]
    if step["f"] == "write":
        rows[step["key"]] = written[step["key"]] = step["value"]
        return None
    for key in in_range(rows, step) if "gte" in step else rows.keys() & {step["key"]}:
        written[key] = None
        del rows[key]
    return None


def committed(rows, written):
    return {key: value for key, value in (rows | written).items() if value is not None}


def draw(rng, *, repeats=False, weights=(2, 4, 4, 2, 1), lost_commits=1):
    """Return the transactions of a store that takes any snapshot and notices no conflict, its log, and its rows."""
    keys = rng.choice([list("abcd"), [-1, 0, 9, 10]])
    states, values = (
        [{key: 100 + n for n, key in enumerate(keys[:3]) if rng.random() < 0.4}],
        itertools.count(2),
    )
    if repeats:  # also those of the initial rows
        values = (rng.choice((100, 101)) for _ in itertools.count())
    transactions, log, has_ids = [], [], rng.random() < 0.5
    for number in range(rng.randint(3, 5)):
        rows, written, steps = dict(states[-1] if rng.random() < 0.3 else rng.choice(states)), {}, []
        for f in rng.choices(
            ["read", "scan", "write", "delete", "delete_range"], weights, k=rng.randint(2, 4)
        ):
            bounds = dict(zip(("gte", "lt"), sorted(rng.sample(keys, 2)), strict=True))
            step = {"f": f} | (bounds if f in ("scan", "delete_range") else {"key": rng.choice(keys[:3])})
            step |= {"value": next(values)} if f == "write" else {}
            rows = committed(rng.choice(states), written) if rng.random() < 0.1 else rows
            result = perform(step, rows, written)
            steps.append(step | ({"result": result} if f in ("read", "scan") else {}))
        outcome = rng.choice(["ok"] * 5 + ["fail"] + ["info"] * lost_commits) if number else "ok"
        if rng.random() < {"ok": 1, "info": 0.5, "fail": 0.2}[outcome]:
            states.append(committed(states[-1], written))
        start = 1000 + 300 * number - 100 * rng.randrange(4) + 3 * number
        end = (
            {"f": "rollback"}
            if outcome == "fail"
            else {"f": "commit"} | ({"end": None} if outcome == "info" else {})
        )
        for at, step in enumerate([{"f": "begin"}, *steps, end]):
            times = {"start": start + 100 * at, "end": start + 100 * at + 2}
            log.append({"process": number, **times} | ({"txn": number} if has_ids else {}) | step)
        transactions.append(SimpleNamespace(steps=steps, outcome=outcome, start=start, end=times["end"]))
    return transactions, sorted(log, key=lambda record: record["start"]), states[0]


def is_valid(left, commits, level):
    """Try every order of commits, and every snapshot. `commits` has the rows after each, and the keys that it wrote."""
    required = [one for one in left if one.outcome == "ok"]
    for one in left if required else ():
        if one.outcome == "fail" or (
            level.startswith("strict") and any(other.end < one.start for other in required)
        ):
            continue
        for at in range(0 if level.startswith("snapshot") else len(commits) - 1, len(commits)):
            rows, written = dict(commits[at][0]), {}
            fits = [perform(step, rows, written) == step.get("result") for step in one.steps]
            is_first = all(keys.isdisjoint(written) for _, keys in commits[at + 1 :])
            after = [*commits, (committed(commits[-1][0], written), set(written))]
            rest = [other for other in left if other is not one]
            if (all(fits) or one.outcome == "info") and is_first and is_valid(rest, after, level):
                return True
    return not required


def has_dirty_read(transactions, rows):
    """Whether a transaction that did not commit has read a value that was neither committed nor its own."""
    readable = set(rows.items())
    for one in transactions:
        if one.outcome != "fail":
            updates = [step for step in one.steps if step["f"] in ("write", "delete")]
            readable |= {step["key"]: step.get("value") for step in updates}.items()
    for one in transactions:
        if one.outcome == "ok":
            continue
        own = set()
        for step in one.steps:
            seen = []
            if step["f"] == "write":
                own.add((step["key"], step["value"]))
            elif step["f"] == "scan":
                seen = map(tuple, step["result"])
            elif step["f"] == "read" and step["result"] is not None:
                seen = [(step["key"], step["result"])]
            if not set(seen) <= readable | own:
                return True
    return False


@pytest.mark.parametrize(
    "shape",
    [
        {},
        pytest.param({"repeats": True}, marks=pytest.mark.integration),
        pytest.param({"weights": (3, 1, 5, 5, 1), "lost_commits": 4}, marks=pytest.mark.integration),
    ],
)
@pytest.mark.parametrize("seeds", [range(60), pytest.param(range(60, 500), marks=pytest.mark.long)])
def test_random_logs(seeds, shape):
    counts = Counter()
    for seed in seeds:
        transactions, log, rows = draw(random.Random(seed), **shape)
        for level, layout in zip(LEVELS, random.Random(seed).sample(LAYOUTS, 3), strict=True):
            verdict = verdict_of(log, layout, level, initial={str(key): rows[key] for key in rows} or None)
            expected = "valid" if is_valid(transactions, [(rows, set())], level) else "invalid"
            if has_dirty_read(transactions, rows):
                expected = "invalid"
            found = "valid" if verdict.code in ("nothing-to-check", "no-success") else verdict.valid
            assert found == expected, (seed, level, layout, verdict.lines())
            counts[verdict.valid] += 1
    assert min(counts["valid"], counts["invalid"]) > len(seeds) / 10


@pytest.mark.parametrize(
    ("initial", "level", "expected"),
    [
        (None, "snapshot-isolation", "valid"),
        (None, "serializable", "invalid"),
        ({"a": 9}, "snapshot-isolation", "invalid"),
    ],
)
def test_a_delete_whose_commit_was_lost_may_have_found_nothing(initial, level, expected):
    """The first transaction has committed, as the last shows. It overlaps the second, whose write of a survives."""
    first = [
        {"f": "delete", "key": "a"},
        {"f": "write", "key": "b", "value": 1},
        {"f": "commit", "end": None},
    ]
    second = [
        {"f": "read", "key": "b", "result": None},
        {"f": "write", "key": "a", "value": 2},
        {"f": "commit"},
    ]
    last = [{"f": "read", "key": "a", "result": 2}, {"f": "read", "key": "b", "result": 1}, {"f": "commit"}]
    log = [
        {"process": process, "start": 1000 + 100 * process + 10 * at, "end": 1002 + 100 * process + 10 * at}
        | step
        for process, steps in enumerate((first, second, last))
        for at, step in enumerate([{"f": "begin"}, *steps])
    ]
    assert verdict_of(log, "records", level, initial=initial).valid == expected


def narrow_every_scan(monkeypatch):
    def live_keys(rewriter, f, scan, call):
        if f not in rewriter._may_narrow or call.ret is None:
            return rewriter._sorted_keys
        rewriter.narrowed.add(f)
        return rewriter._live_keys.during(call)

    monkeypatch.setattr(rewriting._Rewriter, "_keys_to_cover", live_keys)
    monkeypatch.setattr(lifetimes, "_SLACKS", (1, 3))


@pytest.mark.integration
@pytest.mark.parametrize("seeds", [range(12), pytest.param(range(12, 200), marks=pytest.mark.long)])
def test_narrowed_scans_change_no_verdict(seeds):
    for seed in seeds:
        _, log, rows = draw(random.Random(seed))
        for record in log:  # so that most transactions follow each other
            for field in ("start", "end"):
                if record[field] is not None:
                    record[field] += 400 * record["process"]
        initial = {str(key): rows[key] for key in rows} or None
        for level in (*LEVELS, "read-committed", "causal"):
            expected = verdict_of(log, "records", level, initial=initial).valid
            with pytest.MonkeyPatch.context() as patch:
                narrow_every_scan(patch)
                assert verdict_of(log, "records", level, initial=initial).valid == expected, (seed, level)


def transaction(process, *steps):
    return {"process": process, "f": "txn", "value": list(steps), "result": list(steps)}


def scan(*jobs):
    return ["scan", {"start": 0, "end": 1000}, [[job, 1] for job in jobs]]


def jobs(count):
    """Return the log of a table of jobs that never holds two rows."""
    log = []
    for job in range(count):
        log.append(transaction(0, ["w", job, 1]))
        log.append(transaction(1, scan(job), ["delete", job, None]))
    return log


@pytest.mark.parametrize("level", [*LEVELS, "read-committed"])
def test_a_scan_costs_only_the_keys_that_live_near_it(monkeypatch, level):
    monkeypatch.setattr(rewriting, "RANGE_KEYS_MAX", 2 * 120)
    assert verdict_of(jobs(120), "records", level).valid == "valid"


@pytest.mark.parametrize("level", [*LEVELS, "read-committed"])
def test_a_delete_of_a_range_costs_only_the_keys_that_live_near_it(monkeypatch, level):
    monkeypatch.setattr(rewriting, "RANGE_KEYS_MAX", 3 * 120)
    log = []
    for job in range(120):
        log.append(transaction(0, ["w", job, 1]))
        log.append(transaction(1, scan(job), ["delete_range", {"start": 0, "end": 1000}]))
    assert verdict_of(log, "records", level).valid == "valid"


def test_a_delete_of_a_range_may_explain_a_read_against_real_time(monkeypatch):
    narrow_every_scan(monkeypatch)
    log = [
        transaction(0, ["delete_range", {"start": 0, "end": 5}]),
        transaction(1, ["w", 1, 1], ["w", 9, 1]),
        transaction(2, ["r", 9, 1], ["r", 1, None]),
    ]
    assert verdict_of(log, "records", "serializable").valid == "valid"
    assert verdict_of(log, "records", "strict-serializable").valid == "invalid"


@pytest.mark.integration
@pytest.mark.parametrize("level", ["serializable", "strong-session-snapshot-isolation"])
def test_the_scans_of_a_replica_that_lags_stay_narrow(monkeypatch, level):
    monkeypatch.setattr(rewriting, "RANGE_KEYS_MAX", 30 * 200)  # in full, they cover 400 * 200
    log = []
    for job in range(200):
        log.append(transaction(0, ["w", job, 1]))
        log.append(transaction(1, scan(job), ["delete", job, None]))
        log.append(transaction(2, scan(max(0, job - 2))))
    assert verdict_of(log, "records", level).valid == "valid"
    assert verdict_of(log, "records", "strict-serializable").valid == "invalid"


def test_a_narrowed_scan_must_list_a_live_key():
    log = jobs(120)
    log[101] = transaction(1, scan(), ["delete", 50, None])
    assert verdict_of(log, "records", "strict-serializable").valid == "invalid"


def test_a_pass_that_needs_another_order_than_real_time_is_checked_in_full(monkeypatch):
    """The scan ends before job 1 is inserted, but sees job 2, which was inserted after reading job 1."""
    narrow_every_scan(monkeypatch)
    log = [
        transaction(0, scan(2)),
        transaction(1, ["w", 1, 1]),
        transaction(2, ["r", 1, 1], ["w", 2, 1]),
    ]
    assert verdict_of(log, "records", "serializable").valid == "invalid"


@pytest.mark.parametrize("level", ["serializable", "snapshot-isolation"])
def test_a_delete_whose_commit_was_lost_must_remove_a_row_that_it_finds(level):
    """The second transaction has committed after the first, as b shows. So it found a, which the last still reads."""
    first = [{"f": "write", "key": "a", "value": 2}, {"f": "write", "key": "b", "value": 3}, {"f": "commit"}]
    second = [
        {"f": "delete", "key": "a"},
        {"f": "write", "key": "b", "value": 1},
        {"f": "commit", "end": None},
    ]
    last = [{"f": "read", "key": "a", "result": 2}, {"f": "read", "key": "b", "result": 1}, {"f": "commit"}]
    log = []
    for process, steps in enumerate((first, second, last)):
        for at, step in enumerate([{"f": "begin"}, *steps]):
            start = 1000 + 100 * process + 10 * at
            log.append({"process": process, "start": start, "end": start + 2} | step)
    assert verdict_of(log, "records", level).valid == "invalid"
