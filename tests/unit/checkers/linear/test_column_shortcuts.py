"""Registers with revisions and counters with results are decided on columns: against brute force."""

import random
from collections import Counter

import pytest

from splitbrain.checkers import History, Op, check_linearizable, encode_op, model_by_name
from splitbrain.checkers.interpret.files import parse_history
from splitbrain.checkers.linear import check, column_shortcuts
from splitbrain.checkers.linear.columns import from_events
from tests.support.linear_oracle import is_linearizable
from tests.tiers import cases
from tests.unit.checkers.linear.test_revisions import random_operations

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def _every_history_is_long(monkeypatch):
    monkeypatch.setattr(check, "SHORT_HISTORY_MAX", 0)


def on_columns(events):
    """Return the history of rows ``place, process, type, f, value, error, revision``, as a file of it is read."""
    lines = [
        Op(n, n + 1, process, kind, f, "k", value, error, None, revision)
        for n, (_, process, kind, f, value, error, revision) in enumerate(sorted(events, key=lambda e: e[0]))
    ]
    history = parse_history(b'{"splitbrain": "history"}\n' + b"".join(map(encode_op, lines)))
    assert history.operations == History(lines, timed=True).operations
    return history


def register_events(operations):
    for n, op in enumerate(operations):
        f = "write" if op.f == "delete" and n % 2 else op.f
        argument = list(op.argument) if f == "cas" else op.argument
        yield op.call, n, "invoke", f, argument, None, None
        if op.status == "mismatch":
            yield op.ret, n, "fail", f, argument, "mismatch", op.revision
        elif op.status == "ok":
            yield op.ret, n, "ok", f, op.result if f == "read" else argument, None, op.revision


@pytest.mark.parametrize("histories", cases([600, 3_000], default=[600]))
def test_revisions(histories):
    model, seen = model_by_name("revision-register"), Counter()
    for seed in range(histories):
        _, operations = random_operations(random.Random(seed))
        if not any(
            operation.argument for operation in operations
        ):  # the reader rejects a file without values
            continue
        history = on_columns(register_events(operations))
        expected = is_linearizable(history.operations, model)
        assert check_linearizable(history, model).valid == ("valid" if expected else "invalid"), seed
        columns = column_shortcuts.revision_columns(history, model)
        if columns is not None:
            seen[expected, bool(column_shortcuts.keys_in_revision_order(columns))] += 1
    assert seen[True, True] > histories / 10
    assert seen[False, False] > histories / 10


def counter_events(rng, *, returns_new):
    count, total = rng.randint(2, 7), 0
    amounts = rng.choice(((1,), (1, 2), (-1, -2), (-1, 0, 1, 2), (0, 1)))
    for n in range(count):
        usual = "read" if returns_new is None else "add"
        f = rng.choice(("add", usual, usual, "read", "subtract" if len(amounts) > 2 else "add"))
        amount = None if f == "read" or rng.random() < 0.1 else rng.choice(amounts)
        yield n - rng.random() * 2, n, "invoke", f, amount, None, None
        old, is_lost = total, rng.random() < 0.15
        if f != "read" and not (is_lost and rng.random() < 0.5):
            total += (1 if amount is None else amount) * (1 if f == "add" else -1)
        result = (total if returns_new else old) + (rng.random() < 0.2) * rng.choice((-1, -1, 1))
        if not is_lost:
            yield n + rng.random() * 2, n, "ok", f, None if rng.random() < 0.05 else result, None, None


@pytest.mark.parametrize("name", ["counter", "add-and-get", "get-and-add"])
def test_counters(name):
    model, seen = model_by_name(name), Counter()
    reasons = ["is behind", "add up to", *["both returned"] * (name != "counter")]
    for seed in range(1_000):
        history = on_columns(counter_events(random.Random(seed), returns_new=model.returns_new))
        verdict = check_linearizable(history, model)
        assert verdict.valid == ("valid" if is_linearizable(history.operations, model) else "invalid"), seed
        if from_events(history, model) is not None:
            seen[verdict.valid] += 1
            seen.update(reason for reason in reasons if reason in "".join(verdict.evidence))
    assert min(seen["valid"], seen["invalid"]) > 50
    assert all(seen[reason] > 3 for reason in reasons), seen
