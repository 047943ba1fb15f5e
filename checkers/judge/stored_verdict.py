"""Adds the verdicts that a run has stored, which its history alone cannot show.

A history that fits its model does not pass if the run was interrupted, a fault was not healed, or the nodes broke an
invariant of their protocol. `splitbrain run` reported that, and `splitbrain check` of the same run repeats it.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.formats.stored_test import StoredTest
from splitbrain.checkers.formats.stores import is_stored_run, place_of
from splitbrain.checkers.formats.unpack import PACKED
from splitbrain.checkers.plugins.own_code import short
from splitbrain.checkers.validity import Valid
from splitbrain.checkers.verdict import Verdict
from splitbrain.checkers.verdict.words import BEFORE

if TYPE_CHECKING:
    from splitbrain.checkers.formats.unpack import Place

_HISTORY, _RESULTS = "history.jsonl", "results.json"
_VALIDITIES: dict[Any, Valid] = {True: "valid", False: "invalid"}
_LINES = 20  # the number of lines that are quoted from a stored check


def verdicts_of_run(
    source: str, repeated: Sequence[Verdict] = (), *, is_requested: bool = False
) -> Iterator[Verdict]:
    """Yield the stored checks that did not pass, if this file is the history of a stored run.

    Every stored check counts, whatever its name. Repeating a check may decide what was unknown, but it overturns a
    stored violation only if the user chose how to repeat it.

    Args:
        source: the path of the history.
        repeated: the verdicts of the checks that were just made.
        is_requested: whether the user named their model or checkers.
    """
    current = {verdict.checker: verdict.valid for verdict in repeated}
    for stored in stored_verdicts(source):
        repeated_validity = current.get(stored.checker)
        is_replaced = repeated_validity is not None and (
            is_requested or repeated_validity == "invalid" or stored.valid == "unknown"
        )
        # A run stores no lines for a check that only confirms another.
        is_redundant = stored.cause is None and "invalid" in current.values()
        if stored.valid != "valid" and not is_replaced and not is_redundant:
            yield replace(stored, cause=stored.cause or "reported by the run")


def stored_verdicts(source: str) -> list[Verdict]:
    """Return the verdicts that a run has stored; none if this file is not the history of a stored run."""
    history = place_of(Path(source))
    run: Any = history.parent
    if history.name.removesuffix(PACKED) != _HISTORY or not is_stored_run(run):
        return []
    return _read_verdicts(run / _RESULTS)


def _read_verdicts(file: Place) -> list[Verdict]:
    """Return the verdicts in a run's results.json; one ``unknown`` if the file is missing or damaged."""
    try:
        results = json.loads(file.read_bytes())
        verdicts = [_verdict_of(name, check) for name, check in results["checks"].items()]
        overall = _verdict_of("run", results)
    except FileNotFoundError:
        cause = "the run has not finished: it was killed, or is still running"
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError):
        cause = f"{file} is damaged, so it is unknown whether the run finished"
    else:
        # Add the run's overall verdict only if none of its checks accounts for it.
        is_explained = any(verdict.valid == overall.valid for verdict in verdicts)
        return verdicts if is_explained else [*verdicts, overall]
    return [Verdict(valid="unknown", code="interrupted", checker="harness", cause=cause)]


def _verdict_of(name: str, check: Mapping[str, Any]) -> Verdict:
    # Repeating one of two checkers that disagreed settles nothing.
    if check.get("confirmation", {}).get("is_disagreement"):
        name = "confirmation"
    # Quote each line only up to the marker `BEFORE`.
    lines = [str(line).partition(BEFORE)[0].strip() for line in check.get("lines", ())[:_LINES]]
    cause = f"reported by the run: {'; '.join(lines)}" if lines else None
    code = str(next(iter(check.get("findings", ())), check).get("code", ""))
    return Verdict(
        valid=_VALIDITIES.get(check["valid"], "unknown"), checker=short(name), code=code, cause=cause
    )


def compared_with_test(verdict: Verdict, test: StoredTest) -> Verdict:
    """Compare a verdict with the one that Jepsen recorded. A history that did not pass there does not pass here."""
    recorded, failed = test.recorded()
    if recorded == verdict.valid == "valid" and failed:
        note = (
            f"according to Jepsen's results.edn, other checks of this run did not pass: {', '.join(failed)}"
        )
        return replace(verdict, notes=(*verdict.notes, note))
    if recorded in {None, verdict.valid}:
        return verdict
    connective = ", except for these checks:" if recorded == "valid" else " because of these checks:"
    failed_clause = f"{connective} {', '.join(failed)}" if failed else ""
    sentence = f"Jepsen's results.edn for this run says {recorded}{failed_clause}"
    if verdict.valid == "valid":
        cause = (
            f"this check found no violation, but {sentence}; pass --model or --checker to ignore results.edn"
        )
        return replace(verdict, valid="unknown", code="stored-verdict-differs", cause=cause)
    return replace(verdict, notes=(*verdict.notes, sentence))
