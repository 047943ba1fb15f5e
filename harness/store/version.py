"""The version of splitbrain that recorded a run, as stored in the run's `version.json`.

A seed determines a simulated history only for one version of the code, so `replay` compares versions before it calls
a different history nondeterminism.
"""

from __future__ import annotations

import functools
import hashlib
import os
import subprocess
import sys
from pathlib import Path

import msgspec

import splitbrain
from splitbrain import _origin
from splitbrain.checkers import HistoryError
from splitbrain.checkers.formats import unpack
from splitbrain.harness.store import files

PACKAGES = ("checkers", "harness", "nemesis", "raft")
_SHOWN_DIGITS = 7
GIT_TIMEOUT_S = 10


class Version(msgspec.Struct, frozen=True):
    """One version of splitbrain's code.

    Attributes:
        version: the release number.
        commit: the git commit; None for a copy that was made without git.
        source_sha256: a digest of the Python source, which also covers uncommitted changes.
    """

    version: str
    commit: str | None = None
    source_sha256: str = ""

    def __str__(self) -> str:
        commit = f"commit {self.commit[:_SHOWN_DIGITS]}, " if self.commit else ""
        return f"{self.version} ({commit}source {self.source_sha256[:_SHOWN_DIGITS]})"


@functools.cache
def current() -> Version:
    """The version that is running."""
    return Version(splitbrain.__version__, _origin.origin().commit, source_sha256(*PACKAGES))


@functools.cache
def source_sha256(*packages: str) -> str:
    """Return a digest of the Python source of some of splitbrain's packages."""
    root = Path(__file__).resolve().parents[2]
    digest = hashlib.sha256()
    sources = {
        file.relative_to(root).as_posix(): file for name in packages for file in (root / name).rglob("*.py")
    }
    for name in sorted(sources):
        digest.update(name.encode() + b"\0" + sources[name].read_bytes())
    return digest.hexdigest()


def encode(version: Version) -> bytes:
    """The content of `version.json`."""
    return msgspec.json.format(msgspec.json.encode(version), indent=2) + b"\n"


def of_run(run_dir: Path) -> Version | None:
    """The version that recorded the run; None if its `version.json` is missing or damaged."""
    file = run_dir / files.VERSION
    try:
        return msgspec.json.decode(unpack.read_text(file, str(file)).data, type=Version)
    except (OSError, HistoryError, msgspec.DecodeError):
        return None


def checkout_commit(folder: Path) -> str | None:
    """Return the commit of the git checkout that holds the folder, with `-dirty` if tracked files differ.

    If git fails, return the commit that the CI environment names, or None.
    """
    command = ["git", "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*"]
    try:
        process = subprocess.run(  # noqa: S603
            command, cwd=folder, capture_output=True, text=True, check=True, timeout=GIT_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError):  # no git, no checkout, or one that belongs to another user
        return os.environ.get("GITHUB_SHA") or os.environ.get("CI_COMMIT_SHA")
    return process.stdout.strip()


def file_of(cls: type) -> Path | None:
    """Return the file that defines a class; None for a built-in one."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    return Path(file) if file else None


def is_own(file: Path) -> bool:
    """Whether a file is part of splitbrain, and so no tested code."""
    return any(map(file.resolve().is_relative_to, _own_folders()))


@functools.cache
def _own_folders() -> list[Path]:
    root = Path(splitbrain.__file__).parent
    # In a checkout, the subpackages are links that lead out of the root.
    return [root.resolve(), *((root / package).resolve() for package in PACKAGES)]
