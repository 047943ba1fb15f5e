"""Formats operations and states for reports, using a model's optional ``describe_operation`` and ``describe_state``."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, cast

import msgspec

from splitbrain.checkers.history import Operation
from splitbrain.checkers.history.values import show
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.effects import AnyOf, State
from splitbrain.checkers.models.revisions import RevisionKv, RevisionRegister
from splitbrain.checkers.verdict.text import one_line

DESCRIPTION_CHARS_MAX = 160


def describes_states(model: Model) -> bool:
    """Whether the model has the method ``describe_state``."""
    return hasattr(model, "describe_state")


def described(operation: Operation, model: Model) -> Operation:
    """Return the operation with the model's `Operation.description`, if the model gives one."""
    if not hasattr(model, "describe_operation"):
        return operation
    return msgspec.structs.replace(
        operation, description=_call_describer(model, "describe_operation", operation)
    )


def state_text(state: State, model: Model, limit: int = DESCRIPTION_CHARS_MAX) -> str:
    """Return the model's description of a state, or else the state as JSON of at most `limit` characters."""
    # A nondeterministic model may be in any of several states.
    if isinstance(state, AnyOf):
        return _shortened(" or ".join(sorted(state_text(member, model, limit) for member in state.states)))
    if isinstance(model, RevisionKv | RevisionRegister):
        return model.show_state(cast("Any", state))
    return _call_describer(model, "describe_state", state) if describes_states(model) else show(state, limit)


def states_after(order: Iterable[Operation], model: Model) -> Iterator[str]:
    """For each operation of a linearization, yield text to append to its line in a report: `` (then: STATE)``.

    The text is empty if the model has no ``describe_state``.
    """
    state = model.initial()
    for operation in order:
        state = model.step(state, operation) if describes_states(model) else state
        yield f" (then: {state_text(state, model)})" if describes_states(model) else ""


def _call_describer(model: Model, method: str, subject: Any) -> str:
    try:
        return _shortened(str(getattr(model, method)(subject)))
    except Exception as error:  # noqa: BLE001 - a description never changes a verdict
        return _shortened(f"<{method} failed with {type(error).__name__}: {error}>")


def _shortened(text: str) -> str:
    return one_line(text if len(text) <= DESCRIPTION_CHARS_MAX else text[: DESCRIPTION_CHARS_MAX - 3] + "...")
