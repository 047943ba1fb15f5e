"""The check `exercised`: if faults hit the leader, another node must take over at least once.

Such a takeover is a *failover*. Without one, the check is unknown, because the run has tested too little. But if the
run is one of many, as in a sweep, the check passes with a note, because another run may have a failover.

The check also stores the *figures* of the run: an `Exercise`, which counts all that the run has tested.

No failover is needed if the system has no leader, or declares a fixed primary. Faults may also be too short for one. If
the failover time is unknown, none is needed unless ten faults hit the leader, or one lasts for `--liveness-bound`. Nor
is one needed if a run of the built-in Raft store under 10 s has default or combined faults.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import msgspec

from splitbrain.checkers.verdict.words import counted
from splitbrain.harness.definition.config.requirements import Requirements
from splitbrain.harness.errors import Valid
from splitbrain.harness.rows import Line, Row
from splitbrain.harness.run.checks import adapter, exercise
from splitbrain.harness.run.checks.availability import Availability, availability_of
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.exercise_figures import exercise_of, untested
from splitbrain.harness.run.checks.hints import hints_for
from splitbrain.harness.run.checks.progress import progress_of
from splitbrain.nemesis.excuses import NO_FAILOVER, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = exercise.CHECK


def evaluate(run: FinishedRun) -> Iterator[Check]:
    # An earlier check may have failed only because the user has not declared something about the system. A *hint* is a
    # line that suggests that declaration.
    hints = tuple(hints_for(run.checks, run.ops, run.components, run.record))
    availability = Availability(**run.once(availability_of).details)
    figures = exercise_of(run.ops, run.system, run.config, run.record, availability)
    figures = msgspec.structs.replace(
        figures, hints=hints, caveats=exercise.one_of_each_kind(_caveats(run.checks))
    )
    # Add the longest time without service, and the counts of needless changes of leader. They do not affect this check,
    # so an exception in computing them is ignored here. The outage is then reported as not known.
    with contextlib.suppress(Exception):
        progress = run.once(progress_of)
        disruptions = dict(progress.disruptions.counts)
        figures = msgspec.structs.replace(figures, longest_stall=progress.longest, disruptions=disruptions)
        outage = progress.longest_outage()
        figures = msgspec.structs.replace(figures, longest_outage=outage, searched_s=figures.load_s)
    valid: Valid = "valid"
    lacks_failover = bool(figures.failover_gap())
    if lacks_failover and Requirements.of_run(run.config).failover:  # a single run requires one
        valid = "unknown"
    # `untested` gives a line on each thing that the run left out. `code` below is ignored if the check is valid.
    lines = (*untested(figures, run.config, run.record), *hints)
    used = (Grant(NO_FAILOVER),) if _uses_no_failover(run, figures) else ()
    yield Check(CHECK, valid, lines, msgspec.to_builtins(figures), code="no-failover", excuses=used)


def _uses_no_failover(run: FinishedRun, figures: exercise.Exercise) -> bool:
    """Return whether faults hit the leader, no other node took over, and none had to."""
    if run.config.nodes == 1 or not figures.leader_hits or figures.leader_changes != 0:
        return False
    return figures.failover_s == 0 or run.config.require_failover is False


def _caveats(checks: Sequence[Check]) -> Iterator[str]:
    """Yield the notes of the checks of the history and of the adapter, which weaken their pass."""
    for check in checks:
        if check.valid == "valid" and check.name == adapter.CHECK:
            yield from check.lines
        elif check.valid == "valid":
            yield from (line.removeprefix("note: ") for line in check.brief[1:])


def pass_lines(figures: exercise.Exercise) -> Iterator[Line]:
    """For the summary of a pass, say how many writes waited for a majority, if that is known."""
    if not figures.judged_writes:
        return
    line = f"{figures.backed_writes} of {counted(figures.judged_writes, 'write')} waited for a majority"
    # A *proof* is a further run that injects faults right after a response which came before a majority had the write.
    # It is harmless if nothing went wrong in it.
    if proofs := sum(figures.harmless_proofs.values()):
        line += f"; faults right after early responses did no harm in {counted(proofs, 'further run')}"
    yield Row("quorum", line, title="")
