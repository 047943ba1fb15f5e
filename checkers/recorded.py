"""What a run of splitbrain has found out about itself, which its history alone does not tell.

A history that fits its model is no pass where the run was interrupted, a fault was not healed, or the nodes broke an
invariant of their protocol. `splitbrain run` has said so, and `splitbrain check` of the same run says so again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.formats.stores import is_archive
from splitbrain.checkers.formats.unpack import PACKED
from splitbrain.checkers.verdict import Validity, Verdict
from splitbrain.checkers.words import BEFORE

if TYPE_CHECKING:
    from splitbrain.checkers.formats.stores import Place

_PLAN, _HISTORY, _RESULTS = "plan.json", "history.jsonl", "results.json"
#: The checks of a run that need more than its history.
_OWN = (
    "harness",
    "test",
    "property",
    "search",
    "isolation",
    "replicas",
    "invariants",
    "liveness",
    "stats",
    "faults",
    "availability",
    "linearizable-with-log",
)
_INVALID: dict[Any, Validity] = {False: "invalid", "unknown": "unknown"}
_LINES = 20


def _place(file: Path) -> Place:
    """That file, also where it is in an archive."""
    archive = next((one for one in file.parents if one.is_file()), None)
    if archive is None or not is_archive(archive):
        return file
    from zipfile import Path as Member  # noqa: PLC0415  (see `is_archive`)

    return Member(archive, file.relative_to(archive).as_posix())


def said_of_the_run(source: str) -> Iterator[Verdict]:
    """The checks that were not valid, of the run whose history that file is; none where it is of no run."""
    history = _place(Path(source))
    run: Any = history.parent
    plans = (run / _PLAN, run / (_PLAN + PACKED))
    if history.name.removesuffix(PACKED) != _HISTORY or not any(plan.is_file() for plan in plans):
        return
    try:
        results = json.loads((run / _RESULTS).read_bytes())
        checks = {name: results["checks"][name] for name in _OWN if name in results["checks"]}
    except FileNotFoundError:
        cause = "the run has not come to its end: it was killed, or it goes on"
        yield Verdict(valid="unknown", checker="harness", cause=cause)
        return
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        cause = f"{run / _RESULTS} is damaged, so that nobody knows whether the run came to its end"
        yield Verdict(valid="unknown", checker="harness", cause=cause)
        return
    for name, check in checks.items():
        if check["valid"] is True:
            continue
        valid = _INVALID.get(check["valid"], "unknown")
        lines = tuple(str(line).partition(BEFORE)[0].strip() for line in check.get("lines", ()))[:_LINES]
        cause = f"reported by the run: {'; '.join(lines)}"
        yield Verdict(valid=valid, checker=name, cause=cause)
