"""Copies writable bind mounts into a volume of the run's project, for a run that must not change the user's files.

In a volume, the copies keep their owners, and the engine can remove whatever the containers write, even as root.
"""

from __future__ import annotations

import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.clusters.bind_mounts import CopiedPaths
from splitbrain.harness.clusters.compose.project import LABEL
from splitbrain.harness.clusters.container_spec import Mount
from splitbrain.harness.clusters.docker import images
from splitbrain.harness.clusters.docker.engine import Engine
from splitbrain.harness.clusters.docker.run_containers import temporary

_MOUNT_POINT = "/copies"


class BindCopies:
    """The copies for one project. In the volume, each has the path of its original."""

    def __init__(self, client: Engine, project: str, mounts: Sequence[Mount], store: Path) -> None:
        self._paths = CopiedPaths(mounts, store)
        volume = client.volumes.create(f"{project}-copies", labels={LABEL: project})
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
        if path.exists() and self._paths.locate(source) is None:
            return source
        return str(self._root / path.relative_to("/"))
