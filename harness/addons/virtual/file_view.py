"""The files that a host (a simulated machine) sees, which must be the same in every run and in every checkout.

A host without an image sees this machine's file system, with some mounts on top, among them a node's `PrivateFolders`.
This module prepares their sources, and the host's tracer mounts them in a private mount namespace.

Even the length of a path shifts a program's later allocations, and with them the times of its garbage collections. So
a node's data and the user's *project* (the directory of the adapter) are mounted at fixed paths.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import uuid
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from splitbrain.harness.addons.tracing import UPTIME_US
from splitbrain.harness.addons.virtual.net.internet import MTU
from splitbrain.harness.clusters.real.host.private_folders import PATH_START, PATH_TAIL, PrivateFolders
from splitbrain.harness.clusters.real.host.scratch import SHARED_MEMORY
from splitbrain.harness.sim.kernel.loop import US_PER_S
from splitbrain.nemesis.linux.mounts import Mount

#: Holds a host's private files. This mount point exists on every machine, and each host needs its own /dev/shm anyway.
PRIVATE = SHARED_MEMORY
DATA, TEMPORARY = PRIVATE / "node", PRIVATE / "tmp"
PRELOAD = PRIVATE / "random.so"  # the tracer's `LD_PRELOAD` library
PROJECT = PRIVATE / ".src/_/_/.project"  # nested, so that it has parents to mirror
#: The nearest parents of `PROJECT` get links to the entries of the real project's parents, so that `../lib` works.
MIRRORED_PARENTS, MIRRORED_ENTRIES_MAX = 3, 1000
NAME_CACHE = Path("/run/nscd")  # hidden, or this machine's name service cache would answer the host's lookups
INTERFACES, CONTROL_GROUPS = Path("/sys/class/net"), Path("/sys/fs/cgroup")

_NAME_SERVICES = "passwd: files\ngroup: files\nhosts: files dns\nservices: files\nprotocols: files\n"
_FIXED_FILES = {
    "/proc/loadavg": "0.00 0.00 0.00 1/1 1\n",
    "/proc/meminfo": "MemTotal: 8388608 kB\nMemFree: 4194304 kB\nMemAvailable: 4194304 kB\nBuffers: 0 kB\n"
    "Cached: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\n",
    "/sys/devices/system/cpu/online": "0-1\n",
    # The tracer fills in these two each time a program reads them.
    "/proc/uptime": "",
    "/proc/sys/kernel/random/uuid": "",
}
#: The version and the settings of the kernel that servers and runtimes read at their start.
KERNEL_FILES = {
    "/proc/version": "Linux version 5.15.0 #1 SMP\n",
    "/proc/sys/kernel/osrelease": "5.15.0\n",
    "/proc/sys/vm/overcommit_memory": "0\n",
    "/proc/sys/vm/max_map_count": "1048576\n",
    "/sys/kernel/mm/transparent_hugepage/enabled": "always [madvise] never\n",
    "/sys/devices/system/clocksource/clocksource0/current_clocksource": "tsc\n",
    f"{CONTROL_GROUPS}/cgroup.controllers": "\n",
}


def machine_files(name: str, address: str, epoch_s: int) -> dict[str, str]:
    """Return the contents, by path, of the files in which programs look up their machine's name and hardware."""
    identity = uuid.uuid5(uuid.NAMESPACE_DNS, name)
    # The lines of /proc/stat: "cpu " for the total, then "cpu0" and "cpu1".
    cpus = "".join(f"cpu{number} 1000 0 1000 98000 0 0 0 0 0 0\n" for number in " 01")
    mac_address = bytes([2, 2, *map(int, address.split("."))]).hex(":")  # as in `interfaces.c`
    interfaces = {"eth0/address": mac_address, "eth0/mtu": MTU, "eth0/operstate": "up", "lo/mtu": 65536}
    return _FIXED_FILES | {
        "/etc/hostname": f"{name}\n",
        "/etc/machine-id": f"{identity.hex}\n",
        "/proc/sys/kernel/random/boot_id": f"{identity}\n",
        "/proc/stat": f"{cpus}ctxt 0\nbtime {epoch_s - UPTIME_US // US_PER_S}\n",
        **{f"{INTERFACES}/{path}": f"{value}\n" for path, value in interfaces.items()},
    }


def name_files(addresses: Mapping[str, str], name_server: str = "127.0.0.1") -> dict[str, str]:
    """Return the contents, by path, of the files by which programs resolve host names."""
    hosts = "".join(f"{address} {host}\n" for host, address in addresses.items())
    return {
        "/etc/hosts": f"127.0.0.1 localhost\n::1 localhost\n{hosts}",
        "/etc/resolv.conf": f"nameserver {name_server}\noptions timeout:1 attempts:1\n",
    }


class FileView:
    """The mounts of one host, whose private files are kept in the new directory `scratch`."""

    def __init__(self, scratch: Path, preload: Path) -> None:
        self._scratch, self._private = scratch, scratch / "private"
        self._project: Path | None = None
        self._sources: dict[Path, Path] = {}  # the source of each bind mount, by its target
        self._folders: PrivateFolders | None = None
        self._backing_path(TEMPORARY).mkdir(parents=True)
        self._backing_path(PRELOAD).touch()
        self._sources[self._backing_path(PRELOAD)] = preload

    def _backing_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the host sees below `PRIVATE`."""
        return self._private / path.relative_to(PRIVATE)

    def real_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the host has written to `path`."""
        if path.is_relative_to(DATA):
            return self._sources[self._backing_path(DATA)] / path.relative_to(DATA)
        if self._project is not None and path.is_relative_to(PROJECT):
            path = self._project / path.relative_to(PROJECT)
        return self._backing_path(path) if self._folders is None else self._folders.real_path(path)

    def _mount_directory(self, source: Path, path: Path) -> None:
        self._backing_path(path).mkdir(parents=True, exist_ok=True)
        self._sources[self._backing_path(path)] = source

    def _write(self, path: Path, text: str) -> Path:
        file = self._scratch / path.relative_to("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
        return file

    def describe_machine(self, files: Mapping[str, str]) -> None:
        """Replace files in /etc, /proc and /sys; `files` has their contents by path."""
        for path, text in {"/etc/nsswitch.conf": _NAME_SERVICES, **files}.items():
            self._write(Path(path), text)
            # These directories are replaced whole, which hides their real entries.
            target = next(filter(Path(path).is_relative_to, (INTERFACES, CONTROL_GROUPS)), Path(path))
            self._sources[target] = self._scratch / target.relative_to("/")
        self._sources[NAME_CACHE] = self._write(NAME_CACHE / "off", "").parent

    def changed_files(self) -> Iterable[Path]:
        """See `PrivateFolders.changed_files`."""
        return () if self._folders is None else self._folders.changed_files()

    def add_node(self, data: Path, project: Path | None) -> None:
        """Add what only nodes have: a data directory, the user's project, and their own temporary folders."""
        self._mount_directory(data, DATA)
        self._folders = PrivateFolders(self._private, project)
        if project is None or project == project.parent:  # there is none, or it is "/"
            return
        self._project = project
        self._mount_directory(self._folders.staged_path(project), PROJECT)
        for real, mirror in zip(
            project.parents[:MIRRORED_PARENTS], self._backing_path(PROJECT).parents, strict=False
        ):
            with contextlib.suppress(OSError):
                for entry in itertools.islice(sorted(real.iterdir()), MIRRORED_ENTRIES_MAX):
                    if not (mirror / entry.name).exists():
                        (mirror / entry.name).symlink_to(entry)

    def translate(self, text: str) -> str:
        """Rewrite the project's paths to begin with `PROJECT`, in an argument, a variable or a configuration file."""
        project = self._project
        if project is None:
            return text
        # A project path as short as /app may also occur in a URL, so then only paths of regular files are replaced.
        is_present = os.path.exists if len(project.parts) > 2 else os.path.isfile
        pattern = rf"{PATH_START}{re.escape(str(project))}(?![\w.-])({PATH_TAIL})"
        return re.sub(
            pattern, lambda match: f"{PROJECT}{match[1]}" if is_present(match[0]) else match[0], text
        )

    def reveal_launch(self, argv: Sequence[str], variables: Mapping[str, str]) -> None:
        """Show a node the entries of the real temporary folders that a command line and its variables name."""
        assert self._folders is not None, "the host is a node"
        self._folders.reveal_launch(argv, variables)

    def options(self) -> list[str]:
        """Return the options that make the tracer mount all this, for one start."""
        mounts = [
            Mount(str(source), str(target)) for target, source in self._sources.items() if target.exists()
        ]
        if self._folders is None:
            mounts.append(Mount(str(self._private), str(PRIVATE)))
        else:
            mounts = self._folders.mounts(mounts)
        options = []
        for mount in mounts:
            options += ["--overlay" if mount.is_overlay else "--mount", mount.source, mount.target]
        return options

    def close(self) -> None:
        """Remove what the view keeps outside its directory."""
        if self._folders is not None:
            self._folders.close()
