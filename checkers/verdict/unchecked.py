"""`Unchecked`: recorded data that a verdict does not cover."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from splitbrain.checkers.history.assumptions import assume_option
from splitbrain.checkers.verdict.note import Note
from splitbrain.checkers.verdict.words import counted

#: The type of the errors that a recorder writes when it cannot record an operation.
RECORDER_ERROR = "RecorderError"


@dataclass(frozen=True, slots=True, kw_only=True)
class Unchecked:
    """One part of the operations of one name, which the check left out.

    Attributes:
        part: what was left out. ``reasons`` are the errors of reads that may mean a lost key.
            ``errors`` are programming and decoding errors, which ``--assume harmless-errors`` covers too.
            ``atomicity`` is whether each scan read its keys at one moment.
        f: the name of the operations.
        count: how many of them have that part.
        example: one such value, as text.
        index: the `Op.index` of the example.
        options: the command-line options that check the part, as alternatives; empty if none does.
    """

    part: Literal["results", "arguments", "reasons", "errors", "nulls", "atomicity"]
    f: str
    count: int
    example: str
    index: int
    options: tuple[str, ...] = ()

    def note(self) -> Note:
        """Describe what was left out, and how to check or dismiss it."""
        return Note(self._text(), code=f"unchecked {self.part}")

    def _text(self) -> str:
        if self.part == "atomicity":
            return (
                f"the keys of {counted(self.count, 'scan')} were checked one by one, so a state that never existed may "
                f"have passed; give {self.options[0]} if a scan is a snapshot, or else "
                + assume_option("non_atomic_scans")
            )
        nouns = {"errors": "programming or decoding error", "reasons": "error", "nulls": "result"}
        amount = counted(self.count, nouns.get(self.part, self.part.removesuffix("s")))
        opening = f"the check ignored {amount} of {self.f} (such as {self.example} at index {self.index})"
        risk = ""
        if self.part == "errors" and RECORDER_ERROR not in self.example:
            risk = ", which may hide a lost or damaged value"
        elif self.part in {"reasons", "nulls"}:
            risk = ", which may mean a lost key"
        return f"{opening}{risk}; {self.remedy()}"

    def remedy(self) -> str:
        """Say how to check or dismiss it."""
        if self.part != "errors":
            checks = " or ".join(self.options) or "your own model"
            return f"check that with {checks}, or declare it irrelevant with {assume_option(self.part)}"
        if RECORDER_ERROR in self.example:
            return "correct the call to the recorder"
        declare = "".join(f"give {option} if that is its meaning, " for option in self.options)
        return f"fix the client, {declare}or declare it irrelevant with {assume_option('reasons')}"


@dataclass(frozen=True, slots=True, kw_only=True)
class UncheckedErrorsOfRun(Unchecked):
    """Errors in a run. Their meaning is for the adapter to state, and not for an option."""

    def remedy(self) -> str:
        return "fix the adapter: it must return None for an absent key, and raise only if it has no answer"
