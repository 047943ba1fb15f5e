"""Creates the adapter that `--system` names, in the harness or in another process."""

from __future__ import annotations

import gc
import json
from collections.abc import Callable, Mapping
from typing import Any, cast

from splitbrain.checkers.plugins.own_code import is_place
from splitbrain.harness import parts
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.credentials.masking import register
from splitbrain.harness.definition.config.own_code import made
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.definition.drivers.options import register_secrets_of, with_options
from splitbrain.harness.errors import ConfigError, unknown_name


def system_at(name: str) -> System:
    """Create the adapter with a built-in name, or with an import spec such as FILE.py:CLASS.

    Raises:
        ConfigError: there is none, or it is no `splitbrain.System`.
        SetupError: the database's client library is not installed.
    """
    module, _, variant = name.partition(":")
    if module.isidentifier() and module in (adapters := parts.load("built-in adapters")).names():
        return cast("System", adapters.create(module, variant))
    if not is_place(name):  # not an import spec either
        known = ["raft", *parts.load("built-in adapters").names()]
        raise ConfigError(f"{unknown_name('system', name, known)}, or give your own as FILE.py:CLASS")
    try:
        adapter = made("--system", name, "docs/own-system.md")  # imports the class, and instantiates it
    except ConfigError as error:
        raise ConfigError(shell.with_advice(str(error))) from error.__cause__
    if not isinstance(adapter, System):
        raise ConfigError(
            f"--system {name}: that is a {type(adapter).__name__}; give a subclass of splitbrain.System, see "
            "docs/own-system.md"
        )
    return adapter


def load_adapter(place: str, read_secrets: Callable[[], Mapping[str, Any]] = dict) -> System:
    """Create the adapter for a system's name, or for a JSON list of that name, its options, and its secrets' names.

    Other users can read a command line, so `place` lacks the values of secrets. `read_secrets` is called for those.
    """
    spec: list[Any] = json.loads(place) if place.startswith("[") else [place, {}]
    name, options, *secret_names = spec
    given = read_secrets() if secret_names else {}
    secrets = {option: value for option, value in given.items() if option in secret_names}
    for option, secret in secrets.items():
        register(secret, f"the option {option}")
    system = with_options(system_at(name), options | secrets)
    register_secrets_of(system)
    # A virtual cluster runs real processes deterministically. There, the times of later garbage collections must not
    # depend on which imports were cached.
    gc.freeze()
    gc.collect()
    return system
