"""Finds the Docker engine as the `docker` command does: by DOCKER_HOST, or else by the current context."""

from __future__ import annotations

import contextlib
import os

from splitbrain.harness.errors import SetupError

DEFAULT_ENGINE = "unix:///var/run/docker.sock"


def context_name() -> str:
    """Return the name of the context that is in effect."""
    if os.environ.get("DOCKER_HOST"):
        return "default"
    from docker.context.config import get_current_context_name  # noqa: PLC0415 - slow to load

    return os.environ.get("DOCKER_CONTEXT") or get_current_context_name() or "default"


def engine_address() -> str:
    """Return the URL of the engine. For an unknown context raise `SetupError`; the SDK would take the local engine."""
    if (name := context_name()) == "default":
        return os.environ.get("DOCKER_HOST") or DEFAULT_ENGINE
    from docker import ContextAPI  # noqa: PLC0415 - slow to load

    with contextlib.suppress(Exception):  # the SDK raises a plain Exception for a damaged file
        if (context := ContextAPI.get_context(name)) is not None:
            return str(context.Host).removeprefix("http+")
    raise SetupError(f"the Docker context {name!r} was not found; choose one that `docker context ls` lists")
