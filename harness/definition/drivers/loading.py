"""Loads an adapter in a process other than the harness's."""

from __future__ import annotations

import gc
import json
from collections.abc import Callable, Mapping
from typing import Any

from splitbrain.harness.definition.config.credentials.masking import register
from splitbrain.harness.definition.drivers.contract import System
from splitbrain.harness.definition.drivers.options import register_secrets_of, with_options
from splitbrain.harness.systems.adapters import system_at


def load_adapter(place: str, read_secrets: Callable[[], Mapping[str, Any]] = dict) -> System:
    """Create the adapter for a system's name, or for a JSON list of that name, its options, and its secrets' names.

    Other users can read a command line, so `place` lacks the values of secrets. `read_secrets` is called for those.
    """
    spec: list[Any] = json.loads(place) if place.startswith("[") else [place, {}]
    name, options, *secret_names = spec
    secrets = read_secrets() if secret_names else {}
    for secret in secrets.values():
        register(secret)
    system = with_options(system_at(name), options | secrets)
    register_secrets_of(system)
    # A virtual cluster runs real processes deterministically. There, the times of later garbage collections must not
    # depend on which imports were cached.
    gc.freeze()
    gc.collect()
    return system
