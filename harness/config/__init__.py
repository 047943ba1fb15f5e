"""The configuration of a run: its settings, their files and flags, the root seed, and secrets.

These names are imported on first use, because the clients' process of each run needs only the masking of secrets.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from splitbrain._lazily import found_at

if TYPE_CHECKING:
    from splitbrain.harness.config.durations import seconds as seconds
    from splitbrain.harness.config.model import DEFAULT_FAULTS as DEFAULT_FAULTS
    from splitbrain.harness.config.model import Config as Config
    from splitbrain.harness.config.model import ScenarioConfig as ScenarioConfig
    from splitbrain.harness.config.model import changed_settings as changed_settings
    from splitbrain.harness.config.resolve import Resolved as Resolved
    from splitbrain.harness.config.resolve import load as load
    from splitbrain.harness.config.resolve import located as located
    from splitbrain.harness.config.resolve import overlay as overlay
    from splitbrain.harness.config.toml_files import read_toml as read_toml
    from splitbrain.harness.config.validation import validate as validate

_PLACES = {
    "Config": "harness.config.model",
    "DEFAULT_FAULTS": "harness.config.model",
    "Resolved": "harness.config.resolve",
    "ScenarioConfig": "harness.config.model",
    "changed_settings": "harness.config.model",
    "load": "harness.config.resolve",
    "located": "harness.config.resolve",
    "overlay": "harness.config.resolve",
    "read_toml": "harness.config.toml_files",
    "seconds": "harness.config.durations",
    "validate": "harness.config.validation",
}

if not TYPE_CHECKING:  # or type checkers would accept every misspelt name

    def __getattr__(name: str) -> Any:
        return found_at(__name__, _PLACES, name)
