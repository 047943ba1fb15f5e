"""The facts of a file that the rules for one record need, and the questions that several of them ask."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.checkers.history.assumptions import assume_option, field_options
from splitbrain.checkers.interpret.habits import Habits, Shape
from splitbrain.checkers.interpret.layout import Layout
from splitbrain.checkers.interpret.meanings import ZEROS
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.questions import Questions
from splitbrain.checkers.interpret.shorthands import Shorthands


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """One file, as the rules for its records see it.

    Attributes:
        is_jepsen: whether its format defines its events, as Jepsen's and our own do. A missing value is then null.
        is_table: whether it is a table, in which null cannot be told from a missing value.
    """

    layout: Layout
    mapping: FieldMapping
    habits: Habits
    shorthands: Shorthands
    questions: Questions
    is_jepsen: bool
    is_table: bool

    def declares_value_as(self, role: str) -> bool:
        """Whether the user gave ``--field ROLE=value``, which says what the lone value of a whole record is."""
        return any((source.role, source.path) == (role, "value") for source in self.mapping.sources)

    def ask_about(self, shape: Shape, role: str, new_role: str, meaning: str) -> None:
        """Ask about a field whose `role` does not fit the record. It has `new_role` if it is `meaning`."""
        path = self.layout.path(role)
        if self.questions.is_new(path) and not (role == new_role and self.layout.is_declared(role)):
            self.questions.ask(
                path,
                f'the field "{path}" of the {shape.f} on {shape} could change the verdict: give '
                f"{field_options([f'{new_role}={path}'])} if it is {meaning}, or another role of "
                f"docs/history-rules.md, such as outcome; or "
                f"{field_options([f'ignore={path}'])} if it has no bearing on the operation",
            )

    def ask_about_zero(self, shape: Shape, observation: str) -> None:
        """Ask whether a missing value is an omitted zero. `observation` continues the message on the record."""
        if ZEROS not in self.mapping.ignored and self.questions.is_new(ZEROS):
            self.questions.ask(
                ZEROS,
                f"the {shape.f} on {shape} {observation}: give {assume_option(ZEROS)} if the file leaves out 0 and the "
                "empty string, as Go's omitempty does; or name the field of the value with --field value=FIELD",
            )
