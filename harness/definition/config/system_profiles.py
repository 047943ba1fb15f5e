"""The kinds of system under test, each with its defaults. `plan.model.profile_of` chooses among them."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from splitbrain.harness.definition.config.model import APPLICATION_FAULTS, DEFAULT_FAULTS

#: What an adapter can declare in `System.survives`.
POWER_LOSS, DISK_ERROR, CLOCK = "power-loss", "disk-error", "clock"
MEDIUM_BYTES, LARGE_BYTES = 8 << 10, 256 << 10
SETTLE_S = 30.0  # longer than common retry intervals


@dataclass(frozen=True, slots=True)
class SystemProfile:
    """How one kind of system is tested, unless the user or the adapter says otherwise.

    Attributes:
        faults, rate_hz_max, op_timeout_ms_min: the default faults, and bounds for the default load.
        ready_timeout_s: how long the nodes may take to become ready.
        settle_s: how long an acknowledged operation may take to have its effect, if the workload has no model.
        has_dependent_roles: whether faults hit one role after another, instead of minorities and majorities.
        is_ready_by_ports: whether open ports and health checks show which nodes serve clients, and which are ready.
            They mislead for a database, whose health check may pass only on the leader.
        fits_recovery_times: whether faults and timeouts are scaled to the system's failover and restart times.
        varies_load: whether the full runs of a sweep get different loads, some of which saturate the system.
        reason: why a system has this profile.
    """

    name: str
    faults: tuple[str, ...] = DEFAULT_FAULTS
    rate_hz_max: float = math.inf
    op_timeout_ms_min: int = 0
    ready_timeout_s: float = 60.0
    settle_s: float = 0.0
    has_dependent_roles: bool = False
    is_ready_by_ports: bool = False
    fits_recovery_times: bool = True
    varies_load: bool = True
    reason: str = ""

    def because(self, reason: str) -> SystemProfile:
        """Return this profile with the reason for choosing it."""
        return replace(self, reason=reason)


DATABASE = SystemProfile("database")
FIXED_PRIMARY = SystemProfile("fixed-primary", settle_s=SETTLE_S, has_dependent_roles=True)
APPLICATION = replace(
    FIXED_PRIMARY,
    name="application",
    faults=APPLICATION_FAULTS,
    rate_hz_max=20.0,
    # A server keeps working on abandoned requests. Impatient clients pile up so many that it may never catch up.
    op_timeout_ms_min=5_000,
    ready_timeout_s=180.0,  # services start one after another, and Docker checks their health every 30 s
    is_ready_by_ports=True,
    varies_load=False,  # saturation would only fill its queues
)
#: The profiles that an adapter can name.
PROFILES = {profile.name: profile for profile in (DATABASE, FIXED_PRIMARY, APPLICATION)}
