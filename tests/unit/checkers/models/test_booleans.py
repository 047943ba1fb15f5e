"""Recorded booleans in a user's model."""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest

import splitbrain
from splitbrain import Inconsistent
from splitbrain.checkers import History, Op
from splitbrain.checkers.history.values import FALSE, TRUE, show, thaw


def validity(step, initial, *operations):
    events = []
    for f, argument, result in operations:
        for kind, value in ("invoke", argument), ("ok", result):
            events.append(Op(len(events), 0, 0, kind, f, value=value))
    model = SimpleNamespace(name="own", initial=lambda: initial, step=step)
    return splitbrain.check(History.of(events), model).valid


def matches_true(value):
    match value:
        case True:
            return True
    return False


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    "is_true",
    [
        bool,
        matches_true,
        lambda value: value == True,  # noqa: E712
        lambda value: value is True,
        lambda value: value is not False,
        lambda value: value in {True, "yes"},
        lambda value: {True: 1, False: 0}[value],
        lambda value: isinstance(value, bool) and value,
        lambda value: value is TRUE,
        lambda value: value != FALSE,
        lambda value: value.value,
        lambda value: thaw(value) is True,
    ],
)
def test_every_test_of_a_boolean_gives_the_right_verdict(is_true, is_nested):
    def step(holders, operation):
        if is_true(operation.result["granted"] if is_nested else operation.result):
            return Inconsistent(f"got {show(operation.result)}") if holders else 1
        return holders

    granted, denied = (("try", None, {"granted": flag} if is_nested else flag) for flag in (True, False))
    assert validity(step, 0, granted, denied) == "valid"
    assert validity(step, 0, granted, granted) == "invalid"


@dataclass(frozen=True)
class Cell:
    value: object = None


def cell_step(cell, operation):
    if operation.f == "store":
        return Cell(operation.argument)
    is_legal = cell.value is not True if operation.f == "enter" else cell.value == operation.result
    return cell if is_legal else Inconsistent("wrong")


@pytest.mark.parametrize(
    ("stored", "f", "result", "valid"),
    [
        (True, "load", True, "valid"),
        (True, "load", 1, "invalid"),
        ([0], "load", [False], "invalid"),
        (False, "enter", None, "valid"),
        (True, "enter", None, "invalid"),
    ],
)
def test_a_stored_boolean_is_a_boolean_and_no_number(stored, f, result, valid):
    assert validity(cell_step, Cell(), ("store", stored, stored), (f, None, result)) == valid
