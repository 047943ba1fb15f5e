"""The files that a host (a simulated machine) sees, which must be the same in every run and in every checkout.

A host without an image sees this machine's file system, with some bind mounts on top. This module prepares their
sources, and the host's tracer mounts them in a private mount namespace.

Even the length of a path shifts a program's later allocations, and with them the times of its garbage collections. So
a node's data and the user's *project* (the directory of the adapter) are mounted at fixed paths.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
import shutil
import uuid
from collections.abc import Iterable, Mapping
from pathlib import Path

from splitbrain.harness.addons.tracing import UPTIME_US
from splitbrain.harness.addons.virtual.net.internet import MTU
from splitbrain.harness.sim.kernel.loop import US_PER_S

#: Holds a host's private files. This mount point exists on every machine, and each host needs its own /dev/shm anyway.
PRIVATE = Path("/dev/shm")  # noqa: S108
DATA, TEMPORARY = PRIVATE / "node", PRIVATE / "tmp"
PRELOAD = PRIVATE / "random.so"  # the tracer's `LD_PRELOAD` library
PROJECT = PRIVATE / ".src/_/_/.project"  # nested, so that it has parents to mirror
#: The nearest parents of `PROJECT` get links to the entries of the real project's parents, so that `../lib` works.
MIRRORED_PARENTS, MIRRORED_ENTRIES_MAX = 3, 1000
SHARED_TEMPORARIES = (Path("/tmp"), Path("/var/tmp"))  # noqa: S108
NAME_CACHE = Path("/run/nscd")  # hidden, or this machine's name service cache would answer the host's lookups
INTERFACES, CONTROL_GROUPS = Path("/sys/class/net"), Path("/sys/fs/cgroup")

# Regular expressions for a path within a text: the boundary before it, and its part after a known directory.
_PATH_START = r"(?<![\w.-])"
_PATH_TAIL = r"""(?:/[^\s"':;,=()<>|&*]*)?"""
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
        self._own_tmp_directories: dict[Path, Path] = {}  # the host's own replacements for /tmp and /var/tmp
        self._examined: set[str] = set()  # the texts of `reveal` that name neither of those
        self._backing_path(TEMPORARY).mkdir(parents=True)
        self._backing_path(PRELOAD).touch()
        self._sources[self._backing_path(PRELOAD)] = preload

    def _backing_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the host sees below `PRIVATE`."""
        return self._private / path.relative_to(PRIVATE)

    def real_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the host sees at `path`, anywhere."""
        # Undo the mounts from last to first, since the source of one may lie within the target of an earlier one.
        for source, target in reversed(self._mounts()):
            if path.is_relative_to(target):
                path = source / path.relative_to(target)
        return path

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

    def add_node(self, data: Path, project: Path | None) -> None:
        """Add what only nodes have: a data directory, the user's project, and their own /tmp and /var/tmp."""
        self._mount_directory(data, DATA)
        for number, shared in enumerate(filter(Path.is_dir, SHARED_TEMPORARIES)):
            self._own_tmp_directories[shared] = PRIVATE / f".tmp{number}"
            self._backing_path(self._own_tmp_directories[shared]).mkdir()
            self._backing_path(self._own_tmp_directories[shared]).chmod(0o1777)
        if project is None or project == project.parent:  # there is none, or it is "/"
            return
        self._project = project
        self._mount_directory(project, PROJECT)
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
        pattern = rf"{_PATH_START}{re.escape(str(project))}(?![\w.-])({_PATH_TAIL})"
        return re.sub(
            pattern, lambda match: f"{PROJECT}{match[1]}" if is_present(match[0]) else match[0], text
        )

    def reveal(self, texts: Iterable[str]) -> None:
        """Make the entries of the real /tmp and /var/tmp that these texts mention visible to the node.

        For example, the argument "--config=/tmp/build/a.conf" reveals all of /tmp/build.
        """
        new_texts = [text for text in texts if text not in self._examined]
        # An entry that a text names may appear later, so such a text is examined at each start.
        self._examined.update(
            text for text in new_texts if not any(str(shared) in text for shared in SHARED_TEMPORARIES)
        )
        for text, shared in itertools.product(new_texts, self._own_tmp_directories):
            # A text may contain paths, or be a list of them like PATH, whose entries may be links into `shared`.
            embedded_paths = re.findall(f"{_PATH_START}{shared}{_PATH_TAIL}", text)
            entries = [entry for entry in text.split(os.pathsep) if entry.startswith("/")]
            # Unlike `Path.exists`, this accepts overlong names.
            existing = list(filter(os.path.exists, entries))
            paths = [*map(os.path.normpath, [*embedded_paths, *existing]), *map(os.path.realpath, existing)]
            for path in (Path(path) for path in dict.fromkeys(paths) if path.startswith(f"{shared}/")):
                if os.path.isdir(path.parent):  # noqa: PTH112 - must accept overlong names
                    with contextlib.suppress(OSError):  # the node could not read it either
                        self._reveal_entry(shared, path.parts[len(shared.parts)])

    def _reveal_entry(self, shared: Path, name: str) -> None:
        source, path = shared / name, self._own_tmp_directories[shared] / name
        if source.is_dir():
            self._mount_directory(source, path)
        elif source.is_file() and not self._backing_path(path).exists():
            shutil.copy(source, self._backing_path(path))

    def _mounts(self) -> list[tuple[Path, Path]]:
        """Return the source and target of each bind mount, in the order of mounting."""
        mounts = [(source, target) for target, source in self._sources.items() if target.exists()]
        mounts += [
            (self._private, PRIVATE),
            *((own, shared) for shared, own in self._own_tmp_directories.items()),
        ]
        return mounts

    def options(self) -> list[str]:
        """Return the options that make the tracer mount all this."""
        return [word for source, target in self._mounts() for word in ("--mount", str(source), str(target))]
