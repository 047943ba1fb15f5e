"""Finds the format of a history from the start of its text."""

from __future__ import annotations

import re
from collections.abc import Callable

from splitbrain.checkers.formats.jepsen import has_bare_event, has_logged_event, is_log, is_old_edn
from splitbrain.checkers.formats.plume import is_plume
from splitbrain.checkers.history import (
    NoHistoryError,
)
from splitbrain.checkers.history.assumptions import CONVERT_ADVICE
from splitbrain.checkers.interpret import table
from splitbrain.checkers.interpret.options import FieldMapping

FORMATS = ("jsonl", "json", "edn", "jepsen-log", "csv", "plume")
HEAD_BYTES = 65_536


def detect_format(data: bytes, source: str, mapping: FieldMapping) -> str:
    """Return the format, or raise a `HistoryError` that says what the text is instead."""
    head = data[:HEAD_BYTES]
    if b"\0" in head:
        hint = (
            "; in a Jepsen run, use the history.edn in the same directory"
            if head.startswith(b"JEPSEN")
            else ""
        )
        # A tar archive has this magic word at offset 257.
        hint = "; unpack this tar archive, or pack a zip file" if head[257:262] == b"ustar" else hint
        raise NoHistoryError(
            f"{source}: this is a binary file, not a history; the supported formats are "
            f"{', '.join(FORMATS)}{hint}"
        )
    text = head.decode("utf-8", "replace")
    form = format_of_head(text)
    if form is not None:
        return form
    if table.header_of(text, mapping):
        return "csv"
    if is_log(data.decode("utf-8", "replace")):  # its first event may come after the head
        return "jepsen-log"
    if table.start_of(text, mapping):
        return "csv"
    first = text.strip().partition("\n")[0]
    if problem := table.missing_roles(text, mapping):
        raise NoHistoryError(f"{source}: {problem}; {CONVERT_ADVICE}")
    raise NoHistoryError(
        f"{source}: unrecognized history format: the text begins with {first[:40]!r}. Expected JSON, "
        "EDN, a Jepsen log or CSV; see docs/history-rules.md. Remove any text before the history, or "
        f"use --format. {CONVERT_ADVICE}"
    )


def format_of_head(text: str) -> str | None:
    """Return the format that the start of a text shows, or None."""
    # Skip leading whitespace and EDN comments.
    body = re.sub(r"\A(?:\s|;[^\n]*+)*+", "", text)
    below_comments = re.sub(r"\A(?:\s|(?:#|//)[^\n]*+)*+", "", body)
    # The first test that passes decides. A log may begin like JSON or EDN, and a cell of any format may quote a logged
    # operation. So the surest sign of a log is tested first, and the weakest last.
    forms: tuple[tuple[str, Callable[[], object]], ...] = (
        ("jepsen-log", lambda: has_logged_event(text)),
        (
            "json",
            lambda: re.match(r'\[\s*\{\s*"', body) or (re.match(r'\{\s*"', body) and _spans_lines(body)),
        ),
        ("jsonl", lambda: re.match(r'\{\s*"', below_comments)),
        # A map with a keyword as its first key, perhaps in a list and after discarded forms or a tag; or an empty list.
        ("edn", lambda: re.match(r"(?:#_\s*\S+\s*)*[\[(]?\s*(?:#[\w.:]+\s*)?\{\s*:|[\[(]\s*[\])]", body)),
        ("edn", lambda: is_old_edn(body)),
        ("plume", lambda: is_plume(body)),
        ("jepsen-log", lambda: has_bare_event(text)),
        ("csv", lambda: table.header_of(text)),
        ("jepsen-log", lambda: is_log(text)),
    )
    return next((form for form, fits in forms if fits()), None)


def _spans_lines(body: str) -> bool:
    """Whether the first JSON object continues on the next line, as in indented output."""
    first, _, rest = body.partition("\n")
    return first.rstrip().endswith(("{", "[", ",")) and rest[:1] in {" ", "\t", '"', "}"}
