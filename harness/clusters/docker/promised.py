"""What an engine promises but does not do, asked before the run: limits of CPU and memory.

A rootless engine without control groups, or one to which the machine hands down none, takes a limit, warns nobody, and
starts the container without it.
"""

from __future__ import annotations

from typing import Any

from splitbrain.harness.clusters.real.host.cgroups import Limits
from splitbrain.harness.errors import ConfigError


def check(client: Any, limits: Limits) -> None:
    """Refuse limits that would not hold.

    Raises:
        ConfigError: the engine has no control group for one of them.
    """
    asked = {
        "--node-cpus": (limits.cpus, "CpuCfsQuota"),
        "--node-memory": (limits.memory_mb, "MemoryLimit"),
    }
    if limits == Limits():
        return
    said = client.info()
    for option, (value, ability) in asked.items():
        if value is not None and said.get(ability) is False:
            raise ConfigError(
                f"{option} has no effect with this Docker engine, which has no control groups for it (docker info says "
                "why); a rootless engine needs control groups v2 and the controllers cpu and memory delegated to its "
                f"user; or leave {option} out"
            )
