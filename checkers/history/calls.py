"""Operations for checkers that need those that failed too, and values as they were written.

`History.operations` leaves out what failed, since a model learns nothing from it. Other checkers do: an element that
only a failed operation wrote and somebody read is an aborted read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.checkers.history import (
    History,
    HistoryError,
    Op,
    check_answer,
    collector_paused,
    is_transaction,
    order_numbers,
    paired_places,
)
from splitbrain.checkers.history.values import freeze, same, show

CallStatus = Literal["ok", "fail", "info"]


class Call(msgspec.Struct, frozen=True, gc=False):
    """An invocation together with its completion.

    Attributes:
        process: the client's process.
        f: what was asked.
        key: the object it was asked of.
        argument: value of the invocation, as JSON.
        result: value of the completion, as JSON; that of the invocation where there is no completion.
        status: ``ok``, ``fail`` or ``info``, the last also where there is no completion.
        call: order number of the invocation (see `checkers.history`).
        ret: order number of the completion; None for ``info``, which precedes nothing.
        invoke: line of the invocation.
        complete: line of the completion; the invocation's where there is none.
    """

    process: int
    f: str
    key: Any
    argument: Any
    result: Any
    status: CallStatus
    call: int
    ret: int | None
    invoke: Op
    complete: Op

    @property
    def span(self) -> str:
        """Where it is in the history: ``[3..7]``, ``[3..]`` where the end is not known."""
        return f"[{self.invoke.index}..{self.complete.index if self.ret is not None else ''}]"


class UnknownFormError(HistoryError):
    """A response that a checker cannot interpret, and that is therefore no evidence of a violation."""


def unknown_form(call: Call, expected: str) -> UnknownFormError:
    """Return the error for a result that is not what the noun phrase `expected` describes."""
    return UnknownFormError(
        f"the {call.f} {call.span} of process {call.process} returned {show(hashable(call.result), 60)}, but the "
        f"checker understands only {expected}; record the result in that form, or choose another checker"
    )


def completed_steps(call: Call) -> Any:
    """Return the micro-operations of an ``ok`` transaction, including invoked writes that its completion leaves out.

    Raises:
        UnknownFormError: the completion lacks a read, or its steps cannot be matched with the invoked ones.
    """
    asked, answered = call.argument, call.result
    if not is_transaction(asked) or not (is_transaction(answered) or answered in ([], ())):
        return answered
    if _lacks_reads(asked, answered):
        raise unknown_form(call, f"an answer to each read of its invocation, {show(hashable(asked), 60)}")
    writes, listed = ([step for step in steps if _target(step)[0] != "r"] for steps in (asked, answered))
    if len(writes) <= len(listed) and all(
        step[-1] is None or (_target(step) == _target(other) and same(step[-1], other[-1]))
        for step, other in zip(writes, listed, strict=False)
    ):
        return answered
    answers: dict[Hashable, list[Any]] = {}
    for step in reversed(answered):
        answers.setdefault(_target(step), []).append(step)
    steps = []
    for step in asked:
        left = answers.get(_target(step))
        if _target(step)[0] != "r":
            steps.append(step)
            if left and (left[-1][-1] is None or same(left[-1][-1], step[-1])):
                left.pop()
        elif left:
            steps.append(left.pop())
    if any(answers.values()):
        raise unknown_form(
            call, f"the steps of its invocation, {show(hashable(asked), 60)}, or only its reads"
        )
    return steps


def _lacks_reads(asked: Sequence[Any], answered: Sequence[Any]) -> bool:
    invoked, listed = list(map(_target, asked)), list(map(_target, answered))
    return invoked != listed and any(kind == "r" for kind, _ in Counter(invoked) - Counter(listed))


def _target(step: Sequence[Any]) -> tuple[str, Hashable]:
    """Return the first letter of a micro-operation's name, and its key."""
    return step[0].removeprefix(":")[0], hashable(step[1])


def calls_of(history: History) -> list[Call]:
    """All operations of clients, in the order of their invocations.

    Raises:
        HistoryError: where lines do not pair, or times run backwards.
    """
    with collector_paused():
        return _pair(history)


def _pair(history: History) -> list[Call]:
    order = order_numbers(history)
    lines = history.lines
    found: list[Call] = []
    for started, place in paired_places(history):
        op = lines[started]
        if place is None:
            found.append(
                Call(int(op.process), op.f, op.key, op.value, op.value, "info", order[started], None, op, op)
            )
            continue
        check_answer(history, op, lines[place])
        found.append(_call(order, lines, started, place))
    found.sort(key=lambda call: call.call)
    return found


def _call(order: Sequence[int], lines: Sequence[Op], started: int, place: int) -> Call:
    first, last = lines[started], lines[place]
    status: CallStatus = last.type  # type: ignore[assignment]  # the caller has looked
    ret = order[place] if status != "info" else None
    process: int = first.process  # type: ignore[assignment]
    return Call(
        process, first.f, first.key, first.value, last.value, status, order[started], ret, first, last
    )


def hashable(value: Any) -> Hashable:
    """The value as something that can be looked up: numbers and words as they are, the rest in canonical form."""
    if type(value) is int or type(value) is str:
        return value
    return freeze(value)


def seconds(op: Op, digits: int = 3) -> str:
    """The time of a line for people."""
    return f"{op.time_ns / 1e9:.{digits}f} s"
