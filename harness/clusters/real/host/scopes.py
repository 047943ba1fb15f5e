"""Limits CPU and memory through systemd, on a machine where systemd owns the tree of control groups (version 2).

A group that is created beside systemd's own silently loses its limits when systemd rearranges the tree. So each process
gets a systemd scope, which ends with it. A user's systemd may lack a controller, and then accepts a limit without
enforcing it, so `check` reads the limits back from the kernel.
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

# Exits with 3, and prints the file's name, if one of the named limits is not set in the script's own group.
_VERIFY_LIMITS = """
group=/sys/fs/cgroup$(sed -n s/^0:://p /proc/self/cgroup)
for limit in "$@"; do
  [ -e "$group/$limit" ] && ! grep -q ^max "$group/$limit" || { echo "$limit"; exit 3; }
done
"""


def is_needed(root: Path) -> bool:
    """Whether systemd owns the tree of control groups at this path."""
    return BOOTED.is_dir() and (root / "cgroup.controllers").exists()


def command(cpus: float | None, memory_mb: int | None, argv: Sequence[str]) -> list[str]:
    """Wrap a command line, so that it runs in a scope with these limits.

    >>> command(0.25, None, ["true"])[-4:]
    ['-p', 'CPUQuota=25%', '--', 'true']
    """
    limits = [] if cpus is None else [f"CPUQuota={cpus * 100:g}%"]
    limits += [] if memory_mb is None else [f"MemoryMax={memory_mb}M", "MemorySwapMax=0"]
    options = [part for limit in limits for part in ("-p", limit)]
    user_option = ["--user"] if os.geteuid() else []
    return ["systemd-run", *user_option, "--scope", "--quiet", "--collect", *options, "--", *argv]


def check(cpus: float | None, memory_mb: int | None) -> None:
    """Start a trial scope; raise `SetupError` if systemd rejects it or a limit has no effect."""
    leave_out = "or leave --node-cpus and --node-memory out"
    if shutil.which("systemd-run") is None:
        raise SetupError(f"limits for nodes: systemd-run not found; install systemd's own tools, {leave_out}")
    limit_files = [] if cpus is None else ["cpu.max"]
    limit_files += [] if memory_mb is None else ["memory.max"]
    trial = command(cpus, memory_mb, ["sh", "-c", _VERIFY_LIMITS, "sb-limits", *limit_files])
    try:
        result = subprocess.run(trial, capture_output=True, text=True, check=False, timeout=TRIAL_TIMEOUT_S)  # noqa: S603
    except subprocess.TimeoutExpired:
        raise SetupError(f"limits for nodes: systemd-run does not answer; run as root, {leave_out}") from None
    if result.returncode == 3:  # from the script above
        controller = result.stdout.partition(".")[0]
        raise SetupError(
            f"limits for nodes: systemd does not delegate the controller {controller!r} to your user; run as "
            "root, or set Delegate=cpu memory pids for user@.service (systemctl edit user@.service), "
            f"{leave_out}"
        )
    if result.returncode:
        reason = (result.stderr.strip().splitlines() or ["no reason given"])[-1]
        raise SetupError(f"limits for nodes: systemd-run refuses ({reason}); run as root, {leave_out}")
