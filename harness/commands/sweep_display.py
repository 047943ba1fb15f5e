"""The progress and the summary of a sweep: a live table on a terminal, plain lines elsewhere, and JSON.

A sweep runs many seeds. Its `Tally` counts their results, and groups the seeds that were not valid by their failure
signature. `Group.first` is the result of a group's lowest seed.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any, Self

import msgspec
from rich.console import Group as Rows
from rich.live import Live
from rich.progress_bar import ProgressBar
from rich.table import Table
from rich.text import Text

from splitbrain.checkers.verdict.text import one_line
from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.campaign.tally import Group, Tally
from splitbrain.harness.commands.console import Console
from splitbrain.harness.errors import JSON_VALID
from splitbrain.harness.record import files
from splitbrain.harness.subjects.base import Result
from splitbrain.harness.verdict import reach
from splitbrain.harness.verdict.signature import describe

SEEDS_SHOWN = 6
GROUPS_SHOWN = 12
#: The least time between two lines of progress without a terminal, and between two without a new seed.
PLAIN_INTERVAL_S, UNCHANGED_INTERVAL_S = 5.0, 60.0


class SweepDisplay:
    """The display of a sweep's tally. Use it as a context manager while seeds run.

    Args:
        tally: the results so far, which may include those of a resumed sweep.
        total: the total number of seeds; None for a sweep with a time limit.
    """

    def __init__(self, tally: Tally, total: int | None, console: Console) -> None:
        self.tally = tally
        self._total = total
        self._console = console
        self._resumed_seeds = self._shown_seeds = tally.seeds
        self._started_s = self._shown_s = time.monotonic()
        self._live = (
            Live(console=console, refresh_per_second=4, transient=True) if console.is_terminal else None
        )

    def __enter__(self) -> Self:
        if self._live is not None:
            self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._live is not None:
            self._live.stop()

    def announce(self, result: Result) -> None:
        """Show a result that has just arrived."""
        if result.basic_check:
            self._print(f"basic check {one_line(self.tally.checklist.entry(result.basic_check).text())}")
            if result.is_failure and result.run_dir:
                self._print(f"    {result.valid}; stored in {one_line(result.run_dir)}")
        elif result.valid == "invalid" and self._live is None:
            where = f"; stored in {result.run_dir}" if result.run_dir else ""
            self._print(f"seed {result.seed}: invalid: {one_line(describe(result.signature) + where)}")
            self._print(f"    to rerun this seed: {result.command}")
        self.refresh()

    def refresh(self) -> None:
        """Redraw the table, or print a line of progress now and then."""
        if self._live is not None:
            self._live.update(self._table())
        elif time.monotonic() - self._shown_s >= (
            UNCHANGED_INTERVAL_S if self.tally.seeds == self._shown_seeds else PLAIN_INTERVAL_S
        ):
            self._shown_s, self._shown_seeds = time.monotonic(), self.tally.seeds
            self._print(self._progress_line() + self._time_left())

    def closing_lines(self) -> list[str]:
        """Return the final summary: each group of failures with its commands, what was not tested, and the totals."""
        lines = []
        groups = self._groups()
        for group in groups[:GROUPS_SHOWN]:
            first = group.first
            finding = one_line(describe(first.signature)) if first.is_failure else "no verdict was reached"
            runs = _runs_of(group.seeds, group.basic_checks)
            lines.append(f"{first.valid} in {counted(group.count, 'run')}: {finding}; {runs}")
            lines += (
                f"    also in {_runs_of(seeds) or 'a basic check'}: {one_line(describe(other))}"
                for other, seeds in group.other_signatures.items()
            )
            if first.valid == "unknown":
                run = f"the check {first.basic_check}" if first.basic_check else f"seed {first.seed}"
                lines.append(f"    why {run} is unknown: {one_line(first.reason)}")
            if first.command:
                lines.append(f"    to rerun this {'check' if first.basic_check else 'seed'}: {first.command}")
            if group.run_dir is not None:
                lines += [
                    f"    to {name} the stored run: {files.command(name, group.run_dir)}"
                    for name in ("replay", "shrink")
                ]
        if len(groups) > GROUPS_SHOWN:
            lines.append(
                f"and {len(groups) - GROUPS_SHOWN} more kinds of failure, which the results file lists"
            )
        # What the seeds together have tested, and then what they have not.
        lines += map(one_line, self.tally.coverage())
        lines += (f"unknown: {one_line(gap)}" for gap in self.tally.gaps())
        return [*lines, *self._totals(), self._progress_line()]

    def to_json(self) -> dict[str, Any]:
        """Return the summary for `--json`."""
        tally = self.tally
        return {
            "valid": JSON_VALID[tally.valid],
            "code": tally.code,
            "seeds": tally.seeds,
            "ops": tally.ops,
            "faults": tally.faults,
            "invalid": tally.count("invalid"),
            "unknown": tally.count("unknown"),
            "basic_checks": tally.checklist.to_json(),
            "untested": tally.gaps(),
            "exercised": msgspec.to_builtins(tally.exercise),
            "reach": reach.to_json(tally.exercise),
            "server_versions": tally.server_versions,
            "sim_seconds": round(tally.sim_seconds, 3),
            "states_reached": len(tally.reached),
            "recovered_ms_max": tally.recovered_ms_max,
            "groups": [
                {
                    "signature": group.first.signature,
                    "valid": JSON_VALID[group.first.valid],
                    "code": group.first.code,
                    "other_signatures": [
                        {"signature": other, "seeds": seeds[:SEEDS_SHOWN]}
                        for other, seeds in group.other_signatures.items()
                    ],
                    "count": group.count,
                    "seeds": group.seeds[:SEEDS_SHOWN],
                    "run_dir": group.run_dir,
                    "command": group.first.command,
                }
                for group in self._groups()
            ],
            "resumed": self._resumed_seeds,
            "interrupted": tally.is_interrupted,
            "seeds_per_minute": round(self._per_minute(), 1),
            "wall_seconds": round(time.monotonic() - self._started_s, 3),
        }

    def _groups(self) -> list[Group]:
        """Return the invalid groups first, and the more frequent first."""
        groups = self.tally.groups.values()
        return sorted(
            groups, key=lambda group: (group.first.valid != "invalid", -group.count, group.first.signature)
        )

    def _per_minute(self) -> float:
        elapsed_s = time.monotonic() - self._started_s
        return (self.tally.seeds - self._resumed_seeds) * 60 / elapsed_s if elapsed_s > 0 else 0.0

    def _totals(self) -> list[str]:
        tally = self.tally
        lines = [
            f"in all seeds: {counted(tally.faults, 'fault')} injected, {counted(tally.ops, 'operation')}"
        ]
        if tally.reached:
            lines.append(
                f"state coverage: {len(tally.reached)} distinct cluster states reached (states differ in the "
                "nodes' roles, replication lag or recent events, such as elections)"
            )
        if tally.recovered_ms_max is not None:
            lines.append(f"slowest recovery after healing: {tally.recovered_ms_max / 1000:.2f} s")
        return lines

    def _progress_line(self) -> str:
        tally = self.tally
        of_total = f" of {self._total}" if self._total is not None else ""
        failed = tally.checklist.count("invalid")
        return (
            f"{tally.seeds}{of_total} seeds run ({self._per_minute():.0f} per minute), of which "
            f"{tally.by_verdict['invalid']} invalid, {tally.by_verdict['unknown']} unknown"
        ) + (f"; {counted(failed, 'basic check')} failed" if failed else "")

    def _time_left(self) -> str:
        if self._total is None or not (per_minute := self._per_minute()):
            return ""
        minutes = round((self._total - self.tally.seeds) / per_minute)
        return f"; about {minutes} minutes left" if minutes > 1 else ""

    def _table(self) -> Rows:
        table = Table("verdict", "seeds", "finding", "first seeds", box=None, pad_edge=False)
        for group in self._groups()[:GROUPS_SHOWN]:
            first = group.first
            row = (
                first.valid,
                str(group.count),
                describe(first.signature) if first.is_failure else first.reason,
                " ".join(map(str, [*group.basic_checks, *group.seeds][:SEEDS_SHOWN])),
            )
            table.add_row(
                *(Text(cell, style="red" if first.valid == "invalid" else "yellow") for cell in row)
            )
        bar = ProgressBar(total=self._total or 1, completed=self.tally.seeds if self._total else 0, width=40)
        figures = map(Text, (*self._totals(), self._progress_line() + self._time_left()))
        return Rows(bar, *figures, *([table] if self.tally.groups else []))

    def _print(self, line: str) -> None:
        self._console.print_plain(line)


def _runs_of(seeds: Sequence[int], basic_checks: Sequence[str] = ()) -> str:
    """List the basic checks and the first seeds of a group."""
    shown = [*map(str, seeds[:SEEDS_SHOWN])] + ["..."] * (len(seeds) > SEEDS_SHOWN)
    return "; ".join(
        f"{noun}{'s' if len(names) > 1 else ''} {' '.join(names)}"
        for noun, names in (("basic check", basic_checks), ("seed", shown))
        if names
    )
