"""How much of a run the system answered: a run in which it hardly did has tested hardly anything.

Rules of this module
    1. An operation was answered if it succeeded, or if its condition was not met: that is an answer too.
    2. An outage is a time in which operations were under way and none was answered. A pause of the clients is none.
    3. Only the time under load counts; what is read after everything was healed does not.
    4. One answer between two outages makes no test: outages count together as well, with a floor of their own.
    5. On real nodes, reads and writes are also measured separately: one kind must not hide an outage of the other.

>>> spans = [Span(0, 0, 10, "ok"), Span(1, 10, 500, "info"), Span(2, 400, 700, "ok"), Span(3, 800, 810, "ok")]
>>> found = measure(spans, [], 1000)
>>> found.share_ok, found.outage_from_s, found.share_out, found.recovery_s
(0.75, 1e-08, 0.69, None)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import pairwise

import msgspec

from splitbrain.checkers import Op
from splitbrain.harness.plan.operations import PlannedOp
from splitbrain.harness.record.facts import FaultRecord
from splitbrain.harness.verdict.effect import NEVER_NS, Span

# Chosen so that runs of the simulator pass with all workloads and mixes of faults.
SHARE_OUT_MAX = 0.7  # of the time under load, for one outage
SHARE_OUT_IN_ALL_MAX = 0.8  # for all that last `LONG_NS` or more
LONG_NS = 2_000_000_000  # a shorter one may be an operation that takes its time
OUTAGE_S_MIN = 5.0
FAULTS_NAMED = 5
OTHER_READS = ("look", "watch", "poll", "assign")
KIND_OPERATIONS_MIN = 20  # the gaps between fewer would look like outages
Outage = tuple[int, int]  # from when to when, in nanoseconds of the run


class Availability(msgspec.Struct, frozen=True):
    """What clients got of the system under load.

    Attributes:
        share_ok: of all operations, those that were answered.
        longest_outage_s: the longest time without an answer while some were asked for.
        outage_from_s: when that began.
        share_out: of the time under load, that in the longest outage.
        recovery_s: the longest that clients waited for an answer once no fault was in force any more.
        share_out_in_all: of the time under load, that in all outages of two seconds or more.
        by_kind: on real nodes, the same figures for `read` and for `write`.
    """

    share_ok: float
    longest_outage_s: float
    outage_from_s: float
    share_out: float
    recovery_s: float | None
    share_out_in_all: float = 0.0
    by_kind: dict[str, Availability] | msgspec.UnsetType = msgspec.UNSET


def reads_and_writes(spans: Sequence[Span], ops: Sequence[Op], end_ns: int) -> dict[str, list[Span]]:
    """Split the load into `read` and `write`. An operation whose condition was not met is neither."""
    kinds: dict[str, list[Span]] = {"read": [], "write": []}
    for span in spans:
        if span.invoked_ns < end_ns and span.error != "mismatch":
            op = ops[span.place]
            is_read = op.f in OTHER_READS or PlannedOp(0, 0, op.f, op.key, op.value).is_read
            kinds["read" if is_read else "write"].append(span)
    return {kind: own for kind, own in kinds.items() if len(own) >= KIND_OPERATIONS_MIN}


def unstarted_load(started: int, skipped: int) -> tuple[str, ...]:
    """Return a note if most of the planned operations never started."""
    note = (
        f"only {started} of {started + skipped} planned operations started, because all clients were waiting for "
        "responses; raise --concurrency or lower --rate"
    )
    return (note,) if skipped > started else ()


def measure(spans: Sequence[Span], faults: Sequence[FaultRecord], end_ns: int) -> Availability:
    """All figures of a run whose load ended then."""
    asked = [span for span in spans if span.invoked_ns < end_ns]
    answers = sorted(span.completed_ns for span in asked if span.is_answered)
    outages = outages_of(spans, end_ns)
    longest = max(outages, key=_length, default=(0, 0))
    return Availability(
        share_ok=round(len(answers) / len(asked), 4) if asked else 0.0,
        longest_outage_s=(longest[1] - longest[0]) / 1e9,
        outage_from_s=longest[0] / 1e9,
        share_out=round((longest[1] - longest[0]) / end_ns, 4) if end_ns else 0.0,
        recovery_s=_recovery_s(faults, answers, end_ns),
        share_out_in_all=round(sum(map(_length, _long(outages))) / end_ns, 4) if end_ns else 0.0,
    )


def too_little(
    found: Availability,
    outages: Sequence[Outage],
    faults: Sequence[FaultRecord],
    end_ns: int,
    kind: str = "operation",
) -> list[str]:
    """Why a run has tested too little to be called valid, with the faults that did it; nothing where it has not."""
    if found.share_out > SHARE_OUT_MAX and found.longest_outage_s > OUTAGE_S_MIN:
        those = [max(outages, key=_length)]
        what = (
            f"no {kind} was answered for {found.longest_outage_s:.1f} s of {end_ns / 1e9:.1f} s, from "
            f"{found.outage_from_s:.1f} s on; the run tested too little, since that is more than {SHARE_OUT_MAX:.0%}"
        )
    elif (
        found.share_out_in_all > SHARE_OUT_IN_ALL_MAX
        and sum(map(_length, _long(outages))) > OUTAGE_S_MIN * 1e9
    ):
        those = _long(outages)
        what = (
            f"no {kind} was answered for {sum(map(_length, those)) / 1e9:.1f} s of {end_ns / 1e9:.1f} s, in "
            f"{len(those)} outages; the run tested too little, since that is more than {SHARE_OUT_IN_ALL_MAX:.0%}"
        )
    else:
        return []
    shares = {fault.event.id: _share_ns(fault, those) / sum(map(_length, those)) for fault in faults}
    names = {fault.event.id: fault.text or fault.kind for fault in faults}
    worst = sorted((one for one in shares if shares[one] > 0), key=lambda one: -shares[one])[:FAULTS_NAMED]
    return [
        what,
        *(f"fault {one} was active during {shares[one]:.0%} of the outage: {names[one]}" for one in worst),
        "if the system was only slow to recover, use fewer kinds of faults, or a longer --fault-interval",
    ]


def _length(outage: Outage) -> int:
    return outage[1] - outage[0]


def _long(outages: Sequence[Outage]) -> list[Outage]:
    return [outage for outage in outages if _length(outage) >= LONG_NS]


def _share_ns(fault: FaultRecord, outages: Sequence[Outage]) -> float:
    """How much of these outages a fault was in force."""
    if fault.started_ns is None:
        return 0.0
    stopped_ns = NEVER_NS if fault.stopped_ns is None else fault.stopped_ns
    return sum(max(0, min(stopped_ns, to_ns) - max(fault.started_ns, from_ns)) for from_ns, to_ns in outages)


def outages_of(spans: Sequence[Span], end_ns: int) -> list[Outage]:
    """From the first operation after an answer, or under way at it, to the next answer."""
    asked = [span for span in spans if span.invoked_ns < end_ns]
    answers = sorted(span.completed_ns for span in asked if span.is_answered)
    begun = sorted(span.invoked_ns for span in asked)
    ended = sorted(span.completed_ns for span in asked)
    found = []
    for after_ns, before_ns in pairwise([0, *(at_ns for at_ns in answers if at_ns < end_ns), end_ns]):
        is_waited_for = bisect_left(begun, after_ns) > bisect_right(ended, after_ns)
        place = bisect_left(begun, after_ns)
        from_ns = after_ns if is_waited_for else begun[place] if place < len(begun) else end_ns
        if from_ns < before_ns:
            found.append((from_ns, before_ns))
    return found


def _recovery_s(faults: Sequence[FaultRecord], answers: Sequence[int], end_ns: int) -> float | None:
    """None where faults were in force to the end."""
    times = [
        (fault.started_ns, NEVER_NS if fault.stopped_ns is None else fault.stopped_ns)
        for fault in faults
        if fault.started_ns is not None
    ]
    waits = []
    for _, healed_ns in times:
        if healed_ns < end_ns and not any(start <= healed_ns < stop for start, stop in times):
            place = bisect_left(answers, healed_ns)
            waits.append((answers[place] if place < len(answers) else end_ns) - healed_ns)
    return max(waits) / 1e9 if waits else None
