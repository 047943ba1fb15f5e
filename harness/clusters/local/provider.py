"""The entry points of `--cluster local`, as `harness.clusters.registry.Provider` specifies them.

They validate a plan, find out which faults work on this machine, and create the cluster.
"""

from __future__ import annotations

import functools
import shutil
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.local.machines import LocalMachines, build_shims
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.faults import shims
from splitbrain.harness.clusters.real.faults.examination import unbuildable_shims, with_fuse
from splitbrain.harness.clusters.real.host import balancer, measurement_cache, scratch
from splitbrain.harness.clusters.real.host.cgroups import Groups, limits_of
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.abilities import NETWORK
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux.backend import Abilities
from splitbrain.nemesis.linux.netns import Netns, NetnsError
from splitbrain.nemesis.plan.faults import FaultError


@functools.cache
def probe() -> Abilities:
    """Test which network faults work in namespaces on this machine; this takes about half a second, once.

    Raises:
        SetupError: namespaces are not available.
    """
    try:
        with Netns(("probe",)) as net:
            return backends.parse(net.run("probe", ["sh"], backends.probe_script(sys.executable)))
    except (NetnsError, OSError, subprocess.SubprocessError) as error:
        raise SetupError(f"cluster 'local': {error}") from None


def _cached_probe() -> Abilities:
    """Return the cached result of `probe`."""
    return measurement_cache.get_or_measure("local", probe, Abilities)


def check(plan: Plan, _system: Driver) -> None:
    """Reject a plan that this machine cannot perform.

    Raises:
        ConfigError: a fault has no backend on this machine.
        SetupError: a tool is missing.
    """
    if shutil.which("setpriv") is None:
        raise SetupError("cluster 'local': setpriv not found; on Debian: apt-get install util-linux")
    try:
        faults = (event.fault for event in plan.faults)
        backends.check_faults(faults, plan.nodes, backends.choose(_cached_probe()), abilities.LOCAL)
    except FaultError as error:
        raise ConfigError(str(error)) from None
    if plan.config.via == "lb":
        balancer.require()
    # Create a control group and compile the `LD_PRELOAD` shims as a trial; each raises if it cannot be done here.
    Groups(("probe",), limits_of(plan)).remove()
    with scratch.temporary("shims") as directory:
        build_shims(shims.needed(plan), Path(directory))


def abilities_for(plan: Plan) -> Collection[str]:
    """Return what this kind of cluster can inject; `check` tests the network of the actual machines."""
    del plan
    return (*NETWORK, *abilities.LOCAL)


def examine(config: Config) -> Examination:
    """Find out which faults work here, or raise `SetupError`."""
    del config
    return Examination(probe(), *with_fuse("local", abilities.LOCAL, unbuildable_shims()))


def can_share(_config: Config, *, is_requested: bool) -> bool:
    del is_requested
    return True


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    shell.register_visible_secrets()
    return RealCluster(LocalMachines(plan, system.service, run_dir, backends.choose(_cached_probe())))
