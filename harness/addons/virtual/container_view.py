"""The files that a container of a virtual cluster sees: its image, its own changes, and its mounts.

This module only prepares directories and command-line options. The tracer, which runs the container's programs, does
the mounting. It builds the root as an overlayfs, from these entries of the container's scratch directory:

    image     a link to the unpacked image, the read-only lower layer
    changes   the upper layer, with the files that the container has written
    work      the work directory of overlayfs
    root      the mount point
    dev, sys  the container's /dev and /sys
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.addons.virtual.images.tree import make_directory, resolve
from splitbrain.harness.addons.virtual.volumes import Volumes
from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.clusters.real.host.scratch import remove_tree

#: The harness's files in a container. They are below /dev, because programs that scan their file system skip it.
PRIVATE = Path("/dev/.splitbrain")
PRELOAD = PRIVATE / "random.so"  # the tracer's `LD_PRELOAD` library
DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
LINKS = {"fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"}
SHARED_MEMORY = Mount("tmpfs", "", "/dev/shm")  # noqa: S108
#: Mounted read-only. The container's root is really the user who runs splitbrain, who may be able to change these.
KERNEL_SETTINGS = ("/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs")
CPUS = {f"/sys/devices/system/cpu/{name}": "0-1\n" for name in ("possible", "present")}


class ContainerView:
    """The mounts of one container, whose own files are kept in the new directory `scratch`.

    Attributes:
        volumes: the writable mounts that survive a restart, as {path in the container: real directory}.
    """

    def __init__(self, scratch: Path, image: Path, preload: Path) -> None:
        self.volumes: dict[Path, Path] = {}
        self._scratch, self._image = scratch, image
        self._tmpfs_directories: list[Path] = []  # the directories that stand in for tmpfs mounts
        self._mount_options: list[str] = []
        # While it sets up the container, the tracer keeps the machine's own root at dev/.host.
        for name in ("changes", "root", "sys", "dev", "dev/.host"):
            make_directory(scratch / name)
        # Servers of any user write Antithesis assertions there.
        make_directory(self.real_path(PRIVATE), 0o777)
        (scratch / "image").symlink_to(image)
        for name, target in LINKS.items():
            (scratch / "dev" / name).symlink_to(target)
        for device in filter(Path.exists, (Path("/dev", name) for name in DEVICES)):
            self._mount(device, device)
        for setting in filter(Path.exists, map(Path, KERNEL_SETTINGS)):
            self._mount(setting, setting, is_read_only=True)
        self._mount(preload.resolve(), PRELOAD, is_read_only=True)
        self._mount(scratch / "sys", "/sys", is_read_only=True)

    def _mount(self, source: Path, target: Path | str, *, is_read_only: bool = False) -> None:
        self._mount_options += ["--mount", str(source), str(target)]
        if is_read_only:
            self._mount_options += ["--read-only", str(target)]

    def real_path(self, path: Path) -> Path:
        """Return the path at which the harness finds a file that the container has written at `path`."""
        if path.is_relative_to(PRIVATE):
            return resolve(self._scratch, str(path))
        # Follow the image's links. The file is then in the innermost volume that contains it, or else in `changes`.
        in_image = resolve(self._image, str(path))
        for target, source in reversed(self.volumes.items()):
            if in_image.is_relative_to(mount_point := resolve(self._image, str(target))):
                return resolve(source, str(in_image.relative_to(mount_point)))
        return resolve(self._scratch / "changes", str(in_image.relative_to(self._image)))

    def describe_machine(self, files: Mapping[str, str]) -> None:
        """Add or replace files in /etc, /proc and /sys; `files` has their contents by path."""
        for path, text in {**files, **CPUS}.items():
            file = self._scratch / path.lstrip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            file.chmod(0o644)
            if not path.startswith("/sys/"):  # all of /sys is mounted already
                self._mount(file, path)

    def add_mounts(self, mounts: Sequence[Mount], container: str, volumes: Volumes) -> None:
        """Add mounts, parents before the directories inside them. Of several with one target, the last wins."""
        by_target = {
            Path(posixpath.normpath(f"/{mount_spec.target.lstrip('/')}")): mount_spec
            for mount_spec in (SHARED_MEMORY, *mounts)
        }
        for target, mount in sorted(by_target.items()):
            if mount.kind == "tmpfs":
                source = self._scratch / f"tmpfs-{len(self._tmpfs_directories)}"
                self._tmpfs_directories.append(source)
            else:
                source = volumes.source_of(mount, container, self._image)
            if source.is_dir() and not mount.is_read_only and mount.kind != "tmpfs":
                self.volumes[target] = source
            self._mount(source, target, is_read_only=mount.is_read_only)

    def prepare_start(self) -> list[str]:
        """Empty the directories that do not survive a restart, and return the tracer's options for all mounts."""
        for directory in (self._scratch / "work", *self._tmpfs_directories):
            remove_tree(directory)
            make_directory(directory, 0o1777)
        return ["--image", os.fspath(self._scratch), *self._mount_options]
