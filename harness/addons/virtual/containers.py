"""Checks and creates a virtual cluster whose servers come from an image or a Compose file.

No container engine runs them. The images are unpacked, and the `tracer`, the ptrace program that puts processes on
virtual time, mounts and runs them. A *blueprint* holds the settings of one container.
"""

from __future__ import annotations

import functools
from pathlib import Path

from splitbrain.harness.addons.tracing import probe
from splitbrain.harness.addons.virtual import blueprints
from splitbrain.harness.addons.virtual.cluster import VirtualCluster
from splitbrain.harness.addons.virtual.container_machines import ContainerMachines, ImageMachines, order_in
from splitbrain.harness.addons.virtual.container_view import ContainerView
from splitbrain.harness.addons.virtual.deployment_machines import DeploymentMachines
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.definition.drivers.base import Driver
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, SetupError
from splitbrain.nemesis.linux.tracer import preload_of


def check(plan: Plan, system: Driver, tracer: Path) -> None:
    """Unpack the images of a plan; raise `ConfigError` or `SetupError` if it cannot run in them."""
    config, service = plan.config, system.service
    assert service is not None, "the registry has checked the driver"
    for name in ("binaries", "upgrade_to"):
        if getattr(config, name) is not None:
            raise ConfigError(
                f"{name} is set, but the programs come from an image; remove one of them", setting=name
            )
    # `of_plan` unpacks all images. The first blueprint is enough below: without a Compose file, it is the only one.
    blueprint = next(iter(blueprints.of_plan(config, service).values()))
    if not config.compose_file:
        # `order_in` raises if the image lacks a program that a node needs. The addresses do not matter for that.
        addresses = dict.fromkeys(plan.nodes, "10.0.0.1")
        for node in plan.nodes:
            order_in(blueprint, service.argv("python3", node, addresses, blueprints.DATA, None))
    if problem := _why_no_container(tracer, blueprint.image.root):
        raise SetupError(
            f"cluster 'virtual': {problem}; an image needs Linux 5.12, overlayfs in a user namespace, and extended "
            "attributes in $TMPDIR (see docs/virtual.md), or use --cluster docker or compose"
        )


@functools.lru_cache(maxsize=16)
def _why_no_container(tracer: Path, image: Path) -> str:
    """Start a trial container; return the reason why that fails on this machine, or "" if it works."""
    directory = scratch.make("virtual").resolve()
    try:
        mounts = ContainerView(directory, image, preload_of(tracer)).prepare_start()
        # `--host` takes a name, an address, the duration of a sync in nanoseconds, and the last process ID.
        return probe(
            tracer, ["--container", "--host", "probe", "10.0.0.1", "0", "1", *mounts], is_container=True
        )
    except OSError as error:
        return f"{error.filename}: {error.strerror}"
    finally:
        scratch.remove_tree(directory)


def create(plan: Plan, system: Driver, run_dir: Path, tracer: Path) -> VirtualCluster:
    """Create the cluster of one run."""
    config, service = plan.config, system.service
    assert service is not None, "the registry has checked the driver"
    by_service = blueprints.of_plan(config, service)
    machines: ContainerMachines
    if config.compose_file:
        machines = DeploymentMachines(plan, service, run_dir, tracer, by_service)
    else:
        # Without a Compose file, all nodes share one blueprint, under the name "".
        machines = ImageMachines(plan, service, run_dir, tracer, by_service[""])
    return VirtualCluster(
        machines, system.client_code_files(), blueprints.digests(by_service, Path(config.store))
    )
