"""The starved runs of a command, and their effect on its verdict (`harness.run.checks.progress.starvation`).

A starved run has not failed and has not passed. It is kept and named, counts for nothing else, and another run takes
its place. If more than a tenth of the runs are starved, the others are no fair sample: a bug may show only under load.

>>> starved = StarvedRuns()
>>> starved.add(Result(3, "unknown", evidence=("n1 waited for a CPU",), run_dir="store/a", code="starved"))
>>> starved.notes()
['note: seed 3 was starved, and does not count (kept in store/a): n1 waited for a CPU']
>>> starved.gap(other_runs=9)
''
>>> starved.gap(other_runs=8)
'1 of 9 runs was starved, which is more than a tenth; run with less other work, or with fewer --jobs'
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.search.subjects.base import Result

ONE_IN = 10  # a pass allows one starved run in so many
RUNS_NAMED = 10  # on a screen


class StarvedRun(NamedTuple):
    """One such run. `name` is for users, such as "seed 3"."""

    name: str
    seed: int
    basic_check: str
    run_dir: str | None
    reason: str

    def __str__(self) -> str:
        where = f" (kept in {self.run_dir})" if self.run_dir else ""
        return f"{self.name} was starved, and does not count{where}: {self.reason}"


@dataclass(slots=True)
class StarvedRuns:
    """The starved runs of a campaign, of the reruns of a nightly run, or of a replay."""

    runs: list[StarvedRun] = field(default_factory=list)

    def add(self, result: Result, name: str = "") -> None:
        """Add a starved run. By default it is named after its basic check or its seed."""
        if not name:
            name = f"the basic check {result.basic_check}" if result.basic_check else f"seed {result.seed}"
        self.runs.append(StarvedRun(name, result.seed, result.basic_check, result.run_dir, result.reason))

    @property
    def seeds(self) -> int:
        """How many of them are not basic checks."""
        return sum(not run.basic_check for run in self.runs)

    def gap(self, other_runs: int) -> str:
        """Say why they rule out a pass of so many other runs; "" if they do not."""
        count = len(self.runs)
        if ONE_IN * count <= count + other_runs:
            return ""
        return (
            f"{count} of {counted(count + other_runs, 'run')} {'was' if count == 1 else 'were'} starved, which is "
            "more than a tenth; run with less other work, or with fewer --jobs"
        )

    def notes(self) -> list[str]:
        notes = [f"note: {run}" for run in self.runs[:RUNS_NAMED]]
        if unnamed := len(self.runs[RUNS_NAMED:]):
            notes.append(f"note: the JSON lists {counted(unnamed, 'more starved run')}")
        return notes

    def to_json(self) -> list[dict[str, Any]]:
        return [run._asdict() for run in self.runs]


def replacements(starved: int, wanted: int) -> int:
    """Return how many further runs take the place of starved ones. At most they double the number that was wanted."""
    return min(starved, wanted)
