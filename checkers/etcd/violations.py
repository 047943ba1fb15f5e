"""A broken guarantee of etcd, as evidence lines and as a figure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from splitbrain.checkers.etcd.operations import Operation, Watch
from splitbrain.checkers.history import History
from splitbrain.checkers.verdict.drawing import Arrow, Box, Figure

_TEXT_CHARS = 300


class Precedence(NamedTuple):
    """`before` must precede `after`; `kind` is that of a `checkers.verdict.drawing.Arrow`."""

    before: Operation | Watch
    after: Operation | Watch
    kind: str


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken guarantee.

    Attributes:
        name: of the anomaly or of the guarantee.
        sentence: what happened.
        involved: the operations that show it; None stands for the initial state and is skipped.
        precedences: the orderings that contradict each other.
        is_certain: it holds whichever indeterminate operations took effect.
    """

    name: str
    sentence: str
    involved: tuple[Operation | Watch | None, ...]
    precedences: tuple[Precedence, ...] = ()
    is_certain: bool = False

    @property
    def members(self) -> list[Operation | Watch]:
        """The distinct operations that show it, in the order of their invocations."""
        return sorted(dict.fromkeys(filter(None, self.involved)), key=lambda one: one.call.call)

    @property
    def at(self) -> int:
        """The index of the line by which it shows."""
        return max(one.call.complete.index for one in self.members)

    def lines(self, history: History) -> Iterator[str]:
        """Yield the message, and for each operation its description and where the report has it."""
        yield f"{self.name}: {self.sentence}"
        for one in self.members:
            place = history.locate and history.locate(one.call.invoke.index, "invoke")
            text = one.text()
            text = text if len(text) <= _TEXT_CHARS else f"{text[:_TEXT_CHARS]}..."
            yield f"  {one.call.span} {text}" + (f" ({place})" if place else "")

    def figure(self) -> Figure:
        """Draw the operations, with an arrow for each precedence."""
        boxes = tuple(
            Box(call.invoke.index, str(call.process), one.text(), call.status, call.call, call.ret)
            for one in self.members
            for call in (one.call,)
        )
        arrows = tuple(
            Arrow(before.call.invoke.index, after.call.invoke.index, kind, self.sentence, in_circle=True)
            for before, after, kind in self.precedences
        )
        return Figure(self.name, "", boxes, arrows)
