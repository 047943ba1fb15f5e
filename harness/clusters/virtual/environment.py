"""The files and variables that a host of a virtual cluster sees, which must be the same in every run.

Even the length of a path moves what a program allocates after it, and with that the times of its garbage collections.
"""

from __future__ import annotations

import os
import site
from collections.abc import Mapping
from pathlib import Path

#: Every machine has this directory, and a host must have its own anyway. So it holds all private files.
PRIVATE = Path("/dev/shm")  # noqa: S108
DATA, TEMPORARY = PRIVATE / "node", PRIVATE / "tmp"
PRELOAD = PRIVATE / "random.so"
#: The variables that a node inherits. Its adapter sets any others.
INHERITED = ("PYTHONPATH", "PYTHONHOME", "LD_LIBRARY_PATH", "JAVA_HOME", "CLASSPATH")
PATH_CHARS = 2048
NAME_CACHE = Path("/run/nscd")

_FILES = {
    "/etc/nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
    "/etc/resolv.conf": "nameserver 127.0.0.1\noptions timeout:1 attempts:1\n",
    "/proc/loadavg": "0.00 0.00 0.00 1/1 1\n",
    "/proc/uptime": "1000.00 1000.00\n",
    "/proc/stat": "".join(f"cpu{name} 1000 0 1000 98000 0 0 0 0 0 0\n" for name in " 01")
    + "ctxt 0\nbtime 1699999000\n",
    "/proc/meminfo": "MemTotal: 8388608 kB\nMemFree: 4194304 kB\nMemAvailable: 4194304 kB\nBuffers: 0 kB\n"
    "Cached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n",
    "/sys/devices/system/cpu/online": "0-1\n",
}
_VARIABLES = {
    "TMPDIR": str(TEMPORARY),
    "ASAN_OPTIONS": "verify_asan_link_order=0:detect_leaks=0",  # these checks reject a preload and a tracer
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "PYTHONHASHSEED": "random",  # which the tracer makes depend on the seed
    "JAVA_TOOL_OPTIONS": f"-XX:-UsePerfData -XX:-UseContainerSupport -Djava.io.tmpdir={TEMPORARY}",
}


def mount_options(scratch: Path, addresses: Mapping[str, str], preload: Path, data: Path | None) -> list[str]:
    """Create a host's files in a new directory, and return the options that make the tracer mount them."""
    private = scratch / "private"
    for directory in (private / DATA.name, private / TEMPORARY.name, scratch / "empty"):
        directory.mkdir(parents=True)
    hosts = "127.0.0.1 localhost\n::1 localhost\n" + "".join(
        f"{address} {name}\n" for name, address in addresses.items()
    )
    (private / PRELOAD.name).touch()
    mounts = [(scratch / "empty", NAME_CACHE), (preload, private / PRELOAD.name)]
    for name, text in (_FILES | {"/etc/hosts": hosts}).items():
        file = scratch / Path(name).name
        file.write_text(text, encoding="utf-8")
        mounts.append((file, Path(name)))
    if data is not None:
        mounts.append((data, private / DATA.name))
    mounts.append((private, PRIVATE))
    return ["--preload", str(PRELOAD)] + [
        word for source, target in mounts if target.exists() for word in ("--mount", str(source), str(target))
    ]


def node_variables() -> dict[str, str]:
    """Return the environment of a node. Its PATH is the user's, padded to a round length with an unused entry."""
    path = os.environ.get("PATH", os.defpath) + f":{TEMPORARY}"
    inherited = {name: os.environ[name] for name in INHERITED if name in os.environ}
    return (
        inherited
        | _VARIABLES
        | {
            "PATH": path + "/" * (-len(path) % PATH_CHARS),
            "HOME": str(DATA),
            "PYTHONUSERBASE": site.getuserbase(),  # splitbrain may be installed below the real HOME
        }
    )


def client_variables() -> dict[str, str]:
    """Return the environment of the clients' process, in which an adapter may read any variable."""
    return dict(os.environ) | _VARIABLES
