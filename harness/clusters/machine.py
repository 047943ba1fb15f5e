"""Describes this machine for `splitbrain doctor`: the resources and tools that real clusters depend on."""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import msgspec

from splitbrain.checkers.compiled import fast
from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.clusters.real.host import scopes

PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
CLOCK_SOURCE = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
MB_PER_KB = 1 / 1024

# program, what it is for, the Debian package that has it
TOOLS = (
    ("tc", "network faults on cluster local", "iproute2"),
    ("iptables", "network faults without netem", "iptables"),
    ("nsenter", "cluster local, and fast network faults on cluster docker", "util-linux"),
    ("cc", "clock and disk faults", "gcc libc6-dev"),
    ("haproxy", "--via lb on clusters local and ssh", "haproxy"),
    ("mmdebstrap", "building images without a registry", "mmdebstrap"),
)


class Fact(msgspec.Struct, frozen=True):
    """One property of the machine, with a remedy if it is lacking."""

    value: str
    remedy: str = ""


def facts() -> Mapping[str, Fact]:
    """Return all facts by name; none takes longer to find than starting a program."""
    general = {
        "system": Fact(f"{platform.system()} {platform.release()} {platform.machine()}"),
        "python": Fact(platform.python_version()),
        "checkers": Fact("compiled to native code")
        if fast.installed()
        else Fact("interpreted", fast.slowness()),
        "user": Fact("root" if os.geteuid() == 0 else f"uid {os.geteuid()}"),
        "cores": Fact(
            str(len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count())
        ),
        "memory": Fact(_memory()),
        "clock source": Fact(_read(CLOCK_SOURCE) or "unknown"),
        "user namespaces": _user_namespaces(),
        "FUSE": _fuse(),
        "control groups": _control_groups(),
    }
    return general | {tool: _tool(tool, purpose, package) for tool, purpose, package in TOOLS}


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8", errors="replace").strip()
    except OSError:
        return ""


def _memory() -> str:
    for line in _read(Path("/proc/meminfo")).splitlines():
        if line.startswith("MemAvailable:"):
            return f"{int(line.split()[1]) * MB_PER_KB:.0f} MB available"
    return "unknown"


def _user_namespaces() -> Fact:
    unshare = shutil.which("unshare", path=PATH)
    if unshare is None:
        return Fact("no unshare", "apt-get install util-linux")
    result = subprocess.run(  # noqa: S603 - our own command line
        [unshare, "-Urn", "true"], capture_output=True, text=True, check=False, timeout=30
    )
    if result.returncode == 0:
        return Fact("yes")
    return Fact(
        f"no ({result.stderr.strip()[:100]})",
        "run as root, or sysctl kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu 24.04) or "
        "kernel.unprivileged_userns_clone=1 (Debian)",
    )


def _fuse() -> Fact:
    why = fuse_disks.why_unavailable("local")
    return Fact("no", why) if why else Fact("yes")


def _control_groups() -> Fact:
    root = Path("/sys/fs/cgroup")
    if (root / "cgroup.controllers").exists():
        version = "2"
    elif (root / "cpu").exists():
        version = "1"
    else:
        return Fact("none", "mount them at /sys/fs/cgroup for --node-cpus and --node-memory")
    if scopes.is_needed(root):
        return Fact("version 2, by systemd")
    directory = root if version == "2" else root / "cpu"
    if not os.access(directory, os.W_OK):
        return Fact(f"version {version}, not writable", "run as root for --node-cpus and --node-memory")
    return Fact(f"version {version}")


def _tool(name: str, purpose: str, package: str) -> Fact:
    path = shutil.which(name, path=PATH)
    if path is None:
        return Fact(f"not found (needed for {purpose})", f"apt-get install {package} (Debian, Ubuntu)")
    return Fact(path)
