"""Control of Python's garbage collector during simulated runs.

A run creates millions of objects, and reference counting frees nearly all of them. So the collector is off during a
run, and older objects are frozen. Each run leaves some reference cycles. Young ones are collected before
the next run, which is cheap. The collector would hardly ever visit the old ones, and a sweep would run out of memory.
They are collected here once there are enough to be worth a visit to every object of the process.
"""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

#: A collection is due when the number of objects has grown by this factor, and by this many more.
GROWTH, GROWTH_MIN = 1.25, 10_000
RUNS_BETWEEN_COUNTS = 16


class _Stats:
    """The number of objects after the last collection, and the number of runs."""

    objects = runs = 0

    @classmethod
    def reset(cls) -> None:
        """Measure growth from the next run on."""
        cls.objects = cls.runs = 0


# A worker that collected its parent's garbage would copy all the memory that they share.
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
        gc.collect(1)
        gc.freeze()
        if _Stats.runs % RUNS_BETWEEN_COUNTS == 0:
            _collect_if_grown()
        _Stats.runs += 1
        yield
    finally:
        gc.unfreeze()
        gc.enable()


def _collect_if_grown() -> None:
    if not _Stats.objects:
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
    # A collection of the oldest generation would make Python think that few objects live long, and scan all soon.
    gc.collect(2 if gc.get_objects(generation=2) else 1)
