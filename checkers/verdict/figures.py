"""A counterexample as a figure: boxes for its operations, and arrows between them. `drawing` renders it."""

from __future__ import annotations

from dataclasses import dataclass

#: Stands in for a `Box.index` at the end of an arrow: the state of the object before all operations shown.
START = -1


@dataclass(frozen=True, slots=True)
class Box:
    """An operation in a figure.

    Attributes:
        index: the history index of its invocation, by which arrows refer to it.
        process: the process that invoked it.
        text: its description, such as ``write 3``.
        status: its outcome, such as ``ok`` or ``info``.
        call, ret: the positions of its invocation and completion in real-time order; `ret` is None if it has no end.
        name: its name in the text of the counterexample, such as ``T1``, if it has one.
    """

    index: int
    process: str
    text: str
    status: str
    call: int
    ret: int | None
    name: str = ""


@dataclass(frozen=True, slots=True)
class Arrow:
    """The constraint that one operation must precede another.

    Attributes:
        before, after: the `Box.index` of each operation, or `START`.
        kind: such as ``real time`` or ``saw``; `checkers.verdict.drawing` lists all.
        text: the reason for the constraint, as a sentence.
        in_circle: whether it is part of the contradictory cycle; other arrows only justify those of the cycle. The
            field is not called ``in_cycle`` because saved results use this name.
    """

    before: int
    after: int
    kind: str
    text: str
    in_circle: bool


@dataclass(frozen=True, slots=True)
class Figure:
    """A counterexample, in a form that can be drawn.

    Attributes:
        title: the headline.
        start: the state of the object before these operations, as a phrase such as ``held 3``; may be empty.
        boxes: the operations, in the order of their invocations.
        arrows: a cycle of ordering constraints, and the constraints that it follows from. Empty if there is no cycle.
        endings: lines of explanation to print below the picture, such as why each possible order fails.
        summary: why the operations are impossible, in one sentence; "" if the checker gives none.
    """

    title: str
    start: str
    boxes: tuple[Box, ...]
    arrows: tuple[Arrow, ...] = ()
    endings: tuple[str, ...] = ()
    summary: str = ""
