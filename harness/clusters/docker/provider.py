"""Checks, examines and creates `--cluster docker`; a `harness.clusters.registry.Provider`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
import tempfile
from collections.abc import Collection
from pathlib import Path
from typing import Any

from splitbrain.harness.clusters import abilities
from splitbrain.harness.clusters.abilities import Examination
from splitbrain.harness.clusters.docker import containers, images, promised, system_image
from splitbrain.harness.clusters.docker.containers import Box, engine, short
from splitbrain.harness.clusters.docker.machines import DockerMachines, installations
from splitbrain.harness.clusters.docker.user_image import UserImage
from splitbrain.harness.clusters.real.cluster import RealCluster
from splitbrain.harness.clusters.real.faults import fuse_disks, shims
from splitbrain.harness.clusters.real.faults.examination import with_fuse
from splitbrain.harness.clusters.real.host import measurement_cache, scratch
from splitbrain.harness.clusters.real.host.cgroups import limits_of
from splitbrain.harness.clusters.real.host.docker_context import engine_address
from splitbrain.harness.config import Config
from splitbrain.harness.errors import ConfigError, SetupError, SplitbrainError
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
    with contextlib.closing(engine()) as client:
        if (why := images.problem(client)) is not None:
            raise SetupError(f"cluster 'docker': {why}; make it with: splitbrain images build")
        box = Box(client)
        try:
            return asyncio.run(_probe_container(box))
        except NetworkError as error:
            raise SetupError(f"cluster 'docker': {error}") from None
        except SplitbrainError:
            raise
        except Exception as error:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
            raise SetupError(f"cluster 'docker': a container was not started: {short(error)}") from None
        finally:
            box.remove()


def cached_probe() -> Abilities:
    """Return the cached result of `probe` for this image and this engine."""
    return measurement_cache.recall(f"docker {images.node_image()} {engine_address()}", probe, Abilities)


async def _probe_container(box: Box) -> Abilities:
    """Probe a new container. The engine completes its creation even after an interrupt, so that is awaited."""
    await asyncio.to_thread(box.create, "probe", images.node_image(), ["sleep", "60"])
    await asyncio.to_thread(box.start, "probe")
    reach = box.reach()
    try:
        return backends.parse(await reach.run("probe", ["sh"], backends.probe_script(box.python)))
    finally:
        await reach.leave_all()


def libraries() -> tuple[str, ...]:
    """The kinds of library that the image of a node has."""
    with contextlib.closing(engine()) as client:
        return images.shims_of(client)


def check(plan: Plan) -> None:
    """Reject a plan that cannot be performed in containers here; builds images that are missing.

    Raises:
        ConfigError: a fault has no means.
        SetupError: there is no engine, or an image cannot be built.
    """
    service, unusable = system_of(plan.config).service, {}
    with contextlib.closing(engine()) as client:
        promised.check(client, limits_of(plan))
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
        place = Path(tempfile.gettempdir()).resolve()
        if (kinds := shims.needed(plan)) and not _can_mount_scratch(client):
            raise ConfigError(
                f"{kinds[0]} faults are controlled by files in {place}, which the Docker engine does "
                "not see; run splitbrain on the engine's machine (in a container: with -v "
                f"{place}:{place}), or remove these faults"
            )
    backend = backends.choose(cached_probe())
    unusable |= dict.fromkeys(set(shims.KINDS) - set(libraries()), NO_SHIM)
    if fuse_disks.is_used(plan):
        unusable.pop("disk", None)
    reasons = {
        name: why for name in abilities.DOCKER if (why := unusable.get(abilities.library_of(name) or ""))
    }
    others = [name for name in abilities.DOCKER if name not in reasons]
    try:
        backends.check_faults((event.fault for event in plan.faults), plan.nodes, backend, others, reasons)
    except FaultError as error:
        raise ConfigError(str(error)) from None


def _can_mount(client: Any, directory: Path) -> bool:
    """Return whether the engine sees a directory of ours. One that may be on another machine is made to try."""
    if engine_address().startswith("unix:"):
        return containers.sees_our_files(client, directory)
    mount = {"Type": "bind", "Source": str(directory), "Target": "/mnt"}
    try:
        with containers.temporary(client, images.node_image(), ["true"], mounts=[mount]):
            return True
    except Exception:  # noqa: BLE001 - the SDK raises its own kinds, which we may not import
        return False


def _can_mount_scratch(client: Any) -> bool:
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
    found, built = probe(), libraries()
    missing = {kind: NO_SHIM for kind in shims.KINDS if kind not in built}
    return Examination(found, *with_fuse("docker", abilities.DOCKER, missing))


def create(plan: Plan, system: Driver, run_dir: Path | None) -> RealCluster:
    """Create the cluster of one run."""
    assert system.service is not None, "the registry has checked the driver"
    assert run_dir is not None, "real nodes need a directory"
    return RealCluster(DockerMachines(plan, system.service, run_dir, backends.choose(cached_probe())))
