"""Observes which of a history's names, words and fields a user-defined model handles itself.

A reader applies a shorthand (`checkers.interpret.recorded`) only to the others. The model is run over the operations as
they were recorded. It handles a string if it compares a recorded one with it, looks it up as a field, or treats it
differently from a meaningless one. Only its behaviour counts, never the layout of its code.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from contextlib import suppress
from typing import Any

from msgspec.structs import astuple, replace

from splitbrain.checkers.history import ModelTerms, Operation
from splitbrain.checkers.history.values import Map
from splitbrain.checkers.models.effects import AnyOf, Inconsistent, State

#: The names that shorthands give to operations, other than their own in lower case.
_USUAL_NAMES = {
    "set": "write",
    "0": "get",
    "1": "put",
    "2": "append",
    **dict.fromkeys(("operation", "r", "read", "w", "write", "append"), "txn"),
}
_MEANINGLESS = "\0"
_REJECTED, _RAISED = object(), object()


class _WatchedText(str):
    """A recorded string that adds each string of the model to `words` when they are compared."""

    __slots__ = ("words",)
    __hash__ = str.__hash__
    words: set[str]

    def __eq__(self, other: object) -> bool:
        if isinstance(other, _WatchedText):
            # A string of an earlier observation is in a cache of the model, which would hide the comparisons.
            return other.words is self.words and str.__eq__(self, other)
        if isinstance(other, str):
            self.words.add(other.removeprefix(":"))
        return str.__eq__(self, other) is True

    def __ne__(self, other: object) -> bool:
        return not self == other


class _WatchedInput(Map):
    """An argument that adds each field that the model looks up in vain to `missing`."""

    missing: set[str]

    def get(self, key: Hashable, default: Any = None) -> Any:
        if super().get(key, self) is self:
            self.missing.update(_own_strings([key]))
        return super().get(key, default)


class Observer:
    """Collects the terms of one model.

    Attributes:
        missing_fields: the fields that the model looked for in arguments that lack them.
    """

    def __init__(
        self,
        step: Callable[[State, Operation, Operation], State],
        partition: Callable[[Operation], Hashable] | None,
        initial: State,
    ) -> None:
        self.missing_fields: set[str] = set()
        self._step = step
        self._partition = partition
        self._initial = initial
        self._words: set[str] = set()
        self._reads_key = False
        self._operation_class = type("Operation", (Operation,), {})
        self._operation_class.key = property(self._key_of)  # type: ignore[attr-defined]

    def _key_of(self, operation: Operation) -> Any:
        self._reads_key = True
        return vars(Operation)["key"].__get__(operation)

    def observe(self, operations: Iterable[Operation], declared: ModelTerms) -> ModelTerms:
        """Apply the operations in their order, skipping those that the model rejects, and return its terms."""
        states: dict[Hashable, State] = {}
        names: dict[str, str] = {}
        arguments = set()  # a result that is also an argument is data, which no shorthand changes
        for recorded in operations:
            if recorded.f not in names:
                names[recorded.f] = self._name_for(recorded)
            operation = replace(recorded, f=names[recorded.f])
            key = operation.key if declared.uses_keys else None
            if self._partition is not None:
                with suppress(Exception):  # the check reports it
                    key = hash(self._partition(self._watched_operation(operation)))
            state = states.get(key, self._initial)
            after = self._outcome(state, operation)
            arguments.add(operation.argument)
            result = operation.result
            if isinstance(result, str) and result not in arguments and result not in self._words:
                self._compare(state, operation, "result")
            if after is _RAISED and not isinstance(operation.argument, Map):
                self._outcome(state, replace(operation, argument=Map()))
            if after is not _REJECTED and after is not _RAISED:
                states[key] = after
        words = frozenset(self._words | self.missing_fields)
        return ModelTerms(words, declared.is_literal, declared.uses_keys or self._reads_key)

    def _name_for(self, operation: Operation) -> str:
        """Return the recorded name of an operation, or its usual one if the model handles only that."""
        lower = operation.f.lower()
        names = (operation.f, lower, _USUAL_NAMES.get(lower, lower))
        for name in dict.fromkeys((*names, "versioned-put")):
            self._compare(self._initial, replace(operation, f=name), "f")
            if operation.argument is None:  # the model may test for that before it looks up fields
                self._outcome(self._initial, replace(operation, f=name, argument=Map([(_MEANINGLESS, None)])))
        return next((name for name in names if name in self._words), operation.f)

    def _compare(self, state: State, operation: Operation, attribute: str) -> None:
        """Note the string in an attribute if the model treats it differently from meaningless ones."""
        outcome = self._outcome(state, operation)
        meaningless = self._outcome(state, replace(operation, **{attribute: _MEANINGLESS}))
        if type(outcome) is type(meaningless) and outcome == meaningless:
            return
        other = self._outcome(state, replace(operation, **{attribute: 2 * _MEANINGLESS}))
        is_only_stored = type(other) is not type(meaningless) or other != meaningless
        if not is_only_stored:
            self._words.add(getattr(operation, attribute).removeprefix(":"))

    def _outcome(self, state: State, operation: Operation) -> State:
        """Return the next state, `_REJECTED` or `_RAISED`."""
        watched = self._watched_operation(operation)
        try:
            results = [
                result
                for member in _members(state)
                for result in _members(self._step(member, operation, watched))
            ]
        except (Exception, SystemExit) as error:  # noqa: BLE001 - the check reports it
            if isinstance(error, KeyError):  # as from dict(operation.argument)["amount"]
                self.missing_fields.update(_own_strings(error.args))
            return _RAISED
        return next((result for result in results if not isinstance(result, Inconsistent)), _REJECTED)

    def _watched_operation(self, operation: Operation) -> Any:
        argument = self._watched(operation.argument)
        if isinstance(argument, Map):
            argument = _WatchedInput(argument)
            argument.missing = self.missing_fields
        f, result = self._watched(operation.f), self._watched(operation.result)
        return self._operation_class(*astuple(replace(operation, f=f, argument=argument, result=result)))

    def _watched(self, value: Any) -> Any:
        if type(value) is str:
            text = _WatchedText(value)
            text.words = self._words
            return text
        return type(value)(map(self._watched, value)) if type(value) in (tuple, Map) else value


def _own_strings(values: Iterable[object]) -> list[str]:
    """Return the strings that come from the model, with members of an enumeration as plain strings."""
    return [value[:] for value in values if isinstance(value, str) and not isinstance(value, _WatchedText)]


def _members(state: State) -> list[State]:
    return sorted(state.states, key=repr) if isinstance(state, AnyOf) else [state]
