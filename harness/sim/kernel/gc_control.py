"""Python's garbage collector and simulated runs.

Theory of operation
    A run makes objects by the million, and nearly all of them are gone as soon as nobody refers to them. So the
    collector is off while a run lasts, and does not look at what was there before. Each run leaves some circles behind,
    such as a cluster whose nodes know it. Python looks for circles when there are many new objects, and those of a run
    are old by the time the collector is on again: a sweep would grow until the memory is full. So they are collected
    here, before the next run, once there are enough of them to be worth the time.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

#: Garbage is looked for when there are so many times as many objects as after the last time, and so many more.
GROWTH, GROWTH_MIN = 1.25, 10_000
RUNS_BETWEEN_COUNTS = 16


class _Known:
    """How many objects there were the last time, and the runs since they were counted."""

    objects = runs = 0


@contextmanager
def kept_back() -> Iterator[None]:
    """Run what is in this block without the collector, if it is on."""
    if not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        gc.freeze()
        if _Known.runs % RUNS_BETWEEN_COUNTS == 0:
            _look()
        _Known.runs += 1
        yield
    finally:
        gc.unfreeze()
        gc.enable()


def _look() -> None:
    if not _Known.objects:
        _Known.objects = _count()
    elif _count() > _Known.objects * GROWTH + GROWTH_MIN:
        gc.unfreeze()
        gc.collect()
        gc.freeze()
        _Known.objects = _count()


def _count() -> int:
    """Estimate the number of objects; counting them takes time for each, and is needed only without pymalloc."""
    return sys.getallocatedblocks() or gc.get_freeze_count()


def collect_leftovers() -> None:
    """Within `kept_back`: collect what was made since, and only that."""
    # A collection of the oldest generation would make Python think that few objects live long, and look at all soon.
    gc.collect(2 if gc.get_objects(generation=2) else 1)
