"""Limits of CPU and memory by systemd, to which the tree of control groups belongs where it is of version 2.

Rules of this module
    1. Groups that others make beside systemd's own lose their limits without a word when it arranges its tree again. So
       it is asked for a scope for each process, which ends with the process.
    2. A user's systemd may have been handed down no controller, and then takes a limit that does nothing: the kernel is
       asked whether it is in force.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness.errors import SetupError

BOOTED = Path("/run/systemd/system")
TRIAL_TIMEOUT_S = 30.0

# What the kernel has as the limits of the group in which this runs.
_IN_FORCE = """
group=/sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)
for limit in "$@"; do
  [ -e "$group/$limit" ] && ! grep -q ^max "$group/$limit" || { echo "$limit"; exit 3; }
done
"""


def is_needed(root: Path) -> bool:
    """Whether the tree of control groups at this place is systemd's."""
    return BOOTED.is_dir() and (root / "cgroup.controllers").exists()


def command(cpus: float | None, memory_mb: int | None, argv: Sequence[str]) -> list[str]:
    """The command line that becomes another one, with such limits.

    >>> command(0.25, None, ["true"])[-4:]
    ['-p', 'CPUQuota=25%', '--', 'true']
    """
    limits = [] if cpus is None else [f"CPUQuota={cpus * 100:g}%"]
    limits += [] if memory_mb is None else [f"MemoryMax={memory_mb}M", "MemorySwapMax=0"]
    options = [part for limit in limits for part in ("-p", limit)]
    whose = ["--user"] if os.geteuid() else []
    return ["systemd-run", *whose, "--scope", "--quiet", "--collect", *options, "--", *argv]


def check(cpus: float | None, memory_mb: int | None) -> None:
    """Try it.

    Raises:
        SetupError: systemd refuses, or a limit has no effect.
    """
    leave_out = "or leave --node-cpus and --node-memory out"
    if shutil.which("systemd-run") is None:
        raise SetupError(f"limits for nodes: systemd-run not found; install systemd's own tools, {leave_out}")
    files = ["cpu.max"] * (cpus is not None) + ["memory.max"] * (memory_mb is not None)
    trial = command(cpus, memory_mb, ["sh", "-c", _IN_FORCE, "sb-limits", *files])
    try:
        done = subprocess.run(trial, capture_output=True, text=True, check=False, timeout=TRIAL_TIMEOUT_S)  # noqa: S603
    except subprocess.TimeoutExpired:
        raise SetupError(f"limits for nodes: systemd-run does not answer; run as root, {leave_out}") from None
    if done.returncode == 3:  # from the script above
        controller = done.stdout.partition(".")[0]
        raise SetupError(
            f"limits for nodes: systemd does not delegate the controller {controller!r} to your user; run as "
            "root, or set Delegate=cpu memory pids for user@.service (systemctl edit user@.service), "
            f"{leave_out}"
        )
    if done.returncode:
        said = (done.stderr.strip().splitlines() or ["no reason given"])[-1]
        raise SetupError(f"limits for nodes: systemd-run refuses ({said}); run as root, {leave_out}")
