"""The last shrink pass: Hypothesis reduces the numbers of a small plan.

Hypothesis finds the smallest failing value of each number, and of pairs where one must grow for the other to shrink. So
the plan is written as a list of numbers: the gaps between its steps in milliseconds, and the worker of each operation.
That list is put into an in-memory example database, from which Hypothesis replays and shrinks it.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import hypothesis
from hypothesis import strategies as st
from hypothesis.database import InMemoryExampleDatabase, choices_to_bytes
from msgspec.structs import replace

from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.search.shrink import edits

SHRINKS_MAX = 2_000
NUMBERS_MAX = 120  # a plan with more is not small yet
KEY = b"plan"  # of the example in the database


class Numbers(NamedTuple):
    """The numbers that describe a plan's timing and workers."""

    gaps_ms: tuple[int, ...]
    workers: tuple[int, ...]


def numbers_of(plan: Plan) -> Numbers:
    """Extract the numbers of a plan."""
    times = [0, *_instants(plan)]
    gaps = tuple(later - at for at, later in itertools.pairwise(times))
    return Numbers(gaps, tuple(op.worker for op in (*plan.ops, *plan.final)))


def with_numbers(plan: Plan, numbers: Numbers) -> Plan:
    """Return the plan with these numbers."""
    new_time_ms = dict(zip(_instants(plan), itertools.accumulate(numbers.gaps_ms), strict=True))
    workers = iter(numbers.workers)
    ops = tuple(
        replace(op, at_us=new_time_ms.get(op.at_us // 1000, 0) * 1000 + op.at_us % 1000, worker=next(workers))
        for op in plan.ops
    )
    final = tuple(replace(op, worker=next(workers)) for op in plan.final)
    faults = []
    for event in plan.faults:
        start_ms = new_time_ms.get(event.start_ms, 0)
        faults.append(
            replace(event, start_ms=start_ms, stop_ms=max(start_ms + 1, new_time_ms[event.stop_ms]))
        )
    limit_ms = new_time_ms[edits.limit_ms(plan)]
    return edits.with_limit_ms(replace(plan, ops=ops, final=final, faults=tuple(faults)), limit_ms)


def _instants(plan: Plan) -> list[int]:
    """Return the distinct times of the plan's steps and of its end, in milliseconds, without 0."""
    return [at_ms for at_ms in edits.instants_ms(plan) if at_ms > 0] or [1]


def shrink_numbers(plan: Plan, test: Callable[[Plan], bool]) -> None:
    """Search for smaller numbers. `test` returns whether a plan fails, and keeps the best one."""
    numbers = numbers_of(plan)
    count = len(numbers.gaps_ms) + len(numbers.workers)
    if not 0 < count <= NUMBERS_MAX:
        return
    database = InMemoryExampleDatabase()
    # Append a spare 0: Hypothesis assumes that a stored example which matches its draws exactly is shrunk already.
    database.save(KEY, choices_to_bytes((*numbers.gaps_ms, *numbers.workers, 0)))

    verdicts = {numbers: True}  # Hypothesis asks about its best example again

    def fails(drawn: tuple[Sequence[int], Sequence[int]]) -> bool:
        candidate = Numbers(tuple(drawn[0]), tuple(drawn[1]))
        if candidate not in verdicts:
            verdicts[candidate] = test(with_numbers(plan, candidate))
        return verdicts[candidate]

    def up_to(highest: Sequence[int]) -> st.SearchStrategy[tuple[int, ...]]:
        return st.tuples(*(st.integers(0, number) for number in highest))

    settings = hypothesis.settings(
        database=database, derandomize=False, deadline=None, max_examples=SHRINKS_MAX,
        phases=(hypothesis.Phase.reuse, hypothesis.Phase.shrink),
        suppress_health_check=list(hypothesis.HealthCheck),
    )  # fmt: skip
    hypothesis.find(
        st.tuples(up_to(numbers.gaps_ms), up_to(numbers.workers)), fails, settings=settings, database_key=KEY
    )
