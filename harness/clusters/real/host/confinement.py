"""Keeps a node on `local` from changing this machine, in a try that the user has not asked for.

A server that is harmless on `virtual` may not be so on `local`. There it has its own HOME, its own /etc/hosts and its
own processes, among other things. So a confined node

    writes only to      its data directory, which is its HOME, and its `PrivateFolders`
    sees only           the processes of its cluster, and the variables that it would inherit on `virtual`
    cannot change       this machine's System V memory, host name or clock
"""

from __future__ import annotations

import os
import site
from pathlib import Path

_INHERITED = (
    "PATH",
    "PYTHONPATH",
    "LD_LIBRARY_PATH",
    "CLASSPATH",
    "PYTHONHOME",
    "PYTHONUSERBASE",
    "JAVA_HOME",
)
#: Goes before the command line of a confined process. It forks, which takes the process into its PID namespace.
WRAPPER = ("unshare", "--ipc", "--uts", "--kill-child", "setpriv", "--bounding-set=-sys_time")


def inherited() -> dict[str, str]:
    """Return the user's values of the variables that virtual nodes inherit; empty for one that is not set."""
    values = {name: os.environ.get(name, "") for name in _INHERITED}
    # A node has another HOME, but must still find a splitbrain that was installed with `pip --user`.
    return values | {"PATH": values["PATH"] or os.defpath, "PYTHONUSERBASE": site.getuserbase()}


def variables(data: Path) -> dict[str, str]:
    """Return what a confined node with this data directory gets in place of the user's environment."""
    values = {name: value for name, value in inherited().items() if value}
    return values | {"HOME": str(data), "LANG": "C.UTF-8"}
