"""The record of one incarnation of a simulated program: one process, from its start to its exit.

When the program crashes, this record is the evidence for deciding whether an injected fault explains the crash, or
whether the crash is a bug (see `nemesis.node_exits`).
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Incarnation:
    """The record of one process and its children; times are in microseconds of the simulation.

    Attributes:
        number: 1 for the first start of the host's program.
        disk_errors_before: how many calls to the host's disk had failed before this process started.
        hung_up_us: when a peer last closed one of the process's connections in an orderly way.
        broken_us: when one of the process's connections was last reset, or an attempt to connect failed or stalled.
        killed_us: when the process was killed.
    """

    number: int = 0
    disk_errors_before: int = 0
    hung_up_us: int | None = None
    broken_us: int | None = None
    killed_us: int | None = None
