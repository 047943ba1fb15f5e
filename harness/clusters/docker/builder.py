"""Builds an image from a folder with a `Dockerfile`, also on an engine whose builder the SDK cannot use.

The engine's builder is tried first. If it fails before any step has begun, `_FallbackBuild` performs the steps in one
container and commits that container as the image. It understands only the instructions that our own Dockerfiles use:
ARG, FROM, ENV, COPY, ADD (of an archive), RUN, USER, VOLUME, EXPOSE and CMD.

Our other containers have a label by which `leftovers` finds them if the harness is killed. The fallback's container has
none, because the image would inherit it. Instead it exits after `LIFETIME_S` and removes itself.
"""

from __future__ import annotations

import contextlib
import io
import json
import tarfile
from collections.abc import Callable, Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from docker.models.containers import Container
from docker.models.images import Image

from splitbrain.harness.clusters.docker.dockerfile import Dockerfile
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    STEP_ERRORS,
    Engine,
    error_summary,
    run_script,
)
from splitbrain.harness.errors import SetupError

LIFETIME_S = 1800
TAIL_LINES = 3  # of a failed step's output, for the error message
METADATA = ("VOLUME", "CMD")  # instructions that are passed on to the commit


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
        BuildError: a step failed, or there is no builder and a step cannot be performed without one.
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
        if last_lines := _output_of_failed_step(error):
            raise BuildError(" / ".join([error_summary(error), *last_lines])) from None
        try:
            return _FallbackBuild(client, context, tag, labels).perform(arguments)
        except STEP_ERRORS as fallback_error:
            raise BuildError(
                f"the engine's builder failed ({error_summary(error)}), and so did building without it: "
                f"{error_summary(fallback_error)}"
            ) from None
    return image


def _output_of_failed_step(error: Exception) -> list[str]:
    """Return the last output lines of the step that failed; none if no step began."""
    log = getattr(error, "build_log", None) or ()
    lines = [str(part.get("stream", "")).strip() for part in log if isinstance(part, dict)]
    lines = [line for line in lines if line]
    if not lines:
        return []
    noise = ("Step ", "--->", "Removing", "Successfully")
    return [line for line in lines if not line.startswith(noise)][-TAIL_LINES:] or lines[-1:]


class _FallbackBuild:
    """The fallback for one build: performs a Dockerfile's steps in a container, and commits it."""

    def __init__(self, client: Engine, context: Path, tag: str, labels: Mapping[str, str]) -> None:
        self._client = client
        self._context = context
        self._tag = tag
        self._labels = labels
        self._started_container: Container | None = None
        self._user = ""
        self._environment: dict[str, str] = {}
        self._changes: list[str] = []  # Dockerfile instructions that the commit applies to the image

    @property
    def _container(self) -> Container:
        if self._started_container is None:
            raise SetupError("the Dockerfile has a step before its FROM")
        return self._started_container

    def perform(self, arguments: Mapping[str, str]) -> Image:
        """Perform all steps, and return the image."""
        dockerfile = Dockerfile((self._context / "Dockerfile").read_text(encoding="utf-8"))
        handlers: dict[str, Callable[[str], None]] = {
            "RUN": self._run,
            "COPY": self._copy,
            "ADD": self._add,
            "ENV": self._env,
        }
        try:
            for instruction, operands, *_ in dockerfile.instructions():
                if instruction == "FROM":
                    self._begin(dockerfile.expand(operands, dockerfile.global_variables(arguments, {})))
                elif instruction == "USER":
                    self._user = operands
                elif instruction in METADATA:
                    self._changes.append(f"{instruction} {operands}")
                elif instruction == "EXPOSE":
                    self._changes += [f"EXPOSE {port}" for port in operands.split()]
                elif instruction in handlers:
                    handlers[instruction](operands)
                elif instruction != "ARG":
                    raise SetupError(f"the step {instruction} needs a builder")
            return self._commit()
        finally:
            if self._started_container is not None:
                with contextlib.suppress(*ENGINE_ERRORS):  # it removes itself later
                    self._started_container.remove(force=True, v=True)

    def _begin(self, base: str) -> None:
        """Perform FROM: start a container of the base image that only sleeps."""
        config = self._client.images.get(base).attrs["Config"]
        self._user = config.get("User") or ""
        entrypoint, lifetime = config.get("Entrypoint") or [], str(LIFETIME_S)
        # The commit must restore the base's entry point and command, which `sleep` replaces in this container.
        self._changes = [f"ENTRYPOINT {json.dumps(entrypoint)}"] if entrypoint else []
        self._changes.append(f"CMD {json.dumps(config.get('Cmd') or [])}")
        options: dict[str, Any] = (
            {"entrypoint": ["sleep"], "command": [lifetime]}
            if entrypoint
            else {"command": ["sleep", lifetime]}
        )
        self._started_container = self._client.containers.run(
            base, user="0", auto_remove=True, detach=True, **options
        )

    def _run(self, script: str) -> None:
        code, output = run_script(self._container, script, self._user or "0", self._environment)
        if code:
            last_lines = output.splitlines()[-TAIL_LINES:]
            raise SetupError(f"{script[:80]!r} failed: {' / '.join(last_lines)}")

    def _copy(self, arguments: str) -> None:
        """Perform COPY: of a file to a path or into a folder, or of a folder's contents into another."""
        source, destination = arguments.split()
        path = self._context / source
        is_into_folder = destination.endswith("/") and path.is_file()
        target = PurePosixPath(destination) / path.name if is_into_folder else PurePosixPath(destination)
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w") as tar:
            tar.add(path, str(target.relative_to("/")), filter=owned_by_root)
        self._container.put_archive("/", packed.getvalue())

    def _add(self, arguments: str) -> None:
        source, destination = arguments.split()
        with (self._context / source).open("rb") as archive:
            self._container.put_archive(destination, archive)

    def _env(self, pairs: str) -> None:
        self._environment |= dict(pair.split("=", 1) for pair in pairs.split())
        self._changes.append(f"ENV {pairs}")

    def _commit(self) -> Image:
        name, _, version = self._tag.partition(":")
        changes = [*self._changes, f"USER {self._user or '0'}"]
        changes += [f"LABEL {key}={json.dumps(value)}" for key, value in self._labels.items()]
        return self._container.commit(name, version or "latest", changes=changes)


def owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Give an entry of an archive to root, since the users of this machine mean nothing in a container."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
