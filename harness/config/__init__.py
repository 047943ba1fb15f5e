"""The configuration of a run: its settings, their files and flags, the root seed, and secrets.

These names are imported on first use, because the clients' process of each run needs only the masking of secrets.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from splitbrain._lazily import found_at

if TYPE_CHECKING:
    from splitbrain.harness.config.durations import parse_duration, seconds
    from splitbrain.harness.config.model import (
        DEFAULT_FAULTS,
        Config,
        Depth,
        ScenarioConfig,
        changed_settings,
    )
    from splitbrain.harness.config.resolve import Resolved, load, located, overlay
    from splitbrain.harness.config.table import (
        DISK_BACKENDS,
        FILE_NAME_BYTES_MAX,
        LATE_MAX,
        OPERATIONS_MAX,
        SCENARIO_S_MAX,
        VIA,
    )
    from splitbrain.harness.config.toml_files import read_toml
    from splitbrain.harness.config.validation import setting_in, validate

__all__ = [
    "DEFAULT_FAULTS",
    "DISK_BACKENDS",
    "FILE_NAME_BYTES_MAX",
    "LATE_MAX",
    "OPERATIONS_MAX",
    "SCENARIO_S_MAX",
    "VIA",
    "Config",
    "Depth",
    "Resolved",
    "ScenarioConfig",
    "changed_settings",
    "load",
    "located",
    "overlay",
    "parse_duration",
    "read_toml",
    "seconds",
    "setting_in",
    "validate",
]
_PLACES = {
    "Config": "harness.config.model",
    "DEFAULT_FAULTS": "harness.config.model",
    "DISK_BACKENDS": "harness.config.table",
    "Depth": "harness.config.model",
    "FILE_NAME_BYTES_MAX": "harness.config.table",
    "LATE_MAX": "harness.config.table",
    "OPERATIONS_MAX": "harness.config.table",
    "Resolved": "harness.config.resolve",
    "SCENARIO_S_MAX": "harness.config.table",
    "ScenarioConfig": "harness.config.model",
    "VIA": "harness.config.table",
    "changed_settings": "harness.config.model",
    "load": "harness.config.resolve",
    "located": "harness.config.resolve",
    "overlay": "harness.config.resolve",
    "parse_duration": "harness.config.durations",
    "read_toml": "harness.config.toml_files",
    "seconds": "harness.config.durations",
    "setting_in": "harness.config.validation",
    "validate": "harness.config.validation",
}

if not TYPE_CHECKING:  # or type checkers would accept every misspelt name

    def __getattr__(name: str) -> Any:
        return found_at(__name__, _PLACES, name)
