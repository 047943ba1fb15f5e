"""Escapes the output of commands, so that text from users and tested systems cannot control the terminal or CI.

Rules of this module
    1. While a command runs, `sys.stdout` and `sys.stderr` escape control characters. They also break up (`disarmed`)
       workflow commands, which are lines that a CI runner such as GitHub Actions would execute.
    2. Colors and progress displays need escape sequences. They go through `harness.commands.console.Console`, which
       escapes the text that it renders and writes to the real stream.
    3. A stream cannot tell a newline in a user's text from one of ours, so callers must handle newlines.
       `checkers.verdict.text.one_line` escapes them. For error messages and reports, which may quote a log,
       `checkers.verdict.text.one_message` marks each continuation line instead.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from splitbrain.harness.commands import layout
from splitbrain.harness.process.workflow_commands import disarmed


class EscapingStream:
    """A text stream that escapes control characters other than newlines and tabs, and workflow commands."""

    def __init__(self, stream: TextIO) -> None:
        self.unescaped = stream

    def write(self, text: str) -> int:
        """Write the text, escaped."""
        if text.replace("\n", "").isprintable():
            self.unescaped.write(disarmed(text))
            return len(text)
        from splitbrain.checkers.verdict.text import printable  # noqa: PLC0415 - importing the checkers delays every command

        self.unescaped.write(disarmed(printable(text)))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Write each text, escaped."""
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.unescaped, name)


class _PipeStream(EscapingStream):
    """Discards the output once its reader has gone, as after `| head`."""

    def write(self, text: str) -> int:
        try:
            super().write(text)
        except BrokenPipeError:
            discard_output(self.unescaped)
        return len(text)

    def flush(self) -> None:
        try:
            self.unescaped.flush()
        except BrokenPipeError:
            discard_output(self.unescaped)


def discard_output(stream: TextIO) -> None:
    """Connect the stream to the null device."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)


def write_error(message: str) -> None:
    """Write a message to standard error; no text in it can pass for another line of output."""
    if not message.isprintable():
        from splitbrain.checkers.verdict.text import one_message  # noqa: PLC0415 - as above

        message = one_message(message)
    first, *quoted = disarmed(message).split("\n")  # a quoted log or converter keeps its lines
    sys.stderr.writelines(
        f"{line}\n" for line in (*layout.wrapped(first, layout.width_of(sys.stderr)), *quoted)
    )


@contextmanager
def escaped_output(*, outlives_reader: bool = False) -> Iterator[None]:
    """Replace the standard streams by ones that escape. With `outlives_reader`, a closed pipe is no error."""
    streams = sys.stdout, sys.stderr
    sys.stdout, sys.stderr = map(_PipeStream if outlives_reader else EscapingStream, streams)
    try:
        yield
        if outlives_reader and streams[0] is not None:
            sys.stdout.flush()
    finally:
        sys.stdout, sys.stderr = streams
