"""Counts how long the load was, how much of it was an outage, and how much its operations contended."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers import Op
from splitbrain.harness.run.checks.figures import Figures, first

if TYPE_CHECKING:
    from splitbrain.harness.run.checks.finished_run import FinishedRun


class Load(Figures, frozen=True):
    """The clients' operations up to the time limit."""

    #: The time under load; 0 for a scenario, which has no clients of ours.
    load_s: float = 0.0
    #: The part of it in complete outages of two seconds or more, and the longest of those.
    outage_s: float = 0.0
    longest_outage_s: Annotated[float, max] = 0.0
    #: The pairs of operations that were in flight together, and those of them that shared a key.
    concurrent_pairs: int = 0
    contending_pairs: int = 0


class Latency(Figures, frozen=True):
    """The latency of a healthy cluster."""

    is_reported = False

    #: For the basic check without faults, the percentiles of its operations.
    latency_ms: Annotated[dict[str, float], first] = {}


def count(run: FinishedRun) -> Iterator[Figures]:
    from splitbrain.harness.run.checks.progress.availability import Availability, availability_of  # noqa: PLC0415 - not for a scenario

    availability = Availability(**run.once(availability_of).details)
    concurrent, contending = _pairs(run.ops, run.load_ns)
    yield Load(
        load_s=round(run.load_ns / 1e9, 3),
        outage_s=round(availability.share_out_in_all * run.load_ns / 1e9, 3),
        longest_outage_s=round(availability.longest_outage_s, 3),
        concurrent_pairs=concurrent,
        contending_pairs=contending,
    )


def _pairs(ops: Sequence[Op], load_ns: int) -> tuple[int, int]:
    """Count the pairs of operations that were in flight together, and those that shared a key."""
    from splitbrain.harness.definition.plan.operations import keys_of  # noqa: PLC0415 - likewise

    in_flight: dict[int | str, set[str]] = {}
    by_key: dict[str, set[int | str]] = {}
    concurrent = contending = 0
    for op in ops:
        if op.time_ns >= load_ns:
            break
        if op.type == "invoke":
            keys = keys_of(op.f, op.key, op.value) or {""}  # without a key there is one object
            processes_by_key = [by_key.setdefault(key, set()) for key in keys]
            concurrent += len(in_flight)
            contending += len(
                processes_by_key[0] if len(processes_by_key) == 1 else set().union(*processes_by_key)
            )
            in_flight[op.process] = keys
            for processes in processes_by_key:
                processes.add(op.process)
        else:
            for key in in_flight.pop(op.process, ()):
                by_key[key].discard(op.process)
    return concurrent, contending
