"""Plans as numbers for Hypothesis: there and back, smaller only, and never an exception from inside."""

import msgspec
import pytest

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config import Config
from splitbrain.harness.search.shrink import edits, numbers


@pytest.fixture
def plan():
    return plans.draw(Config(time_limit_s=0.2, rate_hz=40, faults=("kill",)), seed=3)


def test_a_plan_is_its_numbers(plan):
    assert numbers.with_numbers(plan, numbers.numbers_of(plan)) == plan
    assert sum(numbers.numbers_of(plan).gaps_ms) == 200


@pytest.mark.integration
def test_the_smallest_numbers_are_found_that_still_fail(plan):
    def fails(candidate):
        return candidate.ops[3].worker >= 3 and edits.limit_ms(candidate) >= 100

    best = []
    numbers.shrink_numbers(plan, lambda candidate: fails(candidate) and (best.append(candidate) or True))
    assert best[-1].ops[3].worker == 3
    assert {op.worker for op in best[-1].ops} == {0, 3}
    assert edits.limit_ms(best[-1]) == 100
    assert [op.key for op in best[-1].ops] == [op.key for op in plan.ops]


@pytest.mark.integration
def test_who_always_says_no_changes_nothing_and_nothing_is_raised(plan):
    asked = []
    numbers.shrink_numbers(plan, asked.append)
    assert asked
    assert plan not in asked, "the plan itself need not be run again"


def test_no_number_grows(plan):
    before = numbers.numbers_of(plan)
    numbers.shrink_numbers(plan, lambda candidate: smaller(numbers.numbers_of(candidate), before))


def smaller(after, before):
    assert sum(after.gaps_ms) <= sum(before.gaps_ms)
    assert all(a <= b for a, b in zip(after.workers, before.workers, strict=True))
    return len(after.workers) > 0


def test_a_large_plan_is_left_alone():
    plan = plans.draw(Config(time_limit_s=5.0), seed=3)
    numbers.shrink_numbers(msgspec.structs.replace(plan), lambda _: pytest.fail("asked"))
