"""The layout that all commands share. `harness.commands.console.Console` adds the colours.

    raft in the simulator, 5 nodes, workload register, seed 1     what is tested

    not linearizable (stale read)                                 a failure, with its timeline
      ...

      faults   67 injected: partition, latency, kill, pause       a few rows; each fact stands once
      note: n2 never answered a client                            what weakens a pass
      stored in store/20270104T032822-raft-register-seed1
    VALID  seed 1, in 15 s                                        the verdict, always last

On a terminal, prose wraps at words. Commands and paths never wrap, so that they can be copied; nor does piped output.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Sequence
from typing import IO

from splitbrain.harness.commands import COMMANDS
from splitbrain.harness.rows import Line, Row

INDENT = "  "
LABEL_WIDTH_MIN = 7
TEXT_WIDTH_MIN = 30  # a narrower terminal gets no hanging indent

_UNBROKEN = (
    r"`[^`]*`",
    r'signature: ".*"',
    r"(?:stored|results) in .*",
    rf"splitbrain (?:{'|'.join(COMMANDS)})\b.*",
    r"<== violation",
    r"\(arrives at [\d.]+\)",
    r"\d (?:s|ms)\b",
)
_WORD = re.compile(rf"( *)((?:{'|'.join(_UNBROKEN)}|[^ ])+)")
#: The start of a line up to its last column, if it has columns; the lines after the first begin below that.
_COLUMNS = re.compile(r" *(?:[^ ]+(?: (?:> )?[^ ]+)?  +){1,2}")


def aligned(lines: Sequence[Line]) -> Iterator[str]:
    r"""Indent the lines of a summary, and put the texts of its rows into one column.

    >>> print(*aligned([Row("ops", "5: 5 ok"), Row("checked", "linearizable"), "note: x"]), sep="\n")
      ops      5: 5 ok
      checked  linearizable
      note: x
    """
    width = max([LABEL_WIDTH_MIN, *(len(line.label) for line in lines if isinstance(line, Row))])
    for line in lines:
        if isinstance(line, Row):
            yield f"{INDENT}{line.label:<{width}}  {line.text}"
        else:
            yield f"{INDENT}{line}" if line else ""


def width_of(stream: IO[str]) -> int | None:
    """Return the width at which text for this stream wraps; None if it is no terminal."""
    return shutil.get_terminal_size().columns if stream.isatty() else None


def wrapped(line: str, width: int | None) -> list[str]:
    r"""Break a line between words, with a hanging indent.

    >>> print(*wrapped("  next     try more seeds, with this command: splitbrain sweep --seeds 10:20", 45), sep="\n")
      next     try more seeds, with this command:
               splitbrain sweep --seeds 10:20
    """
    if width is None or len(line) <= width:
        return [line]
    columns = _COLUMNS.match(line)
    indent = columns.end() if columns else len(line) - len(line.lstrip(" ")) + len(INDENT)
    first, rest = line[: columns.end() if columns else 0], line[columns.end() if columns else 0 :]
    margin = " " * (indent if width - indent >= TEXT_WIDTH_MIN else len(INDENT))

    parts = [first]
    for position, (blanks, word) in enumerate(_WORD.findall(rest)):
        if position and len(parts[-1]) + len(blanks) + len(word) > width:
            fits = len(margin) + len(word) <= width  # a long command gets all the room there is
            parts.append((margin if fits else 2 * INDENT) + word)
        else:
            parts[-1] += blanks + word
    return parts
