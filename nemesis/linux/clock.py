"""Shifts the wall clock of running processes, through the control file of the `LD_PRELOAD` shim `clock.c`.

The machine's clock is shared, so it is never set; the shim adds an offset to the time that a process reads. Only
CLOCK_REALTIME moves, so timer drift is unsupported. `clock.c` gives the reason, and the shim's other limits.

Create the file, and start the process with `shim.preload([shim.build("clock", directory)])` and `environment(file)`.
`write_rule` then takes effect at the next clock reading of every such process. A drift counts from the real time at
which the rule was written, so a process that starts later has the same offset.

A clock fault tests nothing unless the system reads the clock. So a process whose environment also has `FELT_VARIABLE`
records in the file which version of the rule it last used ("felt"), and `is_felt` compares that with the current one.
Only the system under test gets that variable, so that our own probes do not count.

>>> import tempfile
>>> directory = Path(tempfile.mkdtemp())
>>> _ = write_rule(directory / "clock", ClockRule(offset_ms=-1500.25, strobe_ms=5, strobe_period_ms=10))
>>> read_rule(directory / "clock")
ClockRule(offset_ms=-1500.25, drift_ppm=0.0, strobe_ms=5.0, strobe_period_ms=10.0, timer_drift_ppm=0.0)
"""

from __future__ import annotations

import itertools
import struct
import time
from pathlib import Path

from splitbrain.nemesis.linux.shim import Writes, write_in_place
from splitbrain.nemesis.target import ClockRule

FILE_VARIABLE = "SPLITBRAIN_CLOCK_FILE"
NS_PER_MS = 1_000_000
PPB_PER_PPM = 1000
FELT_VARIABLE = "SPLITBRAIN_CLOCK_FELT"
# The file holds `struct rule` of clock.c, followed by the version of the rule that was last used. The struct has: the
# version, the offset, the time of writing, the drift, and the size and the period of the strobe.
_RULE = struct.Struct("=qqqqqq")
_VERSION = _USED_VERSION = struct.Struct("=q")
_versions = itertools.count(2, 2)  # even numbers; see `write_rule`


def environment(file: Path) -> dict[str, str]:
    """Return the environment variable that points the shim at its control file."""
    return {FILE_VARIABLE: str(file)}


def write_rule(file: Path, rule: ClockRule) -> Writes:
    """Replace the clock rule. The version is odd during the write, as in a seqlock, so that readers retry."""
    if not file.exists() or file.stat().st_size < _RULE.size + _USED_VERSION.size:
        file.write_bytes(bytes(_RULE.size + _USED_VERSION.size))
    version = next(_versions)
    fields = (
        round(rule.offset_ms * NS_PER_MS),
        time.time_ns(),
        round(rule.drift_ppm * PPB_PER_PPM),
        round(rule.strobe_ms * NS_PER_MS),
        round(rule.strobe_period_ms * NS_PER_MS),
    )
    steps = _VERSION.pack(version - 1), _RULE.pack(version - 1, *fields), _VERSION.pack(version)
    return write_in_place(file, *((0, data) for data in steps))


def write_offset(file: Path, offset_ms: float) -> None:
    """Set how far the clock is ahead; negative if it is behind."""
    write_rule(file, ClockRule(offset_ms=offset_ms))


def is_felt(file: Path) -> bool:
    """Whether the system under test has read the clock since the rule last changed."""
    data = file.read_bytes()
    if len(data) < _RULE.size + _USED_VERSION.size:
        return False
    version, used_version = (
        int(_VERSION.unpack_from(data)[0]),
        int(_USED_VERSION.unpack_from(data, _RULE.size)[0]),
    )
    return version > 0 and version == used_version  # version 0 means that no rule was ever written


def read_rule(file: Path) -> ClockRule:
    """Return the current clock rule; a correct clock if the file does not exist."""
    try:
        _, offset_ns, _, drift_ppb, strobe_ns, period_ns = _RULE.unpack(file.read_bytes()[: _RULE.size])
    except FileNotFoundError:
        return ClockRule()
    return ClockRule(
        offset_ms=offset_ns / NS_PER_MS,
        drift_ppm=drift_ppb / PPB_PER_PPM,
        strobe_ms=strobe_ns / NS_PER_MS,
        strobe_period_ms=period_ns / NS_PER_MS,
    )
