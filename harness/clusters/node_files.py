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
    """Finish the files when the block ends in any way; `keeps_names` is for data on which a server is to start."""
    try:
        with masked_afterwards(run_dir):  # first, because a cut may split a secret
            yield
    finally:
        try:
            _shorten_logs(run_dir / "nodes", cluster)
            if not keeps_names:
                _rename(run_dir / "nodes")
        except OSError as error:
            sys.stderr.write(f"splitbrain: could not shorten or rename {error.filename}: {error.strerror}\n")


def _shorten_logs(folder: Path, cluster: Cluster) -> None:
    matches = cluster.log_matches()
    panics = () if matches is None or isinstance(matches, str) else matches
    for log in folder.glob("*.log"):
        shorten(log, [panic.offset for panic in panics if panic.node == log.stem])


def _rename(folder: Path) -> None:
    for path in sorted(folder.rglob("*"), reverse=True):  # a directory after its files
        if (name := portable_name(path.name)) != path.name:
            while path.with_name(name).exists():
                name += "_"
            path.rename(path.with_name(name))
