"""Decides whether a model gets the *shorthands*: the translations of common conventions in docs/own-model.md.

Built-in models get all of them. A user's model gets them with ``--assume intended-shorthands``, and none if its class
has ``as_recorded = True``. Otherwise the reader asks, if a shorthand would change the file.
"""

from __future__ import annotations

from splitbrain.checkers.history.assumptions import assume_option
from splitbrain.checkers.interpret.options import FieldMapping
from splitbrain.checkers.interpret.questions import Questions

INTENDED = "shorthands"


class Shorthands:
    """The shorthands of one file.

    Attributes:
        applied: the first that has changed the events for the built-in models, in words; "" if none has.
    """

    def __init__(self, mapping: FieldMapping, questions: Questions) -> None:
        self.mapping, self.questions = mapping, questions
        self.applied = ""

    def allow(self, translation: str) -> bool:
        """Return whether a translation applies, such as "the operation Put as put"."""
        terms = self.mapping.terms
        if terms is not None and terms.is_literal:
            return False
        if terms is None:
            self.applied = self.applied or translation
            return True
        if INTENDED in self.mapping.ignored:
            return True
        self.questions.ask(
            INTENDED,
            f"your model may expect {translation}: give {assume_option(INTENDED)} for this and the other shorthands "
            "of docs/own-model.md, or set as_recorded = True in its class to get the operations as the file has them",
        )
        return False

    def turns_refusals_into_failures(self) -> bool:
        """Return whether a cas that found another value fails. A user's model gets the result false instead."""
        return self.mapping.terms is None and self.allow("a refused cas as a failure")
