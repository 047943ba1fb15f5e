"""A counterexample as a picture: operations over time, and who must come before whom.

Rules of this module
    1. What comes out is text, the same for the same figure: an SVG element that stands alone or inside a page (no
       script, no style sheet, no identifiers), or a graph in the DOT language.
    2. It draws what `checkers.linear.explain` found and decides nothing.
    3. A box is as wide as its text: what was asked and answered is what the reader came for.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

from splitbrain.checkers.text import one_line, xml_text

#: The node of the value that was there before.
START = -1

_ABOVE, _LINE, _LEFT, _TOP, _STEP, _CHAR = 40, 15, 118, 46, 34, 7.3
#: A text is broken into lines of so many characters, and so many lines; the rest is in its title.
_LINE_CHARS, _LINES_MAX = 34, 6
#: A picture shows at most so many operations.
BOXES_MAX = 16
_COLOURS = {
    "real time": "#777777",
    "saw": "#1f6fb4",
    "wrote over": "#8a5a00",
    "missed": "#7b3fa0",
    "forced": "#c0392b",
    "revision": "#1f6fb4",
    "event": "#8a5a00",
    "start": "#777777",
}
_BOX_COLOURS = {"ok": "#e3eef8", "info": "#f6e7c8", "mismatch": "#eee3f3"}
_CAPTIONS = {
    "real time": "returned before the other was called",
    "saw": "wrote what the other saw",
    "wrote over": "wrote what the other wrote over",
    "missed": "did not see what the other wrote",
    "forced": "follows from the others",
    "revision": "comes first in revision order",
    "event": "made the change that the watch must deliver",
}


@dataclass(frozen=True, slots=True)
class Box:
    """An operation: its `Operation.invoke_index`, and what is shown of it."""

    index: int
    process: str
    text: str
    status: str
    call: int
    ret: int | None


@dataclass(frozen=True, slots=True)
class Arrow:
    """``before`` must come before ``after``; ``kind`` is one of `_COLOURS`."""

    before: int
    after: int
    kind: str
    text: str
    in_circle: bool


@dataclass(frozen=True, slots=True)
class Figure:
    """A counterexample.

    Attributes:
        title: what it is of.
        start: what the object held before these operations.
        boxes: the operations, by their calls.
        arrows: who must come before whom; a circle of them, and what it rests on. None where the search tells why.
        endings: where every order that is left gets stuck, a sentence each.
        summary: why it is impossible, in a sentence; "" where nobody says it so.
    """

    title: str
    start: str
    boxes: tuple[Box, ...]
    arrows: tuple[Arrow, ...] = ()
    endings: tuple[str, ...] = ()
    summary: str = ""


def abridged(figure: Figure) -> Figure:
    """The figure with at most `BOXES_MAX` operations; those at the beginning of its cycle are preferred."""
    if len(figure.boxes) <= BOXES_MAX:
        return figure
    in_cycle = (index for arrow in figure.arrows if arrow.in_circle for index in (arrow.before, arrow.after))
    preferred = dict.fromkeys((START, *in_cycle, *(box.index for box in figure.boxes)))
    kept = set(list(preferred)[: 1 + BOXES_MAX])
    return replace(
        figure,
        boxes=tuple(box for box in figure.boxes if box.index in kept),
        arrows=tuple(arrow for arrow in figure.arrows if {arrow.before, arrow.after} <= kept),
    )


def dot(figure: Figure) -> str:
    """The figure in the DOT language, for Graphviz."""
    lines = ["digraph counterexample {", "  rankdir=LR; node [shape=box, fontname=monospace];"]
    lines.append(f"  label={_quoted(figure.title)};")
    if any(START in {arrow.before, arrow.after} for arrow in figure.arrows):
        lines.append(f"  start [shape=ellipse, label={_quoted(figure.start)}];")
    lines += [
        f"  {_node(box.index)} [label={_quoted(f'[{box.index}] process {box.process}')}+{_quoted(': ' + box.text)}];"
        for box in figure.boxes
    ]
    for arrow in figure.arrows:
        width = 2 if arrow.in_circle else 1
        style = "dashed" if arrow.kind == "real time" else "solid"
        look = f"color={_quoted(_COLOURS[arrow.kind])}, penwidth={width}, style={style}, tooltip={_quoted(arrow.text)}"
        lines.append(f"  {_node(arrow.before)} -> {_node(arrow.after)} [{look}];")
    return "\n".join([*lines, "}", ""])


def _node(index: int) -> str:
    return "start" if index == START else f"n{index}"


def _quoted(text: str) -> str:
    return '"' + one_line(text).replace("\\", "\\\\").replace('"', '\\"') + '"'


def svg(figure: Figure) -> str:
    """The figure as one SVG element."""
    return "".join(_Picture(abridged(figure)).parts())


class _Place(NamedTuple):
    """Of a box: its sides, the height of its middle, and half of how tall it is."""

    left: float
    right: float
    y: float
    half: float


class _Picture:
    def __init__(self, figure: Figure) -> None:
        self.figure = figure
        lanes = dict.fromkeys(box.process for box in figure.boxes)
        self.lanes = {process: number for number, process in enumerate(lanes)}
        moments = sorted({n for box in figure.boxes for n in (box.call, box.ret) if n is not None})
        self.rank = {moment: number for number, moment in enumerate(moments)}
        self.end = len(moments)
        self.texts = {box.index: _broken(box.text) for box in figure.boxes}
        self.x = self._moments()
        self.tall = dict.fromkeys(self.lanes, _LINE + 7)
        for box in figure.boxes:
            self.tall[box.process] = max(self.tall[box.process], _LINE * len(self.texts[box.index]) + 7)
        self.middle: dict[str, float] = {}
        self.floor: float = _TOP
        for process in self.lanes:
            self.middle[process] = self.floor + _ABOVE - 9 + self.tall[process] / 2
            self.floor += _ABOVE + self.tall[process]
        self.places = {box.index: self._place(box) for box in figure.boxes}

    def _moments(self) -> list[float]:
        """Where each moment is: each box has room for its text, and what comes later stands further right."""
        x = [float(_LEFT)]
        for moment in range(1, self.end + 1):
            wide = [
                x[self.rank[box.call]] + 12 + _CHAR * max(map(len, self.texts[box.index]))
                for box in self.figure.boxes
                if self._ret(box) == moment
            ]
            x.append(max([x[-1] + _STEP, *wide]))
        return x

    def _ret(self, box: Box) -> int:
        return self.end if box.ret is None else self.rank[box.ret]

    def _place(self, box: Box) -> _Place:
        return _Place(
            self.x[self.rank[box.call]],
            self.x[self._ret(box)],
            self.middle[box.process],
            self.tall[box.process] / 2,
        )

    def parts(self) -> Iterator[str]:
        """The elements, from back to front."""
        kinds = [kind for kind in _CAPTIONS if any(arrow.kind == kind for arrow in self.figure.arrows)]
        below = [*self.figure.endings]
        legend = [f"{kind}: {_CAPTIONS[kind]}" for kind in kinds]
        start = f"the object {self.figure.start} before these operations" if self._shows_start() else ""
        said = [*below, start, self.figure.title, *(f"{line:>{len(line) + 6}}" for line in legend)]
        width = max(self.x[-1] + 40, 24 + _CHAR * max(map(len, said)))
        height = self.floor + 24 + 18 * (len(below) + len(kinds))
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height:.0f}" width="{width:.0f}" '
            f'height="{height:.0f}" font-family="monospace" font-size="12" role="img">'
        )
        yield f'<rect width="{width:.0f}" height="{height:.0f}" fill="#ffffff"/>'
        yield _text(12, 22, self.figure.title, weight="bold")
        if start:
            yield _text(12, 40, start, colour="#666666")
        for process, y in self.middle.items():
            yield _text(12, y + 4, f"process {process}")
            yield f'<line x1="{_LEFT - 8}" y1="{y:.0f}" x2="{width - 12:.0f}" y2="{y:.0f}" stroke="#dddddd"/>'
        for box in self.figure.boxes:
            yield from self._box(box)
        for number, arrow in enumerate(self.figure.arrows):
            yield from self._arrow(arrow, number)
        y = self.floor + 18
        for kind, line in zip(kinds, legend, strict=True):
            yield f'<line x1="14" y1="{y - 4}" x2="44" y2="{y - 4}" stroke="{_COLOURS[kind]}" stroke-width="2"/>'
            yield _text(52, y, line)
            y += 18
        for line in below:
            yield _text(12, y, line)
            y += 18
        yield "</svg>"

    def _shows_start(self) -> bool:
        """Whether what was there before matters."""
        arrows = self.figure.arrows
        return bool(self.figure.start) and (not arrows or START in {one.before for one in arrows})

    def _box(self, box: Box) -> Iterator[str]:
        left, right, y, half = self.places[box.index]
        fill = _BOX_COLOURS.get(box.status, "#ffffff")
        dashed = ' stroke-dasharray="4 3"' if box.ret is None else ""
        said = xml_text(f"[{box.index}] {box.text}")
        yield (
            f'<rect x="{left:.0f}" y="{y - half:.0f}" width="{right - left:.0f}" height="{2 * half:.0f}" rx="4" '
            f'fill="{fill}" stroke="#446688"{dashed}><title>{said}</title></rect>'
        )
        lines = self.texts[box.index]
        for number, line in enumerate(lines):
            yield _text(left + 5, y + 4 + _LINE * (number - (len(lines) - 1) / 2), line)
        yield _text(left, y - half - 4, f"[{box.index}]", colour="#666666")

    def _arrow(self, arrow: Arrow, number: int) -> Iterator[str]:
        x1, y1, x2, y2 = self._ends(arrow)
        colour, width = _COLOURS[arrow.kind], 2.2 if arrow.in_circle else 1.2
        dashed = ' stroke-dasharray="5 4"' if arrow.kind in {"real time", "start"} else ""
        # Arrows between the same lanes bend by different amounts, so that they do not hide each other.
        bend = (18 + 9 * (number % 3)) * (1 if x2 >= x1 else -1)
        middle_x, middle_y = (x1 + x2) / 2, (y1 + y2) / 2 + (bend if abs(y1 - y2) < 1 else 0)
        if abs(y1 - y2) >= 1:
            middle_x += bend
        yield (
            f'<path d="M {x1:.0f} {y1:.0f} Q {middle_x:.0f} {middle_y:.0f} {x2:.0f} {y2:.0f}" fill="none" '
            f'stroke="{colour}" stroke-width="{width}"{dashed}><title>{xml_text(arrow.text)}</title></path>'
        )
        yield _head(x2, y2, x2 - middle_x, y2 - middle_y, colour)

    def _ends(self, arrow: Arrow) -> tuple[float, float, float, float]:
        after = self.places[arrow.after]
        if arrow.before == START:
            return _LEFT - 14, _TOP, after.left, after.y - after.half / 2
        first = self.places[arrow.before]
        if arrow.kind == "real time":
            return first.right, first.y, after.left, after.y
        down = 1 if after.y > first.y else -1 if after.y < first.y else 0
        x1, x2 = (first.left + first.right) / 2, (after.left + after.right) / 2
        if down == 0:
            return x1, first.y + first.half, x2, after.y + after.half
        return x1, first.y + down * first.half, x2, after.y - down * after.half


def _broken(text: str) -> list[str]:
    """The text in lines, broken where a value or a word ends if that is near.

    >>> _broken("read -> 2")
    ['read -> 2']
    >>> _broken("append k1 16, r k4 [1,2,3], r k1 [10,11,14,15]")
    ['append k1 16, r k4 [1,2,3], ', 'r k1 [10,11,14,15]']
    """
    lines: list[str] = []
    while len(text) > _LINE_CHARS and len(lines) < _LINES_MAX - 1:
        ends = (text.rfind(mark, _LINE_CHARS // 3, _LINE_CHARS) + len(mark) for mark in (", ", " ", ","))
        at = next((end for end in ends if end > _LINE_CHARS // 3), _LINE_CHARS)
        lines.append(text[:at])
        text = text[at:]
    return [*lines, text if len(text) <= _LINE_CHARS else text[: _LINE_CHARS - 1] + "\u2026"]


def _text(x: float, y: float, text: str, *, weight: str = "normal", colour: str = "#222222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" font-weight="{weight}" fill="{colour}">{xml_text(text)}</text>'


def _head(x: float, y: float, dx: float, dy: float, colour: str) -> str:
    """The head of an arrow that comes from that direction."""
    size = max(1e-6, (dx * dx + dy * dy) ** 0.5)
    ux, uy = dx / size, dy / size
    back_x, back_y = x - 9 * ux, y - 9 * uy
    points = f"{x:.1f},{y:.1f} {back_x - 4 * uy:.1f},{back_y + 4 * ux:.1f} {back_x + 4 * uy:.1f},{back_y - 4 * ux:.1f}"
    return f'<polygon points="{points}" fill="{colour}"/>'
