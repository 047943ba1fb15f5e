"""Caches slow measurements for a day: which network faults a machine supports, and how fast a system recovers.

A measurement takes seconds, and gives the same result until the machine changes. So it is stored in the user's cache,
under a digest of all that it depends on: the boot, the kernel modules, the user and their capabilities, the tools, and
our version. `splitbrain doctor` always measures again.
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
from splitbrain.harness.store.files import write_atomically
from splitbrain.nemesis.linux import backend

T = TypeVar("T")

TOOLS = ("tc", "iptables", "ip", "nsenter", "unshare")
AGE_S_MAX = 86_400.0
FILES_MAX = 50  # the oldest files beyond this number are removed


def get_or_measure(key: str, measure: Callable[[], T], result_type: type[T]) -> T:
    """Return the cached result for this key; or call `measure`, and cache its result."""
    file = cache_directory() / f"abilities-{_digest(key)}.json"
    with contextlib.suppress(OSError, msgspec.DecodeError):
        if time.time() - file.stat().st_mtime < AGE_S_MAX:
            return msgspec.json.decode(file.read_bytes(), type=result_type)
    result = measure()
    with contextlib.suppress(OSError):  # without a writable cache, it is measured again next time
        file.parent.mkdir(parents=True, exist_ok=True)
        write_atomically(file, msgspec.json.encode(result))
        oldest_first = sorted(file.parent.glob("abilities-*"), key=lambda path: path.stat().st_mtime)
        for old in oldest_first[:-FILES_MAX]:
            old.unlink()
    return result


def cache_directory() -> Path:
    """Return splitbrain's directory in the user's cache."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path("~/.cache").expanduser()) / "splitbrain"


def _digest(key: str) -> str:
    """Return a digest of the key and of the machine's state."""
    parts = [key, sys.executable, splitbrain.__version__, str(os.geteuid()), backend.probe_script()]
    parts.append(_read("/proc/sys/kernel/random/boot_id"))
    parts += sorted(line.split(" ", 1)[0] for line in _read("/proc/modules").splitlines())
    parts += [line for line in _read("/proc/self/status").splitlines() if line.startswith("Cap")]
    path = f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"
    for tool in TOOLS:
        program = shutil.which(tool, path=path)
        parts.append(f"{program} {Path(program).stat().st_mtime_ns}" if program else tool)
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:24]


def _read(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""
