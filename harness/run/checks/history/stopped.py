"""The check `stopped`: if a poll has stopped the load at a violation, a final check must confirm that violation.

A *poll* is a quick check while the load goes on. The final checks judge the whole run.

why the load was stopped     the other checks     result
a violation                  one is invalid       valid, with a note
a violation                  none is invalid      unknown: the poll and the final check disagree
no operation succeeded       none is invalid      unknown
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.run.checks import guard
from splitbrain.harness.run.checks.base import Check, merged
from splitbrain.harness.store.check_kinds import check_kind
from splitbrain.harness.store.ending import STOP_CHECK, Ending, Reason

CHECK = STOP_CHECK


def revise(checks: Sequence[Check], stop: Ending) -> tuple[Check, ...]:
    """Return all checks of a run that was stopped early, with this one among them."""
    stopped = f"the load was stopped after {stop.at_ms / 1000:.1f} s"
    if merged(checks) == "invalid":  # any of them is
        if stop.reason is Reason.TOO_BUSY:
            sequel = "the nodes were so busy after it that the run ended without its final reads"
        else:
            sequel = "--keep-going runs the whole plan"
        note = Check(CHECK, "valid", (f"{stopped} because of a violation; {sequel}",))
        return (*map(_with_coverage_waived, checks), note)
    if stop.reason is Reason.NO_SUCCESS:
        # Put this check last, so that the user first sees the check `stats`, which says why nothing succeeded.
        return (*checks, Check(CHECK, "unknown", (f"{stopped}: {stop.text}",), code="no-success"))
    # The poll saw a violation that no final check confirms. Put this check first, since it explains why other
    # checks are unknown.
    line = f"{stopped} ({stop.text}), but the final checks did not confirm that; rerun with --keep-going"
    return (Check(CHECK, "unknown", (line,), code="unconfirmed-violation"), *checks)


def _with_coverage_waived(check: Check) -> Check:
    """Make a check valid if it only asks whether the run tested enough (its *coverage*).

    A run that found a violation has tested enough, however little of its plan ran.
    """
    if not check_kind(check.name).is_coverage:
        return check
    if check.code == guard.CODE:  # a check that crashed must not pass
        return check
    return Check(check.name, "valid", check.hints, check.details)  # its hints are about the violation
