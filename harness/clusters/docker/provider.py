"""The entry points of `--cluster docker`, as `harness.clusters.registry.Provider` specifies them.

They validate a plan, find out which faults work here, and create the cluster. A *shim* is an `LD_PRELOAD` library that
injects faults; there are two kinds, "clock" and "disk". An *ability* is the name of something that a cluster can inject
(`nemesis.abilities`). The *backend* is the choice of Linux tools for network faults, among those that `probe` finds.
"""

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
        if (why := images.why_unusable(client)) is not None:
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
    return measurement_cache.get_or_measure(
        f"docker {images.node_image()} {engine_address()}", probe, Abilities
    )


async def _probe_container(containers: RunContainers) -> Abilities:
    """Test the network faults in a new container.

    The creation runs in a thread, which is awaited even after an interrupt, because the engine completes it anyway.
    """
    await asyncio.to_thread(containers.create, "probe", images.node_image(), ["sleep", "60"])
    await asyncio.to_thread(containers.start, "probe")
    shells = containers.reach()
    try:
        return backends.parse(await shells.run("probe", ["sh"], backends.probe_script(containers.python)))
    finally:
        await shells.leave_all()  # ends the shells through which it ran commands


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
    service = system_of(plan.config).service
    unusable_shims: dict[str, str] = {}  # each kind that cannot work, with the reason
    with contextlib.closing(connect_engine()) as client:
        limits.check(client, limits_of(plan))
        images.ensure(client, _log, balancer=plan.config.via == "lb")
        if service is not None and service.image is not None:
            images.get_or_pull(client, service.image, _log)
            unusable_shims = UserImage(client, service, plan).check()
        system_image.ensure(client, service, _log)
        system_image.check_programs(client, system_of(plan.config), plan.nodes)
        for folder in installations(plan):  # the local directories with the system's programs
            if not _can_mount(client, folder):
                raise ConfigError(
                    f"binaries are mounted from {folder}, which the Docker engine does not see; give --image instead"
                )
        temporary_directory = Path(tempfile.gettempdir()).resolve()
        if (kinds := shims.needed(plan)) and not _can_mount_scratch(client):
            raise ConfigError(
                f"{kinds[0]} faults are controlled by files in {temporary_directory}, which the Docker engine does "
                "not see; run splitbrain on the engine's machine (in a container: with -v "
                f"{temporary_directory}:{temporary_directory}), or remove these faults"
            )
    backend = backends.choose(cached_probe())
    unusable_shims |= dict.fromkeys(set(shims.KINDS) - set(libraries()), NO_SHIM)
    if fuse_disks.is_used(plan):
        unusable_shims.pop("disk", None)  # a FUSE disk replaces the disk shim
    # An ability is unsupported if it needs a shim (`library_of`; None if it needs none), and that shim is unusable.
    why_unsupported = {
        ability: reason
        for ability in abilities.DOCKER
        if (reason := unusable_shims.get(abilities.library_of(ability) or ""))
    }
    supported = [ability for ability in abilities.DOCKER if ability not in why_unsupported]
    try:
        backends.check_faults(
            (event.fault for event in plan.faults), plan.nodes, backend, supported, why_unsupported
        )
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
    with scratch.temporary("mount") as name:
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
    network, built_shims = probe(), libraries()
    missing = {kind: NO_SHIM for kind in shims.KINDS if kind not in built_shims}
    # `with_fuse` returns its two tables, adjusted so that FUSE replaces the disk shim if it works here.
    return Examination(network, *with_fuse("docker", abilities.DOCKER, missing))


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    return RealCluster(DockerMachines(plan, system.service, run_dir, backends.choose(cached_probe())))
