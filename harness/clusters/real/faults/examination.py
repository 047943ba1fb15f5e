"""Finds out which backends for clock and disk faults work on this machine: `LD_PRELOAD` shims, and FUSE disks."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness.clusters.abilities import library_of
from splitbrain.harness.clusters.real.faults import fuse_disks, shims
from splitbrain.harness.clusters.real.host import scratch
from splitbrain.harness.clusters.real.host.measurement_cache import cache_directory
from splitbrain.nemesis.linux import shim


def unbuildable_shims() -> dict[str, str]:
    """Try to compile each `LD_PRELOAD` shim; return the error of each that fails."""
    errors: dict[str, str] = {}
    with scratch.temporary("shims") as directory:
        for name in shims.KINDS:
            try:
                shim.build(name, Path(directory), cache_directory())
            except shim.ShimError as error:
                errors[name] = str(error)
    return errors


def with_fuse(
    cluster: str, backends: Mapping[str, str], missing_shims: Mapping[str, str]
) -> tuple[Mapping[str, str], Mapping[str, str]]:
    """Return `backends` and `missing_shims`, adjusted if this kind of cluster can have FUSE disks here.

    FUSE then becomes the backend of every capability that the disk shim had, and that shim is no longer missed.

    Args:
        cluster: the kind of cluster.
        backends: the name of the backend for each fault capability.
        missing_shims: for each kind of shim that is unavailable, the reason.
    """
    if fuse_disks.why_unavailable(cluster):
        return backends, missing_shims
    return (
        {name: "FUSE" if library_of(name) == "disk" else backend for name, backend in backends.items()},
        {kind: why for kind, why in missing_shims.items() if kind != "disk"},
    )
