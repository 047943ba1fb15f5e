"""Slow measurements, remembered for a day: what a machine can do to a network, and how fast a system recovers.

Measuring takes seconds, and gives the same answer until something of the machine changes. So the answer is kept
in the user's cache, under a name that is made of all that it depends on: the boot, the kernel's modules, who we are and
what we may, the tools, and the code that asks. `splitbrain doctor` always tries anew.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import msgspec

import splitbrain
from splitbrain.nemesis.linux import backend

T = TypeVar("T")

TOOLS = ("tc", "iptables", "ip", "nsenter", "unshare")
AGE_S_MAX = 86_400.0
KEPT_MAX = 50


def recall(what: str, attempt: Callable[[], T], kind: type[T]) -> T:
    """The answer that is remembered for this, or else that of an attempt."""
    file = cache_directory() / f"abilities-{_name(what)}.json"
    with contextlib.suppress(OSError, msgspec.DecodeError):
        if time.time() - file.stat().st_mtime < AGE_S_MAX:
            return msgspec.json.decode(file.read_bytes(), type=kind)
    found = attempt()
    with contextlib.suppress(OSError):  # no home, or none that can be written: it is tried again next time
        file.parent.mkdir(parents=True, exist_ok=True)
        beside = file.with_suffix(f".{os.getpid()}")
        beside.write_bytes(msgspec.json.encode(found))
        beside.replace(file)
        for old in sorted(file.parent.glob("abilities-*"), key=lambda one: one.stat().st_mtime)[:-KEPT_MAX]:
            old.unlink()
    return found


def cache_directory() -> Path:
    """Return splitbrain's directory in the user's cache."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path("~/.cache").expanduser()) / "splitbrain"


def _name(what: str) -> str:
    """A digest of all that the answer depends on."""
    parts = [what, sys.executable, splitbrain.__version__, str(os.geteuid()), backend.probe_script()]
    parts.append(_read("/proc/sys/kernel/random/boot_id"))
    parts += sorted(line.split(" ", 1)[0] for line in _read("/proc/modules").splitlines())
    parts += [line for line in _read("/proc/self/status").splitlines() if line.startswith("Cap")]
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
    for tool in TOOLS:
        found = shutil.which(tool, path=path)
        parts.append(f"{found} {Path(found).stat().st_mtime_ns}" if found else tool)
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:24]


def _read(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
