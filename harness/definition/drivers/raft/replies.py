"""The monitor that compares the state machines of a cluster with a sequential model (`drivers.raft.model`).

The model applies each log entry once, when the first node does, and the two replies must be equal. Reads are compared
only on a node that has applied as many entries as the model.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.definition.drivers.raft.model import StoreModel, decode_entry, to_json
from splitbrain.raft import api
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.node import Node

SHOWN_CHARACTERS = 200


def with_model_checks(
    machine_class: type[KeyValue], report: Callable[[InvariantViolation], None]
) -> type[KeyValue]:
    """Return a state machine whose instances share one model, and report where they differ from it.

    The attribute `node` of an instance must be set before it is used.
    """
    model: StoreModel | None = None
    model_index = 0  # of the last log entry that the model has applied

    class ModelChecked(machine_class):  # type: ignore[valid-type, misc]
        __slots__ = ()
        node: Node

        def apply(self, data: bytes) -> Any:
            nonlocal model, model_index
            reply = super().apply(data)
            index = self.node.applied_index + 1  # the node advances it afterwards
            if index > model_index:  # this node is the first to apply the entry
                if model is None:
                    model = StoreModel(self.node.options)
                model_index = index
                entry = decode_entry(data)
                self._compare("the reply to {}", entry.command, reply, model.apply(entry))
                self._compare(
                    "the next expiry time after {}", entry.command, self.next_end_us, model.next_end_us
                )
                self._compare("the store's size after {}", entry.command, self.used_bytes, model.used_bytes)
            return reply

        def query(self, command: api.Query, clock_us: int = 0) -> Any:
            reply = super().query(command, clock_us)
            if model is not None and self.node.applied_index >= model_index:
                self._compare("the reply to {}", command, reply, model.query(command, clock_us))
            return reply

        def events(self, watch: api.Watch, after: int) -> Any:
            reply = super().events(watch, after)
            if model is not None and self.node.applied_index >= model_index:
                self._compare("the reply to {}", watch, reply, model.events(watch, after))
            return reply

        def _compare(self, subject: str, command: object, actual: object, expected: object) -> None:
            """Report a difference. `subject` says what is compared, with `{}` in place of the command."""
            if (actual_text := _text(actual)) != (expected_text := _text(expected)):
                report(
                    InvariantViolation(
                        "Model",
                        f"on {self.node.name} at entry {model_index}, "
                        f"{subject.format(_short(_text(command)))} is {_short(actual_text)}, but the "
                        f"reference model gives {_short(expected_text)}",
                    )
                )

    return ModelChecked


def _text(value: object) -> str:
    """Encode a value for comparison; the wording of an error is not specified."""
    if isinstance(value, api.OverLimit | api.Refused | api.Unknown):
        return type(value).__name__
    return to_json(value).decode()


def _short(text: str) -> str:
    return text if len(text) <= SHOWN_CHARACTERS else f"{text[:SHOWN_CHARACTERS]}..."
