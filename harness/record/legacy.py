"""Whether a run that is repeated says what an older version has recorded of it.

Version 0.1.0 wrote 5 where a fault has 5.0, gave one time to all that happened in one microsecond, and recorded
revisions of registers only.
"""

from __future__ import annotations

import json
from typing import Any


def same_values(recorded: bytes, replayed: bytes) -> bool:
    """Whether two histories say the same, as far as the version that recorded the first of them could say it."""
    old, new = recorded.splitlines(), replayed.splitlines()
    try:
        return len(old) == len(new) and all(same_line(a, b) for a, b in zip(old, new, strict=True))
    except ValueError:  # a line that was torn
        return False


def same_line(recorded: bytes, replayed: bytes) -> bool:
    """As `same_values`, of one line.

    Raises:
        ValueError: one of them is no JSON.
    """
    return recorded == replayed or _is_alike(json.loads(recorded), json.loads(replayed))


def _is_alike(old: dict[str, Any], new: dict[str, Any]) -> bool:
    at_ns = old.get("time_ns")
    if at_ns is not None and at_ns % 1000 == 0 and at_ns < new.get("time_ns", 0) < at_ns + 1000:
        new = new | {"time_ns": at_ns}
    if "revision" in new and "revision" not in old:
        new = {name: value for name, value in new.items() if name != "revision"}
    if "splitbrain" in new and not any(_is_of_revisions(one) for one in old.get("checkers", ())):
        new = new | {"checkers": [one for one in new.get("checkers", ()) if not _is_of_revisions(one)]}
        old = {"checkers": []} | old
    return old == new


def _is_of_revisions(checker: Any) -> bool:
    return isinstance(checker, dict) and checker.get("name") == "revisions"
