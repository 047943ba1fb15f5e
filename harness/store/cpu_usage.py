"""`CpuSample`: how long the processes of a run on real time used a CPU, and how long they waited for one.

`harness.clusters.real.cpu_sampler` takes the samples, and `harness.run.checks.progress.starvation` judges them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

#: The names of our own processes in a sample. The harness times each request, and runs the built-in store's clients.
CLIENTS, HARNESS = "the clients' process", "the process of splitbrain"


class CpuUsage(NamedTuple):
    """The CPU use and the waits of a group of processes in an interval.

    Attributes:
        used_s: the CPU time of all its threads together.
        waited_s: the longest time for which one of them was ready to run, and had no CPU.
    """

    used_s: float = 0.0
    waited_s: float = 0.0


class CpuSample(NamedTuple):
    """An interval of a run. `usage` has each node and each of our own processes, or None if that is not visible."""

    from_s: float
    to_s: float
    usage: Mapping[str, CpuUsage | None]
