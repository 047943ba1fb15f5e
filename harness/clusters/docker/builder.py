"""Builds an image from a folder with a `Dockerfile`."""

from __future__ import annotations

import tarfile
from collections.abc import Mapping
from pathlib import Path

from docker.models.images import Image

from splitbrain.harness.clusters.docker.engine import (
    STEP_ERRORS,
    Engine,
    error_summary,
)

TAIL_LINES = 3  # of a failed step's output, for the error message


class BuildError(Exception):
    """The image cannot be built; the message says at which step and why."""


def build(
    client: Engine,
    context: Path,
    tag: str,
    arguments: Mapping[str, str],
    labels: Mapping[str, str],
    *,
    uses_cache: bool = True,
) -> Image:
    """Build and return the image of the folder `context`; `arguments` are the values for ARG.

    Raises:
        BuildError: a step failed.
    """
    try:
        image, _ = client.images.build(
            path=str(context),
            tag=tag,
            buildargs=dict(arguments),
            labels=dict(labels),
            rm=True,
            forcerm=True,
            nocache=not uses_cache,
        )
    except STEP_ERRORS as error:
        raise BuildError(" / ".join([error_summary(error), *_output_of_failed_step(error)])) from None
    return image


def _output_of_failed_step(error: Exception) -> list[str]:
    """Return the last output lines of the step that failed; none if no step began."""
    log = getattr(error, "build_log", None) or ()
    lines = [str(part.get("stream", "")).strip() for part in log if isinstance(part, dict)]
    lines = [line for line in lines if line]
    noise = ("Step ", "--->", "Removing", "Successfully")
    return [line for line in lines if not line.startswith(noise)][-TAIL_LINES:] or lines[-1:]


def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Give an entry of an archive to root, since the users of this machine mean nothing in a container."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
