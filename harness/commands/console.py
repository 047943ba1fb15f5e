"""The rich console of all commands. It escapes text from users and tested systems; see `harness.commands.terminal`.

`printable` escapes control characters, and `disarmed` breaks up text that a CI runner would execute as a command.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import IO, Any

from rich import console
from rich.segment import Segment
from rich.text import Text

from splitbrain.checkers.verdict.text import one_line, printable
from splitbrain.harness.errors import Valid
from splitbrain.harness.process.workflow_commands import disarmed

STYLES = {"valid": "bold green", "invalid": "bold red", "unknown": "bold yellow"}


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

    def print_verdict(self, verdict: Valid, text: str) -> None:
        """Print the line with a command's verdict."""
        self.print(Text.assemble((verdict.upper(), STYLES[verdict]), f"  {one_line(text)}"), soft_wrap=True)

    def render(
        self, renderable: console.RenderableType, options: console.ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        """Render as rich does, and escape every segment that is not rich's own cursor control."""
        for segment in super().render(renderable, options):
            yield segment if segment.control else Segment(disarmed(printable(segment.text)), segment.style)
