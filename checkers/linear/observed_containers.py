"""Models that shorten the search of a queue or stack whose history has ``size`` or ``peek``.

`checkers.linear.containers` cannot prove such a history, and a plain search tries every order of concurrent puts long
before a take shows the right one. `guided` allows fewer orders, so what it finds is a linearization. `counting` allows
more, so what it refutes is a violation.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from splitbrain.checkers.history import Operation
from splitbrain.checkers.linear.problem import NEVER
from splitbrain.checkers.models.effects import Effect, Inconsistent, State
from splitbrain.checkers.models.objects import Machine

_OUT_OF_ORDER = Inconsistent("is taken in another order")


def applies(model: Machine, operations: Sequence[Operation]) -> bool:
    """Whether the object is an ordered container that is observed, and in which null only means that it is empty."""
    if "peek" not in model.steps or model.start != ():
        return False
    put = _names(model)[0]
    has_null = any(one.f == put and one.argument is None for one in operations)
    return not has_null and any(one.f in {"size", "peek"} for one in operations)


def _names(model: Machine) -> tuple[str, str]:
    return ("push", "pop") if "push" in model.steps else ("enqueue", "dequeue")


def guided(model: Machine, operations: Sequence[Operation]) -> Machine:
    """Return the model that rejects a put if the times of the takes contradict its position."""
    put, take = _names(model)
    takes = {one.result: (one.call, one.ret) for one in operations if one.f == take and one.ret is not None}
    untaken = min((one.call for one in operations if one.f == take and one.ret is None), default=NEVER), NEVER

    def leaves_before(one: Any, other: Any) -> bool:
        return takes.get(one, untaken)[1] < takes.get(other, untaken)[0]

    def step(state: Any, new: Any, _result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
        if model.name == "priority-queue":
            return tuple(sorted((*state, new)))
        is_wrong = any(leaves_before(old, new) if put == "push" else leaves_before(new, old) for old in state)
        return _OUT_OF_ORDER if is_wrong else (*state, new)

    return replace(model, steps={**model.steps, put: (Effect.GENERAL, step)})


def counting(model: Machine) -> Machine:
    """Return the model whose state is only the number of elements."""
    put, take = _names(model)
    steps = {
        put: (Effect.GENERAL, lambda count, *_: count + 1),
        take: (Effect.GENERAL, _take),
        "peek": (Effect.PURE, lambda count, *_: count),
        "size": (Effect.PURE, _size),
    }
    return Machine(model.name, 0, steps)


def _take(count: int, _argument: Any, result: Any, known: bool) -> State | Inconsistent:  # noqa: FBT001
    if known and (result is None) != (count == 0):
        return Inconsistent(f"returned {'nothing' if count else 'an element'} while the size was {count}")
    return max(0, count - 1)


def _size(count: int, _argument: Any, result: Any, _known: bool) -> State | Inconsistent:  # noqa: FBT001
    return count if result == count else Inconsistent(f"returned {result} while the size was {count}")
