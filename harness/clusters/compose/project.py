"""A compose file, as the tool that it was written for reads it: `docker compose`, or the older `docker-compose`.

Rules of this module
    1. A run has a project of its own: its containers, networks and volumes are new, and go with the run. The project
       that the user has started from the same file is another one, and is never touched.
    2. Its name tells whose it is, so that the leftovers of a killed run are found.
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

from splitbrain.harness.clusters.deployment import Deployment, from_compose
from splitbrain.harness.clusters.docker.containers import engine, this_host
from splitbrain.harness.clusters.real.host.docker_context import context_name
from splitbrain.harness.config.credentials.masking import mask
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux import owners

LABEL = "com.docker.compose.project"
PREFIX = "splitbrain"
ASK_TIMEOUT_S = 60.0
UP_TIMEOUT_S = 900.0  # images may have to be fetched or built
DOWN = ("down", "--volumes", "--remove-orphans", "--rmi", "local", "--timeout", "0")

_numbers = itertools.count(1)


@functools.cache
def tool() -> tuple[str, ...]:
    """The command that there is.

    Raises:
        SetupError: there is none.
    """
    for command in (("docker", "compose"), ("docker-compose",)):
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            if not subprocess.run(  # noqa: S603 - fixed words
                [*command, "version"], capture_output=True, check=False, timeout=ASK_TIMEOUT_S
            ).returncode:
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
    """Compose takes up to a second, so its result is reused until a variable or a file beside this one changes."""
    names = (".env", "*.env", "*.yaml", "*.yml")
    beside = [
        (path, path.stat().st_mtime_ns) for name in names for path in file.parent.glob(name) if path.is_file()
    ]
    return _resolved(file.absolute(), (file.stat().st_mtime_ns, *beside, *os.environ.items()))


@functools.lru_cache(maxsize=8)
def _resolved(file: Path, _inputs: object) -> Any:
    return yaml.safe_load(_run(file, "--project-name", PREFIX, "config", timeout_s=ASK_TIMEOUT_S))


def built_names(file: Path, service: str) -> list[str]:
    """Return the names that Compose 2 and Compose 1 give the image which they build for the user's own project."""
    name = os.environ.get("COMPOSE_PROJECT_NAME") or re.sub(
        r"[^a-z0-9_-]", "", file.resolve().parent.name.lower()
    )
    return [f"{name.lstrip('_-')}{separator}{service}" for separator in "-_"]


def built_image(file: Path, service: str, names: Sequence[str]) -> str:
    """Return which of these names the image of a service has. Like `compose up`, build it only if it is missing."""
    with contextlib.closing(engine()) as client:
        if not any(map(client.images.list, names)):
            _run(
                file,
                "--project-name",
                built_names(file, "")[0][:-1],
                "build",
                service,
                timeout_s=UP_TIMEOUT_S,
            )
        return next(filter(client.images.list, names), names[0])


def _run(file: Path, *words: str, timeout_s: float) -> str:
    command = [*tool(), "--file", str(file), *words]
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s)  # noqa: S603
    except subprocess.TimeoutExpired:
        raise SetupError(f"compose file {file}: Compose did not finish within {timeout_s:g} s") from None
    if done.returncode:
        raise ConfigError(f"compose file {file}: {last_words(mask(done.stderr))}; fix the file")
    return done.stdout


def last_words(said: str) -> str:
    """What a tool said that matters: its last lines, as one."""
    lines = [line.strip() for line in said.splitlines() if line.strip()]
    return " ".join(lines[-3:])[-300:] or "no error message"


def _mine() -> str:
    """What the names of all projects begin with that are looked after from this machine."""
    return f"{PREFIX}-{zlib.crc32(this_host().encode()):08x}-"


class Project:
    """One start of a compose file.

    Attributes:
        name: of the project.
    """

    def __init__(self, file: Path) -> None:
        owner = owners.identity(os.getpid()).replace(":", "-")
        self.name = f"{_mine()}{owner}-{next(_numbers)}"
        self._command = [*tool(), "--file", str(file), "--project-name", self.name]
        self._file = file

    def command(self, *words: str) -> Sequence[str]:
        """The command line that does something to the project."""
        return [*self._command, *words]

    def down(self) -> None:
        """Remove whatever there is of it.

        Raises:
            SetupError: something is left.
        """
        done = subprocess.run(  # noqa: S603 - the user's own file
            self.command(*DOWN), capture_output=True, text=True, check=False, timeout=UP_TIMEOUT_S
        )
        if done.returncode:
            raise SetupError(
                f"cluster 'compose': {self.name} was not removed: {last_words(done.stderr)}; remove it with: "
                "splitbrain doctor --heal"
            )


def left(client: Any) -> list[tuple[str, Any]]:
    """What projects of runs that are gone have left: containers first, which keep the rest in use."""
    kinds = (
        ("container", client.containers.list(all=True, filters={"label": LABEL}, ignore_removed=True)),
        ("network", client.networks.list(filters={"label": LABEL})),
        ("volume", client.volumes.list(filters={"label": LABEL})),
    )
    return [
        (kind, thing)
        for kind, things in kinds
        for thing in things
        if is_left((thing.labels if kind == "container" else thing.attrs["Labels"])[LABEL])
    ]


def is_left(name: str) -> bool:
    """Whether a project is one of ours whose run is gone.

    >>> is_left("shop"), is_left(f"{_mine()}1-gone-1")
    (False, True)
    """
    if not name.startswith(_mine()):
        return False
    pid, started, _ = name.removeprefix(_mine()).split("-")
    return not owners.is_alive(f"{pid}:{started}")
