"""The record of one incarnation of a simulated program: one process, from its start to its exit.

`nemesis.node_exits` uses it as evidence of whether a fault excuses a crash.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Incarnation:
    """The record of one process and its children; times are in microseconds of the simulation.

    Attributes:
        number: 1 for the first start of the host's program.
        disk_errors_before: how many calls its disk had failed when it started.
        hung_up_us: when a peer last ended one of its connections in an orderly way.
        broken_us: when one of its connections was last reset, or an attempt to connect failed or stalled.
        killed_us: when it was killed.
    """

    number: int = 0
    disk_errors_before: int = 0
    hung_up_us: int | None = None
    broken_us: int | None = None
    killed_us: int | None = None
