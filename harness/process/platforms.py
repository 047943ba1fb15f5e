"""Reject features that need Linux or macOS when running on Windows; see docs/install.md."""

from __future__ import annotations

import sys

from splitbrain.harness.errors import ConfigError

#: The commands that work on Windows; `run` only with its default, the message-level simulator.
PORTABLE_COMMANDS = ("check", "docs", "run")


def require_unix(feature: str) -> None:
    """Raise `ConfigError` on Windows, with a message that names the feature."""
    if sys.platform in ("win32",):  # noqa: FURB171 - with `==`, type checkers skip the rest
        raise ConfigError(
            f"{feature} needs Linux or macOS; on Windows only `splitbrain check` and `splitbrain run` in the default "
            "simulator work, so use WSL for this"
        )
