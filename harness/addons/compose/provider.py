"""Checks, examines and creates `--cluster compose`; a `harness.clusters.registry.Provider`.

The nodes are the user's containers: the services of a Compose file, or running containers that `--node` names
(`Config.hosts`). *Helpers* are sidecar containers that inject network faults, with the Linux tools of a *backend*.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from splitbrain.harness.addons.compose import isolation
from splitbrain.harness.addons.compose.bind_copies import copied_sources
from splitbrain.harness.addons.compose.builds import built_images
from splitbrain.harness.addons.compose.deployed import Deployed, can_pause, find_containers, restore
from splitbrain.harness.addons.compose.machines import IDS, ComposeMachines
from splitbrain.harness.addons.compose.project import (
    deployment_of,
    document_of,
    inactive_services,
    is_leftover,
    resources_of,
)
from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.bind_mounts import TOO_LARGE, is_too_large
from splitbrain.harness.clusters.docker import images, leftovers
from splitbrain.harness.clusters.docker import provider as docker
from splitbrain.harness.clusters.docker.engine import (
    STEP_ERRORS,
    Engine,
    connect_engine,
    error_summary,
    session,
)
from splitbrain.harness.clusters.docker.run_containers import RunContainers
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.config import Config
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.process.command_cache import once_per_command
from splitbrain.nemesis.abilities import NETWORK
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.plan.faults import FaultError
from splitbrain.nemesis.target import CLIENTS

HEAL_ERRORS: tuple[type[Exception], ...] = (*STEP_ERRORS, ConfigError)
#: The faults that need the cgroup freezer, each with the reason for rejecting it on an engine without one.
NO_FREEZER = dict.fromkeys(
    ("pause", "slow"), "this Docker engine has no control groups, so it cannot pause containers"
)


def with_nodes(config: Config) -> Config:
    """Return the configuration with `hosts` set to the names of all nodes, and `nodes` to their number.

    With a Compose file, a service's name is expanded to its replicas, and no names at all stand for all services.

    Raises:
        ConfigError: there is no such service, or nothing is named.
    """
    names = config.hosts
    if config.compose_file:
        deployment = deployment_of(*config.compose_files)
        services_by_node = deployment.nodes  # node name -> its service; one-shot jobs are not nodes
        nodes_by_name = {
            name: [node for node in services_by_node if name in (node, services_by_node[node].name)]
            for name in names
        }
        if unknown := next((name for name in names if not nodes_by_name[name]), None):
            problem = "only a job called" if unknown in deployment.services else "no service"
            raise ConfigError(
                f"{config.compose_files[0]} has {problem} {unknown!r}; it has {', '.join(services_by_node)}: "
                "name each service that is a node with --node"
            )
        names = tuple(node for name in names for node in nodes_by_name[name]) or tuple(services_by_node)
    if not names:
        raise ConfigError(
            "cluster 'compose' needs containers; give --file compose.yaml, or name each running container with "
            "--node NAME"
        )
    conflicting_name = next((name for name in names if name == CLIENTS or names.count(name) > 1), None)
    if conflicting_name is not None:
        raise ConfigError(
            f"no node can be called {conflicting_name!r}; give each container once, by another name or its id"
        )
    return msgspec.structs.replace(config, hosts=names, nodes=len(names))


def _abilities(client: Engine) -> Mapping[str, str]:
    """Return the faults beyond the network that this engine can inject."""
    has_freezer = can_pause(client)
    return {name: how for name, how in abilities.COMPOSE.items() if has_freezer or name not in NO_FREEZER}


def check(plan: Plan, _system: Driver) -> None:
    """Reject a plan that cannot be performed on these containers; builds the images.

    Raises:
        ConfigError: a container does not suit, or a fault has no backend.
        SetupError: there is no engine, or the image cannot be built.
    """
    with session(connect_engine()) as client:
        if not plan.config.compose_file:
            # The constructor raises if a container is unsuitable.
            Deployed(client, find_containers(client, plan.nodes), RunContainers(client))
        images.ensure(client, _log)
        other_faults = _abilities(client)
    try:
        faults = (event.fault for event in plan.faults)
        backends.check_faults(
            faults, plan.nodes, backends.choose(docker.cached_probe()), other_faults, NO_FREEZER
        )
    except FaultError as error:
        raise ConfigError(str(error)) from None
    if plan.config.compose_file:
        _prepare_project(plan)


def _prepare_project(plan: Plan) -> None:
    """Build the images, reject a file that cannot be isolated, and list what its services will not find."""
    files = plan.config.compose_files
    own = isolation.own_copy(document_of(*files), built_images(*files))
    copied = copied_sources(own, *files)
    for source in map(Path, copied):
        if source.exists() and is_too_large(source, Path(plan.config.store)):
            raise ConfigError(
                f"{files[0]} mounts {source}, which has {TOO_LARGE} and would be copied for each run; use a volume, "
                "put it into the image, or share it with the engine and mount it with :ro"
            )
    written = [source for source in isolation.writable_sources(own) if source in copied]
    for notice in isolation.notices(document_of(*files), inactive_services(*files), written):
        _log_once(notice)


@once_per_command
def _log_once(line: str) -> None:
    _log(line)


def _log(line: str) -> None:
    sys.stderr.write(f"cluster 'compose': {line}\n")


def sweep(owner: str = "") -> list[str]:
    """Remove the projects of killed runs, and heal the user's containers; return a message for each step or failure."""
    try:
        client = connect_engine()
    except SetupError:
        return []  # the sweep of `docker` reports it
    messages = []
    with contextlib.closing(client):
        try:
            for kind, resource in resources_of(client, lambda name: is_leftover(name, owner)):
                try:
                    leftovers.remove(resource)
                    messages.append(f"removed {kind} {resource.name}")
                except STEP_ERRORS as error:
                    messages.append(f"could not remove {kind} {resource.name}: {error_summary(error)}")
        except STEP_ERRORS as error:
            return [*messages, f"could not look for Compose projects: {error_summary(error)}"]
        # A killed run leaves its scratch directory, in which the file `IDS` lists the user's containers.
        for directory in scratch.abandoned(owner):
            if os.access(directory, os.W_OK) and (directory / IDS).exists():
                ids = (directory / IDS).read_text(encoding="utf-8").split()
                try:
                    restore(client, ids, backends.choose(docker.cached_probe()))
                    messages.append(f"healed {len(ids)} containers")
                except HEAL_ERRORS as error:
                    messages.append(f"could not heal containers: {error_summary(error)}")
    return messages


def abilities_for(plan: Plan) -> Collection[str]:
    """Return what this kind of cluster can inject; `check` tests the network of the actual machines."""
    del plan
    return (*NETWORK, *abilities.COMPOSE)


def examine(config: Config) -> Examination:
    """Find out which faults work here, or raise `SetupError`."""
    del config
    with session(connect_engine()) as client:
        return Examination(docker.probe(), _abilities(client), {})


def can_share(config: Config, *, is_requested: bool) -> bool:
    files = config.compose_files
    is_private = bool(files) and not isolation.uses_the_machine(document_of(*files))
    return is_private and docker.can_share(config, is_requested=is_requested)


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    return RealCluster(ComposeMachines(plan, system.service, run_dir, backends.choose(docker.cached_probe())))
