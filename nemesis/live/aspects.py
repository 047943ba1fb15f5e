"""The per-node settings that faults control besides the process itself: disk, clocks, speed and crash point.

Each such setting is called an *aspect*. Its desired value is computed from the impacts (the concrete effects) of the
active faults. The rules of several faults on one node are combined; of several crash points, the oldest fault's wins.
A target (a cluster) that does not support an aspect causes an error only if a fault needs that aspect.
"""

from __future__ import annotations

import functools
import math
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from splitbrain.nemesis.plan.fault_base import FaultError
from splitbrain.nemesis.plan.impacts import Impact
from splitbrain.nemesis.plan.rules import combine_clocks, combine_disks
from splitbrain.nemesis.target import (
    HEALTHY_DISK,
    RIGHT_CLOCK,
    ClockRule,
    ClockTarget,
    CrashPoint,
    CrashTarget,
    DiskRule,
    DiskTarget,
    SlowTarget,
    Target,
)


@dataclass(frozen=True, slots=True)
class Aspect:
    """One per-node setting: how to compute its desired value, and how to apply that to a target.

    Attributes:
        verb: the name of the target's method that sets it.
        healthy: its value without faults.
        wanted: computes the desired value for a node from the active impacts.
        protocol: the protocol of the targets that support it.
        setter: sets the value on such a target; it takes the target, the node and the value.
        unsupported_message: the error message for other targets.
    """

    verb: str
    healthy: Any
    wanted: Callable[[str, Sequence[Impact]], Any]
    protocol: type
    setter: Callable[[Any, str, Any], Awaitable[None]]
    unsupported_message: str

    async def apply(self, target: Target, node: str, value: Any) -> None:
        """Set the value on the target; raise `FaultError` if it is unsupported and the value is not the healthy one."""
        if isinstance(target, self.protocol):
            await self.setter(target, node, value)
        elif value != self.healthy:
            raise FaultError(self.unsupported_message)


def disk(node: str, impacts: Sequence[Impact]) -> DiskRule:
    """Return the combined disk rule of a node."""
    rules = [impact.disks[node] for impact in impacts if node in impact.disks]
    return functools.reduce(combine_disks, rules, HEALTHY_DISK)


def clock(node: str, impacts: Sequence[Impact]) -> ClockRule:
    """Return the combined clock rule of a node."""
    rules = [impact.clocks[node] for impact in impacts if node in impact.clocks]
    return functools.reduce(combine_clocks, rules, RIGHT_CLOCK)


def slowness(node: str, impacts: Sequence[Impact]) -> float:
    """Return the combined slowdown factor of a node."""
    return math.prod(impact.slowed.get(node, 1.0) for impact in impacts)


def crash_point(node: str, impacts: Sequence[Impact]) -> CrashPoint | None:
    """Return the crash point of the oldest fault that sets one on the node."""
    return next((impact.crash_points[node] for impact in impacts if node in impact.crash_points), None)


DISK = Aspect(
    "set_disk", HEALTHY_DISK, disk, DiskTarget, lambda target, *args: target.set_disk(*args),
    "this cluster does not support disk faults; remove the fault",
)  # fmt: skip
CRASH = Aspect(
    "set_crash_point", None, crash_point, CrashTarget, lambda target, *args: target.set_crash_point(*args),
    "this cluster does not support crash points; remove the fault 'crash'",
)  # fmt: skip
CLOCK = Aspect(
    "set_clock", RIGHT_CLOCK, clock, ClockTarget, lambda target, *args: target.set_clock(*args),
    "this cluster cannot shift clocks; remove the fault",
)  # fmt: skip
SPEED = Aspect(
    "set_slowness", 1.0, slowness, SlowTarget, lambda target, *args: target.set_slowness(*args),
    "this cluster cannot slow processes down; remove the fault 'slow'",
)  # fmt: skip

# These are set before processes are started. Otherwise a restarting node would run into the very disk fault or crash
# point that killed it, although that fault has just been healed.
BEFORE_PROCESSES = (DISK, CRASH)
WITH_PROCESSES = (CLOCK, SPEED)
ALL = (*BEFORE_PROCESSES, *WITH_PROCESSES)
