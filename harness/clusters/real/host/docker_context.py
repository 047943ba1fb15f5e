"""Finds the Docker engine as the `docker` command does: by DOCKER_HOST, or else by the current context."""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path

from splitbrain.harness.errors import SetupError

DEFAULT_ENGINE = "unix:///var/run/docker.sock"


def _fall_back_to_podman() -> None:
    """If no engine is chosen and Docker has no socket, set DOCKER_HOST to Podman's; also for Compose and `docker`."""
    if os.environ.get("DOCKER_HOST") or context_name() != "default":
        return
    if Path(DEFAULT_ENGINE.removeprefix("unix://")).exists():
        return
    sockets = (
        Path(os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}", "podman/podman.sock"),
        Path("/run/podman/podman.sock"),
        Path(tempfile.gettempdir(), "podman/podman-machine-default-api.sock"),  # on macOS
    )
    if found := next((path for path in sockets if os.access(path, os.W_OK)), None):
        os.environ["DOCKER_HOST"] = f"unix://{found}"


def context_name() -> str:
    """Return the name of the context that is in effect."""
    if os.environ.get("DOCKER_HOST"):
        return "default"
    from docker.context.config import get_current_context_name  # noqa: PLC0415 - slow to load

    return os.environ.get("DOCKER_CONTEXT") or get_current_context_name() or "default"


def engine_address() -> str:
    """Return the URL of the engine. For an unknown context raise `SetupError`; the SDK would take the local engine."""
    _fall_back_to_podman()
    if (name := context_name()) == "default":
        return os.environ.get("DOCKER_HOST") or DEFAULT_ENGINE
    from docker import ContextAPI  # noqa: PLC0415 - slow to load

    with contextlib.suppress(Exception):  # the SDK raises a plain Exception for a damaged file
        if (context := ContextAPI.get_context(name)) is not None:
            return str(context.Host).removeprefix("http+")
    raise SetupError(f"the Docker context {name!r} was not found; choose one that `docker context ls` lists")
