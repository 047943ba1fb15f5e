"""Turns help texts and docstrings into Markdown."""

import re
from collections.abc import Iterable


def prose(text: str) -> str:
    """Link the pages that a text cites, and escape what Markdown would take for HTML."""
    parts = re.split(r"(`[^`]*`)", text.replace("``", "`"))
    for index in range(0, len(parts), 2):  # the parts outside code spans
        part = parts[index].replace("<", "&lt;")
        parts[index] = re.sub(r"docs/(([\w-]+\.md)(?:#[\w-]+)?)", r"[\2](\1)", part)
    return "".join(parts)


def code(value: object) -> str:
    """Return a code span, or nothing for None."""
    return "" if value is None else f"`{value}`"


def table(header: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Return a table without its empty columns, or nothing if there are no rows."""
    columns = [column for column in zip(header, *rows, strict=True) if any(column[1:])]
    lines = ["| " + " | ".join(map(_cell, row)) + " |" for row in zip(*columns, strict=True)]
    return "\n".join([lines[0], "|---" * len(columns) + "|", *lines[1:]]) if lines else ""


def _cell(text: str) -> str:
    return " ".join(prose(text).split()).replace("|", r"\|")
