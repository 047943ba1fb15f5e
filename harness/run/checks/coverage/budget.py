"""The check `budget`: a run that was cut short by the time budget of a sweep or nightly run must have tested enough.

At its *deadline*, a run ends its load of requests, and goes on to its final reads. If it takes far longer, it is in
*overtime*, and is stopped at once.

The first row that fits decides:

    the run                                                          this check
    is unknown for a reason that more time would not remove          valid; the other check keeps the run unknown
    ended at its deadline, no check is unknown, `has_tested_enough`  valid, with a note
    any other, such as one in overtime or without a healed fault     unknown
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from splitbrain.checkers import Op
from splitbrain.checkers.verdict.unknown import TOO_LITTLE
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.requirements import fault_kinds
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.run.checks.base import Check, merged
from splitbrain.harness.run.checks.coverage.effect import Overlaps, without_effect
from splitbrain.harness.run.checks.coverage.failover import failovers_of
from splitbrain.harness.run.checks.design import design_of
from splitbrain.harness.run.checks.progress.availability import check_availability
from splitbrain.harness.run.checks.progress.request_errors import required_operations
from splitbrain.harness.run.checks.progress.stats import check_operations
from splitbrain.harness.run.checks.spans import spans_of
from splitbrain.harness.store.ending import BUDGET_CHECK, Reason
from splitbrain.harness.store.facts import RunRecord

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = BUDGET_CHECK


def evaluate(run: FinishedRun) -> Iterator[Check]:
    ending = run.record.ending  # why the run ended before its plan did, if it did
    if ending is None or ending.rule.check != CHECK:  # an ending that is not the budget's has another check
        return
    line = f"the budget ended the load after {ending.at_ms / 1000:.1f} s"
    # Collect the codes that say why earlier checks are unknown, such as "no-success". Leave out a check that is unknown
    # because a node crashed: it shows a bug.
    codes = {check.code for check in run.checks if check.valid == "unknown" and not check.shows_bug}
    could_pass = not codes and ending.reason is Reason.DEADLINE
    if codes - TOO_LITTLE:
        # Another check is unknown for a reason that more time would not remove. The run stays unknown because of that
        # check, and this one passes, so that the user is not told to raise the budget.
        yield Check(CHECK, "valid", (line,))
    elif could_pass and has_tested_enough(run.ops, run.system, run.config, run.record):
        yield Check(CHECK, "valid", (line,))
    else:
        yield Check(CHECK, "unknown", (f"{line}, and the run tested too little",), code="cut-short")


def may_end_load(
    ops: Sequence[Op], system: Driver, config: Config, record: RunRecord, required_faults: Sequence[str]
) -> bool:
    """Return `has_tested_enough` during the load; True if it raises, since an exception would lose the whole run."""
    try:
        return has_tested_enough(ops, system, config, record, required_faults)
    except Exception:  # noqa: BLE001 - the checks after the run ask again, and report the mistake
        return True


def has_tested_enough(
    ops: Sequence[Op], system: Driver, config: Config, record: RunRecord, required_faults: Sequence[str] = ()
) -> bool:
    """Whether a load has tested enough. The caller has set the time limit in `config` to the end of that load.

    If it has faults, one kind of them, and each of `required_faults`, must have taken effect and been healed. Each
    kind of operation must have succeeded, and the system must have answered for enough of the time. If faults hit the
    leader, another node must have taken over.
    """
    if config.liveness:  # the test of `--liveness` comes only after the whole load
        return False

    spans = spans_of(ops)  # each operation, from its invocation to its completion
    kinds = fault_kinds(config)
    end_ns = 1e9 * config.time_limit_s
    healed = [fault for fault in record.faults if fault.stopped_ns and fault.stopped_ns < end_ns]
    # `Overlaps` finds the operations that ran during a fault.
    untested_kinds = without_effect(kinds, healed, Overlaps(spans))
    if kinds and all(kind in untested_kinds for kind in kinds):
        return False
    if any(kind in untested_kinds for kind in required_faults):
        return False

    required = required_operations(ops, config)  # without the kinds that need not succeed
    stats = check_operations(required)
    availability = check_availability(spans, config, record, ops)
    if merged([stats, availability]) != "valid":  # the worse of the two
        return False
    return not failovers_of(system, config, record, design_of(system, config, record)).gap()
