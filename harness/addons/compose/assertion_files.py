"""Gives the services of a run's own project a file for the assertions of an Antithesis SDK, and reads it.

The file is in an anonymous volume, so that each replica has its own, also with a read-only root. Each service mounts
it at another path, since `volumes_from` would hide it otherwise.
"""

from __future__ import annotations

import io
import tarfile
from pathlib import PurePosixPath

from docker.models.containers import Container

from splitbrain.harness.addons.compose.isolation import Document
from splitbrain.harness.clusters.docker.run_containers import read_file
from splitbrain.harness.sim.properties import SDK_OUTPUT_VARIABLE

_VOLUMES = "/.splitbrain/"


def add_to(own: Document, chosen: str) -> None:
    """Name a file in each service that names none: the adapter's choice, or else ours."""
    for name, service in own["services"].items():
        variables = service["environment"] = service.get("environment") or {}
        if not variables.get(SDK_OUTPUT_VARIABLE):
            variables[SDK_OUTPUT_VARIABLE] = chosen or f"{_VOLUMES}{name}/assertions/sdk.jsonl"
            service.setdefault("volumes", []).append(f"{_VOLUMES}{name}")


def prepare(container: Container) -> None:
    """Before a container starts, create the folder of our file, in which its user can write."""
    if (file := _path_in(container)).startswith(_VOLUMES):
        path = PurePosixPath(file).parent
        folder, archive = tarfile.TarInfo(path.name), io.BytesIO()
        folder.type, folder.mode = tarfile.DIRTYPE, 0o777
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.addfile(folder)
        container.put_archive(str(path.parent), archive.getvalue())


def read(container: Container) -> bytes | None:
    """Return what a container has written to its file; None if it has none."""
    path = _path_in(container)
    return read_file(container, path) if path.startswith("/") and not path.startswith("/dev/") else None


def _path_in(container: Container) -> str:
    variables: dict[str, str] = dict(
        entry.partition("=")[::2] for entry in container.attrs["Config"]["Env"] or ()
    )
    return variables.get(SDK_OUTPUT_VARIABLE, "")
