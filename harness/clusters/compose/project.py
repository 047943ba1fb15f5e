"""Resolves, starts and removes a Compose file with `docker compose`, or with the older `docker-compose`.

Each run has a Compose project of its own, with new containers, networks and volumes, which are removed with the run. A
project that the user has started from the same file is never touched. The project's name identifies the machine and the
process that own it, so that the leftovers of a killed run can be found.

"Compose 1" is `docker-compose` 1.x, and "Compose 2" is its successor. A `Deployment` is the parsed Compose file.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import re
import subprocess
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml
from docker.models.containers import Container
from docker.models.networks import Network
from docker.models.volumes import Volume

from splitbrain.harness.clusters.deployment import Deployment, from_compose
from splitbrain.harness.clusters.deployment_secrets import register_secrets
from splitbrain.harness.clusters.docker.engine import (
    Engine,
    connect_engine,
)
from splitbrain.harness.clusters.docker.leftovers import this_host
from splitbrain.harness.clusters.real.host.docker_context import context_name
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import owners

LABEL = "com.docker.compose.project"
PREFIX = "splitbrain"
QUERY_TIMEOUT_S = 60.0
UP_TIMEOUT_S = 900.0  # images may have to be fetched or built
DOWN = ("down", "--volumes", "--remove-orphans", "--rmi", "local", "--timeout", "0")

_numbers = itertools.count(1)  # tells apart the projects of one process


@functools.cache
def compose_command() -> tuple[str, ...]:
    """Return the command of the installed Compose, or raise `SetupError`."""
    for command in (("docker", "compose"), ("docker-compose",)):
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            result = subprocess.run(  # noqa: S603 - fixed words
                [*command, "version"], capture_output=True, check=False, timeout=QUERY_TIMEOUT_S
            )
            if not result.returncode:
                # docker-compose 1 ignores DOCKER_CONTEXT.
                context = context_name()
                return command if context == "default" else (command[0], "--context", context, *command[1:])
    raise SetupError(
        "neither docker compose nor docker-compose found; on Debian: apt-get install docker-compose"
    )


def deployment_of(file: Path) -> Deployment:
    """Let Compose resolve a file, or raise `ConfigError`."""
    if not file.is_file():
        raise ConfigError(f"compose file {file}: no such file; give it with --file")
    document = _document(file)
    register_secrets(document, file.parent)
    # Only Compose 2 and later name the project, and leave out the services of inactive profiles.
    profiles = None if "name" in document else os.environ.get("COMPOSE_PROFILES", "").split(",")
    deployment = from_compose(document, profiles)
    if not deployment.nodes:
        raise ConfigError(f"compose file {file} has no services; fix the file")
    return deployment


def deployment_with_nodes(file: Path, names: Sequence[str]) -> Deployment:
    """Like `deployment_of`, but require the nodes of a stored plan."""
    deployment = deployment_of(file)
    if missing := [node for node in names if node not in deployment.nodes]:
        raise ConfigError(
            f"the plan has the node {missing[0]!r}, but {file} now has {', '.join(deployment.nodes)}; restore the "
            "file, or start a new run"
        )
    return deployment


def _document(file: Path) -> Any:
    """Return the file as `compose config` resolves it.

    That takes up to a second, so the result is reused until an environment variable or a neighbouring file changes.
    """
    patterns = (".env", "*.env", "*.yaml", "*.yml")
    neighbours = [
        (path, path.stat().st_mtime_ns)
        for pattern in patterns
        for path in file.parent.glob(pattern)
        if path.is_file()
    ]
    return _resolved(file.absolute(), (file.stat().st_mtime_ns, *neighbours, *os.environ.items()))


@functools.lru_cache(maxsize=8)
def _resolved(file: Path, _inputs: object) -> Any:
    """Run `compose config`. `_inputs` is only part of the cache key."""
    return yaml.safe_load(_run(file, "--project-name", PREFIX, "config", timeout_s=QUERY_TIMEOUT_S))


def built_names(file: Path, service: str) -> list[str]:
    """Return the two names that an image built for the user's own project may have.

    They are `PROJECT-SERVICE` (Compose 2) and `PROJECT_SERVICE` (Compose 1). By default, the project is named after
    the file's directory.
    """
    name = os.environ.get("COMPOSE_PROJECT_NAME") or re.sub(
        r"[^a-z0-9_-]", "", file.resolve().parent.name.lower()
    )
    return [f"{name.lstrip('_-')}{separator}{service}" for separator in "-_"]


def built_image(file: Path, service: str, names: Sequence[str]) -> str:
    """Return which of these names the image of a service has. Like `compose up`, build it only if it is missing."""
    with contextlib.closing(connect_engine()) as client:
        if not any(map(client.images.list, names)):
            user_project = built_names(file, "")[0].removesuffix("-")  # "PROJECT-" without the dash
            _run(
                file,
                "--project-name",
                user_project,
                "build",
                service,
                timeout_s=UP_TIMEOUT_S,
            )
        existing_names = filter(client.images.list, names)
        return next(existing_names, names[0])


def _run(file: Path, *arguments: str, timeout_s: float) -> str:
    command = [*compose_command(), "--file", str(file), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s)  # noqa: S603
    except subprocess.TimeoutExpired:
        raise SetupError(f"compose file {file}: Compose did not finish within {timeout_s:g} s") from None
    if result.returncode:
        raise ConfigError(f"compose file {file}: {error_tail(mask(result.stderr))}; fix the file")
    return result.stdout


def error_tail(output: str) -> str:
    """Return the last lines of a tool's error output as one short line."""
    lines = [line.strip() for line in output.splitlines() if line.strip()]
    return " ".join(lines[-3:])[-300:] or "no error message"


def _host_prefix() -> str:
    """Return the prefix of the names of all projects that this machine owns."""
    return f"{PREFIX}-{zlib.crc32(this_host().encode()):08x}-"


class Project:
    """The Compose project of one run, named `splitbrain-HOST-PID-STARTED-NUMBER`; `is_leftover` parses that."""

    def __init__(self, file: Path) -> None:
        owner = owners.identity(os.getpid()).replace(":", "-")
        self.name = f"{_host_prefix()}{owner}-{next(_numbers)}"
        self._command = [*compose_command(), "--file", str(file), "--project-name", self.name]
        self._file = file

    def command(self, *arguments: str) -> Sequence[str]:
        """Return the command line that applies a Compose subcommand to the project."""
        return [*self._command, *arguments]

    def down(self) -> None:
        """Remove the project's containers, networks and volumes, or raise `SetupError`."""
        result = subprocess.run(  # noqa: S603 - the user's own file
            self.command(*DOWN), capture_output=True, text=True, check=False, timeout=UP_TIMEOUT_S
        )
        if result.returncode:
            raise SetupError(
                f"cluster 'compose': {self.name} was not removed: {error_tail(result.stderr)}; remove it with: "
                "splitbrain doctor --heal"
            )


def leftovers_of(client: Engine) -> list[tuple[str, Container | Network | Volume]]:
    """Return each leftover of a killed run with its kind; containers come first, because they keep the rest in use."""
    kinds: tuple[tuple[str, Sequence[Container | Network | Volume]], ...] = (
        ("container", client.containers.list(all=True, filters={"label": LABEL}, ignore_removed=True)),
        ("network", client.networks.list(filters={"label": LABEL})),
        ("volume", client.volumes.list(filters={"label": LABEL})),
    )
    return [
        (kind, resource)
        for kind, resources in kinds
        for resource in resources
        if is_leftover(
            (resource.labels if isinstance(resource, Container) else resource.attrs["Labels"])[LABEL]
        )
    ]


def is_leftover(name: str) -> bool:
    """Whether a project belongs to a run on this machine whose process is gone.

    >>> is_leftover("shop"), is_leftover(f"{_host_prefix()}1-gone-1")
    (False, True)
    """
    if not name.startswith(_host_prefix()):
        return False
    pid, started, _ = name.removeprefix(_host_prefix()).split("-")
    return not owners.is_alive(f"{pid}:{started}")
