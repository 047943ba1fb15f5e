"""Hypothesis strategies for plans, faults and histories."""

from splitbrain.harness.search.shrink.attempt import attempt
from splitbrain.harness.testing.strategies import (
    broken_histories,
    fault_plans,
    faults,
    plans,
    valid_histories,
)

__all__ = ["attempt", "broken_histories", "fault_plans", "faults", "plans", "valid_histories"]
