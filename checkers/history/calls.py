"""Pairs a history into `Call` objects, which include failed operations and keep values as they were recorded.

`History.operations` drops failed operations, since they tell a model nothing. Other checkers need them: for example,
reading an element that only a failed operation wrote is an aborted read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, Literal

import msgspec

from splitbrain.checkers.history import (
    SCAN,
    History,
    HistoryError,
    Op,
    check_answer,
    collector_paused,
    is_transaction,
    order_numbers,
    paired_places,
    step_name,
)
from splitbrain.checkers.history.values import Words, freeze, same, show

CallStatus = Literal["ok", "fail", "info"]


class Call(msgspec.Struct, frozen=True, gc=False):
    """An invocation together with its completion.

    Attributes:
        process: the client process.
        f: the name of the operation.
        key: the object that it operates on.
        argument: the value of the invocation, as JSON.
        result: the value of the completion, as JSON; that of the invocation if there is no completion.
        status: ``ok``, ``fail`` or ``info``; also ``info`` if there is no completion.
        call: the position of the invocation in real-time order (see `checkers.history`).
        ret: the position of the completion; None for ``info``, which precedes nothing.
        invoke: the invocation event.
        complete: the completion event; the invocation if there is none.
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
        """Its indexes in the history, such as ``[3..7]``, or ``[3..]`` if it is indeterminate."""
        if self.ret is not None and self.complete.index == self.invoke.index:  # one record has both events
            return f"[{self.invoke.index}]"
        return f"[{self.invoke.index}..{self.complete.index if self.ret is not None else ''}]"


#: Ends the advice to record a result in another form, since following it may remove the evidence.
FORM_CAVEAT = (
    "If the store itself returned a malformed result, that may be the bug, and rewriting it would hide it"
)


class UnknownFormError(HistoryError):
    """A response that a checker cannot interpret, and that is therefore no evidence of a violation."""


def unknown_form(call: Call, expected: str) -> UnknownFormError:
    """Return the error for a result that is not what the noun phrase `expected` describes."""
    return UnknownFormError(
        f"the {call.f} {call.span} of process {call.process} returned {show(hashable(call.result), 60)}, but the "
        f"checker understands only {expected}; record the result in that form, or choose another checker. "
        f"{FORM_CAVEAT}"
    )


def completed_steps(call: Call) -> Any:
    """Return the micro-operations of an ``ok`` transaction, including invoked writes that its completion leaves out.

    A micro-operation, or *step*, is ``[name, key, value]``, such as ``["r", "x", 1]``. Some systems return only the
    reads of a transaction, so its writes must be taken from the invocation. For example:

        invocation  [["w", "x", 1], ["r", "y", null]]
        completion  [["r", "y", 2]]
        result      [["w", "x", 1], ["r", "y", 2]]

    Raises:
        UnknownFormError: the completion lacks a read, or its steps cannot be matched with the invoked ones.
    """
    invoked_steps, returned_steps = call.argument, call.result
    if invoked_steps is returned_steps or not is_transaction(invoked_steps):  # the invocation adds nothing
        return returned_steps
    if not is_transaction(returned_steps) and returned_steps not in ([], ()):
        # The result is no list of steps.
        return returned_steps
    if _lacks_reads(invoked_steps, returned_steps):
        raise unknown_form(
            call, f"an answer to each read of its invocation, {show(hashable(invoked_steps), 60)}"
        )
    if _repeats_writes(invoked_steps, returned_steps):  # the completion is already complete
        return returned_steps

    # Otherwise go through the invoked steps. Keep each write as invoked, and replace each read by the returned step
    # with the same name and key. The lists are reversed so that `pop` gives the earliest returned step.
    unmatched_by_target: dict[Hashable, list[Any]] = {}
    for step in reversed(returned_steps):
        unmatched_by_target.setdefault(_target(step), []).append(step)
    steps = []
    for step in invoked_steps:
        target = _target(step)
        name, _ = target
        unmatched = unmatched_by_target.get(target)
        if name == "r":
            if unmatched:
                steps.append(unmatched.pop())
            continue
        steps.append(step)
        # If the completion repeats this write, with its value or with none, that returned step is accounted for.
        if unmatched:
            earliest = unmatched[-1]
            invoked_value, returned_value = step[-1], earliest[-1]
            if returned_value is None or same(returned_value, invoked_value):
                unmatched.pop()
    # A returned step that matches no invoked step cannot be interpreted.
    if any(unmatched_by_target.values()):
        raise unknown_form(
            call, f"the steps of its invocation, {show(hashable(invoked_steps), 60)}, or only its reads"
        )
    return steps


def _repeats_writes(invoked_steps: Sequence[Any], returned_steps: Sequence[Any]) -> bool:
    """Whether the returned writes begin with all the invoked ones, in order."""
    invoked_writes = [step for step in invoked_steps if _target(step)[0] != "r"]
    returned_writes = [step for step in returned_steps if _target(step)[0] != "r"]
    if len(returned_writes) < len(invoked_writes):
        return False
    for invoked, returned in zip(invoked_writes, returned_writes, strict=False):
        value = invoked[-1]
        if value is None:  # a write that was invoked without a value matches any
            continue
        if _target(invoked) != _target(returned) or not same(value, returned[-1]):
            return False
    return True


def _lacks_reads(invoked_steps: Sequence[Any], returned_steps: Sequence[Any]) -> bool:
    """Whether some invoked read has no counterpart among the returned steps."""
    invoked, returned = list(map(_target, invoked_steps)), list(map(_target, returned_steps))
    return invoked != returned and any(kind == "r" for kind, _ in Counter(invoked) - Counter(returned))


def _target(step: Sequence[Any]) -> tuple[str, Hashable]:
    """Return a step's usual name, which is ``r`` for a scan too, and its key. A scan's bounds may gain ``more``."""
    return ("r", (SCAN,)) if (name := step_name(step)) == SCAN else (name, hashable(step[1]))


def attempted_steps(call: Call) -> Any:
    """Return the steps of a transaction that is not ``ok``. Its completion may have the values that it computed."""
    if call.result is call.argument or not (
        is_transaction(call.result) and isinstance(call.argument, list | tuple)
    ):
        return call.argument
    is_outline = is_transaction(call.argument) and all(
        step_name(step) in ("r", SCAN) for step in call.argument
    )
    has_gaps = is_transaction(call.argument) and any(
        step_name(one) in ("w", "append") and one[-1] is None for one in call.argument
    )
    is_fuller = len(call.result) >= len(call.argument) and (is_outline or has_gaps or not call.argument)
    return call.result if is_fuller else call.argument


def calls_of(history: History) -> list[Call]:
    """Return all client operations, in the order of their invocations.

    Raises:
        HistoryError: the events cannot be paired, or their times decrease.
    """
    with collector_paused():
        return _pair(history)


def _pair(history: History) -> list[Call]:
    order = order_numbers(history)
    lines = history.lines
    calls: list[Call] = []
    for call_position, completion_position in paired_places(history):
        invocation = lines[call_position]
        if completion_position is None:  # no completion: the invocation stands in for it, and for its value
            calls.append(
                Call(
                    int(invocation.process),
                    invocation.f,
                    invocation.key,
                    invocation.value,
                    invocation.value,
                    "info",
                    order[call_position],
                    None,
                    invocation,
                    invocation,
                )
            )
            continue
        check_answer(history, invocation, lines[completion_position])
        calls.append(_call(order, lines, call_position, completion_position))
    calls.sort(key=lambda call: call.call)
    return calls


def _call(order: Sequence[int], lines: Sequence[Op], call_position: int, completion_position: int) -> Call:
    invocation, completion = lines[call_position], lines[completion_position]
    status: CallStatus = completion.type  # type: ignore[assignment]  # `paired_places` checked it
    ret = order[completion_position] if status != "info" else None
    process: int = invocation.process  # type: ignore[assignment]
    return Call(
        process,
        invocation.f,
        invocation.key,
        invocation.value,
        completion.value,
        status,
        order[call_position],
        ret,
        invocation,
        completion,
    )


def with_values(history: History, values: Mapping[int | None, Any]) -> History:
    """Replace the values of some events; without any, return the history itself.

    The keys are positions, as in `Call.call` and `Call.ret`. Unlike indexes, those never repeat.
    """
    if not values:
        return history
    return history.with_lines(
        [
            msgspec.structs.replace(op, value=values[position]) if position in values else op
            for position, op in zip(order_numbers(history), history.lines, strict=True)
        ]
    )


def hashable(value: Any) -> Hashable:
    """Return the canonical, hashable form of a value, with a fast path for integers and strings."""
    if type(value) is int or type(value) is str or type(value) is Words:
        return value
    return freeze(value)


def seconds(op: Op, digits: int = 3) -> str:
    """Format the time of an event in seconds."""
    return f"{op.time_ns / 1e9:.{digits}f} s"
