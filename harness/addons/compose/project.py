"""Resolves, starts and removes a Compose file with `docker compose`, or with the older `docker-compose`.

Each run has a Compose project of its own, with new containers, networks and volumes, which are removed with the run. A
project that the user has started from the same file is never touched (`isolation`). The project's name identifies the
machine and the process that own it, so that the leftovers of a killed run can be found.

"Compose 1" is `docker-compose` 1.x, and "Compose 2" is its successor. A `Deployment` is the parsed Compose file.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import json
import os
import re
import subprocess
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from docker.models.containers import Container
from docker.models.networks import Network
from docker.models.volumes import Volume

from splitbrain.harness.clusters.compose_containers import containers_in
from splitbrain.harness.clusters.compose_keys import check_keys
from splitbrain.harness.clusters.container_names import ContainerNames
from splitbrain.harness.clusters.deployment import Deployment, from_compose
from splitbrain.harness.clusters.deployment_secrets import register_secrets, register_unresolved_secrets
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    Engine,
    error_summary,
)
from splitbrain.harness.clusters.docker.leftovers import networks_and_volumes, remove, this_host
from splitbrain.harness.clusters.real.host.docker_context import context_name
from splitbrain.harness.definition.config import availability
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.credentials.masking import mask
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.process.command_cache import once_per_command
from splitbrain.nemesis.linux import owners

LABEL = "com.docker.compose.project"
PREFIX = "splitbrain"
QUERY_TIMEOUT_S = 60.0
UP_TIMEOUT_S = 900.0  # images may have to be pulled

_numbers = itertools.count(1)  # tells apart the projects of one process


def compose_command() -> tuple[str, ...]:
    """Return the command of the installed Compose, or raise `SetupError`."""
    return _installed_compose()[0]


@functools.cache
def _installed_compose() -> tuple[tuple[str, ...], bool]:
    """Return the command, and whether it is docker-compose 1, which is written in Python."""
    for command in (("docker", "compose"), ("docker-compose",)):
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            result = subprocess.run(  # noqa: S603 - fixed words
                [*command, "version"], capture_output=True, check=False, timeout=QUERY_TIMEOUT_S
            )
            if not result.returncode:
                # docker-compose 1 ignores DOCKER_CONTEXT.
                context = context_name()
                options = () if context == "default" else ("--context", context)
                return (command[0], *options, *command[1:]), result.stdout.startswith(
                    b"docker-compose version 1."
                )
    raise SetupError(
        f"neither docker compose nor docker-compose found; {availability.install_advice('docker-compose')}"
    )


def label_of(files: Sequence[Path]) -> str:
    """Name the files at the start of an error message."""
    return f"compose file {' with '.join(map(str, files))}"


@once_per_command
def deployment_of(*files: Path) -> Deployment:
    """Let Compose resolve and merge the files, or raise `ConfigError`."""
    document = document_of(*files)
    check_keys(document, label_of(files))
    register_secrets(document, files[0].parent)
    # Only Compose 2 and later name the project, and leave out the services of inactive profiles.
    profiles = None if "name" in document else os.environ.get("COMPOSE_PROFILES", "").split(",")
    deployment = from_compose(document, profiles)
    if not deployment.nodes:
        raise ConfigError(f"{label_of(files)} has no services; fix the file")
    return deployment


def inactive_services(*files: Path) -> set[str]:
    """Return the services of inactive profiles, which only Compose 1 prints."""
    active = deployment_of(*files).services
    return {name for name in document_of(*files)["services"] if name not in active}


def active_containers(*files: Path) -> dict[str, dict[str, Any]]:
    """Return the settings of each container that the files can start, by its name."""
    return dict(containers_in(document_of(*files), inactive_services(*files)))


def deployment_with_nodes(files: Sequence[Path], names: Sequence[str]) -> Deployment:
    """Like `deployment_of`, but require the nodes of a stored plan."""
    deployment = deployment_of(*files)
    if missing := [node for node in names if node not in deployment.nodes]:
        raise ConfigError(
            f"the plan has the node {missing[0]!r}, but {files[0]} now has {', '.join(deployment.nodes)}; restore "
            "the file, or start a new run"
        )
    return deployment


@once_per_command
def document_of(*files: Path) -> Any:
    """Return the output of `compose config`, which the caller must not change."""
    for file in files:
        if not file.is_file():
            raise ConfigError(f"compose file {file}: no such file; give it with --file")
    _, is_version_1 = _installed_compose()
    if is_version_1:
        return yaml.safe_load(run_compose(files, "config"))
    # Go writes some strings without quotes that PyYAML would read as numbers or dates.
    return json.loads(run_compose(files, "config", "--format=json"))


def container_names(*files: Path) -> ContainerNames:
    """Return the host names of the user's own project, and those that the files derive from our name for it."""
    return ContainerNames(deployment_of(*files), (PREFIX, user_project(*files)))


def user_project(*files: Path) -> str:
    """Return the name that the user's own project has by default."""
    name = re.sub(r"[^a-z0-9_-]", "", files[0].resolve().parent.name.lower()).lstrip("_-")
    for file in filter(Path.is_file, files):  # `compose config` replaces a file's name by ours
        if declared := re.search(r"""(?m)^name: +["']?([\w-]+)""", file.read_text(errors="replace")):
            name = declared[1]
    return os.environ.get("COMPOSE_PROJECT_NAME") or name


def run_compose(
    files: Sequence[Path],
    *arguments: str,
    document: Mapping[str, Any] | None = None,
    timeout_s: float = QUERY_TIMEOUT_S,
) -> str:
    """Run a subcommand that starts nothing, on the files or on a `document` made from them; return its output."""
    options = [f"--file={file}" for file in files] if document is None else _from_input(files)
    try:
        result = subprocess.run(  # noqa: S603 - the user's own files
            [*compose_command(), *options, "--project-name", PREFIX, *arguments],
            input="" if document is None else encode(document),
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            check=False,
            timeout=timeout_s,
            env=shell.whole_environment(),
        )
    except subprocess.TimeoutExpired:
        raise SetupError(f"{label_of(files)}: Compose did not finish within {timeout_s:g} s") from None
    if result.returncode:
        for file in files:
            register_unresolved_secrets(file)
        tails = (error_tail(output) for output in (result.stdout, result.stderr) if output.strip())
        remedy = "fix the build" if "build" in arguments else "fix the file"
        raise ConfigError(f"{label_of(files)}: {' '.join(tails)}; {remedy}")
    return result.stdout


def _from_input(files: Sequence[Path]) -> list[str]:
    """Return the options that read a document from standard input. It holds secrets, so it is never written to disk."""
    return ["--file=-", f"--project-directory={files[0].parent}"]


def encode(document: Mapping[str, Any]) -> str:
    """Serialize a document as JSON, since YAML parsers disagree on which strings need quotes."""
    return json.dumps(document, ensure_ascii=False, default=str)


def error_tail(output: str) -> str:
    r"""Return the starts of the last lines of a tool's error output as one line, with secrets masked.

    >>> error_tail("The file is invalid because:\n'name' is unknown\n" + "Advice. " * 99 + "\nMore.")[:54]
    "The file is invalid because: 'name' is unknown Advice."
    """
    lines = [line.strip() for line in mask(output).splitlines() if line.strip()]
    # Compose 1 follows the cause with two long lines of advice.
    return " ".join(line[:200] for line in lines[-4:]) or "no error message"


def _host_prefix() -> str:
    """Return the prefix of the names of all projects that this machine owns."""
    return f"{PREFIX}-{zlib.crc32(this_host().encode()):08x}-"


class Project:
    """The Compose project of one run, named `splitbrain-HOST-PID-STARTED-NUMBER`; `is_leftover` parses that."""

    def __init__(self, files: Sequence[Path]) -> None:
        owner = owners.identity(os.getpid()).replace(":", "-")
        self.name = f"{_host_prefix()}{owner}-{next(_numbers)}"
        self._command = [*compose_command(), *_from_input(files), "--project-name", self.name]

    def command(self, *arguments: str) -> Sequence[str]:
        """Return the command line of a Compose subcommand, which reads the project's document from standard input."""
        return [*self._command, *arguments]

    def remove(self, client: Engine) -> None:
        """Remove the project's containers, networks and volumes, or raise `SetupError`."""
        try:
            for _, resource in resources_of(client, lambda name: name == self.name):
                remove(resource)
        except ENGINE_ERRORS as error:
            raise SetupError(
                f"cluster 'compose': {self.name} was not removed: {error_summary(error)}; remove it with: "
                "splitbrain doctor --heal"
            ) from None


def resources_of(
    client: Engine, is_wanted: Callable[[str], bool]
) -> Iterator[tuple[str, Container | Network | Volume]]:
    """Yield each resource of the wanted projects with its kind; containers first, because they keep the rest in use."""
    # The newest container comes first, so that one that has borrowed volumes goes before their owner.
    for container in client.containers.list(all=True, filters={"label": LABEL}, ignore_removed=True):
        if is_wanted(container.labels[LABEL]):
            yield "container", container
    for resource in networks_and_volumes(client, LABEL):
        name = resource.attrs["Labels"][LABEL]
        # The user's own project may have adopted a resource that has a fixed `name`.
        if is_wanted(name) and str(resource.name).startswith(name):
            yield type(resource).__name__.lower(), resource


def is_leftover(name: str, owner: str = "") -> bool:
    """Whether a project belongs to a run on this machine whose process is gone; with `owner`, to that process.

    >>> is_leftover("shop"), is_leftover(f"{_host_prefix()}1-gone-1")
    (False, True)
    """
    if not name.startswith(_host_prefix()):
        return False
    pid, _, started = name.removeprefix(_host_prefix()).rpartition("-")[0].partition("-")
    return owner in ("", f"{pid}:{started}") and not owners.is_alive(f"{pid}:{started}")
