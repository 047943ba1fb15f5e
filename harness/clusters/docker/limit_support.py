"""Checks before a run that the Docker engine enforces limits of CPU and memory.

An engine without the necessary cgroup controllers, usually a rootless one, accepts a limit and silently ignores it.
"""

from __future__ import annotations

from splitbrain.harness.clusters.docker.engine import (
    Engine,
)
from splitbrain.harness.clusters.real.host.cgroups import Limits
from splitbrain.harness.errors import ConfigError


def check(client: Engine, limits: Limits) -> None:
    """Raise `ConfigError` if the engine would ignore one of these limits."""
    # For each command-line option: its value, and the field of `docker info` that says whether it is supported.
    options = {
        "--node-cpus": (limits.cpus, "CpuCfsQuota"),
        "--node-memory": (limits.memory_mb, "MemoryLimit"),
    }
    if limits == Limits():
        return
    info = client.info()
    for option, (value, feature) in options.items():
        if value is not None and info.get(feature) is False:
            raise ConfigError(
                f"{option} has no effect with this Docker engine, which has no control groups for it (docker info says "
                "why); a rootless engine needs control groups v2 and the controllers cpu and memory delegated to its "
                f"user; or leave {option} out"
            )
