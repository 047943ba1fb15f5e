"""The plan of a run: every random choice that can be made in advance, drawn from a seed and stored before the run."""

from splitbrain.harness.plan.model import (
    BEYOND_S_MAX,
    LIVENESS_OVERLAP_MS,
    PLAN_VERSION,
    SLOW_START_MS,
    Plan,
    catalogue_of,
    check_operations,
    draw,
    encode,
    encode_for,
    read,
    timing_of,
    with_faults,
)

__all__ = [
    "BEYOND_S_MAX",
    "LIVENESS_OVERLAP_MS",
    "PLAN_VERSION",
    "SLOW_START_MS",
    "Plan",
    "catalogue_of",
    "check_operations",
    "draw",
    "encode",
    "encode_for",
    "read",
    "timing_of",
    "with_faults",
]
