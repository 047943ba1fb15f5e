"""From a file to its verdict, against brute force on the generated operations."""

import csv
import io
import json
import random
import re
from collections import Counter
from dataclasses import dataclass, replace
from functools import cache

import pytest

from splitbrain import AnyOf, HistoryError, Inconsistent, check, read_history
from splitbrain.checkers import check_linearizable, linearizations
from splitbrain.checkers.budget import Budget
from splitbrain.checkers.history.values import show
from splitbrain.checkers.judge.stream import check_stream
from tests.tiers import cases

SEEDS = cases([45, 2000], default=[45])
VALUES = ([1, 2, 3], ["a", "b", "c"], [0, 1, True, False], [1, "1", 1.5], [[1], [True], {"n": 1}])
NAMES = ["read", "get", "write", "put", "set", "cas", "acquire", "append", "add", "Put", "txn", "frob", "pop"]


@dataclass(frozen=True)
class Generated:
    process: int
    start: int
    end: int
    is_lost: bool
    f: str
    key: object
    argument: object
    result: object


def text(value):
    return json.dumps(value, separators=(",", ":"))


def apply(store, f, key, argument):
    """Perform an operation on a dict of JSON texts, and return its result."""
    old = json.loads(store.get(key, "null"))
    if f == "txn":
        return [[step, name, apply(store, step, name, value)] for step, name, value in argument]
    if f == "test-and-set":
        store[key] = text(argument[1] if text(old) == text(argument[0]) else old)
        return text(old) == text(argument[0])
    if f not in ("read", "r"):
        store[key] = text([*(old or []), argument] if f == "append" else argument)
    return old if f in ("read", "r", "swap") else argument


def generate(rng, draw, most=3):
    """Run clients against a store that sometimes answers from an old state. The list is in each client's order."""
    tick, slots = rng.choice([0.001, 1, 3, 10]), []
    for process in range(rng.randint(2, 3)):
        now = rng.random()
        for _ in range(rng.randint(2, most)):
            start, now = now, now + rng.expovariate(1)
            slots.append((rng.uniform(start, now), process, 1 + int(start / tick), 1 + int(now / tick)))
    stores, operations = [{}], []
    for _, process, start, end in sorted(slots):
        request, is_lost, store = draw(), rng.random() < 0.1, dict(stores[-1])
        result = apply(dict(rng.choice(stores) if rng.random() < 0.5 else store), *request)
        if not is_lost or rng.random() < 0.5:
            apply(store, *request)
        stores.append(store)
        operations.append(Generated(process, start, end, is_lost, *request, None if is_lost else result))
    return operations


def brute_force(operations, *, real_time=True, sessions=True):
    required = {n for n, one in enumerate(operations) if not one.is_lost}
    before = [
        {
            m
            for m in required
            if (real_time and operations[m].end < one.start)
            or (sessions and m < n and operations[m].process == one.process)
        }
        for n, one in enumerate(operations)
    ]

    @cache
    def completes(done, state):
        for n, one in enumerate(operations):
            if n not in done and before[n] <= done:
                store = dict(state)
                result = apply(store, one.f, one.key, one.argument)
                if (one.is_lost or text(result) == text(one.result)) and completes(
                    done | {n}, frozenset(store.items())
                ):
                    return True
        return required <= done

    return "valid" if completes(frozenset(), frozenset()) else "invalid"


def event_records(operations, result_field="value"):
    """Events of one time are sorted by process, so their order says nothing about different clients."""
    rows = []
    for one in operations:
        both = {"process": one.process, "f": one.f, "key": one.key}
        rows.append(both | {"type": "invoke", "time_ns": one.start, "value": one.argument})
        rows.append(
            both | {"type": "info" if one.is_lost else "ok", "time_ns": one.end, result_field: one.result}
        )
    return sorted(rows, key=lambda row: (row["time_ns"], row["process"]))


def span_records(operations):
    return [
        {"client": one.process, "start": one.start, "end": None if one.is_lost else one.end}
        | {"f": one.f, "key": one.key, "value": one.argument, "result": one.result}
        for one in sorted(operations, key=lambda one: one.process)
    ]


def porcupine_records(operations):
    return [
        {"ClientId": one.process, "Call": one.start, "Return": one.end}
        | {"Input": {"Op": one.f, "Key": one.key, "Value": one.argument}}
        | {"Output": {"Value": one.result, "Err": "timeout" if one.is_lost else ""}}
        for one in operations
    ]


def jsonl(rows):
    return "".join(f"{text(row)}\n" for row in rows)


def edn(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f":{name} {edn(one)}" for name, one in value.items()) + "}"
    return (
        f"[{' '.join(map(edn, value))}]"
        if isinstance(value, list)
        else "nil"
        if value is None
        else text(value)
    )


def table(rows):
    file = io.StringIO()
    csv.writer(file).writerows([rows[0], *(map(text, row.values()) for row in rows)])
    return file.getvalue()


LAYOUTS = (
    lambda operations: jsonl(event_records(operations)),
    lambda operations: jsonl(event_records(operations, "result")),
    lambda operations: edn(event_records(operations)),
    lambda operations: table(event_records(operations)),
    lambda operations: jsonl(span_records(operations)),
    lambda operations: json.dumps(porcupine_records(operations), indent=1),
)


def order_of(file):
    """A drawn history may have only one time, about which the reader asks."""
    try:
        read_history(file)
    except HistoryError as error:
        if option := re.search(r"--order (\w+)", str(error)):
            return option[1]
    return "auto"


@pytest.fixture
def written(tmp_path):
    def write(operations, seed):
        (tmp_path / "history").unlink(missing_ok=True)  # ext4 flushes a file that is overwritten
        (tmp_path / "history").write_text(LAYOUTS[seed % len(LAYOUTS)](operations))
        return tmp_path / "history"

    return write


@pytest.fixture
def agree():
    """Compare a verdict with the oracle's, and demand that the test sees both verdicts."""
    seen = Counter()

    def compare(verdict, expected, seed):
        is_vacuous = any(words in (verdict.cause or "") for words in ("succeeded", "nothing to check"))
        assert ("valid" if is_vacuous else verdict.valid) == expected, (seed, verdict.lines())
        assert "could not be built" not in str(verdict.evidence), seed
        seen[verdict.valid] += 1

    yield compare
    assert min(seen["valid"], seen["invalid"]) > seen.total() / 20 > seen["unknown"] / 2, seen


def register_operations(seed, fs=("read", "write"), *, is_unique=False):
    rng, numbers = random.Random(seed), iter(range(1, 99))
    values, keys = rng.choice(VALUES), rng.choice(["x", "xy"])

    def draw():
        f, value = rng.choice(fs), next(numbers) if is_unique else rng.choice(values)
        return f, rng.choice(keys), {"read": None, "test-and-set": [rng.choice(values), value]}.get(f, value)

    return generate(rng, draw, most=5)


@pytest.mark.integration
@pytest.mark.parametrize("seeds", SEEDS)
def test_registers(seeds, written, agree):
    for seed in range(seeds):
        operations = register_operations(seed, is_unique=seed % 5 == 0)
        names = {"read": "get", "write": "put"} if seed % 7 < 3 else {}
        file = written([replace(one, f=names.get(one.f, one.f)) for one in operations], seed)
        expected, history = brute_force(operations), read_history(file, order=order_of(file))
        agree(check(history, "kv"), expected, seed)
        agree(check_linearizable(history, "kv", algorithm="graph", explain=False), expected, seed)
        agree(check_linearizable(history, "kv", confirm="all", explain=False), expected, seed)
        agree(check(history, "kv", checkers="sequential"), brute_force(operations, real_time=False), seed)
        if expected == "valid":
            assert linearizations(history, "kv").keys() == {one.key for one in operations}, seed


@pytest.mark.parametrize("seeds", SEEDS)
def test_online(seeds, agree):
    for seed in range(3 * seeds):
        operations = register_operations(seed, is_unique=True)
        expected = min(brute_force([one for one in operations if one.key == key]) for key in "xy")
        agree(
            check_stream(io.BytesIO(jsonl(event_records(operations)).encode()), "stream", is_in_order=True),
            expected,
            seed,
        )


class Cell:
    """The operations of `apply` under other names."""

    name, by_key, as_recorded = "cell", True, True

    def __init__(self, names):
        self.kinds = {name: kind for kind, name in enumerate(names)}

    def initial(self):
        return (None,)

    def step(self, state, operation):
        kind, argument = self.kinds[operation.f], operation.argument
        after, result = ((argument,) if kind else state), show(state[0])
        if kind == 2:
            after, result = ((argument[1],), "true") if state[0] == argument[0] else (state, "false")
        return (
            after
            if operation.status == "info" or show(operation.result) == result
            else Inconsistent("differs")
        )


class UncertainCell(Cell):
    def step(self, state, operation):
        return AnyOf([super().step(state, operation), *[state] * (operation.status == "info")])


@pytest.mark.integration
@pytest.mark.parametrize("seeds", SEEDS)
def test_a_users_model_under_any_names(seeds, written, agree):
    fs = ("read", "swap", "test-and-set")
    for seed in range(seeds):
        operations, verdicts = register_operations(seed, fs), set()
        for names in (("n0", "n1", "n2"), random.Random(seed).sample(NAMES, len(fs))):
            file = written([replace(one, f=names[fs.index(one.f)]) for one in operations], seed)
            model = (Cell if seed % 5 else UncertainCell)(names)
            if '"Input"' in file.read_text():  # Porcupine's inputs and outputs need the shorthands
                if names[0] != "n0":
                    continue
                model.as_recorded = False
            verdict = check(file, model, order=order_of(file), fields=["assume=intended-shorthands"])
            agree(verdict, brute_force(operations), seed)
            verdicts.add(verdict.valid)
        assert len(verdicts) == 1, seed


def transactions(seed):
    rng, numbers = random.Random(seed), iter(range(1, 99))
    write, is_unique = rng.choice(["w", "append"]), rng.random() < 0.6

    def step():
        value = next(numbers) if is_unique else rng.randint(1, 2)
        return [write, rng.choice("xy"), value] if rng.random() < 0.5 else ["r", rng.choice("xy"), None]

    return generate(rng, lambda: ("txn", None, [step() for _ in range(rng.randint(1, 2))]))


@pytest.mark.integration
@pytest.mark.parametrize("seeds", SEEDS)
def test_transactions(seeds, written, agree):
    for seed in range(seeds):
        operations = listed = transactions(seed)
        if seed % 5 == 0:  # completions list only their reads
            listed = [
                replace(one, result=one.result and [s for s in one.result if s[0] == "r"]) for one in listed
            ]
        file = written(listed, seed)
        for prefix in ("strict-", "strong-session-", ""):
            expected = brute_force(operations, real_time=prefix == "strict-", sessions=bool(prefix))
            agree(check(file, f"{prefix}serializable", order=order_of(file)), expected, (seed, prefix))


@pytest.mark.integration
def test_a_list_with_many_repeated_values_is_decided_within_a_small_budget(written):
    operations = transactions(575)
    assert ["r", "x", [1, 2, 1, 1, 2]] in operations[-2].result
    assert (
        check(written(operations, 575), "serializable", budget=Budget(configurations=10_000)).valid == "valid"
    )
