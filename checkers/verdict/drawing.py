"""Draws a counterexample: its operations as boxes on a timeline, with an arrow wherever one must precede another.

A checker describes the counterexample as a `Figure`. `svg` renders it as a self-contained SVG element (no script,
style sheet or ids, so that it can also be embedded in a page), and `dot` as a Graphviz graph. Both are deterministic.

The SVG layout
    Time runs from left to right, and each process has a *row* of boxes. A box is at least as wide as its text.
    The horizontal gaps between rows are *channels*; channel n is above row n. No arrow crosses a box or a label. It
    leaves its box vertically at a *port*, and runs horizontally on a *track* of its own within a channel. To reach
    another channel it takes a vertical *passage* through an empty stretch of the rows in between.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from splitbrain.checkers.verdict.figures import START, Arrow, Box, Figure
from splitbrain.checkers.verdict.text import one_line, xml_text

#: In pixels: the height of a line of text, the least distance between two events, a character's width, the margin.
_LINE_HEIGHT, _EVENT_GAP, _CHAR_WIDTH, _MARGIN = 15, 28, 7.3, 12
#: In pixels: the distance between parallel arrows, and between an arrow and a box.
_TRACK_GAP, _CLEARANCE = 8, 13
#: The text of a box is wrapped at this many characters and cut after this many lines. Its tooltip has the full text.
_LINE_CHARS, _LINES_MAX = 34, 6
#: The largest number of operations in an SVG picture.
BOXES_MAX = 16
#: The colour of each kind of arrow. `_CAPTIONS` explains the kinds; "start" leads from `START` to a write.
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
#: The legend: what the operation at an arrow's tail did, relative to the operation at its head.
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


def abridged(figure: Figure) -> Figure:
    """Return the figure with at most `BOXES_MAX` operations, preferring those at the beginning of its cycle."""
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
    """Render the figure in the DOT language, for Graphviz."""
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
        colour, tooltip = _quoted(_COLOURS[arrow.kind]), _quoted(arrow.text)
        attributes = f"color={colour}, penwidth={width}, style={style}, tooltip={tooltip}"
        lines.append(f"  {_node(arrow.before)} -> {_node(arrow.after)} [{attributes}];")
    return "\n".join([*lines, "}", ""])


def _node(index: int) -> str:
    return "start" if index == START else f"n{index}"


def _quoted(text: str) -> str:
    return '"' + one_line(text).replace("\\", "\\\\").replace('"', '\\"') + '"'


def svg(figure: Figure) -> str:
    """Render the figure as one SVG element."""
    return "".join(_Picture(abridged(figure)).parts())


@dataclass(slots=True)
class _Shape:
    """A box in the layout: its wrapped text, its row, and the x coordinates of its sides."""

    box: Box
    lines: list[str]
    row: int
    left: float = 0.0
    right: float = 0.0

    @property
    def least_width(self) -> float:
        return 12 + _CHAR_WIDTH * max(map(len, self.lines))

    @property
    def centre(self) -> float:
        return (self.left + self.right) / 2


@dataclass(slots=True)
class _End:
    """One end of an arrow: its box, the adjacent channel that it uses, the `x` of its port, and its track's number."""

    shape: _Shape
    channel: int
    x: float = 0.0
    track: int = 0


@dataclass(slots=True)
class _Route:
    """The path of an arrow. `passage_x` is the position of its vertical passage, if its ends use different channels."""

    arrow: Arrow
    tail: _End
    head: _End
    passage_x: float | None = None


class _Picture:
    """The SVG layout of a figure. The constructor computes all positions, and `parts` emits the elements."""

    def __init__(self, figure: Figure) -> None:
        self.figure = figure
        self.labels: list[str] = []  # one for each row
        self.shapes: dict[int, _Shape] = {}  # by `Box.index`
        self._assign_rows()
        # Where the timeline begins.
        self.left = 2 * _MARGIN + _CHAR_WIDTH * max(map(len, self.labels), default=0)
        self._assign_columns()
        self.routes = [self._route(arrow) for arrow in figure.arrows]
        self._assign_ports()
        self.tracks = [0] * (len(self.labels) + 1)  # the number of tracks in each channel
        for route in self.routes:
            self._assign_tracks(route)
        self.heights = [
            _LINE_HEIGHT * max(len(shape.lines) for shape in self.shapes.values() if shape.row == row) + 7
            for row in range(len(self.labels))
        ]
        self.channel_tops: list[float] = []
        self.row_tops: list[float] = []
        # Stack channels and rows from the top, below the title. This ends as the y coordinate of the timeline's bottom.
        self.bottom: float = 30 if figure.title else 0
        for tracks, height in zip(self.tracks, [*self.heights, 0], strict=True):
            self.channel_tops.append(self.bottom)
            self.bottom += 2 * _CLEARANCE + _TRACK_GAP * (tracks - 1) if tracks else _MARGIN
            self.row_tops.append(self.bottom)
            self.bottom += height

    def _assign_rows(self) -> None:
        """Give each process a row, and a further one where its operations overlap."""
        figure = self.figure
        has_start_arrow = any(START in {arrow.before, arrow.after} for arrow in figure.arrows)
        if has_start_arrow or (figure.start and not figure.arrows):
            text = f"the object {figure.start}" if figure.start else "initial state"
            self.shapes[START] = _Shape(Box(START, "", text, "start", 0, 0), _wrap(text), 0)
            self.labels.append("before")
        last_box_in_row: dict[int, Box] = {}
        for box in sorted(figure.boxes, key=lambda box: box.call):
            free_rows = (
                row
                for row, other in last_box_in_row.items()
                if other.process == box.process and other.ret is not None and other.ret < box.call
            )
            row = next(free_rows, len(self.labels))
            if row == len(self.labels):
                self.labels.append(f"process {box.process}")
            last_box_in_row[row] = box
            self.shapes[box.index] = _Shape(
                box, [f"{box.name} [{box.index}]".lstrip(), *_wrap(box.text)], row
            )

    def _assign_columns(self) -> None:
        """Place calls and returns from left to right in their order, with room for the text of each box."""
        timed = [shape for index, shape in self.shapes.items() if index != START]
        moments = sorted(
            {
                position
                for timed_shape in timed
                for position in (timed_shape.box.call, timed_shape.box.ret)
                if position is not None
            }
        )
        x_of_moment: dict[int | None, float] = {}
        cursor_x = self.left - _EVENT_GAP
        # Each moment lies one gap after the previous one, or further right if a box that ends there needs the width.
        for moment in (*moments, None):  # None is the end of an operation that never returned
            ending_here = [timed_shape for timed_shape in timed if timed_shape.box.ret == moment]
            cursor_x = x_of_moment[moment] = max(
                [
                    cursor_x + _EVENT_GAP,
                    *(
                        x_of_moment.get(timed_shape.box.call, cursor_x) + timed_shape.least_width
                        for timed_shape in ending_here
                    ),
                ]
            )
        for shape in timed:
            shape.left = x_of_moment[shape.box.call]
            shape.right = max(x_of_moment[shape.box.ret], shape.left + shape.least_width)
        if start := self.shapes.get(START):
            start.left, start.right = self.left, self.left + start.least_width

    def _route(self, arrow: Arrow) -> _Route:
        """Choose the channel in which each end of an arrow meets its box: the one that faces the other box."""
        tail, head = self.shapes[arrow.before], self.shapes[arrow.after]
        if tail.row == head.row:  # forwards above the row, backwards below it
            channel = tail.row + 1 if head.left < tail.left else tail.row
            return _Route(arrow, _End(tail, channel), _End(head, channel))
        if head.row > tail.row:  # downwards: leave below the tail, and arrive above the head
            return _Route(arrow, _End(tail, tail.row + 1), _End(head, head.row))
        return _Route(arrow, _End(tail, tail.row), _End(head, head.row + 1))

    def _assign_ports(self) -> None:
        """Spread the ports evenly along the top and bottom of each box, sorted by where their arrows lead."""
        # By box and channel: the arrow ends on that side of the box, each with the centre of the box at its other end.
        ends_by_side: dict[tuple[int, int], list[tuple[float, _End]]] = {}
        for route in self.routes:
            for end, other in ((route.tail, route.head), (route.head, route.tail)):
                ends_by_side.setdefault((end.shape.box.index, end.channel), []).append(
                    (other.shape.centre, end)
                )
        ports_by_channel: dict[int, list[float]] = {}
        for ends in ends_by_side.values():
            for number, (_, end) in enumerate(sorted(ends, key=lambda pair: pair[0]), 1):
                shape, used_ports = end.shape, ports_by_channel.setdefault(end.channel, [])
                end.x = shape.left + (shape.right - shape.left) * number / (len(ends) + 1)
                if any(abs(end.x - other) < _TRACK_GAP for other in used_ports):
                    end.x = min(end.x + _TRACK_GAP, shape.right - 2)
                used_ports.append(end.x)

    def _assign_tracks(self, route: _Route) -> None:
        """Give an arrow a track in each channel that it uses, and the nearest unobstructed passage between the two."""
        tail, head = route.tail, route.head
        tail.track = head.track = self.tracks[tail.channel]
        self.tracks[tail.channel] += 1
        if tail.channel == head.channel:
            return
        head.track = self.tracks[head.channel]
        self.tracks[head.channel] += 1
        # The passage must avoid the x ranges of the boxes in the rows that it crosses, and of other passages and ports.
        rows = range(min(tail.channel, head.channel), max(tail.channel, head.channel))
        blocked = [
            (shape.left - _CLEARANCE, shape.right + _CLEARANCE)
            for shape in self.shapes.values()
            if shape.row in rows
        ]
        blocked += [
            (other.passage_x - _TRACK_GAP, other.passage_x + _TRACK_GAP)
            for other in self.routes
            if other.passage_x
        ]
        ports = (end.x for other in self.routes if other is not route for end in (other.tail, other.head))
        blocked += [(x - _TRACK_GAP, x + _TRACK_GAP) for x in ports]
        candidates = (tail.x, head.x, *(side for span in blocked for side in span))
        route.passage_x = min(
            (x for x in candidates if x >= self.left - _CLEARANCE and not any(a < x < b for a, b in blocked)),
            key=lambda x: abs(x - tail.x) + abs(x - head.x),
        )

    def _points(self, route: _Route) -> list[tuple[float, float]]:
        """Return the corners of an arrow, from its tail to its head."""

        def edge_y(end: _End) -> float:
            row = end.shape.row
            is_below_box = end.channel > row
            return self.row_tops[row] + (self.heights[row] if is_below_box else 0)

        def track_y(end: _End) -> float:
            return self.channel_tops[end.channel] + _CLEARANCE + _TRACK_GAP * end.track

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
        """Yield the SVG elements from back to front: background, rows, boxes, arrows, legend and explanation."""
        figure = self.figure
        kinds = [kind for kind in _CAPTIONS if any(arrow.kind == kind for arrow in figure.arrows)]
        text_lines = [*figure.endings, figure.title, *(f"{'':6}{_CAPTIONS[kind]}" for kind in kinds)]
        right_edges = [
            *(shape.right for shape in self.shapes.values()),
            *(routed.passage_x or 0 for routed in self.routes),
        ]
        width = 2 * _MARGIN + max([*right_edges, _CHAR_WIDTH * max(map(len, text_lines))])
        height = self.bottom + _MARGIN + 18 * (len(figure.endings) + len(kinds))
        yield (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:.0f} {height:.0f}" width="{width:.0f}" '
            f'height="{height:.0f}" font-family="monospace" font-size="12" role="img">'
        )
        yield f'<rect width="{width:.0f}" height="{height:.0f}" fill="#ffffff"/>'
        if figure.title:
            yield _text(_MARGIN, 22, figure.title, weight="bold")
        for label, top, row_height in zip(self.labels, self.row_tops, self.heights, strict=False):
            y = top + row_height / 2
            yield _text(_MARGIN, y + 4, label)
            yield f'<path d="M{self.left - 8:.0f},{y:.0f}H{width - _MARGIN:.0f}" stroke="#e6e6e6"/>'
        for shape in self.shapes.values():
            yield from self._box(shape)
        for route in self.routes:
            yield from _arrow(
                self._points(route), route.arrow.kind, route.arrow.text, is_bold=route.arrow.in_circle
            )
        y = self.bottom + 14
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
                shape.left + 6,
                top + _LINE_HEIGHT * (number + 1),
                line,
                colour="#59636e" if is_name else "#222222",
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
    yield _arrowhead(round(x), round(y), x - from_x, y - from_y, colour)


def _wrap(text: str) -> list[str]:
    """Wrap text into lines, preferably after a comma or a space. Text beyond `_LINES_MAX` lines is cut off.

    >>> _wrap("read -> 2")
    ['read -> 2']
    >>> _wrap("append k1 16, r k4 [1,2,3], r k1 [10,11,14,15]")
    ['append k1 16, r k4 [1,2,3], ', 'r k1 [10,11,14,15]']
    """
    lines: list[str] = []
    while len(text) > _LINE_CHARS and len(lines) < _LINES_MAX - 1:
        # Break after the best separator that leaves at least a third of a line; without one, at the line's full width.
        ends = (text.rfind(mark, _LINE_CHARS // 3, _LINE_CHARS) + len(mark) for mark in (", ", " ", ","))
        at = next((end for end in ends if end > _LINE_CHARS // 3), _LINE_CHARS)
        lines.append(text[:at])
        text = text[at:]
    return [*lines, text if len(text) <= _LINE_CHARS else text[: _LINE_CHARS - 1] + "\u2026"]


def _text(x: float, y: float, text: str, *, weight: str = "normal", colour: str = "#222222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" font-weight="{weight}" fill="{colour}">{xml_text(text)}</text>'


def _arrowhead(x: float, y: float, dx: float, dy: float, colour: str) -> str:
    """Return an arrowhead with its tip at (x, y), pointing in the direction (dx, dy)."""
    size = max(1e-6, (dx * dx + dy * dy) ** 0.5)
    ux, uy = dx / size, dy / size
    back_x, back_y = x - 9 * ux, y - 9 * uy
    points = f"{x:.1f},{y:.1f} {back_x - 4 * uy:.1f},{back_y + 4 * ux:.1f} {back_x + 4 * uy:.1f},{back_y - 4 * ux:.1f}"
    return f'<polygon points="{points}" fill="{colour}"/>'
