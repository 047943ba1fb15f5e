"""Counts the writes that waited for a majority (`harness.store.quorums`). Only a further run can show a bug."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks.figures import AllFigures, Figures

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun


class QuorumWrites(Figures, frozen=True):
    """The evidence that writes wait for a majority."""

    #: The writes whose way could be followed, and those of them that waited for a majority.
    judged_writes: int = 0
    backed_writes: int = 0
    #: By kind of suspicion, the further runs (`harness.search.subjects.proofs`) that showed nothing.
    harmless_proofs: dict[str, int] = {}
    #: The time of all those runs.
    proofs_s: float = 0.0


def count(run: FinishedRun) -> Iterator[Figures]:
    quorums = run.record.facts.quorums
    yield QuorumWrites(quorums.writes, quorums.backed_writes)


def pass_lines(figures: AllFigures) -> Iterator[Line]:
    writes = figures[QuorumWrites]
    if not writes.judged_writes:
        return
    line = f"{writes.backed_writes} of {counted(writes.judged_writes, 'write')} waited for a majority"
    if proofs := sum(writes.harmless_proofs.values()):
        line += f"; faults right after early responses did no harm in {counted(proofs, 'further run')}"
    yield Row("quorum", line, title="")
