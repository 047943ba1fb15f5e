"""Limits the CPU and memory of local nodes, with one control group for each node.

The groups are named after this process and removed at the end; `sweep` removes those of a process that is gone. If the
machine does not allow them, the run is rejected: a limit is never dropped silently.

Version 2 of cgroups has one tree, in which the controllers must be enabled for subgroups; if systemd owns that tree,
`scopes` is used instead. Version 1 has a tree for each controller. A shell joins the group by writing its process ID,
and then executes the node's command.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.clusters.real.host import scopes
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SetupError
from splitbrain.nemesis.linux import owners

ROOT = Path("/sys/fs/cgroup")
PREFIX = "splitbrain-"
PERIOD_US = 100_000
REMOVE_TIMEOUT_S = 5.0


class Limits(NamedTuple):
    """The resource limits of a node; None for no limit.

    Attributes:
        cpus: a number of CPUs, such as 0.5.
        memory_mb: megabytes; the kernel kills a node that uses more.
    """

    cpus: float | None = None
    memory_mb: int | None = None

    def hint(self) -> str:
        """Return a suffix for an error message about a node, since the limits may have caused the error.

        >>> Limits(memory_mb=16).hint()
        '; each node has no more than --node-memory 16 megabytes'
        >>> Limits().hint()
        ''
        """
        cpus = "" if self.cpus is None else f"--node-cpus {self.cpus:g}"
        memory = "" if self.memory_mb is None else f"--node-memory {self.memory_mb} megabytes"
        options = " and ".join(filter(None, (cpus, memory)))
        return f"; each node has no more than {options}" if options else ""


def limits_of(plan: Plan) -> Limits:
    return Limits(plan.config.node_cpus, plan.config.node_memory_mb)


class Groups:
    """Creates a control group with these limits for each node; raises `SetupError` if the machine does not allow it."""

    def __init__(self, nodes: Sequence[str], limits: Limits) -> None:
        self._paths: dict[str, list[Path]] = {}
        wanted = {"cpu": limits.cpus is not None, "memory": limits.memory_mb is not None}
        controllers = [name for name, is_wanted in wanted.items() if is_wanted]
        # The limits, if systemd applies them instead of our groups.
        self._systemd_limits: Limits | None = None
        if not controllers:
            return
        if scopes.is_needed(ROOT):
            scopes.check(*limits)
            self._systemd_limits = limits
            return
        try:
            for node in nodes:
                self._paths[node] = [
                    _make(tree, f"{PREFIX}{os.getpid()}-{node}") for tree in _trees(controllers)
                ]
                for path in self._paths[node]:
                    _write_limits(path, limits)
        except OSError as error:
            self.remove()
            raise SetupError(
                f"limits for nodes: {error.filename}: {error.strerror}; run as root where control groups can be "
                "written, or leave --node-cpus and --node-memory out"
            ) from None

    def command(self, node: str, argv: Sequence[str]) -> list[str]:
        """Wrap a command line, so that it runs in the group of a node."""
        if self._systemd_limits is not None:
            return scopes.command(*self._systemd_limits, argv)
        if not self._paths:
            return list(argv)
        join_groups = "; ".join(f"echo $$ >{path}/cgroup.procs" for path in self._paths[node])
        return ["sh", "-ec", f'{join_groups}; exec "$@"', "sb-cgroup", *argv]

    def remove(self) -> None:
        """Remove the groups; call it after their processes have exited."""
        for paths in self._paths.values():
            for path in paths:
                _remove(path)
        self._paths.clear()


def _trees(controllers: Sequence[str]) -> list[Path]:
    """Return the directories in which groups with these controllers are created."""
    if not (ROOT / "cgroup.controllers").exists():  # version 1
        return [ROOT / name for name in controllers]
    enabled = (ROOT / "cgroup.subtree_control").read_text(encoding="ascii").split()
    for name in controllers:
        if name not in enabled:
            (ROOT / "cgroup.subtree_control").write_text(f"+{name}", encoding="ascii")
    return [ROOT]


def _make(tree: Path, name: str) -> Path:
    path = tree / name
    path.mkdir()
    return path


def _write_limits(path: Path, limits: Limits) -> None:
    """Write the limits to those files that the group has; their names depend on the version."""
    values: dict[str, str] = {}
    if limits.cpus is not None:
        quota_us = max(1_000, round(limits.cpus * PERIOD_US))
        values |= {"cpu.max": f"{quota_us} {PERIOD_US}", "cpu.cfs_quota_us": str(quota_us)}
    if limits.memory_mb is not None:
        limit = str(limits.memory_mb << 20)
        values |= {"memory.max": limit, "memory.limit_in_bytes": limit, "memory.swap.max": "0"}
    for name, value in values.items():
        if (path / name).exists():
            (path / name).write_text(value, encoding="ascii")


def _remove(path: Path) -> None:
    """Remove a group. That fails for a moment after its last process has exited, so it is retried."""
    deadline = time.monotonic() + REMOVE_TIMEOUT_S
    while path.exists() and time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            path.rmdir()
            return
        time.sleep(0.01)


def sweep() -> list[str]:
    """Remove the groups of processes that are gone; return a message for each, and for each failure."""
    messages = []
    for path in sorted({*ROOT.glob(f"{PREFIX}[0-9]*-*"), *ROOT.glob(f"*/{PREFIX}[0-9]*-*")}):
        owner = path.name.removeprefix(PREFIX).partition("-")[0]
        if not owner.isdigit() or owners.runs(int(owner)):
            continue
        try:
            path.rmdir()
        except FileNotFoundError:
            continue
        except OSError as error:
            messages.append(f"could not remove control group {path}: {error.strerror}")
        else:
            messages.append(f"removed control group {path}")
    return messages
