"""The fault capabilities of each kind of cluster, each with the backend that implements it.

A capability, or *ability*, is something that a fault needs from a cluster, such as "kill" or "clock-drift"; the names
are those of `nemesis.abilities`. A fault that needs one that its cluster does not list is rejected before the run. On
real nodes, network capabilities depend on the machine, so they are probed rather than listed.

A backend is a short description for users. "library" is an `LD_PRELOAD` shim, "files" means that the harness changes
the node's files, "requests" are sent to the system itself, and "nfqueue" is a packet queue of the kernel.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from splitbrain.nemesis import abilities
from splitbrain.nemesis.linux.backend import Abilities

SIGNALS = ("kill", "pause", "slow")
BY_CLOCK_LIBRARY = ("clock", "clock-drift", "clock-strobe")
BY_DISK_LIBRARY = ("disk", "disk-stalled", "crash-before-sync", "crash-after-sync", "crash-snapshot")
BY_LIBRARY_AND_FILES = ("disk-lying-sync", "disk-lose-unsynced", "disk-torn-write")

# One table for each kind of cluster. The simulator has two depths: SIM simulates messages, and WHOLE the full stack.
SIM: Mapping[str, str] = dict.fromkeys(abilities.ALL, "simulation")
# Full-stack simulation has no operator interface for membership changes.
WHOLE: Mapping[str, str] = {
    name: backend for name, backend in SIM.items() if name not in abilities.MEMBERSHIP
}

_REAL: dict[str, str] = (
    dict.fromkeys(SIGNALS, "signals")
    | dict.fromkeys(BY_CLOCK_LIBRARY, "library")
    | dict.fromkeys(BY_DISK_LIBRARY, "library")
    | {"membership": "requests", "crash-membership": "log and signal", "wipe": "files"}
    | dict.fromkeys(abilities.DAMAGE, "files")
    | dict.fromkeys(BY_LIBRARY_AND_FILES, "library and files")
    | {"upgrade": "signals and files", "custom": "requests"}
    | {"stop": "signals", abilities.CLIENT_LINKS: "nfqueue", abilities.PORTS: "nfqueue"}
)
DOCKER: Mapping[str, str] = _REAL | {abilities.BEFORE_SYNC: "FUSE"}
SSH: Mapping[str, str] = _REAL
LOCAL: Mapping[str, str] = DOCKER
# The user's containers are not modified, so they have no shims.
COMPOSE: Mapping[str, str] = dict.fromkeys((*SIGNALS, "stop"), "Docker") | {
    "custom": "requests",
    abilities.CLIENT_LINKS: "nfqueue",
    abilities.PORTS: "nfqueue",
}
# A virtual cluster runs real servers under a tracer, which simulates their network, clocks and disks without shims.
VIRTUAL: Mapping[str, str] = {
    name: backend for name, backend in _REAL.items() if "library" not in backend
} | dict.fromkeys(
    (
        *abilities.NETWORK,
        *abilities.CLOCK,
        *abilities.OF_SERVERS,
        *SIGNALS,
        "disk",
        "disk-stalled",
        *BY_LIBRARY_AND_FILES,
        abilities.BEFORE_SYNC,
    ),
    "simulation",
)


def library_of(ability: str) -> str | None:
    """Return the kind of `LD_PRELOAD` shim that implements a capability, or None."""
    if ability in BY_CLOCK_LIBRARY:
        return "clock"
    return "disk" if ability in (*BY_DISK_LIBRARY, *BY_LIBRARY_AND_FILES) else None


class Examination(NamedTuple):
    """The faults that a kind of cluster supports on the actual machines.

    Attributes:
        network: the results of the probes for network faults; None for a simulated network.
        backends: how each other ability is implemented.
        missing_shims: the `LD_PRELOAD` libraries that are needed but missing, each with the reason.
    """

    network: Abilities | None
    backends: Mapping[str, str]
    missing_shims: Mapping[str, str]
