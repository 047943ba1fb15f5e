"""Copies bind mounts into a volume of the run's project: those that the engine cannot see, or the run must not change.

In a volume, the copies keep their owners, and the engine can remove whatever the containers write, even as root.
"""

from __future__ import annotations

import os
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

import docker.types
from docker.errors import APIError

from splitbrain.harness.addons.compose import isolation, project
from splitbrain.harness.clusters.bind_mounts import CopiedPaths
from splitbrain.harness.clusters.container_spec import Mount, container_of
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import Engine, connect_engine, output_of, session
from splitbrain.harness.clusters.docker.run_containers import temporary
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.process.command_cache import once_per_command

_MOUNT_POINT = "/copies"
#: A source below these always means the engine's machine.
_ENGINE_PATHS = ("/dev", "/proc", "/run", "/sys", "/var/run", "/var/lib/docker", "/lib/modules")
_PRINT_TIMES = "import os, sys; print(*(os.stat(path).st_mtime_ns for path in sys.argv[1:]))"
_NS_PER_S = 10**9


def mounts_of(*files: Path) -> list[Mount]:
    """Return the mounts of all containers, including those of secrets and configs."""
    document, containers = project.document_of(*files), project.active_containers(*files).values()
    return [mount for settings in containers for mount in container_of(settings, document).mounts]


@once_per_command
def unseen_sources(*files: Path) -> list[str]:
    """Return the mounted files and directories of this machine that the engine lacks, or has another version of."""
    sources = sorted(
        source
        for source in {mount.source for mount in mounts_of(*files) if mount.kind == "bind"}
        if os.path.isfile(source) or os.path.isdir(source)  # noqa: PTH112, PTH113 - these never raise
        if not _is_of_engine(source)
    )
    with session(connect_engine()) as client:
        if not sources or _sees(client, sources):
            return []
        return [source for source in sources if len(sources) == 1 or not _sees(client, [source])]


def _is_of_engine(source: str) -> bool:
    return source == "/" or any(map(Path(source).is_relative_to, _ENGINE_PATHS))


def _sees(client: Engine, sources: Sequence[str]) -> bool:
    """Try to mount the sources, and compare their times: an earlier `compose up` may have left empty directories."""
    targets = {f"{_MOUNT_POINT}/{number}": source for number, source in enumerate(sources)}
    mounts = [docker.types.Mount(*pair, type="bind", read_only=True) for pair in targets.items()]
    argv = ["python3", "-Sc", _PRINT_TIMES, *targets]
    before_ns = [Path(source).stat().st_mtime_ns for source in sources]
    try:
        with temporary(client, images.node_image(), argv, mounts=mounts) as container:
            seen_ns = map(int, output_of(container).split())
    except (APIError, SetupError):
        return False
    return all(
        # Some shared file systems have only whole seconds.
        before <= seen <= Path(source).stat().st_mtime_ns or seen == before - before % _NS_PER_S
        for source, before, seen in zip(sources, before_ns, seen_ns, strict=True)
    )


def copied_sources(own: isolation.Document, *files: Path) -> list[str]:
    """Return the mounted paths that a run replaces by copies. A socket or a device has no content, and is shared.

    Raises:
        ConfigError: a container may write to a directory that cannot be copied.
    """
    sources = [*unseen_sources(*files)]
    for source in isolation.writable_sources(own):
        if not _is_of_engine(source):
            if not os.path.exists(source) or os.path.isfile(source) or os.path.isdir(source):  # noqa: PTH110, PTH112, PTH113
                sources.append(source)
        elif os.path.isdir(source):  # noqa: PTH112 - never raises
            raise ConfigError(
                f"{files[0]} may write to {source} of the engine's machine; add :ro to that mount, or use a "
                "volume or a tmpfs"
            )
    return sources


class BindCopies:
    """The copies for one project. In the volume, each has the path of its original."""

    def __init__(self, client: Engine, project_name: str, sources: Sequence[str], store: Path) -> None:
        self._paths = CopiedPaths([Mount("bind", path, path, is_read_only=False) for path in sources], store)
        volume = client.volumes.create(f"{project_name}-copies", labels={project.LABEL: project_name})
        self._root = PurePosixPath(volume.attrs["Mountpoint"])
        with (
            tempfile.TemporaryFile() as file,
            temporary(
                client, images.node_image(), ["true"], volumes=[f"{volume.name}:{_MOUNT_POINT}"]
            ) as loader,
        ):
            with tarfile.open(fileobj=file, mode="w") as archive:
                for root in filter(Path.exists, self._paths.roots):
                    archive.add(root, filter=self._unless_skipped)
            file.seek(0)
            loader.put_archive(_MOUNT_POINT, file)

    def _unless_skipped(self, member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        return None if self._paths.is_skipped(Path("/", member.name)) else member

    def source_of(self, source: str) -> str:
        """Return the path to mount in place of a source. A missing one is replaced too, since Docker creates it."""
        path = Path(source).resolve()
        if (path.exists() or _is_of_engine(source)) and self._paths.locate(source) is None:
            return source
        return str(self._root / path.relative_to("/"))
