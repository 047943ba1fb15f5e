"""The files that a container of a virtual cluster sees: its image, its own changes, and its mounts."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.clusters.real.host.scratch import remove_tree
from splitbrain.harness.clusters.virtual.images.tree import make_directory, resolve
from splitbrain.harness.clusters.virtual.volumes import Volumes

#: The harness's files in a container. Programs that walk their file system leave out /dev.
PRIVATE = Path("/dev/.splitbrain")
PRELOAD = PRIVATE / "random.so"
DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
LINKS = {"fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"}
SHARED_MEMORY = Mount("tmpfs", "", "/dev/shm")  # noqa: S108
#: Root in a container is the user outside, who may be root there too.
KERNEL_SETTINGS = ("/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs")
CPUS = {f"/sys/devices/system/cpu/{name}": "0-1\n" for name in ("possible", "present")}


class ContainerView:
    """The mounts of one container, whose own files are kept in the new directory `scratch`.

    Attributes:
        volumes: the writable directories that outlast a restart, other than the root, by their paths in the container.
    """

    def __init__(self, scratch: Path, image: Path, preload: Path) -> None:
        self.volumes: dict[Path, Path] = {}
        self._scratch, self._image = scratch, image
        self._temporaries: list[Path] = []
        self._options: list[str] = []
        for name in ("changes", "root", "sys", "dev", "dev/.host"):
            make_directory(scratch / name)
        make_directory(self.real_path(PRIVATE), 0o777)  # any user writes its assertions there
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
        self._options += ["--mount", str(source), str(target), *(["--read-only", str(target)] * is_read_only)]

    def real_path(self, path: Path) -> Path:
        """Return the path that a file which the container has written has for the harness."""
        if path.is_relative_to(PRIVATE):
            return resolve(self._scratch, str(path))
        inside = resolve(self._image, str(path))
        for target, source in reversed(self.volumes.items()):
            if inside.is_relative_to(mount_point := resolve(self._image, str(target))):
                return resolve(source, str(inside.relative_to(mount_point)))
        return resolve(self._scratch / "changes", str(inside.relative_to(self._image)))

    def describe_machine(self, files: Mapping[str, str]) -> None:
        """Add or replace these files in /etc, /proc and /sys."""
        for path, text in {**files, **CPUS}.items():
            file = self._scratch / path.lstrip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            file.chmod(0o644)
            if not path.startswith("/sys/"):
                self._mount(file, path)

    def add_mounts(self, mounts: Sequence[Mount], container: str, volumes: Volumes) -> None:
        """Add mounts, outer ones first. Of several at one target, the last counts."""
        by_target = {
            Path(posixpath.normpath(f"/{one.target.lstrip('/')}")): one for one in (SHARED_MEMORY, *mounts)
        }
        for target, mount in sorted(by_target.items()):
            if mount.kind == "tmpfs":
                source = self._scratch / f"tmpfs-{len(self._temporaries)}"
                self._temporaries.append(source)
            else:
                source = volumes.source_of(mount, container, self._image)
            if source.is_dir() and not mount.is_read_only and mount.kind != "tmpfs":
                self.volumes[target] = source
            self._mount(source, target, is_read_only=mount.is_read_only)

    def prepare_start(self) -> list[str]:
        """Empty what does not outlast a restart, and return the options that make the tracer mount everything."""
        for directory in (self._scratch / "work", *self._temporaries):
            remove_tree(directory)
            make_directory(directory, 0o1777)
        return ["--image", os.fspath(self._scratch), *self._options]
