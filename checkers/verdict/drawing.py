"""A counterexample as a picture: operations over time, and who must come before whom.

Rules of this module
    1. What comes out is text, the same for the same figure: an SVG element that stands alone or inside a page (no
       script, no style sheet, no identifiers), or a graph in the DOT language.
    2. It draws what `checkers.linear.explain` found and decides nothing.
    3. A box is at least as wide as its text, and all of its text is inside it.
    4. No arrow crosses a box or a label: arrows run in channels between rows, and pass a row where it is empty.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.verdict.text import one_line, xml_text

#: The node of the value that was there before.
START = -1

_LINE, _STEP, _CHAR, _MARGIN = 15, 28, 7.3, 12
#: The distance between parallel arrows, and between an arrow and a box.
_TRACK, _CLEARANCE = 8, 13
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
    "revision": "#1b7a36",
    "event": "#8a5a00",
    "start": "#777777",
}
_BOX_COLOURS = {"ok": "#e3eef8", "info": "#f6e7c8", "mismatch": "#eee3f3"}
_CAPTIONS = {
    "real time": "returned before the other was called",
    "saw": "wrote what the other read",
    "wrote over": "wrote what the other overwrote",
    "missed": "did not see what the other wrote",
    "forced": "must come first, given the other arrows",
    "revision": "comes first in revision order",
    "event": "made the change that the watch must deliver",
}
_DASHED = frozenset({"real time", "start"})


@dataclass(frozen=True, slots=True)
class Box:
    """An operation: its `Operation.invoke_index`, what is shown of it, and its name in the text, if it has one."""

    index: int
    process: str
    text: str
    status: str
    call: int
    ret: int | None
    name: str = ""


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


@dataclass(slots=True)
class _Shape:
    """A box with its lines of text, its row and its sides."""

    box: Box
    lines: list[str]
    row: int
    left: float = 0.0
    right: float = 0.0

    @property
    def least_width(self) -> float:
        return 12 + _CHAR * max(map(len, self.lines))

    @property
    def centre(self) -> float:
        return (self.left + self.right) / 2


@dataclass(slots=True)
class _End:
    """Where an arrow meets a box. Channel n is above row n; `track` is the arrow's own line in that channel."""

    shape: _Shape
    channel: int
    x: float = 0.0
    track: int = 0


@dataclass(slots=True)
class _Route:
    """An arrow's ends, and where it passes the rows between them if they are in different channels."""

    arrow: Arrow
    tail: _End
    head: _End
    passage_x: float | None = None


class _Picture:
    def __init__(self, figure: Figure) -> None:
        self.figure = figure
        self.labels: list[str] = []
        self.shapes: dict[int, _Shape] = {}
        self._assign_rows()
        self.left = 2 * _MARGIN + _CHAR * max(map(len, self.labels), default=0)
        self._assign_columns()
        self.routes = [self._route(arrow) for arrow in figure.arrows]
        self._assign_ports()
        self.tracks = [0] * (len(self.labels) + 1)
        for route in self.routes:
            self._assign_tracks(route)
        self.heights = [
            _LINE * max(len(shape.lines) for shape in self.shapes.values() if shape.row == row) + 7
            for row in range(len(self.labels))
        ]
        self.channel_tops: list[float] = []
        self.row_tops: list[float] = []
        self.floor: float = 30 if figure.title else 0
        for tracks, height in zip(self.tracks, [*self.heights, 0], strict=True):
            self.channel_tops.append(self.floor)
            self.floor += 2 * _CLEARANCE + _TRACK * (tracks - 1) if tracks else _MARGIN
            self.row_tops.append(self.floor)
            self.floor += height

    def _assign_rows(self) -> None:
        """Give each process a row, and a further one where its operations overlap."""
        figure = self.figure
        has_start_arrow = any(START in {arrow.before, arrow.after} for arrow in figure.arrows)
        if has_start_arrow or (figure.start and not figure.arrows):
            text = f"the object {figure.start}" if figure.start else "initial state"
            self.shapes[START] = _Shape(Box(START, "", text, "start", 0, 0), _broken(text), 0)
            self.labels.append("before")
        last: dict[int, Box] = {}
        for box in sorted(figure.boxes, key=lambda box: box.call):
            free = (
                row
                for row, other in last.items()
                if other.process == box.process and other.ret is not None and other.ret < box.call
            )
            row = next(free, len(self.labels))
            if row == len(self.labels):
                self.labels.append(f"process {box.process}")
            last[row] = box
            self.shapes[box.index] = _Shape(
                box, [f"{box.name} [{box.index}]".lstrip(), *_broken(box.text)], row
            )

    def _assign_columns(self) -> None:
        """Place calls and returns from left to right in their order, with room for the text of each box."""
        timed = [shape for index, shape in self.shapes.items() if index != START]
        moments = sorted({n for one in timed for n in (one.box.call, one.box.ret) if n is not None})
        x: dict[int | None, float] = {}
        at = self.left - _STEP
        for moment in (*moments, None):  # None is the end of an operation that never returned
            ending = [one for one in timed if one.box.ret == moment]
            at = x[moment] = max([at + _STEP, *(x.get(one.box.call, at) + one.least_width for one in ending)])
        for shape in timed:
            shape.left = x[shape.box.call]
            shape.right = max(x[shape.box.ret], shape.left + shape.least_width)
        if start := self.shapes.get(START):
            start.left, start.right = self.left, self.left + start.least_width

    def _route(self, arrow: Arrow) -> _Route:
        tail, head = self.shapes[arrow.before], self.shapes[arrow.after]
        if tail.row == head.row:  # forwards above the row, backwards below it
            channel = tail.row + (head.left < tail.left)
            return _Route(arrow, _End(tail, channel), _End(head, channel))
        is_down = head.row > tail.row
        return _Route(arrow, _End(tail, tail.row + is_down), _End(head, head.row + (not is_down)))

    def _assign_ports(self) -> None:
        """Spread the ends of arrows over each edge of a box, in the order of where they lead."""
        edges: dict[tuple[int, int], list[tuple[float, _End]]] = {}
        for route in self.routes:
            for end, other in ((route.tail, route.head), (route.head, route.tail)):
                edges.setdefault((end.shape.box.index, end.channel), []).append((other.shape.centre, end))
        taken: dict[int, list[float]] = {}
        for ends in edges.values():
            for number, (_, end) in enumerate(sorted(ends, key=lambda one: one[0]), 1):
                shape, others = end.shape, taken.setdefault(end.channel, [])
                end.x = shape.left + (shape.right - shape.left) * number / (len(ends) + 1)
                if any(abs(end.x - other) < _TRACK for other in others):
                    end.x = min(end.x + _TRACK, shape.right - 2)
                others.append(end.x)

    def _assign_tracks(self, route: _Route) -> None:
        tail, head = route.tail, route.head
        tail.track = head.track = self.tracks[tail.channel]
        self.tracks[tail.channel] += 1
        if tail.channel == head.channel:
            return
        head.track = self.tracks[head.channel]
        self.tracks[head.channel] += 1
        rows = range(min(tail.channel, head.channel), max(tail.channel, head.channel))
        blocked = [
            (shape.left - _CLEARANCE, shape.right + _CLEARANCE)
            for shape in self.shapes.values()
            if shape.row in rows
        ]
        blocked += [(one.passage_x - _TRACK, one.passage_x + _TRACK) for one in self.routes if one.passage_x]
        ports = (end.x for one in self.routes if one is not route for end in (one.tail, one.head))
        blocked += [(x - _TRACK, x + _TRACK) for x in ports]
        candidates = (tail.x, head.x, *(side for span in blocked for side in span))
        route.passage_x = min(
            (x for x in candidates if x >= self.left - _CLEARANCE and not any(a < x < b for a, b in blocked)),
            key=lambda x: abs(x - tail.x) + abs(x - head.x),
        )

    def _points(self, route: _Route) -> list[tuple[float, float]]:
        def edge_y(end: _End) -> float:
            row = end.shape.row
            return self.row_tops[row] + self.heights[row] * (end.channel > row)

        def track_y(end: _End) -> float:
            return self.channel_tops[end.channel] + _CLEARANCE + _TRACK * end.track

        tail, head = route.tail, route.head
        passage = [] if route.passage_x is None else [(route.passage_x, track_y(end)) for end in (tail, head)]
        return [
            (tail.x, edge_y(tail)),
            (tail.x, track_y(tail)),
            *passage,
            (head.x, track_y(head)),
            (head.x, edge_y(head)),
        ]

    def parts(self) -> Iterator[str]:
        """The elements, from back to front."""
        figure = self.figure
        kinds = [kind for kind in _CAPTIONS if any(arrow.kind == kind for arrow in figure.arrows)]
        said = [*figure.endings, figure.title, *(f"{'':6}{_CAPTIONS[kind]}" for kind in kinds)]
        rights = [
            *(shape.right for shape in self.shapes.values()),
            *(one.passage_x or 0 for one in self.routes),
        ]
        width = 2 * _MARGIN + max([*rights, _CHAR * max(map(len, said))])
        height = self.floor + _MARGIN + 18 * (len(figure.endings) + len(kinds))
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height:.0f}" width="{width:.0f}" '
            f'height="{height:.0f}" font-family="monospace" font-size="12" role="img">'
        )
        yield f'<rect width="{width:.0f}" height="{height:.0f}" fill="#ffffff"/>'
        if figure.title:
            yield _text(_MARGIN, 22, figure.title, weight="bold")
        for label, top, tall in zip(self.labels, self.row_tops, self.heights, strict=False):
            y = top + tall / 2
            yield _text(_MARGIN, y + 4, label)
            yield f'<path d="M{self.left - 8:.0f},{y:.0f}H{width - _MARGIN:.0f}" stroke="#e6e6e6"/>'
        for shape in self.shapes.values():
            yield from self._box(shape)
        for route in self.routes:
            yield from _arrow(
                self._points(route), route.arrow.kind, route.arrow.text, is_bold=route.arrow.in_circle
            )
        y = self.floor + 14
        for kind in kinds:
            yield from _arrow([(14, y - 4), (46, y - 4)], kind, kind, is_bold=True)
            yield _text(54, y, _CAPTIONS[kind])
            y += 18
        for line in figure.endings:
            yield _text(_MARGIN, y, line)
            y += 18
        yield "</svg>"

    def _box(self, shape: _Shape) -> Iterator[str]:
        box, top = shape.box, self.row_tops[shape.row]
        fill = _BOX_COLOURS.get(box.status, "#ffffff")
        dashed = ' stroke-dasharray="4 3"' if box.ret is None else ""
        yield (
            f'<rect x="{shape.left:.0f}" y="{top:.0f}" width="{shape.right - shape.left:.0f}" '
            f'height="{self.heights[shape.row]}" rx="4" fill="{fill}" stroke="#446688"{dashed}>'
            f"<title>{xml_text(box.text)}</title></rect>"
        )
        for number, line in enumerate(shape.lines):
            is_name = number == 0 and box.index != START
            yield _text(
                shape.left + 6, top + _LINE * (number + 1), line, colour="#59636e" if is_name else "#222222"
            )


def _arrow(points: Sequence[tuple[float, float]], kind: str, title: str, *, is_bold: bool) -> Iterator[str]:
    colour = _COLOURS[kind]
    dashed = ' stroke-dasharray="5 4"' if kind in _DASHED else ""
    path = " ".join(f"{x:.0f},{y:.0f}" for x, y in points)
    yield (
        f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="{2 if is_bold else 1.1}" '
        f'stroke-linejoin="round"{dashed}><title>{xml_text(title)}</title></polyline>'
    )
    (from_x, from_y), (x, y) = points[-2:]
    yield _head(round(x), round(y), x - from_x, y - from_y, colour)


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
