"""The order that proves a history linearizable, as a plain value."""

import random
from pathlib import Path

import pytest

from splitbrain.checkers import History, Op, check_linearizable, linearizations, model_by_name
from splitbrain.checkers.linear.problem import groups_of
from splitbrain.checkers.models.effects import Inconsistent
from splitbrain.checkers.plugins.own_code import module_from_file

FUZZ = module_from_file(Path(__file__).parents[4] / "benchmarks" / "linearizability_fuzz.py")


def holds(order, operations, model):
    """By the definition: each pair in real-time order, each step possible, everything answered in it once."""
    places = [operation.invoke_index for operation in order]
    answered = {operation.invoke_index for operation in operations if operation.ret is not None}
    assert len(set(places)) == len(places)
    assert answered <= set(places) <= {operation.invoke_index for operation in operations}
    for place, operation in enumerate(order):
        assert not any(later.ret is not None and later.ret < operation.call for later in order[place:])
    state = model.initial()
    for operation in order:
        state = model.step(state, operation)
        assert not isinstance(state, Inconsistent)
    return True


@pytest.mark.integration
@pytest.mark.parametrize("name", sorted(FUZZ.OPERATIONS))
def test_every_valid_history_has_an_order_for_each_key(name):
    """Also those that no search was needed for; a key that is not linearizable has none."""
    valid = 0
    for seed in range(150):
        history, model = FUZZ.random_history(random.Random(f"{name} {seed}"), name)
        groups = groups_of(history, model)
        orders = linearizations(history, model)
        assert all(holds(order, groups[key], model) for key, order in orders.items())
        if check_linearizable(history, model, explain=False).valid == "valid":
            assert list(orders) == list(groups)
            valid += 1
        else:
            assert len(orders) < len(groups)
    assert valid > 20


def test_reads_that_say_nothing_are_in_the_order():
    """A null read of a register says nothing, but it happened."""
    lines = [
        Op(0, 1, 0, "invoke", "write", value=1),
        Op(1, 2, 0, "ok", "write", value=1),
        Op(2, 3, 1, "invoke", "read"),
        Op(3, 4, 1, "ok", "read"),
        Op(4, 5, 0, "invoke", "write", value=2),
        Op(5, 6, 0, "ok", "write", value=2),
    ]
    (order,) = linearizations(lines, "register").values()
    assert [(operation.f, operation.argument) for operation in order] == [
        ("write", 1),
        ("read", None),
        ("write", 2),
    ]
    assert holds(order, History.of(lines).operations, model_by_name("register"))
