"""Lists what a repeatable run depends on besides its plan and its servers, so that a replay can name a change."""

from __future__ import annotations

import contextlib
import functools
import platform
import subprocess
from pathlib import Path

from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers import client_imports
from splitbrain.harness.store import version
from splitbrain.harness.store.cluster_facts import Facts


def environment_of(config: Config, facts: Facts | None = None) -> dict[str, str]:
    """Return the versions of Python, splitbrain and the clients' packages, with what the cluster has recorded."""
    environment = {"Python": platform.python_version(), "splitbrain": str(version.current())}
    for requirement in _client_packages(config.system) if config.cluster_kind.is_traced else ():
        name, _, number = requirement.partition("==")
        environment[f"the client package {name}"] = number
    return environment | (facts.environment if facts else {})


@functools.lru_cache(maxsize=64)
def _client_packages(system: str) -> list[str]:
    """Return `name==version` for the packages that an adapter imports; nothing for a system without one."""
    with contextlib.suppress(OSError, subprocess.SubprocessError), scratch.temporary("imports") as directory:
        return client_imports.find_in_subprocess(system, Path(directory, "imports.json")).requirements
    return []
