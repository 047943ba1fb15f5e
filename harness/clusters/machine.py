"""Describes this machine for `splitbrain doctor`: the resources and tools that real clusters depend on."""

from __future__ import annotations

import functools
import os
import platform
import shutil
from collections.abc import Mapping
from pathlib import Path

import msgspec

from splitbrain.checkers.compiled import fast
from splitbrain.harness.clusters.real.faults import fuse_disks
from splitbrain.harness.clusters.real.host import scopes
from splitbrain.harness.definition.config import availability

PATH = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
CLOCK_SOURCE = Path("/sys/devices/system/clocksource/clocksource0/current_clocksource")
MB_PER_KB = 1 / 1024

# program, what it is for, the Debian package that has it
TOOLS = (
    ("tc", "network faults on cluster local", "iproute2"),
    ("iptables", "network faults without netem", "iptables"),
    ("nsenter", "cluster local, and fast network faults on cluster docker", "util-linux"),
    ("cc", "cluster virtual, and clock and disk faults on clusters local and ssh", "gcc libc6-dev"),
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
    }
    of_linux = {"user namespaces": _user_namespaces, "FUSE": _fuse, "control groups": _control_groups} | {
        tool: functools.partial(_tool, tool, purpose, package) for tool, purpose, package in TOOLS
    }
    unused = Fact("not needed for clusters in containers")
    return general | {name: find() if availability.is_linux() else unused for name, find in of_linux.items()}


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
    if shutil.which("unshare") is None:
        return Fact("no unshare", "apt-get install util-linux")
    error = availability.namespace_error("--map-root-user", "--net")
    return Fact(f"no ({error})", availability.namespace_remedy()) if error else Fact("yes")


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
