"""Imports a user's async test, with the settings of its decorator."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from splitbrain.harness.addons.asyncio.sim.patches import install as patches
from splitbrain.harness.definition.config import own_code
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.config.resolve import Resolved, resolve
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.subjects.settings import setup_of

SCENARIO_SEEDS = 20  # the default number of seeds for a function without a decorator


@dataclass(frozen=True, slots=True)
class Declaration:
    """A test function with the arguments of its `splitbrain.simulate`.

    Attributes:
        seeds: how many to run by default.
        settings: the other arguments, by their names in a configuration file.
    """

    function: Callable[..., Any]
    seeds: int
    settings: Mapping[str, Any]


@functools.cache
def load_test(test: str) -> Declaration:
    """Import the scenario or decorated test `FILE.py:NAME` or `MODULE:NAME`.

    Raises:
        ConfigError: it does not exist, or needs pytest.
    """
    shell.give_all()
    with patches.importing():
        function = own_code.load("scenario", test, "FUNCTION")
    if not callable(function):
        raise ConfigError(f"scenario {test}: that is a {type(function).__name__}; give a function")
    declaration = getattr(function, "declaration", None)
    if not isinstance(declaration, Declaration):
        return Declaration(function, SCENARIO_SEEDS, {})
    parameters = inspect.signature(function).parameters.values()
    if fixtures := [parameter.name for parameter in parameters if parameter.default is parameter.empty]:
        raise ConfigError(
            f"scenario {test}: it takes {', '.join(fixtures)} from pytest; run it with pytest, and repeat a seed with "
            "--splitbrain-seed N"
        )
    return declaration


def configure(test: str, settings: Mapping[str, Any]) -> Resolved:
    """Resolve the settings of a test's decorator, without importing the test."""
    config, explicit = resolve(None, {"scenario": test}, decorator_of=lambda _test: settings)
    return Resolved(setup_of(config).validate(), explicit)
