"""Parses operations on logs, as splitbrain, Jepsen and Maelstrom record them, into one form.

Operations
    ``send``       key k, value v: answered ``[offset, v]``, or v where the offset is not known
    ``poll``       answered ``{key: [[offset, value], ...]}``
    ``txn``        a list of ``["send", key, value]`` and ``["poll"]``, answered ``["send", key, [offset, value]]`` and
                   ``["poll", {key: [[offset, value], ...]}]``. A ``send`` and a ``poll`` may have such lists too.
    ``assign``, ``subscribe``
                   a list of keys: from now on the process polls these; ``{"keys": [...]}`` from their beginnings
    ``crash``, ``debug-topic-partitions``
                   recorded by Jepsen's clients, and ignored

Rules of this module
    1. Sends are taken from the invocation. Polls are taken from the completion, even if the transaction failed.
    2. Keys are compared as text, since those of JSON objects are text: the polls of key 1 stand under "1".
    3. An offset that is null or negative is not known (Kafka says -1).
    4. An ``ok`` response of another form is rejected. In other completions, such a value is ignored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.calls import Call, calls_of, hashable, unknown_form
from splitbrain.checkers.history.values import show
from splitbrain.checkers.workloads import LOG_OPERATIONS

OPERATIONS = LOG_OPERATIONS  # its released name
_ASSIGN = ("assign", "subscribe")
_SHOWN = 60


class Sent(NamedTuple):
    """A message that was sent; `offset` is None where it is not known."""

    key: str
    value: Any
    offset: int | None


class Polled(NamedTuple):
    """The result of one poll: for each key, pairs of an offset (None if unknown) and a message."""

    logs: tuple[tuple[str, tuple[tuple[int | None, Any], ...]], ...]


@dataclass(frozen=True, slots=True)
class Turn:
    """An operation with its parsed steps.

    Attributes:
        call: the operation.
        steps: its sends and polls in their order.
        keys: of ``assign`` and ``subscribe``, the logs that the process polls from now on; else None.
        anew: whether it polls them from their beginnings.
        told: whether the results of all its steps are known.
    """

    call: Call
    steps: tuple[Sent | Polled, ...] = ()
    keys: frozenset[str] | None = None
    anew: bool = False
    told: bool = True

    @property
    def sends(self) -> Iterator[Sent]:
        """Its send steps."""
        return (step for step in self.steps if isinstance(step, Sent))

    @property
    def polls(self) -> Iterator[tuple[str, int | None, Any]]:
        """The key, offset and value of each message that it polled."""
        for step in self.steps:
            if isinstance(step, Polled):
                for key, messages in step.logs:
                    for offset, message in messages:
                        yield key, offset, message

    @property
    def has_polls(self) -> bool:
        """Whether it has a poll, even an empty one."""
        return any(isinstance(step, Polled) for step in self.steps)

    def __str__(self) -> str:
        return f"operation {self.call.span} of process {self.call.process}"


def turns_of(history: History) -> list[Turn]:
    """Parse all operations, in the order of their calls.

    Raises:
        HistoryError: the history is malformed, or has transactions of other steps.
    """
    calls = calls_of(history)
    strange = next((c for c in calls if c.f == "txn" and c.argument and not _steps(c, c.argument)), None)
    if strange is not None:
        raise HistoryError(
            f"{history.where(strange.invoke.index)}: txn of {show(hashable(strange.argument), _SHOWN)} is not a "
            "list of "
            '["send", key, value] and ["poll"]: choose another checker'
        )
    return [_assignment(call) if call.f in _ASSIGN else _turn(call) for call in calls]


def name_of(key: Any) -> str:
    """The key as text, by rule 2."""
    return key if isinstance(key, str) else show(hashable(key))


def _assignment(call: Call) -> Turn:
    value = call.argument if call.argument is not None else call.result
    if isinstance(value, Mapping):
        return Turn(call, keys=frozenset(map(name_of, value.get("keys") or ())), anew=True)
    several = isinstance(value, list | tuple | set | frozenset)
    return Turn(call, keys=frozenset(map(name_of, value if several else [value])))


def _turn(call: Call) -> Turn:
    asked, told = _steps(call, call.argument), _steps(call, call.result)
    unasked = not asked or call.argument is None  # some clients record their steps only in the completion
    if unasked and call.status == "ok":
        asked = told
    steps: list[Sent | Polled] = []
    known = True
    for place, step in enumerate(asked):
        answer = told[place] if place < len(told) and _f(told[place]) == _f(step) else None
        done = (
            _sent(step, answer, unasked=unasked)
            if _f(step) == "send"
            else _polled(answer, empty=call.status == "ok")
        )
        if done is not None:
            steps.append(done)
        elif call.status == "ok":
            raise unknown_form(call, "the invoked sends and polls, with [offset, message] for each message")
        else:
            known = False
    return Turn(call, tuple(steps), told=known)


def _steps(call: Call, value: Any) -> Sequence[Any]:
    """The value of an operation as a list of steps."""
    if call.key is None and isinstance(value, list | tuple) and value and all(map(_f, value)):
        return value
    if call.f == "send":
        return [["send", call.key, value]]
    if call.f == "poll":
        return [["poll", value]]
    return []


def _f(step: Any) -> str | None:
    """Return ``send`` or ``poll``; None if the value is not a step."""
    if isinstance(step, list | tuple) and step and isinstance(step[0], str):
        name = step[0].removeprefix(":")
        if (name == "send" and len(step) == 3) or (name == "poll" and len(step) <= 2):
            return name
    return None


def _sent(asked: Sequence[Any], answer: Any, *, unasked: bool) -> Sent | None:
    """Parse a send; return None if the response names another message."""
    key, value = name_of(asked[1]), hashable(asked[2])
    told = value if answer is None else hashable(answer[2])
    if told is None or (told == value and not unasked):
        return Sent(key, value, None)
    if isinstance(told, tuple) and len(told) == 2 and _is_offset(told[0]) and (unasked or told[1] == value):
        return Sent(key, told[1], None if told[0] is None or told[0] < 0 else told[0])
    return Sent(key, told, None) if unasked else None


def _is_offset(value: Any) -> bool:
    return value is None or type(value) is int


def _polled(answer: Any, *, empty: bool) -> Polled | None:
    """Parse a poll's result; return None if it is malformed. Null is an empty poll if `empty`, and else unknown."""
    if answer is None:
        return None
    logs = answer[1] if len(answer) > 1 else None
    if logs is None:
        return Polled(()) if empty else None
    if not isinstance(logs, Mapping):
        return None
    found: list[tuple[str, Any]] = []
    for key, messages in logs.items():
        if not isinstance(messages, list | tuple):
            return None
        pairs = tuple(map(hashable, messages))
        if not all(isinstance(pair, tuple) and len(pair) == 2 and _is_offset(pair[0]) for pair in pairs):
            return None
        found.append((name_of(key), pairs))
    return Polled(tuple(found))
