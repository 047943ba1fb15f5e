"""What a run of splitbrain has found out about itself, which its history alone does not tell.

A history that fits its model is no pass where the run was interrupted, a fault was not healed, or the nodes broke an
invariant of their protocol. `splitbrain run` has said so, and `splitbrain check` of the same run says so again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

from splitbrain.checkers.formats.stored_test import StoredTest
from splitbrain.checkers.formats.stores import place_of
from splitbrain.checkers.formats.unpack import PACKED
from splitbrain.checkers.verdict import Validity, Verdict
from splitbrain.checkers.words import BEFORE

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


def verdicts_of_run(source: str) -> Iterator[Verdict]:
    """The checks that were not valid, of the run whose history that file is; none where it is of no run."""
    history = place_of(Path(source))
    run: Any = history.parent
    plans = (run / _PLAN, run / (_PLAN + PACKED))
    if history.name.removesuffix(PACKED) != _HISTORY or not any(plan.is_file() for plan in plans):
        return
    try:
        results = json.loads((run / _RESULTS).read_bytes())
        checks = {name: results["checks"][name] for name in _OWN if name in results["checks"]}
    except FileNotFoundError:
        cause = "the run has not finished: it was killed, or is still running"
        yield Verdict(valid="unknown", checker="harness", cause=cause)
        return
    except (OSError, ValueError, KeyError, TypeError, RecursionError):
        cause = f"{run / _RESULTS} is damaged, so it is unknown whether the run finished"
        yield Verdict(valid="unknown", checker="harness", cause=cause)
        return
    for name, check in checks.items():
        if check["valid"] is True:
            continue
        valid = _INVALID.get(check["valid"], "unknown")
        lines = tuple(str(line).partition(BEFORE)[0].strip() for line in check.get("lines", ()))[:_LINES]
        cause = f"reported by the run: {'; '.join(lines)}"
        yield Verdict(valid=valid, checker=name, cause=cause)


def compared_with_test(verdict: Verdict, test: StoredTest) -> Verdict:
    """Set a verdict beside the one that Jepsen recorded. A history that did not pass there does not pass here."""
    recorded, failed = test.recorded()
    if recorded == verdict.valid == "valid" and failed:
        note = (
            f"according to Jepsen's results.edn, other checks of this run did not pass: {', '.join(failed)}"
        )
        return replace(verdict, notes=(*verdict.notes, note))
    if recorded in {None, verdict.valid}:
        return verdict
    link = ", except for these checks:" if recorded == "valid" else " because of these checks:"
    parts = f"{link} {', '.join(failed)}" if failed else ""
    sentence = f"Jepsen's results.edn for this run says {recorded}{parts}"
    if verdict.valid == "valid":
        cause = (
            f"this check found no violation, but {sentence}; pass --model or --checker to ignore results.edn"
        )
        return replace(verdict, valid="unknown", cause=cause)
    return replace(verdict, notes=(*verdict.notes, sentence))
