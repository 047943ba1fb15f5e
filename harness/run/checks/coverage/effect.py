"""The check `faults`: whether each kind of fault had an effect.

An operation overlaps a fault if it was in flight at some time while the fault was active. A fault is "proved" if a
probe observed that it was active. A kind of fault had an effect if one of its faults overlapped an operation and was
proved; one that came without its aim, at its deadline, does not count. The report names each kind without an effect;
with `require_effect`, the verdict is then ``unknown``.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, NamedTuple

from msgspec import UNSET, to_builtins

from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.requirements import Requirements, fault_kinds
from splitbrain.harness.errors import Valid
from splitbrain.harness.run.checks.base import Check
from splitbrain.harness.run.checks.figures import Figures, by_key
from splitbrain.harness.run.checks.findings import FaultWithoutEffect, Reason
from splitbrain.harness.run.checks.spans import Span, spans_in
from splitbrain.harness.store.facts import BARE_MAJORITY, FaultRecord, RunRecord
from splitbrain.harness.store.results import StoredFault
from splitbrain.nemesis.excuses import NEVER_NS, OPTIONAL_FAULT, Grant

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun

CHECK = "faults"
INDEXES_MAX = 1_000  # of overlapping operations that are stored for one fault


def _unless_it_had_effect(why_not: str, other_why_not: str) -> str:
    return other_why_not and why_not


class Effects(Figures, frozen=True):
    """Whether the faults took effect."""

    is_reported = False
    counts_basic_checks = False

    #: For each kind of fault in the settings, "" if it took effect, else why it did not.
    effects: Annotated[dict[str, str], by_key(_unless_it_had_effect)] = {}

    @classmethod
    def of(cls, config: Config, checks: Sequence[Check]) -> Effects:
        kinds = fault_kinds(config)
        why_not: Mapping[str, str] = {}
        for check in checks:
            if check.name == CHECK:  # it has no details if it crashed, and then no effect is known
                why_not = check.details.get("without_effect", dict.fromkeys(kinds, "its check crashed"))
        return cls({kind: why_not.get(kind, "") for kind in kinds})


class Overlap(NamedTuple):
    """The operations that overlapped a fault: their number, also by outcome, and the first `INDEXES_MAX` indexes."""

    total: int
    by_outcome: dict[str, int]
    indexes: tuple[int, ...]


class Overlaps:
    """Finds the operations that a fault overlapped."""

    def __init__(self, spans: Sequence[Span]) -> None:
        self._by_start = sorted(spans, key=lambda span: span.invoked_ns)
        self._starts = [span.invoked_ns for span in self._by_start]
        self._ends = sorted(span.completed_ns for span in spans)
        self._longest_ns = max(
            (span.completed_ns - span.invoked_ns for span in spans if span.completed_ns < NEVER_NS), default=0
        )
        self._open_ended = [span for span in self._by_start if span.completed_ns == NEVER_NS]

    def count(self, fault: FaultRecord) -> int:
        """Return the number of operations that overlapped a fault."""
        if fault.started_ns is None:
            return 0
        stop_ns = NEVER_NS if fault.stopped_ns is None else fault.stopped_ns
        # Those that began before the fault ended, minus those that ended before it began.
        return bisect_right(self._starts, stop_ns) - bisect_left(self._ends, fault.started_ns)

    def of(self, fault: FaultRecord) -> Overlap:
        """Return the operations that overlapped a fault."""
        if fault.started_ns is None:
            return Overlap(0, {}, ())
        start_ns = fault.started_ns
        stop_ns = NEVER_NS if fault.stopped_ns is None else fault.stopped_ns
        # No completed operation lasts longer than `_longest_ns`, so one that began before `first` can overlap the
        # fault only if it never completed.
        first = bisect_left(self._starts, start_ns - self._longest_ns)
        last = bisect_right(self._starts, stop_ns)
        overlapping = [span for span in self._by_start[first:last] if span.completed_ns >= start_ns]
        overlapping += [span for span in self._open_ended if span.invoked_ns < start_ns - self._longest_ns]
        by_outcome: dict[str, int] = {}
        for span in overlapping:
            by_outcome[span.outcome] = by_outcome.get(span.outcome, 0) + 1
        indexes = tuple(sorted(span.invoke_index for span in overlapping)[:INDEXES_MAX])
        return Overlap(len(overlapping), dict(sorted(by_outcome.items())), indexes)


def evaluate(run: FinishedRun) -> Iterator[Check]:
    config, record = run.config, run.record
    if not config.faults and not record.faults:
        return
    kinds = fault_kinds(config) or _kinds_in_record(record)
    overlaps = Overlaps(run.once(spans_in))
    missing = without_effect(kinds, record.faults, overlaps, is_test_driven=record.is_test_driven)
    if record.early_stop or record.deadline_ms:  # the rest of the plan might have had the effect
        missing = {kind: FaultWithoutEffect(kind, "run-stopped") for kind in missing}
    yield check_faults(missing, is_required=Requirements.of_run(config).each_fault)


def count(run: FinishedRun) -> Iterator[Figures]:
    yield Effects.of(run.config, run.checks)


def _kinds_in_record(record: RunRecord) -> list[str]:
    """Return the kinds of the run's faults, for a hand-written plan whose configuration names none."""
    return list(dict.fromkeys(fault.kind for fault in record.faults if fault.kind != BARE_MAJORITY))


def check_faults(missing: Mapping[str, FaultWithoutEffect], *, is_required: bool) -> Check:
    """Report the kinds of fault that had no effect; the run is unknown if an effect is required."""
    valid: Valid = "unknown" if missing and is_required else "valid"
    reasons = {kind: finding.explanation() for kind, finding in missing.items()}
    check = Check.of(CHECK, valid, [*missing.values()], without_effect=reasons)
    if missing and not is_required:
        return replace(check, excuses=(Grant(OPTIONAL_FAULT),))
    return check


def without_effect(
    kinds: Sequence[str],
    faults: Sequence[FaultRecord],
    overlaps: Overlaps | None,
    *,
    is_test_driven: bool = False,
) -> dict[str, FaultWithoutEffect]:
    """Return the kinds that had no effect, each with the reason.

    `overlaps` is None for a scenario, a simulated test that need not record operations; every injected fault then
    counts as overlapped.
    """
    missing: dict[str, FaultWithoutEffect] = {}
    for kind in kinds:
        # To have an effect, a fault must be planned, be injected, overlap an operation, and be proved.
        planned = [fault for fault in faults if fault.kind == kind and not fault.is_unaimed]
        injected = [fault for fault in planned if fault.started_ns is not None]
        overlapped = injected
        if overlaps is not None:
            overlapped = [
                fault for fault in injected if overlaps.count(_as_felt(fault, is_test_driven=is_test_driven))
            ]
        if any(fault.evidence.verdict == "proved" for fault in overlapped):
            continue

        # The reason names the step at which the furthest fault got stuck.
        if overlapped:
            observations = [line for fault in overlapped for line in fault.evidence.lines]
            missing[kind] = FaultWithoutEffect(kind, "unconfirmed", observations[0] if observations else "")
        elif injected:
            missing[kind] = FaultWithoutEffect(kind, "no-request" if is_test_driven else "no-overlap")
        elif is_test_driven:
            missing[kind] = FaultWithoutEffect(kind, "test-ended")
        elif planned:
            missing[kind] = FaultWithoutEffect(kind, _why_not_injected(planned))
        else:
            missing[kind] = FaultWithoutEffect(kind, "not-planned")
    return missing


def _as_felt(fault: FaultRecord, *, is_test_driven: bool) -> FaultRecord:
    """Return a fault as if it had never been healed, if later operations still test it."""
    # A user's test may wait while a fault is active, and look afterwards at what is left. And a node that was killed,
    # however briefly, has lost its memory for good.
    if is_test_driven or fault.killed:
        return replace(fault, stopped_ns=None)
    return fault


def _why_not_injected(faults: Sequence[FaultRecord]) -> Reason:
    if all(fault.event.when is not None for fault in faults):  # `when` is a trigger, such as an election
        return "not-triggered"
    return "too-late" if all(fault.is_late for fault in faults) else "not-injected"


def stored_fault(fault: FaultRecord, overlaps: Overlaps) -> StoredFault:
    """Return the entry of a fault in `results.json`."""
    overlap = overlaps.of(fault)
    trigger = fault.event.when
    return StoredFault(
        id=fault.event.id,
        kind=fault.kind,
        description=fault.description,
        start_s=_seconds(fault.started_ns),
        stop_s=_seconds(fault.stopped_ns),
        overlapped_ops=overlap.total,
        overlapped_by_outcome=overlap.by_outcome,
        overlapped_indexes=overlap.indexes,
        proof=fault.evidence.verdict,
        evidence=fault.evidence.lines,
        caused=fault.caused,
        is_late=fault.is_late,
        requested_ms=fault.requested_ms,
        leader=fault.leader,
        hit_leader=fault.hit_leader,
        text=fault.text,
        trigger=trigger.on if trigger else None,
        set_off=fault.set_off if trigger else UNSET,
        pinned=to_builtins(fault.pinned) if fault.pinned else UNSET,
    )


def _seconds(at_ns: int | None) -> float | None:
    return None if at_ns is None else round(at_ns / 1e9, 3)
