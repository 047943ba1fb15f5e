"""Whether a system of a user's own can be tested as a plan asks; what it cannot be tested with is refused.

Rules of this module
    1. A fault that its programs cannot feel would be a quiet run: it is refused, with what would help.
    2. Clocks and disks are broken in front of the C library. Programs that ask the kernel themselves never notice:
       those that are linked statically or written in Go are recognized where they can be looked at.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from pathlib import Path

from splitbrain.harness import workloads
from splitbrain.harness.clusters.abilities import library_of
from splitbrain.harness.clusters.real.linked import asks_kernel
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.contract import OPERATIONS
from splitbrain.harness.systems.external import ExternalDriver
from splitbrain.nemesis.abilities import CLOCK, MEMBERSHIP
from splitbrain.nemesis.linux.backend import needs
from splitbrain.nemesis.plan.schedule import FaultEvent, kind_of

TOLD_BY_PROTOCOL = ("leader", "deposed")  # the system is asked who leads
CLOCK_HELP = "use a separate machine for each node (--cluster ssh) and set its clock there"
DISK_HELP = "inject disk faults below it, with device-mapper or FUSE"


def check(plan: Plan, system: ExternalDriver) -> None:
    """Refuse what the system cannot be tested with.

    Raises:
        ConfigError: a workload that it does not serve, a fault that it cannot feel, a part of splitbrain that only the
            reference system has.
        SetupError: its program is not here.
    """
    config = plan.config
    workload = workloads.contract_of(config.workload)
    asked = OPERATIONS.get(workload) or dict.fromkeys(op.f for op in (*plan.ops, *plan.final))
    if not workloads.settings_of(config).get("cas", True):
        asked = {f: None for f in asked if f != "cas"}
    if why := system.why_not(workload, asked):
        raise ConfigError(why)
    if not 0 < system.system.port < 1 << 16:
        raise ConfigError(
            f"the system {system.name} has no port; set the port on which nodes accept clients: port = 7878"
        )
    for is_asked, what, remedy in (
        (config.via == "lb", "a load balancer", "give --via nodes or --via leader"),
        (config.with_log, "an export of its log", "leave out --with-log"),
        (config.bug is not None, "seeded bugs", "leave out --bug"),
        (config.session_ttl_ms > 0, "client sessions", "leave out --session-ttl"),
    ):
        if is_asked:
            raise ConfigError(f"the system {system.name} is tested without {what}; {remedy}")
    for program in system.programs if config.cluster != "compose" else ():
        if not os.access(program, os.X_OK) or program.is_dir():
            raise ConfigError(
                f"the system {system.name} needs the program {program}, which is not an executable file; build "
                "it, or fix `programs`"
            )
    programs = _programs(system, plan.nodes) if config.cluster == "local" else list(system.programs)
    for event in plan.faults:
        _check_fault(event, plan.nodes, system, programs)


def _check_fault(
    event: FaultEvent, nodes: Sequence[str], system: ExternalDriver, programs: Sequence[Path]
) -> None:
    kind, why = kind_of(event), ""
    contract = system.system
    asked = needs(event.fault, nodes)
    direct = contract.calls_kernel or any(asks_kernel(program) for program in programs)
    if kind in contract.unfelt:
        why = contract.unfelt[kind]
    elif event.when is not None and event.when.on not in TOLD_BY_PROTOCOL:
        why = "it is triggered by node events, and splitbrain cannot parse this system's logs"
    elif any(name in MEMBERSHIP or name == "crash-membership" for name in asked):
        why = "its adapter cannot change the membership"
    elif direct and any(library_of(name) for name in asked):
        help_ = CLOCK_HELP if any(name in CLOCK for name in asked) else DISK_HELP
        why = f"its program makes system calls without libc, which bypasses the LD_PRELOAD shim; {help_}"
    if why:
        raise ConfigError(f"the system {system.name} cannot be tested with the fault {kind!r}: {why}")


def _programs(system: ExternalDriver, nodes: Sequence[str]) -> list[Path]:
    """What its nodes run, on this machine."""
    found, own = [], {program.name: program for program in system.programs}
    for name in system.commands(nodes):
        path = own.get(name) or shutil.which(name, path=system.system.environment.get("PATH"))
        if path is None:
            packages = " ".join(system.system.packages)
            help_ = (
                f"on Debian: apt-get install {packages}" if packages else "install it, or give its full path"
            )
            raise SetupError(
                f"the system {system.name} needs the program {name}, which is not installed; {help_}"
            )
        found.append(Path(path))
    return found
