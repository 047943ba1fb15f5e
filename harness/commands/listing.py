"""A list of names with descriptions, wrapped to the terminal. A name is never truncated or split."""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections.abc import Mapping

TEXT_WIDTH_MIN = 30


def print_listing(title: str, descriptions: Mapping[str, str]) -> None:
    """Print a title, a row for each name, and an empty line."""
    indent = 4 + max(map(len, descriptions), default=0)
    width = max(shutil.get_terminal_size().columns - 1, indent + TEXT_WIDTH_MIN)
    wrapper = textwrap.TextWrapper(
        width, subsequent_indent=" " * indent, break_on_hyphens=False, break_long_words=False
    )
    rows = (wrapper.fill(f"  {name}".ljust(indent) + text) for name, text in descriptions.items())
    sys.stdout.write("\n".join([f"{title}:", *rows]) + "\n\n")
