"""Has `silent_follower` measure for how long the system waits for one, if the verdict of a run depends on that."""

from __future__ import annotations

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.definition.plan.components import Components
from splitbrain.harness.errors import CutShort, Interrupted, SetupError
from splitbrain.harness.run.checks.progress.liveness import Progress as Liveness
from splitbrain.harness.run.progress import Announcer, Progress
from splitbrain.harness.store.ending import Ending, Reason
from splitbrain.harness.store.facts import RunRecord
from splitbrain.harness.store.recorder import Recorder


def measure_if_needed(
    plan: Plan, components: Components, recorder: Recorder, record: RunRecord, progress: Progress
) -> None:
    if _may_have_waited_for_follower(recorder, components, record):
        _allow_for_silent_follower(plan, components, record, progress)


def _may_have_waited_for_follower(recorder: Recorder, components: Components, record: RunRecord) -> bool:
    """Whether the verdict depends on the time in which the system gives up on a silent follower."""
    if record.recovery is not None and record.recovery.late_majorities:
        return True
    if components.system.adapter is None:
        return False
    try:
        return Liveness(recorder.ops, components.system, components.config, record).depends_on_follower_wait()
    except Exception:  # noqa: BLE001 - the check `liveness` raises it again, and is then unknown
        return False


def _allow_for_silent_follower(
    plan: Plan, components: Components, record: RunRecord, progress: Progress
) -> None:
    """Measure that time, and add it to the record. No plan keeps it, since a fix may well change it."""
    from splitbrain.harness.run.probes import silent_follower  # noqa: PLC0415 - only for real nodes

    adapter, recovery = components.system.adapter, record.recovery
    if recovery is not None and adapter is not None and (bound_s := adapter.stall_bound_s) is not None:
        recovery.blame_late_majority(lambda late: late.waited_s <= bound_s)  # a declared bound is final
        return
    if isinstance(progress, Announcer):
        progress.announce("measuring for how long a healthy cluster waits for a silent follower")
    try:
        record.follower_wait = silent_follower.measure(components, record, is_confined=plan.is_confined)
    except Interrupted:
        record.ending = Ending(Reason.INTERRUPT, record.end_ns // 1_000_000)
        record.add_problems("the wait for a silent follower was not measured", code="interrupted")
    except (SetupError, CutShort) as error:
        # A run with a problem neither passes nor is blamed for a stall.
        problem = f"the run had a long outage, and the wait for a silent follower is unknown: {error}"
        record.add_problems(problem, code="harness-error")
    else:
        if recovery is not None:
            recovery.blame_late_majority(lambda late: late.late_s <= record.follower_wait.seconds)
