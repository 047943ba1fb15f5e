"""Keeps a node on `local` from changing more files than on `virtual`, for a plan that was moved from there.

Both clusters give a node its `PrivateFolders`, and the rest of this machine's files. But on `virtual`, also:

    a server that writes to     changes
    ~/.mydb                     its data directory, which is its HOME
    $XDG_DATA_HOME/mydb         the same, since it inherits only the variables of `inherited`
    /etc/hosts                  its own copy, as of all `MACHINE_FILES`

And there, System V memory, the host name and the clock are not this machine's; see `WRAPPER`.
"""

from __future__ import annotations

import os
import site
from pathlib import Path

from splitbrain.nemesis.linux.mounts import Mount

_INHERITED = (
    "PATH",
    "PYTHONPATH",
    "LD_LIBRARY_PATH",
    "CLASSPATH",
    "PYTHONHOME",
    "PYTHONUSERBASE",
    "JAVA_HOME",
)
#: The files and directories that a virtual host has its own versions of, and that root could change.
MACHINE_FILES = (
    "/etc/hostname",
    "/etc/hosts",
    "/etc/machine-id",
    "/etc/nsswitch.conf",
    "/etc/resolv.conf",
    "/proc/sys/vm/max_map_count",
    "/proc/sys/vm/overcommit_memory",
    "/run/nscd",
    "/sys/class/net",
    "/sys/devices/system/clocksource/clocksource0/current_clocksource",
    "/sys/fs/cgroup",
    "/sys/kernel/mm/transparent_hugepage/enabled",
)
#: Goes before the command line of a confined process.
WRAPPER = ("unshare", "--ipc", "--uts", "setpriv", "--bounding-set=-sys_time")


def inherited() -> dict[str, str]:
    """Return the user's values of the variables that virtual nodes inherit; empty for one that is not set."""
    values = {name: os.environ.get(name, "") for name in _INHERITED}
    # A node has another HOME, but must still find a splitbrain that was installed with `pip --user`.
    return values | {"PATH": values["PATH"] or os.defpath, "PYTHONUSERBASE": site.getuserbase()}


def variables(data: Path) -> dict[str, str]:
    """Return what a confined node with this data directory gets in place of the user's environment."""
    values = {name: value for name, value in inherited().items() if value}
    return values | {"HOME": str(data), "LANG": "C.UTF-8"}


def copy_machine_files(directory: Path) -> list[Mount]:
    """Copy `MACHINE_FILES` into a new directory, and return their mounts. The copy of a directory is empty."""
    directory.mkdir()
    mounts = []
    for number, original in enumerate(map(Path, MACHINE_FILES)):
        copy = directory / str(number)
        if original.is_dir():
            copy.mkdir()
        elif os.access(original, os.R_OK):
            copy.write_bytes(original.read_bytes())
        else:
            continue
        mounts.append(Mount(str(copy), str(original)))
    return mounts
