"""The names of the capabilities ("abilities") that faults need and clusters offer.

There is one name for each thing that some clusters can do and others cannot. Network capabilities are named after the
fields of `LinkRule`, and process capabilities after the methods of `Target`. A fault that needs a capability which its
cluster lacks is an error before the run, so that a run never passes without its faults.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import fields
from typing import get_args

from splitbrain.nemesis.target import ClockRule, CrashPoint, Damage, DamageKind, DiskRule, LinkRule

#: The fields of `LinkRule` that are traffic shaping, as Linux's netem does it.
SHAPING_FIELDS = (
    "delay_ms", "jitter_ms", "loss", "duplicate", "reorder", "corrupt",
    "distribution", "delay_correlation", "loss_correlation",
)  # fmt: skip
NETWORK = ("blocked", "rate_kbit", *SHAPING_FIELDS, "reset")
CRASH_POINTS: tuple[CrashPoint, ...] = get_args(CrashPoint)
PROCESS = ("kill", "pause", "slow", *(f"crash-{point}" for point in CRASH_POINTS))
CLOCK = ("clock", "clock-drift", "clock-strobe", "clock-timers")
#: The fields of `DiskRule` that the one capability `disk` covers.
BASIC_DISK_FIELDS = ("sync_delay_ms", "sync_error", "write_error")
DISK = ("disk", "disk-stalled", "disk-misdirect", "disk-lying-sync", "disk-lose-unsynced", "disk-torn-write")
BEFORE_SYNC = "disk-before-sync"  # a power loss just before a chosen sync; only a FUSE disk can do that
DAMAGE = tuple(f"damage-{kind}" for kind in get_args(DamageKind))
MEMBERSHIP = ("membership", "wipe")
OF_ADAPTERS = ("upgrade", "custom")  # these need an adapter: a class that tells how to run a real system
CLIENT_LINKS = "client-links"  # faults on the links between nodes and the test's clients
PORTS = "ports"  # network faults that are limited to ports
OF_SERVERS = ("stop", CLIENT_LINKS, PORTS)  # these need real server processes, so the simulator lacks them
ALL = (*NETWORK, *PROCESS, *CLOCK, *DISK, *DAMAGE, *MEMBERSHIP)  # the simulator's capabilities


def needed_for_links(rules: Iterable[LinkRule]) -> tuple[str, ...]:
    """Return the network capabilities that these rules need.

    >>> needed_for_links([LinkRule(delay_ms=5, distribution="normal")])
    ('delay_ms', 'distribution')
    """
    healthy, faulty = LinkRule(), set(rules)
    return tuple(
        name for name in NETWORK if any(getattr(rule, name) != getattr(healthy, name) for rule in faulty)
    )


def needed_for_clocks(rules: Iterable[ClockRule]) -> tuple[str, ...]:
    """Return the clock capabilities that these rules need.

    >>> needed_for_clocks([ClockRule(offset_ms=5, drift_ppm=100)])
    ('clock', 'clock-drift')
    """
    faulty = list(rules)
    is_needed: Mapping[str, bool] = {
        "clock": any(rule.offset_ms for rule in faulty),
        "clock-drift": any(rule.drift_ppm for rule in faulty),
        "clock-strobe": any(rule.strobe_period_ms for rule in faulty),
        "clock-timers": any(rule.timer_drift_ppm for rule in faulty),
    }
    return tuple(name for name in CLOCK if is_needed[name])


def needed_for_disks(rules: Iterable[DiskRule]) -> tuple[str, ...]:
    """Return the disk capabilities that these rules need: `disk` for `BASIC_DISK_FIELDS`, and one for each other field.

    >>> needed_for_disks([DiskRule(sync_error=1, lying_sync=0.5)])
    ('disk', 'disk-lying-sync')
    """
    faulty = list(rules)
    set_fields = [
        field.name for field in fields(DiskRule) if any(getattr(rule, field.name) for rule in faulty)
    ]
    names = {"disk" if name in BASIC_DISK_FIELDS else f"disk-{name.replace('_', '-')}" for name in set_fields}
    return tuple(name for name in (*DISK, BEFORE_SYNC) if name in names)


def needed_for_damages(damages: Iterable[Damage]) -> tuple[str, ...]:
    """Return the capabilities that these kinds of file damage need."""
    kinds = {damage.kind for damage in damages}
    return tuple(f"damage-{kind}" for kind in get_args(DamageKind) if kind in kinds)
