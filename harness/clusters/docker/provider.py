"""Checks, examines and creates `--cluster docker`; a `harness.clusters.registry.Provider`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
import tempfile
from collections.abc import Collection
from pathlib import Path

from docker.types import Mount

from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.docker import images, limits, system_image
from splitbrain.harness.clusters.docker.engine import (
    ENGINE_ERRORS,
    STEP_ERRORS,
    Engine,
    connect_engine,
    error_summary,
    sees_our_files,
)
from splitbrain.harness.clusters.docker.machines import DockerMachines, installations
from splitbrain.harness.clusters.docker.run_containers import RunContainers, temporary
from splitbrain.harness.clusters.docker.user_image import UserImage
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.faults import fuse_disks, shims
from splitbrain.harness.clusters.real.faults.examination import with_fuse
from splitbrain.harness.clusters.real.host import measurement_cache, scratch
from splitbrain.harness.clusters.real.host.cgroups import limits_of
from splitbrain.harness.clusters.real.host.docker_context import engine_address
from splitbrain.harness.config import Config
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.harness.plan import Plan
from splitbrain.harness.systems.base import Driver
from splitbrain.harness.systems.tuning import system_of
from splitbrain.nemesis.abilities import NETWORK
from splitbrain.nemesis.linux import backend as backends
from splitbrain.nemesis.linux.backend import Abilities
from splitbrain.nemesis.linux.network import NetworkError
from splitbrain.nemesis.plan.faults import FaultError

NO_SHIM = (
    "no C compiler when the image was built: apt-get install gcc libc6-dev, then splitbrain images build"
)


@functools.cache
def probe() -> Abilities:
    """Test which network faults work in a container; this takes about a second, once.

    Raises:
        SetupError: no engine, no image, or the container did not start.
    """
    with contextlib.closing(connect_engine()) as client:
        if (why := images.problem(client)) is not None:
            raise SetupError(f"cluster 'docker': {why}; make it with: splitbrain images build")
        containers = RunContainers(client)
        try:
            return asyncio.run(_probe_container(containers))
        except NetworkError as error:
            raise SetupError(f"cluster 'docker': {error}") from None
        except ENGINE_ERRORS as error:
            raise SetupError(
                f"cluster 'docker': a container was not started: {error_summary(error)}"
            ) from None
        finally:
            containers.remove()


def cached_probe() -> Abilities:
    """Return the cached result of `probe` for this image and this engine."""
    return measurement_cache.recall(f"docker {images.node_image()} {engine_address()}", probe, Abilities)


async def _probe_container(containers: RunContainers) -> Abilities:
    """Probe a new container. The engine completes its creation even after an interrupt, so that is awaited."""
    await asyncio.to_thread(containers.create, "probe", images.node_image(), ["sleep", "60"])
    await asyncio.to_thread(containers.start, "probe")
    reach = containers.reach()
    try:
        return backends.parse(await reach.run("probe", ["sh"], backends.probe_script(containers.python)))
    finally:
        await reach.leave_all()


def libraries() -> tuple[str, ...]:
    """Return the kinds of shim that the node image contains."""
    with contextlib.closing(connect_engine()) as client:
        return images.shims_of(client)


def check(plan: Plan) -> None:
    """Reject a plan that cannot be performed in containers here; builds images that are missing.

    Raises:
        ConfigError: a fault has no backend.
        SetupError: there is no engine, or an image cannot be built.
    """
    service, unusable = system_of(plan.config).service, {}
    with contextlib.closing(connect_engine()) as client:
        limits.check(client, limits_of(plan))
        images.ensure(client, _log, balancer=plan.config.via == "lb")
        if service is not None and service.image is not None:
            images.pulled(client, service.image, _log)
            unusable = UserImage(client, service, plan).check()
        system_image.ensure(client, service, _log)
        system_image.check_programs(client, system_of(plan.config), plan.nodes)
        for prefix in installations(plan):
            if not _can_mount(client, prefix):
                raise ConfigError(
                    f"binaries are mounted from {prefix}, which the Docker engine does not see; give --image instead"
                )
        temporary_directory = Path(tempfile.gettempdir()).resolve()
        if (kinds := shims.needed(plan)) and not _can_mount_scratch(client):
            raise ConfigError(
                f"{kinds[0]} faults are controlled by files in {temporary_directory}, which the Docker engine does "
                "not see; run splitbrain on the engine's machine (in a container: with -v "
                f"{temporary_directory}:{temporary_directory}), or remove these faults"
            )
    backend = backends.choose(cached_probe())
    unusable |= dict.fromkeys(set(shims.KINDS) - set(libraries()), NO_SHIM)
    if fuse_disks.is_used(plan):
        unusable.pop("disk", None)
    reasons = {
        name: reason
        for name in abilities.DOCKER
        if (reason := unusable.get(abilities.library_of(name) or ""))
    }
    supported = [name for name in abilities.DOCKER if name not in reasons]
    try:
        backends.check_faults((event.fault for event in plan.faults), plan.nodes, backend, supported, reasons)
    except FaultError as error:
        raise ConfigError(str(error)) from None


def _can_mount(client: Engine, directory: Path) -> bool:
    """Whether the engine sees a directory of ours. For an engine that may be remote, try to mount it."""
    if engine_address().startswith("unix:"):
        return sees_our_files(client, directory)
    mount = Mount("/mnt", str(directory), type="bind")
    try:
        with temporary(client, images.node_image(), ["true"], mounts=[mount]):
            return True
    except STEP_ERRORS:
        return False


def _can_mount_scratch(client: Engine) -> bool:
    with scratch.passing("mount") as name:
        return _can_mount(client, Path(name).resolve())


def _log(line: str) -> None:
    sys.stderr.write(f"cluster 'docker': {line}\n")


def abilities_for(plan: Plan) -> Collection[str]:
    """Return what this kind of cluster can inject; `check` tests the network of the actual machines."""
    del plan
    return (*NETWORK, *abilities.DOCKER)


def examine(config: Config) -> Examination:
    """Find out which faults work here, or raise `SetupError`."""
    del config
    network, built = probe(), libraries()
    missing = {kind: NO_SHIM for kind in shims.KINDS if kind not in built}
    return Examination(network, *with_fuse("docker", abilities.DOCKER, missing))


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    return RealCluster(DockerMachines(plan, system.service, run_dir, backends.choose(cached_probe())))
