"""Checkers name the operations that prove their first anomaly."""

import random

import pytest

from splitbrain import Verdict, check
from splitbrain.checkers import History, Op
from splitbrain.harness.run.checks.history.linearizable import checker_failure

# Each case has sequential operations (f, argument, result), and the positions of those that prove the anomaly.
CASES = {
    "set": ([("add", 1, 1), ("add", 2, 2), ("add", 3, 3), ("read", None, [1, 3])], [1, 3]),
    "set-full": ([("add", 1, 1), ("add", 2, 2), ("read", None, [1, 2]), ("read", None, [1])], [1, 3]),
    "unique-ids": ([("generate", None, 7), ("generate", None, 8), ("generate", None, 7)], [0, 2]),
    "queue": ([("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 2), ("dequeue", None, 2)], [1, 2, 3]),
    "total-queue": (
        [("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 1), ("drain", None, [])],
        [1, 3],
    ),
    "causal-reverse": ([("write", 1, 1), ("write", 2, 2), ("write", 3, 3), ("read", None, [2])], [0, 1, 3]),
    "session": ([("append", 1, 1), ("append", 2, 2), ("read", None, [1])], [1, 2]),
    "set duplicated": ([("add", 1, 1), ("add", 2, 2), ("read", None, [1, 1, 2])], [0, 2]),
    "set-full duplicated": ([("add", 1, 1), ("add", 2, 2), ("read", None, [1, 1, 2])], [0, 2]),
    "total-queue duplicated": ([("enqueue", 1, 1), ("dequeue", None, 1), ("drain", None, [1])], [0, 1, 2]),
    "counter": ([("add", 1, 1), ("read", None, 1), ("add", 2, 2), ("read", None, 5)], [1, 2, 3]),
    "bank": (
        [("read", None, [50, 50]), ("transfer", [0, 1, 5], [0, 1, 5]), ("read", None, [45, 50])],
        [0, 1, 2],
    ),
    "watch": (
        [
            ("write", 7, [7, 1]),
            ("write", 8, [8, 2]),
            ("watch", None, {"from": 0, "to": 2, "events": [[2, None, 8]]}),
        ],
        [0, 2],
    ),
    "lease": (
        [("hold", "a", "a"), ("renew", "a", "a"), ("renew", "a", "a"), ("look", None, None)],
        [0, 2, 3],
    ),
    "lease alive": ([("hold", "a", "a"), ("drop", "a", "a"), ("look", None, "a")], [0, 1, 2]),
    "long-fork": (
        [("write", 1, 1), ("write", 2, 2), ("write", 3, 3), ("read", None, [1]), ("read", None, [2])],
        [0, 1, 3, 4],
    ),
    "session reordered": (
        [("append", 1, 1), ("append", 2, 2), ("read", None, [1, 2]), ("read", None, [2, 1])],
        [0, 1, 2, 3],
    ),
    "list-append duplicate": (
        [
            ("txn", [["append", "x", 1]], [["append", "x", 1]]),
            ("txn", [["r", "x", None]], [["r", "x", [1, 1]]]),
        ],
        [0, 1],
    ),
    "list-append": (
        [
            ("txn", [["append", "y", 1]], [["append", "y", 1]]),
            ("txn", [["append", "x", 1], ["append", "x", 2]], [["append", "x", 1], ["append", "x", 2]]),
            ("txn", [["r", "x", None]], [["r", "x", [1]]]),
        ],
        [1, 2],
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_the_proof_has_the_contradicting_operations_and_no_others(case):
    calls, expected = CASES[case]
    checker = case.split()[0]
    ops = [
        Op(2 * number + end, 10 * (2 * number + end + 1), 0, ("invoke", "ok")[end], f, None, values[end])
        for number, (f, *values) in enumerate(calls)
        for end in (0, 1)
    ]
    verdict = check(History.of(ops), checkers=[checker])
    failure = checker_failure(ops, checker, verdict)
    assert verdict.valid == "invalid"
    assert [index // 2 for index in failure.operations] == expected
    assert (failure.start_ns, failure.time_ns) == (ops[2 * expected[0]].time_ns, ops[-1].time_ns)
    assert failure.reason


@pytest.mark.parametrize(
    ("checker", "update", "observation"),
    [
        ("causal", "write", "read"),
        ("session", "append", "read"),
        ("set-full", "add", "read"),
        ("queue:fifo=true", "enqueue", "dequeue"),
    ],
)
def test_the_proof_is_invalid_alone(checker, update, observation):
    invalid = 0
    for seed in range(60):
        rng, ops, written = random.Random(seed), [], []
        for number in range(1, 10):
            if not written or rng.random() < 0.5:
                written.append(number)
                f, values = update, (number, number)
            elif update in ("write", "enqueue"):
                f, values = observation, (None, rng.choice([None, *written]))
            else:
                f, values = observation, (None, written[: rng.randint(0, len(written))])
            process = rng.randrange(3)
            for kind, value in zip(("invoke", "ok"), values, strict=True):
                ops.append(Op(len(ops), len(ops) + 1, process, kind, f, "x", value))
        verdict = check(History.of(ops), checkers=[checker])
        if verdict.valid == "invalid":
            invalid += 1
            cited = {index // 2 for index in verdict.proof}
            alone = check(History.of([op for op in ops if op.index // 2 in cited]), checkers=[checker])
            # Without the later reads, a stale element is lost.
            assert verdict.named_anomalies[0].replace("stale", "lost") in alone.anomalies, seed
    assert invalid > 10


def test_a_cycle_of_writes_cites_the_read_that_orders_them():
    first, second = ([["append", "x", n], ["append", "y", n]] for n in (1, 2))
    events = [(0, "invoke", first), (1, "invoke", second), (0, "ok", first), (1, "ok", second)]
    events += [
        (2, "invoke", [["r", "x", None], ["r", "y", None]]),
        (2, "ok", [["r", "x", [1, 2]], ["r", "y", [2, 1]]]),
    ]
    ops = [Op(n, n + 1, process, kind, "txn", None, value) for n, (process, kind, value) in enumerate(events)]
    assert checker_failure(ops, "list-append", check(ops, checkers=["list-append"])).operations == (0, 1, 4)


def test_a_users_verdict_without_a_name_is_not_called_linearizable():
    def balance(_history):
        return Verdict(valid="invalid", evidence=("money is missing",))

    history = History.of([Op(0, 1, 0, "invoke", "read"), Op(1, 2, 0, "ok", "read")])
    assert (
        check(history, checkers=[balance]).lines()[0] == "invalid: balance check failed, 1 operation checked"
    )
