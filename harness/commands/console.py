"""The rich console of all commands. It escapes text from users and tested systems; see `harness.commands.terminal`.

`printable` escapes control characters, and `disarmed` breaks up text that a CI runner would execute as a command.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import IO, Any

from rich import console
from rich.segment import Segment
from rich.text import Text

from splitbrain.checkers.verdict.text import one_line, one_message, printable
from splitbrain.harness.commands import layout
from splitbrain.harness.errors import Valid
from splitbrain.harness.process.workflow_commands import disarmed
from splitbrain.harness.rows import Line, Row, Section

STYLES = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}
LABEL_STYLE = "cyan"
_HIGHLIGHTS = {
    **{rf"\A *(?:{verdict.upper()}\b|{verdict}:)": style for verdict, style in STYLES.items()},
    r"\A *(?:note|warning):": "yellow",
    r"\A *stored in|\A *results in": LABEL_STYLE,
    r"\Aok(?=  )": "green",
    r"\AFAILED(?=  )": STYLES["invalid"],
    r"\Aunknown(?=  )": "yellow",
    r"(?s)\A.*<== violation": "red",
}


class Console(console.Console):
    """A console that escapes control characters in text, and never replaces `:name:` by an emoji."""

    def __init__(self, **options: Any) -> None:
        super().__init__(emoji=False, **options)

    @property
    def file(self) -> IO[str]:
        """The real stream behind an `EscapingStream`, which would also escape rich's own color and cursor codes."""
        file = super().file
        return getattr(file, "unescaped", file)

    @file.setter
    def file(self, new_file: IO[str]) -> None:
        self._file = new_file

    def on_broken_pipe(self) -> None:
        """Let `cli.main` handle it. rich would exit with 1, the code of a violation."""
        raise BrokenPipeError

    def print_plain(self, *lines: str) -> None:
        """Print lines as they are, without markup, highlighting or wrapping."""
        for line in lines:
            self.print(line, highlight=False, markup=False, soft_wrap=True)

    def show(self, *lines: str) -> None:
        """Print lines of prose or of a table, in the colours and the wrapping of `harness.commands.layout`."""
        width = layout.width_of(self.file)
        for line in lines:
            text = Text("\n".join(part for row in line.split("\n") for part in layout.wrapped(row, width)))
            for pattern, style in _HIGHLIGHTS.items():
                text.highlight_regex(pattern, style)
            self.print(text, soft_wrap=True)

    def show_rows(self, *lines: Line) -> None:
        """Print the labelled rows of a summary, and the notes among them."""
        width = layout.width_of(self.file)
        for line, indented in zip(lines, layout.aligned(lines), strict=True):
            if isinstance(line, Row):
                text = Text("\n".join(layout.wrapped(one_line(indented), width)))
                text.stylize(LABEL_STYLE, 0, len(layout.INDENT + line.label))
                self.print(text, soft_wrap=True)
            else:
                self.show(indented.replace("\n", f"\n{layout.INDENT}"))

    def show_sections(self, sections: Iterable[Section]) -> None:
        """Print paragraphs between empty lines."""
        is_empty = True
        for prose, rows in sections:
            is_empty = False
            self.show("", *map(one_message, prose))
            self.show_rows(*(line if isinstance(line, Row) else one_message(line) for line in rows))
        if not is_empty:
            self.show("")

    def show_subject(self, subject: str) -> None:
        """Print the first line, which says what is tested."""
        parts = layout.wrapped(one_line(subject), layout.width_of(self.file))
        self.print(Text("\n".join(parts), style="bold"), soft_wrap=True)

    def print_verdict(self, verdict: Valid, text: str) -> None:
        """Print the last line, with a command's verdict."""
        self.show(f"{verdict.upper()}  {one_line(text)}".rstrip())

    def render(
        self, renderable: console.RenderableType, options: console.ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        """Render as rich does, and escape every segment that is not rich's own cursor control."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(disarmed(printable(segment.text)), segment.style)
