"""Prepares the nodes' files for storage when a run ends: without secrets, of limited size, and with portable names."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.log_masking import masked_afterwards
from splitbrain.harness.record.files import portable_name
from splitbrain.harness.record.log_limit import shorten


@contextlib.contextmanager
def finished_afterwards(run_dir: Path, cluster: Cluster, *, keeps_names: bool = False) -> Iterator[None]:
    """Mask secrets in the nodes' files, shorten their logs and rename them, when the block ends in any way.

    With `keeps_names`, files are not renamed, so that a server can still be started on the data.
    """
    try:
        with masked_afterwards(run_dir):  # first, because shortening a log could cut a secret in two
            yield
    finally:
        try:
            _shorten_logs(run_dir / "nodes", cluster)
            if not keeps_names:
                _rename(run_dir / "nodes")
        except OSError as error:
            sys.stderr.write(f"splitbrain: could not shorten or rename {error.filename}: {error.strerror}\n")


def _shorten_logs(folder: Path, cluster: Cluster) -> None:
    """Shorten each log that is too long, but keep the parts around panics."""
    matches = cluster.log_matches()
    panics = () if matches is None or isinstance(matches, str) else matches
    for log in folder.glob("*.log"):
        shorten(log, [panic.offset for panic in panics if panic.node == log.stem])


def _rename(folder: Path) -> None:
    """Give each file a name that is valid on all operating systems."""
    for path in sorted(folder.rglob("*"), reverse=True):  # a directory after its files
        if (name := portable_name(path.name)) != path.name:
            while path.with_name(name).exists():
                name += "_"
            path.rename(path.with_name(name))
