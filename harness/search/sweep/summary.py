"""The summary of many seeds, which every command and report shares. Each adds only its own totals and failures."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.errors import JSON_VALID, Valid
from splitbrain.harness.rows import Line, Row, notes_last
from splitbrain.harness.run.checks import gaps, reach
from splitbrain.harness.run.checks.exercise import Exercise
from splitbrain.harness.search.subjects.starved_runs import StarvedRuns
from splitbrain.harness.search.sweep.checklist import Checklist


class CutRun(NamedTuple):
    """A run that the deadline of a budget has ended. `when` is its `Result.cut`."""

    seed: int
    basic_check: str
    when: str
    is_counted: bool

    def __str__(self) -> str:
        """Name the run.

        >>> print(CutRun(3, "", "after 12.0 of 25 s", is_counted=False))
        the budget ended seed 3 after 12.0 of 25 s, too early to count
        """
        name = f"the basic check {self.basic_check}" if self.basic_check else f"seed {self.seed}"
        remark = "" if self.is_counted else ", too early to count"
        return f"the budget ended {name} {self.when}{remark}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Summary:
    """The verdict of a campaign, and how much it covers. The attributes are those of `Tally`.

    Attributes:
        untested: the gaps that rule out a pass.
    """

    valid: Valid
    code: str
    ops: int
    faults: int
    untested: Sequence[str]
    warnings: Sequence[str]
    checklist: Checklist
    exercise: Exercise
    server_versions: Sequence[str]
    cut_runs: Sequence[CutRun] = ()
    starved: StarvedRuns = field(default_factory=StarvedRuns)
    checker_error: Sequence[str] = ()

    def lines(self, *, is_verbose: bool = False) -> list[str]:
        """Return the `rows` and the `unknowns` as plain text."""
        return [*map(str, self.rows(is_verbose=is_verbose)), *(f"unknown: {gap}" for gap in self.unknowns())]

    def rows(self, *, is_verbose: bool = False) -> list[Line]:
        """Return the facts and the notes for a terminal."""
        if is_verbose:
            return [*self.details()]
        hints = [f"note: {hint}" for hint in self.exercise.hints]
        if self.valid == "invalid":  # the gaps matter only once the failure is fixed
            return [*self.checklist.overview(), *hints, *self.starved.notes(), *self.checker_error]
        listed = gaps.gaps_of(self.exercise, is_campaign=True) if self.exercise.profile else []
        untested = reach.untested_lines(listed, "--verbose")
        totals = Row("tested", f"{counted(self.ops, 'operation')} under {counted(self.faults, 'fault')}")
        tested = self._pass_lines()
        if self.ops and not reach.tested_lines(self.exercise):  # those are only for unmodified servers
            tested.insert(0, totals)
        return notes_last([*self.checklist.overview(), *tested, *untested, *hints, *self._caveats()])

    def unknowns(self) -> Sequence[str]:
        """Return the reasons why the seeds together are no pass, although none of them is invalid."""
        return [] if self.valid == "invalid" else self.untested

    def details(self) -> list[str]:
        """Return the text for a stored report: each basic check, the statistics, and the gaps with their remedies."""
        versions = f"server version: {', '.join(self.server_versions)}" if self.server_versions else ""
        coverage = [
            *map(str, self._pass_lines()),
            *reach.lines(self.exercise, is_campaign=True),
        ]
        lines = (*self.checklist.lines(), versions, self.exercise.summary(), *coverage)
        return [*filter(None, lines), *self._caveats()]

    def _pass_lines(self) -> list[Line]:
        lines = reach.tested_lines(self.exercise)
        if self.exercise.load_s:  # a scenario has no load
            from splitbrain.harness.run.checks import judge  # noqa: PLC0415 - a scenario needs no checkers

            lines += judge.pass_lines(self.exercise)
        return lines

    def _caveats(self) -> list[str]:
        return [
            *(self.exercise.busy_machine_notes() if self.valid == "unknown" else ()),
            *(f"note: in one run, and perhaps more: {caveat}" for caveat in self.exercise.caveats),
            *(f"note: {run}" for run in self.cut_runs),
            *self.starved.notes(),
            *(f"note: {limit}" for limit in self.exercise.disk_limits),
            *(f"warning: {warning}" for warning in self.warnings),
            *self.checker_error,
        ]

    def to_json(self) -> dict[str, Any]:
        return {
            "valid": JSON_VALID[self.valid],
            "code": self.code,
            "ops": self.ops,
            "faults": self.faults,
            "basic_checks": self.checklist.to_json(),
            "untested": list(self.untested),
            "cut_runs": [run._asdict() for run in self.cut_runs],
            "starved_runs": self.starved.to_json(),
            "warnings": list(self.warnings),
            "exercised": msgspec.to_builtins(self.exercise),
            "reach": reach.to_json(self.exercise, is_campaign=True),
            "server_versions": list(self.server_versions),
        }
