"""The limit on nested values, checked on the text: parsers and checkers recurse once or more for each level."""

from __future__ import annotations

from itertools import accumulate

from splitbrain.checkers.history import HistoryError

DEPTH_MAX = 200

#: Tables for `bytes.translate`. The first maps each byte to its change of depth, as a signed byte: 1, -1 or 0. The next
#: two list the bytes to delete, and the last makes all opening brackets alike.
_STEPS = bytes(1 if byte in b"[{" else 255 if byte in b"]}" else 0 for byte in range(256))
_NO_STRUCTURE = bytes(byte for byte in range(256) if byte not in b'[]{}"\n')
_NO_OPENER = bytes(byte for byte in range(256) if byte not in b"[{\n")
_AS_BRACKET = bytes.maketrans(b"{", b"[")


def too_deep_line(json_text: bytes, depth_max: int = DEPTH_MAX) -> int | None:
    r"""Find the first line on which brackets outside strings are nested deeper than the limit.

    >>> too_deep_line(b'["[[[",\n[[1]]]', 2), too_deep_line(b'["[[[",\n[[1]]]', 3)
    (2, None)
    """
    unescaped = json_text.replace(b"\\\\", b"").replace(b'\\"', b"")
    # Removing adjacent quotes changes nothing outside strings, and leaves few parts to split.
    structure = unescaped.translate(None, _NO_STRUCTURE).replace(b'""', b"")
    # Of the parts between quotes, every second one lies outside strings.
    brackets = b"".join(structure.split(b'"')[::2])
    steps = memoryview(brackets.translate(_STEPS)).cast("b")
    if max(accumulate(steps), default=0) <= depth_max:
        return None
    at = next(at for at, depth in enumerate(accumulate(steps)) if depth > depth_max)
    return brackets.count(b"\n", 0, at) + 1


def too_deep(source: str, line: int) -> HistoryError:
    """Build the error for a history with values beyond the limit."""
    return HistoryError(
        f"{source}: line {line} is nested deeper than {DEPTH_MAX} levels: store such a value as a string or a digest"
    )


def check_json(json_text: bytes, source: str) -> None:
    """Check the depth of a JSON document.

    Raises:
        HistoryError: it is nested too deeply.
    """
    if (line := too_deep_line(json_text)) is not None:
        raise too_deep(source, line)


def check_json_lines(json_lines: bytes, source: str, first_line: int = 1) -> None:
    """Check the depth of each line; only a line with enough opening brackets is examined.

    Raises:
        HistoryError: a line is nested too deeply.
    """
    # With only opening brackets and newlines left, a line that could be too deep shows as a long run of "[".
    if len(json_lines) <= DEPTH_MAX or b"[" * (DEPTH_MAX + 1) not in json_lines.translate(
        _AS_BRACKET, _NO_OPENER
    ):
        return
    for number, line in enumerate(json_lines.split(b"\n"), first_line):
        if line.count(b"[") + line.count(b"{") > DEPTH_MAX and too_deep_line(line) is not None:
            raise too_deep(source, number)
