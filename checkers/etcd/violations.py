"""A broken guarantee of etcd, as evidence lines and as a figure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from splitbrain.checkers.etcd.operations import Operation, Watch
from splitbrain.checkers.history import History
from splitbrain.checkers.verdict.figures import Arrow, Box, Figure

_TEXT_CHARS = 300  # the most characters in the description of an operation


class Precedence(NamedTuple):
    """A constraint that `before` must precede `after`. `kind` is the reason, such as "real time" or "revision"."""

    before: Operation | Watch
    after: Operation | Watch
    kind: str


@dataclass(frozen=True, slots=True)
class Violation:
    """A broken guarantee.

    Attributes:
        name: the name of the anomaly or of the guarantee.
        sentence: the description of what happened.
        involved: the operations that show it; None stands for the initial state and is skipped.
        precedences: the orderings that contradict each other.
        is_certain: whether it holds regardless of which operations without a response took effect. If so, the search
            in `checkers.etcd.replay` stops instead of backtracking.
    """

    name: str
    sentence: str
    involved: tuple[Operation | Watch | None, ...]
    precedences: tuple[Precedence, ...] = ()
    is_certain: bool = False

    @property
    def members(self) -> list[Operation | Watch]:
        """The distinct operations that show it, in the order of their invocations."""
        return sorted(dict.fromkeys(filter(None, self.involved)), key=lambda member: member.call.call)

    @property
    def at(self) -> int:
        """The history index at which the violation becomes visible."""
        return max(member.call.complete.index for member in self.members)

    def lines(self, history: History) -> Iterator[str]:
        """Yield the message, and then each operation's description and its location in the report."""
        yield f"{self.name}: {self.sentence}"
        for member in self.members:
            location = history.locate and history.locate(member.call.invoke.index, "invoke")
            text = member.text()
            text = text if len(text) <= _TEXT_CHARS else f"{text[:_TEXT_CHARS]}..."
            yield f"  {member.call.span} {text}" + (f" ({location})" if location else "")

    def figure(self) -> Figure:
        """Draw the operations, with an arrow for each precedence."""
        boxes = tuple(
            Box(call.invoke.index, str(call.process), member.text(), call.status, call.call, call.ret)
            for member in self.members
            for call in (member.call,)
        )
        arrows = tuple(
            Arrow(before.call.invoke.index, after.call.invoke.index, kind, self.sentence, in_circle=True)
            for before, after, kind in self.precedences
        )
        return Figure(self.name, "", boxes, arrows)
