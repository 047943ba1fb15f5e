"""The check `invariants`: the nodes must keep the invariants of their protocol, whatever the clients saw.

The simulator monitors all invariants of Raft after each event. Of real servers, only one can be seen: an election
term has at most one leader (`harness.run.checks.nodes.election_safety`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from splitbrain.checkers import Op
from splitbrain.harness.definition.drivers.invariants import InvariantViolation
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.store.ending import Reason
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.failure import INVARIANT, Failure

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "invariants"


def evaluate(run: FinishedRun) -> tuple[Check, ...]:
    return check_invariants(run.record)


def check_invariants(record: RunRecord) -> tuple[Check, ...]:
    """Return the check, if invariants were monitored."""
    if record.violations is None:
        return ()
    # The violations become the check's `findings`, and give it its lines.
    check = Check.of(CHECK, "invalid" if record.violations else "valid", record.violations)
    if record.ended_by(Reason.INVARIANT):
        note = f"  the run was stopped at this violation, after {record.end_ns / 1e9:.3f} s"
        check = replace(check, lines=(*check.lines, note))
    return (check,)


def locate(check: Check, default: Failure, _ops: Sequence[Op], record: RunRecord) -> Iterator[Failure]:
    """Yield a failure for each broken invariant. They all have the time of the first, `violated_ns`.

    Each is a copy of `default`, the failure that the check gets if nothing more is known.
    """
    if record.violated_ns is not None:
        default = replace(default, time_ns=record.violated_ns)
    for violation in check.findings:
        assert isinstance(violation, InvariantViolation)
        what = INVARIANT + violation.invariant  # "invariant NAME"
        yield replace(default, what=what, anomaly=violation.anomaly(), reason=violation.headline())
