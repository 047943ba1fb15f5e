"""The configuration of a run: its settings, their files and flags, the root seed, and secrets."""

from splitbrain.harness.config.durations import parse_duration, seconds
from splitbrain.harness.config.model import DEFAULT_FAULTS, Config, Depth, ScenarioConfig, changed_settings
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
