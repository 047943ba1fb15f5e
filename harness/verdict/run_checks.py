"""The checks that every run has, on a cluster or in a scenario: whether it tested anything, and as it was planned."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from splitbrain.checkers.history import History, Op
from splitbrain.checkers.workloads.stats import check_stats
from splitbrain.harness.errors import Valid
from splitbrain.harness.record.facts import RunRecord
from splitbrain.harness.verdict import effect
from splitbrain.harness.verdict.checks import Check
from splitbrain.harness.verdict.signature import crash_anomaly

PROBLEMS_SHOWN = 10


def check_operations(ops: Sequence[Op]) -> Check:
    """Did every kind of operation succeed at least once?"""
    verdict = check_stats(History.of(ops))
    if verdict.cause is None:
        return Check("stats", verdict.valid)
    return Check("stats", verdict.valid, (verdict.cause,), signature_text=verdict.lines()[0])


def check_faults(missing: Mapping[str, str], *, is_required: bool) -> Check:
    """Report the kinds of fault that had no effect; the run is unknown if an effect is required."""
    lines = tuple(f"fault {kind} had no effect: {why}" for kind, why in missing.items())
    valid: Valid = "unknown" if missing and is_required else "valid"
    shown = tuple(
        f"fault {kind} had no effect: {effect.SHOWN_REASONS.get(why, why)}" for kind, why in missing.items()
    )
    return Check("faults", valid, shown, {"without_effect": missing}, signature_text="".join(lines[:1]))


def check_harness(record: RunRecord) -> Check:
    """Did the harness do all that it was asked to?"""
    problems = record.problems[:PROBLEMS_SHOWN]
    if len(record.problems) > PROBLEMS_SHOWN:
        problems.append(f"and {len(record.problems) - PROBLEMS_SHOWN} more such problems")
    if record.interrupted:
        problems.insert(
            0, f"interrupted at {record.end_ns / 1e9:.1f} s; what was recorded up to there was checked"
        )
    crash = {"anomaly": crash_anomaly(record.crashes[0])} if record.crashes and problems else {}
    return Check("harness", "unknown" if problems else "valid", tuple(problems), crash)
