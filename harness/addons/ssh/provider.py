"""The `harness.clusters.registry.Provider` of `--cluster ssh`: it probes the hosts, and creates the cluster.

A `Site` is a temporary installation on the hosts. Probing yields `Abilities`: for each Linux feature that network
faults can use, the reason why it is unavailable (its *refusal*), or None. The *backend* is chosen from those.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Collection, Sequence
from pathlib import Path

from splitbrain.harness.addons.ssh.connections import pool_for
from splitbrain.harness.addons.ssh.hosts import parse_host
from splitbrain.harness.addons.ssh.machines import SshMachines, login_of
from splitbrain.harness.addons.ssh.site import Site
from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.faults.examination import unbuildable_shims
from splitbrain.harness.clusters.real.host import balancer
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.abilities import NETWORK
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux.backend import Abilities
from splitbrain.nemesis.linux.reach import NetworkError
from splitbrain.nemesis.plan.faults import FaultError


@functools.cache
def probe(hosts: tuple[str, ...], key: str | None, known_hosts: str | None) -> Abilities:
    """Test which network faults work on all of these hosts; the result is cached.

    Raises:
        SetupError: a host cannot be reached or used.
    """
    nodes = [f"n{number}" for number, _ in enumerate(hosts, start=1)]
    return asyncio.run(_probe(Site(pool_for(nodes, hosts, key, known_hosts))))


async def _probe(site: Site) -> Abilities:
    try:
        await site.open()
        await site.install((), {})
        results = await asyncio.gather(*(_probe_host(site, node) for node in site.nodes))
        await site.close()
    finally:
        site.drop()
    # A feature must work on every host. Keep the first refusal of each.
    merged: dict[str, str | None] = {}
    for node, result in zip(site.nodes, results, strict=True):
        for name, refusal in result.refusals.items():
            earlier_refusal = merged.setdefault(name, None)
            if earlier_refusal is None and refusal is not None:
                merged[name] = f"{site.pool.hosts[node].shown}: {refusal}"
    return Abilities(merged)


async def _probe_host(site: Site, node: str) -> Abilities:
    if site.facts[node].sudo == "false":  # the value for a host without root access
        reason = f"sudo asks for a password; let {site.pool.hosts[node].user} run a root shell without one (NOPASSWD)"
        return Abilities(dict.fromkeys(backends.PROBES, reason))
    try:
        return backends.parse(await site.run(node, ["sh"], backends.probe_script("python3")))
    except NetworkError as error:
        raise SetupError(f"cluster 'ssh': {error}") from None


def check(plan: Plan, _system: Driver) -> None:
    """Reject a plan that cannot be performed on these hosts.

    Raises:
        ConfigError: there are no hosts, or no backend supports a fault.
        SetupError: a host cannot be used.
    """
    if not plan.config.hosts:
        raise ConfigError("cluster 'ssh' needs hosts; give each with --node user@host")
    _reject_duplicates(plan.config.hosts)
    backend = backends.choose(probe(*login_of(plan.config)))
    try:
        faults = (event.fault for event in plan.faults)
        backends.check_faults(faults, plan.nodes, backend, abilities.SSH)
    except FaultError as error:
        raise ConfigError(str(error)) from None
    if plan.config.via == "lb":
        balancer.require()


def _reject_duplicates(hosts: Sequence[str]) -> None:
    """Reject a host that is listed twice, because both nodes would use the same ports."""
    # A host is identified by its name and port, and also by its `=address` if it has one.
    identities: dict[tuple[str, int] | str, None] = {}
    for text in hosts:
        host = parse_host(text)
        for identity in ((host.name, host.port), host.address):
            if identity and identity in identities:
                raise ConfigError(f"node {text!r} is listed twice; give each node its own host")
            identities[identity] = None


def abilities_for(plan: Plan) -> Collection[str]:
    """Return what this kind of cluster can inject; `check` tests the network of the actual machines."""
    del plan
    return (*NETWORK, *abilities.SSH)


def examine(config: Config) -> Examination:
    """Find out which faults work here, or raise `SetupError`."""
    return Examination(probe(*login_of(config)), abilities.SSH, unbuildable_shims())


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    return RealCluster(
        SshMachines(plan, system.service, run_dir, backends.choose(probe(*login_of(plan.config))))
    )
