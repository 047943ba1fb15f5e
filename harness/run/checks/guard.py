"""Keeps a mistake in one check from costing the evidence of the others.

A check that raises an exception is ``unknown``, and has the end of the traceback as its lines. So the run is still
judged and stored. It cannot be valid, and it is invalid if another check is.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterable

from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.run.checks.base import Check

CODE = "checker-error"
#: A key of `Check.details`: the checker that failed is the user's. No further run starts then.
IS_MALFUNCTION = "is_malfunction"


def guarded(name: str, evaluate: Callable[[], Iterable[Check]]) -> list[Check]:
    """Return the checks that a function gives; if it raises, one unknown check of this name."""
    try:
        return list(evaluate())
    except Exception as error:  # noqa: BLE001 - any exception makes the check unknown
        return [crashed(name, error)]


def crashed(name: str, error: Exception) -> Check:
    """Return the result of a check that raised. Call this inside the `except` block, which has the traceback."""
    lines = (f"the checker crashed: {error!r}", *traceback.format_exc(limit=-3).splitlines())
    return Check(name, "unknown", tuple(map(mask, lines)), code=CODE)  # `mask` hides credentials
