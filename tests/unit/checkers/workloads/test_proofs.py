"""Checkers name the operations that prove their first anomaly."""

import pytest

from splitbrain import Verdict, check
from splitbrain.checkers import History, Op
from splitbrain.harness.verdict.linearizable import checker_failure

# Each case has sequential operations (f, argument, result), and the positions of those that prove the anomaly.
CASES = {
    "set": ([("add", 1, 1), ("add", 2, 2), ("add", 3, 3), ("read", None, [1, 3])], [1, 3]),
    "set-full": ([("add", 1, 1), ("add", 2, 2), ("read", None, [1, 2]), ("read", None, [1])], [1, 3]),
    "unique-ids": ([("generate", None, 7), ("generate", None, 8), ("generate", None, 7)], [0, 2]),
    "queue": ([("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 2), ("dequeue", None, 2)], [1, 3]),
    "total-queue": (
        [("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 1), ("drain", None, [])],
        [1, 3],
    ),
    "causal-reverse": ([("write", 1, 1), ("write", 2, 2), ("write", 3, 3), ("read", None, [2])], [0, 1, 3]),
    "session": ([("append", 1, 1), ("append", 2, 2), ("read", None, [1])], [1, 2]),
    "list-append": (
        [
            ("txn", [["append", "y", 1]], [["append", "y", 1]]),
            ("txn", [["append", "x", 1], ["append", "x", 2]], [["append", "x", 1], ["append", "x", 2]]),
            ("txn", [["r", "x", None]], [["r", "x", [1]]]),
        ],
        [1, 2],
    ),
}


@pytest.mark.parametrize("checker", CASES)
def test_the_proof_has_the_contradicting_operations_and_no_others(checker):
    calls, expected = CASES[checker]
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


def test_a_users_verdict_without_a_name_is_not_called_linearizable():
    def balance(_history):
        return Verdict(valid="invalid", evidence=("money is missing",))

    history = History.of([Op(0, 1, 0, "invoke", "read"), Op(1, 2, 0, "ok", "read")])
    assert (
        check(history, checkers=[balance]).lines()[0] == "invalid: balance check failed, 1 operation checked"
    )
