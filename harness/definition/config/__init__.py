"""The configuration of a run: its settings, their files and flags, the root seed, and secrets.

These names are imported on first use, because the clients' process of each run needs only the masking of secrets.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from splitbrain._lazily import found_at

if TYPE_CHECKING:
    from splitbrain.harness.definition.config.durations import seconds as seconds
    from splitbrain.harness.definition.config.model import DEFAULT_FAULTS as DEFAULT_FAULTS
    from splitbrain.harness.definition.config.model import Config as Config
    from splitbrain.harness.definition.config.model import ScenarioConfig as ScenarioConfig
    from splitbrain.harness.definition.config.model import changed_settings as changed_settings
    from splitbrain.harness.definition.config.resolve import Resolved as Resolved
    from splitbrain.harness.definition.config.resolve import load as load
    from splitbrain.harness.definition.config.resolve import located as located
    from splitbrain.harness.definition.config.resolve import overlay as overlay
    from splitbrain.harness.definition.config.toml_files import read_toml as read_toml
    from splitbrain.harness.definition.config.validation import validate as validate

_PLACES = {
    "Config": "harness.definition.config.model",
    "DEFAULT_FAULTS": "harness.definition.config.model",
    "Resolved": "harness.definition.config.resolve",
    "ScenarioConfig": "harness.definition.config.model",
    "changed_settings": "harness.definition.config.model",
    "load": "harness.definition.config.resolve",
    "located": "harness.definition.config.resolve",
    "overlay": "harness.definition.config.resolve",
    "read_toml": "harness.definition.config.toml_files",
    "seconds": "harness.definition.config.durations",
    "validate": "harness.definition.config.validation",
}

if not TYPE_CHECKING:  # or type checkers would accept every misspelt name

    def __getattr__(name: str) -> Any:
        return found_at(__name__, _PLACES, name)
