"""Control of Python's garbage collector during simulated runs.

A run creates millions of objects, and reference counting frees nearly all of them. So the cycle collector is off during
a run, and the objects from before the run are frozen (`gc.freeze`), which makes collections skip them.

Each run still leaves some reference cycles. Those in the young generations are collected before the next run, which is
cheap. Python would hardly ever collect those in the oldest generation, and a long series of runs would exhaust the
memory. So this module starts a full collection whenever the number of objects has grown enough to be worth its cost.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

#: A full collection is due when there are more than `GROWTH` times as many objects as after the last one, plus
#: `GROWTH_MIN`.
GROWTH, GROWTH_MIN = 1.25, 10_000
RUNS_BETWEEN_COUNTS = 16  # the objects are counted only once in this many runs


class _Stats:
    """The number of objects after the last collection, and the number of runs."""

    objects = runs = 0

    @classmethod
    def reset(cls) -> None:
        """Measure growth from the next run on."""
        cls.objects = cls.runs = 0


# A forked worker starts counting afresh. If it collected its parent's garbage, it would write to, and so copy, all the
# memory that the two share.
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_Stats.reset)


@contextmanager
def collector_paused() -> Iterator[None]:
    """Turn the collector off for the length of the block."""
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        gc.collect(1)  # the young generations
        gc.freeze()
        if _Stats.runs % RUNS_BETWEEN_COUNTS == 0:
            _collect_if_grown()
        _Stats.runs += 1
        yield
    finally:
        gc.unfreeze()
        gc.enable()


def _collect_if_grown() -> None:
    if not _Stats.objects:  # the first count, which is the baseline
        _Stats.objects = _object_count()
    elif _object_count() > _Stats.objects * GROWTH + GROWTH_MIN:
        gc.unfreeze()
        gc.collect()
        gc.freeze()
        _Stats.objects = _object_count()


def _object_count() -> int:
    """Estimate the number of objects. The exact count takes linear time, and is used only without pymalloc."""
    return sys.getallocatedblocks() or gc.get_freeze_count()


def collect_young() -> None:
    """Collect only the objects that were created since `collector_paused` was entered."""
    # Frozen objects are in no generation, so generation 2 holds only objects of this run. Skip it if it is empty:
    # collecting it would make Python conclude that few objects live long, and start full collections too soon.
    gc.collect(2 if gc.get_objects(generation=2) else 1)
