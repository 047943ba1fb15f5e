"""Finds the Docker engine as the `docker` command does: by DOCKER_HOST, or else by the current context."""

from __future__ import annotations

import importlib
import os

from splitbrain.harness.errors import SetupError

DEFAULT_ENGINE = "unix:///var/run/docker.sock"


def context_name() -> str:
    """Return the name of the context that is in effect."""
    if os.environ.get("DOCKER_HOST"):
        return "default"
    chosen = importlib.import_module("docker.context.config").get_current_context_name()
    return os.environ.get("DOCKER_CONTEXT") or str(chosen or "default")


def engine_address() -> str:
    """Return the URL of the engine. For an unknown context raise `SetupError`; the SDK would take the local engine."""
    if (name := context_name()) == "default":
        return os.environ.get("DOCKER_HOST") or DEFAULT_ENGINE
    try:
        return str(importlib.import_module("docker").ContextAPI.get_context(name).Host).removeprefix("http+")
    except Exception:  # noqa: BLE001 - the SDK returns None, or raises a plain Exception for a damaged file
        raise SetupError(
            f"the Docker context {name!r} was not found; choose one that `docker context ls` lists"
        ) from None
