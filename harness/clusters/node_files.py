"""Prepares the nodes' files for storage when a run ends: without secrets, of limited size, readable and portable."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

from splitbrain.harness.clusters.base import Cluster
from splitbrain.harness.clusters.log_masking import masked_afterwards
from splitbrain.harness.store.files import portable_name
from splitbrain.harness.store.log_limit import shorten


@contextlib.contextmanager
def finished_afterwards(run_dir: Path, cluster: Cluster, *, keeps_names: bool = False) -> Iterator[None]:
    """Mask secrets in the nodes' files, shorten their logs and rename them, when the block ends in any way.

    With `keeps_names`, files keep their names and modes, so that a server can still be started on the data.
    """
    try:
        with masked_afterwards(run_dir):  # first, because shortening a log could cut a secret in two
            yield
    finally:
        try:
            _shorten_logs(run_dir / "nodes", cluster)
            if not keeps_names:
                _make_readable(run_dir / "nodes", run_dir.stat().st_mode)
                _rename(run_dir / "nodes")
        except OSError as error:
            sys.stderr.write(f"splitbrain: could not change {error.filename}: {error.strerror}\n")


def _shorten_logs(folder: Path, cluster: Cluster) -> None:
    """Shorten each log that is too long, but keep the parts around panics."""
    matches = cluster.log_matches()
    panics = () if matches is None or isinstance(matches, str) else matches
    for log in folder.glob("*.log"):
        shorten(log, [panic.offset for panic in panics if panic.node == log.stem])


def _make_readable(folder: Path, run_mode: int) -> None:
    """Let all who can read the run read a server's private files, such as the user of a job that ran it with sudo."""
    for parent, directories, files in os.walk(folder):  # a directory before its files
        for path in (Path(parent, name) for name in (*directories, *files)):
            with contextlib.suppress(OSError):  # another user's file
                status = path.lstat()
                if stat.S_ISDIR(status.st_mode):
                    path.chmod(status.st_mode | (run_mode & 0o555))
                elif stat.S_ISREG(status.st_mode):
                    path.chmod(status.st_mode | (run_mode & 0o444))


def _rename(folder: Path) -> None:
    """Give each file a name that is valid on all operating systems."""
    for path in sorted(folder.rglob("*"), reverse=True):  # a directory after its files
        if (name := portable_name(path.name)) != path.name:
            while path.with_name(name).exists():
                name += "_"
            path.rename(path.with_name(name))
