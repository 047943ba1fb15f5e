"""The passes on columns agree with the checks on objects: a user's model, and the checker of revisions."""

from __future__ import annotations

import json
import random
from dataclasses import dataclass

import pytest

from splitbrain import AnyOf, Effect, Inconsistent, check
from splitbrain.checkers import parse_history
from splitbrain.checkers.compiled import fast
from splitbrain.checkers.linear import shared_steps
from splitbrain.checkers.workloads import revisions

pytestmark = pytest.mark.skipif(not fast.installed(), reason="the kernels are not compiled")

VALUES = [0, 1, True, False, 2.5, "1", "a", [1], [True], [[1], 2], [1, [2]], [], {"a": 1}, 2**70, None]


def drawn(seed, count, values=VALUES, keys=4):
    """Return the events of a correct store with revisions, whose three clients overlap."""
    rng = random.Random(seed)
    stored, events, pending, revision = {}, [], {}, 0
    for turn in range(count):
        client = rng.randrange(3)
        if client in pending:
            events.append(pending.pop(client))
        key, value = f"k{rng.randrange(keys)}", rng.choice(values)
        both = {"process": 3 * turn + client, "f": rng.choice(["read", "write"]), "key": key}
        if both["f"] == "write":
            revision += 1
            stored[key] = value, revision
        events.append(both | {"type": "invoke", "value": value if both["f"] == "write" else None})
        result, seen = stored.get(key, (None, 0))
        is_lost = rng.random() < 0.01
        pending[client] = both | (
            {"type": "info"} if is_lost else {"type": "ok", "value": result, "revision": seen}
        )
    return [*events, *pending.values()]


def saved(tmp_path, events):
    path = tmp_path / "history.jsonl"
    path.write_text("".join(json.dumps(event) + "\n" for event in events))
    return path


class Cell:
    name, by_key = "cell", True

    def initial(self):
        return None

    def step(self, state, operation):
        if operation.f == "write":
            return operation.argument
        return (
            state
            if operation.status == "info" or operation.result == state
            else Inconsistent("another value")
        )


class WithEffects(Cell):
    def effect(self, operation):
        return Effect.PURE if operation.f == "read" else Effect.OVERWRITE


class ByName(Cell):
    """One key is read-only."""

    def step(self, state, operation):
        return state if (operation.key, operation.f) == ("k3", "write") else super().step(state, operation)


class Counting(Cell):
    steps = 0

    def step(self, state, operation):
        self.steps += 1
        return super().step(state, operation)


class WithMessage(Cell):
    def step(self, state, operation):
        if operation.f == "write":
            return operation.argument
        return state if operation.result == state else "another value was stored"


@pytest.fixture
def proofs(monkeypatch):
    """The results of the pass on columns, which takes short histories too."""
    results, prove = [], shared_steps.prove
    monkeypatch.setattr(shared_steps, "PART_FROM", 0)
    monkeypatch.setattr(shared_steps, "prove", lambda *given: results.append(prove(*given)) or results[-1])
    return results


def outcome(path, model):
    verdict = check(path, model, fields=["assume=irrelevant-revisions"])
    return verdict.valid, verdict.operations, verdict.keys, verdict.failing_keys[:1]


@pytest.mark.parametrize("model", [Cell, WithEffects, ByName])
@pytest.mark.parametrize("values", [[2, 3, 4], VALUES], ids=["numbers", "any"])
@pytest.mark.parametrize("seed", range(4))
def test_columns_and_objects_agree_on_a_users_model(tmp_path, monkeypatch, proofs, model, values, seed):
    events = drawn(seed, 150, values)
    if seed % 2:
        read = next(one for one in events[150:] if (one["type"], one["f"]) == ("ok", "read"))
        read["value"] = "never written"
    path = saved(tmp_path, events)
    on_columns = outcome(path, model())
    assert any(proofs)
    assert on_columns[0] == ("invalid" if seed % 2 or model is ByName else "valid")
    monkeypatch.setattr(shared_steps, "prove", lambda *_: None)
    assert outcome(path, model()) == on_columns


@pytest.mark.usefixtures("proofs")
@pytest.mark.parametrize(
    ("written", "read"), [(True, 1), (0, False), ([1], [True]), ([[1], 2], [1, [2]]), ("1", 1)]
)
def test_similar_values_stay_apart(tmp_path, written, read):
    events = drawn(1, 100, [written])
    next(one for one in events[100:] if (one["type"], one["f"]) == ("ok", "read"))["value"] = read
    assert outcome(saved(tmp_path, events), Cell())[0] == "invalid"


def test_a_model_with_hidden_state_has_all_its_steps_replayed(tmp_path, proofs):
    assert outcome(saved(tmp_path, drawn(1, 150, [2, 3])), Counting())[0] == "valid"
    assert proofs == [None]


@pytest.mark.usefixtures("proofs")
def test_a_message_is_not_taken_for_a_state(tmp_path):
    events = [one for one in drawn(1, 150, [2, 3]) if one["key"] == "k0"]
    last = {"process": 9_999, "f": "read", "key": "k0"}
    events += [last | {"type": "invoke"}, last | {"type": "ok", "value": 9}]
    assert outcome(saved(tmp_path, events), WithMessage())[0] == "unknown"


# -- the short path, which starts after 500 steps of each name ---------------------------------------------------------

#: The steps on this value are neither among the first ones, nor repeated as a sample, nor replayed.
LATE = 1_500


def counted_up(tmp_path, wrong_read=None):
    """Save a sequential history that writes and reads 800, 801, ... If given, `wrong_read` is read for `LATE`."""
    events = []
    for value in range(LATE - 700, LATE + 100):
        result = wrong_read if value == LATE and wrong_read is not None else value
        for f, argument, returned in (("write", value, value), ("read", None, result)):
            both = {"process": 0, "f": f, "key": "k"}
            events += [both | {"type": "invoke", "value": argument}, both | {"type": "ok", "value": returned}]
    return saved(tmp_path, events)


def late_step(late):
    """Return a `Cell` whose step for the read of `LATE` is this function."""

    class Late(Cell):
        def step(self, state, operation):
            if operation.f == "read" and state == LATE:
                return late(state, operation)
            return super().step(state, operation)

    return Late()


@pytest.mark.parametrize(
    ("late", "message"),
    [
        (
            lambda _state, _operation: 1 // 0,
            "failed at read (index 2802) in the state 1500 with ZeroDivisionError",
        ),
        (lambda _state, _operation: False, "returned False at read (index 2802)"),
        (lambda state, _operation: (False, state), "returned (False, 1500) at read (index 2802)"),
        (lambda _state, _operation: Inconsistent, "returned the class Inconsistent at read (index 2802)"),
        (lambda state, _operation: (state, [], 0), "which is not hashable"),
    ],
)
def test_a_late_mistake_is_never_a_pass(tmp_path, late, message):
    verdict = check(counted_up(tmp_path, wrong_read=7), late_step(late))
    assert verdict.valid == "unknown"
    assert message in verdict.cause


@dataclass(unsafe_hash=True)
class Box:
    value: int


class Boxed(Cell):
    """It accepts a wrong read of `LATE`, by overwriting the state."""

    def initial(self):
        return Box(0)

    def step(self, state, operation):
        if operation.f == "write":
            return Box(operation.argument)
        if state.value == LATE:
            state.value = operation.result
        return state if operation.result == state.value else Inconsistent("another value")


def test_a_late_mutation_is_never_a_pass(tmp_path):
    assert check(counted_up(tmp_path), Boxed()).valid == "valid"
    verdict = check(counted_up(tmp_path, wrong_read=7), Boxed())
    assert verdict.valid == "unknown"
    assert "mutated the state at read (index 2802)" in verdict.cause


def test_a_model_that_turns_random_late_is_never_a_pass(tmp_path):
    rng = random.Random(1)

    class Random(Cell):
        def step(self, state, operation):
            if operation.f == "write":
                return operation.argument
            return state if state < LATE else rng.random()

    verdict = check(counted_up(tmp_path, wrong_read=7), Random())
    assert verdict.valid == "unknown"
    assert "is not pure" in verdict.cause


def test_a_late_read_of_the_process_restarts_the_check(tmp_path):
    """Two processes read `LATE` at the very end, and only the first may."""
    events = list(map(json.loads, counted_up(tmp_path).read_text().splitlines()))[:2804]
    events += [event | {"process": 1} for event in events[-2:]]
    model = late_step(lambda state, operation: Inconsistent("not its turn") if operation.process else state)
    assert check(saved(tmp_path, events), model).valid == "invalid"


@pytest.mark.parametrize(("wrong_read", "expected"), [(None, "valid"), (7, "invalid")])
def test_late_nondeterminism_restarts_the_check(tmp_path, wrong_read, expected):
    model = late_step(lambda state, operation: AnyOf([state, 0] if operation.result == state else []))
    assert check(counted_up(tmp_path, wrong_read), model).valid == expected


@pytest.mark.parametrize(
    ("written", "read"), [(True, 1), (0, False), ([1], [True]), ({"a": False}, {"a": 0})]
)
def test_a_late_boolean_is_no_number(tmp_path, written, read):
    events = list(map(json.loads, counted_up(tmp_path).read_text().splitlines()))
    events[2800]["value"] = events[2801]["value"] = written
    events[2803]["value"] = read
    assert check(saved(tmp_path, events), Cell()).valid == "invalid"


@pytest.mark.parametrize("reads", ["key", "store"])
def test_columns_and_objects_agree_on_revisions(reads):
    verdicts = set()
    for seed in range(60):
        rng = random.Random(seed)
        events = drawn(seed, 40, [2, 3, 0], keys=1 + seed % 2)
        if seed % 3:
            rng.choice([one for one in events if one["type"] == "ok"])["revision"] += rng.choice(
                [-2, -1, 1, 5]
            )
        text = "".join(json.dumps(event) + "\n" for event in events).encode()
        history = parse_history(text)
        on_columns = revisions.check_revisions(history, reads=reads)
        assert on_columns == revisions.check_revisions(
            history.with_lines(list(history.lines)), reads=reads
        ), seed
        verdicts.add(
            (on_columns.valid, revisions._pass_on_columns(history, by_key=reads == "key") is not None)
        )
    assert {("valid", True), ("invalid", False)} <= verdicts


@pytest.mark.parametrize("is_broken", [False, True])
def test_a_long_run_with_revisions_is_searched_on_columns(tmp_path, monkeypatch, is_broken):
    monkeypatch.setattr("splitbrain.checkers.linear.check._DECODED_FIRST_MAX", 0)
    events = drawn(1, 150, [2, 3])
    if is_broken:
        next(one for one in events[200:] if (one["type"], one["f"]) == ("ok", "read"))["value"] = None
    verdict = check(saved(tmp_path, events), "kv", fields=["assume=irrelevant-revisions"])
    assert verdict.valid == ("invalid" if is_broken else "valid")
    assert "revisions" not in verdict.algorithm
