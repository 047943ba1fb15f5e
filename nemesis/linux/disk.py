"""Makes the disk of running processes slow, failing or full, through the control file of the `LD_PRELOAD` shim disk.c.

Only files below the node's data directory are affected. `disk.c` lists the calls that fail, and those that the shim
cannot intercept. Unsynced data survives a kill in the kernel's cache, so `nemesis.linux.power` discards it separately.

Create the file, and start the process with `shim.preload([shim.build("disk", directory)])` and
`environment(file, data)`. `write_rule` then takes effect at the next call of every such process. In the same file, the
shim counts how often each fault has taken effect ("struck"), and `read_struck` returns those counts.

>>> import tempfile
>>> directory = Path(tempfile.mkdtemp())
>>> _ = write_rule(directory / "disk", DiskRule(sync_delay_ms=20.5, sync_error=0.25))
>>> read_rule(directory / "disk")
DiskRule(sync_delay_ms=20.5, sync_error=0.25, write_error=0.0, stalled=False, ...)
>>> _ = write_crash_point(directory / "disk", "before-sync")
>>> read_struck(directory / "disk")
{}
"""

from __future__ import annotations

import mmap
import struct
from collections.abc import Mapping
from pathlib import Path

from splitbrain.nemesis.linux.shim import Writes, write_in_place
from splitbrain.nemesis.target import CrashPoint, DiskRule

FILE_VARIABLE, DIRECTORY_VARIABLE = "SPLITBRAIN_DISK_FILE", "SPLITBRAIN_DISK_DIR"
#: Names the file in which the shim logs writes and syncs, for power losses.
SYNCED_VARIABLE = "SPLITBRAIN_DISK_SYNCED"
MILLION = 1_000_000  # the file stores probabilities in parts per million
US_PER_MS = 1000
DELAY_US_MAX = 2**32 - 1  # 71 minutes
# The parts of `struct rule` in disk.c, in order.
_RULE = struct.Struct("=IIIHH")  # sync delay, probabilities of sync and write errors, stalled, short writes
_CRASH = struct.Struct("=I")  # the armed crash point, as in `CRASH_POINTS`
_LYING_SYNC = struct.Struct("=I")  # the probability that a sync reports success without syncing
_COUNTERS = struct.Struct("=QQQQQQ")  # one counter for each name in `COUNTER_NAMES`
_COUNT = struct.Struct("=Q")  # one of those counters
_COUNTERS_OFFSET = _RULE.size + _CRASH.size + _LYING_SYNC.size
COUNTER_NAMES = ("sync_delay_ms", "sync_error", "write_error", "stalled", "crash", "lying_sync")
CRASH_POINTS: Mapping[CrashPoint | None, int] = {None: 0, "before-sync": 1, "after-sync": 2, "snapshot": 3}


def environment(file: Path, data: Path) -> dict[str, str]:
    """Return the environment variables that give the shim its control file and the data directory."""
    return {FILE_VARIABLE: str(file), DIRECTORY_VARIABLE: str(data.resolve())}


def write_rule(file: Path, rule: DiskRule) -> Writes:
    """Replace the fields of the disk rule that the shim implements. The counters keep their values."""
    _ensure_full_size(file)
    delay_us = round(rule.sync_delay_ms * US_PER_MS)
    errors_ppm = (round(rule.sync_error * MILLION), round(rule.write_error * MILLION))
    return write_in_place(
        file,
        (0, _RULE.pack(min(delay_us, DELAY_US_MAX), *errors_ppm, rule.stalled, rule.short_writes)),
        (_RULE.size + _CRASH.size, _LYING_SYNC.pack(round(rule.lying_sync * MILLION))),
    )


def write_crash_point(file: Path, point: CrashPoint | None) -> Writes:
    """Arm a crash point, or disarm it with None."""
    _ensure_full_size(file)
    return write_in_place(file, (_RULE.size, _CRASH.pack(CRASH_POINTS[point])))


def read_rule(file: Path) -> DiskRule:
    """Return the current disk rule; a healthy disk if the file does not exist."""
    try:
        return _decode(file.read_bytes())
    except FileNotFoundError:
        return DiskRule()


def read_struck(file: Path) -> dict[str, int]:
    """Return how often each fault has taken effect, keyed by the field of `DiskRule` or by `crash`."""
    try:
        counts = _COUNTERS.unpack(file.read_bytes()[_COUNTERS_OFFSET : _COUNTERS_OFFSET + _COUNTERS.size])
    except (FileNotFoundError, struct.error):
        return {}
    return {name: count for name, count in zip(COUNTER_NAMES, counts, strict=True) if count}


class MappedRule:
    """The control file, mapped into memory for the FUSE disk, which uses it as the shim does."""

    def __init__(self, file: Path) -> None:
        with file.open("r+b") as opened:
            self._memory = mmap.mmap(opened.fileno(), 0)
        self._cached = b"", DiskRule()  # the bytes that were last read, and the rule that they encode

    def read(self) -> DiskRule:
        """Return the current rule."""
        raw, rule = self._cached
        if (current := self._memory[:_COUNTERS_OFFSET]) != raw:
            rule = _decode(current)
            self._cached = current, rule
        return rule

    def is_armed(self, point: CrashPoint) -> bool:
        """Whether the process is to die at this point."""
        return bool(_CRASH.unpack_from(self._memory, _RULE.size)[0] == CRASH_POINTS[point])

    def disarm(self) -> None:
        """Clear the crash point."""
        _CRASH.pack_into(self._memory, _RULE.size, 0)

    def count(self, name: str) -> None:
        """Increment the counter with this name from `COUNTER_NAMES`."""
        at = _COUNTERS_OFFSET + _COUNT.size * COUNTER_NAMES.index(name)
        self._memory[at : at + _COUNT.size] = _COUNT.pack(_COUNT.unpack_from(self._memory, at)[0] + 1)


def _decode(raw: bytes) -> DiskRule:
    delay_us, sync_error_ppm, write_error_ppm, stalled, short_writes = _RULE.unpack_from(raw)
    (lying_sync_ppm,) = _LYING_SYNC.unpack_from(raw, _RULE.size + _CRASH.size)
    return DiskRule(
        delay_us / US_PER_MS,
        sync_error_ppm / MILLION,
        write_error_ppm / MILLION,
        bool(stalled),
        lying_sync=lying_sync_ppm / MILLION,
        short_writes=bool(short_writes),
    )


def _ensure_full_size(file: Path) -> None:
    """Create the file at its full size, since a process that maps it cannot see data beyond its end."""
    size = _COUNTERS_OFFSET + _COUNTERS.size
    if not file.exists() or file.stat().st_size < size:
        file.write_bytes(bytes(size))
