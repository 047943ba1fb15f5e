"""Resolves the value of `--until` to a time in a stored run. The user gives a duration, a fault or an operation."""

from __future__ import annotations

import contextlib
import math
from pathlib import Path

import msgspec

from splitbrain.harness.definition.config.durations import parse_duration
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.store import divergence, files

FAULT, OPERATION = "fault:", "op:"  # prefixes of the value
NAMES_MAX = 20  # faults that an error message lists


def time_of(text: str, run_dir: Path) -> float:
    """Return the seconds for `4.5s`, `fault:ID` or `op:INDEX`; or raise `ConfigError`."""
    if not text.startswith((FAULT, OPERATION)):
        with contextlib.suppress(ValueError):
            if 0 <= (time_s := parse_duration(text, "s")) < math.inf:
                return time_s
        raise ConfigError(
            f"until is {text}; give a time of the run, such as 4.5s, or {FAULT}ID or {OPERATION}INDEX"
        )
    if not any(run_dir.glob(f"{files.HISTORY}*")):
        raise ConfigError(
            f"until is {text}, but {run_dir} has no history; replay it first, and give the new run"
        )
    times_ns: dict[str, int] = {}
    with contextlib.suppress(msgspec.DecodeError):  # a run that was killed may end in half a line
        for event in map(msgspec.json.decode, divergence.history_bytes(run_dir).splitlines()[1:]):
            value = event.get("value")
            times_ns[f"{OPERATION}{event.get('index')}"] = event.get("time_ns", 0)
            if event.get("process") == "nemesis" and isinstance(value, dict) and "event" in value:
                times_ns.setdefault(f"{FAULT}{value['event']}", event["time_ns"])
    if text not in times_ns:
        faults = [name for name in times_ns if name.startswith(FAULT)]
        known = ", ".join(
            [
                *faults[:NAMES_MAX],
                *["..."] * (len(faults) > NAMES_MAX),
                f"{OPERATION}INDEX of a history event",
            ]
        )
        raise ConfigError(f"until is {text}, which the run does not have; give a time, or one of {known}")
    return times_ns[text] // 1000 / 1e6
