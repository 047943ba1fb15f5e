"""Identifies the code that a suite tests, since passing trials are evidence only for that code.

A saved failure that passed 30 trials last night needs them again if the server, the suite's settings or any file of
the project has changed since. An upgrade of splitbrain is no such change.
"""

from __future__ import annotations

import hashlib
import itertools
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.definition import drivers
from splitbrain.harness.definition.config import changed_settings
from splitbrain.harness.definition.config.credentials.settings import concealed
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.search.nightly.settings import Settings, Suite
from splitbrain.harness.search.subjects.code_version import DIGEST_DIGITS, PlanCode, file_sha256
from splitbrain.harness.store import version

# Outside a git checkout, the project is so many Python files, up to so many folders below the settings.
UNTRACKED_FILES_MAX = 10_000
UNTRACKED_DEPTH_MAX = 3


class SuiteCode(NamedTuple):
    """One state of a suite's code.

    Attributes:
        raft_sha256: identifies the built-in Raft store, the only part of splitbrain that can be the tested code.
            None for any other system.
        plan_code: None if it cannot be read; then no trial can run either.
    """

    given_settings: Sequence[tuple[str, object]]
    raft_sha256: str | None
    plan_code: PlanCode | None
    project_files: Sequence[bytes]

    @property
    def digest(self) -> str:
        return self.digest_with(self.raft_sha256, self.plan_code.digest if self.plan_code else None)

    def digest_with(self, raft_sha256: str | None, plan_digest: str | None) -> str:
        """Return the digest, given those of the Raft store and of the plan's code."""
        parts = [*self.given_settings, *filter(None, (raft_sha256, plan_digest)), *self.project_files]
        return hashlib.sha256(repr(parts).encode(errors="replace")).hexdigest()[:DIGEST_DIGITS]


def read(settings: Settings, suite: Suite, plan: Plan) -> SuiteCode:
    """Read the suite's own settings, the programs and images of its plan, and the project's files."""
    try:
        plan_code = PlanCode(plan)
    except SplitbrainError:
        plan_code = None
    raft_sha256 = version.source_sha256("raft") if drivers.is_reference(suite.config.system) else None
    return SuiteCode(_given_settings(suite), raft_sha256, plan_code, _project_file_digests(settings))


def tracked_files(folder: Path) -> list[Path]:
    """Return the files of the git checkout that contains a folder; none outside a checkout."""
    command = ["git", "ls-files", "-z", ":/"]
    try:
        listing = subprocess.run(  # noqa: S603
            command, cwd=folder, capture_output=True, check=True, timeout=version.GIT_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError):
        return []
    names = listing.stdout.split(b"\0")[:-1]  # each name ends with a null byte
    return [Path(os.path.normpath(folder / os.fsdecode(name))) for name in names]


def _given_settings(suite: Suite) -> list[tuple[str, object]]:
    """Return the names and values that the suite sets, except for paths, which differ between checkouts."""
    config = concealed(suite.config)
    given: list[tuple[str, object]] = []
    for name in changed_settings(config):
        if name in suite.explicit and name in SETTINGS and not SETTINGS[name].path:
            given.append((name, getattr(config, name)))
    return given


def _project_file_digests(settings: Settings) -> list[bytes]:
    """Return a digest of each file of the project."""
    file_digests = []
    for file in sorted(_project_files(settings.folder.resolve())):
        is_output = file.is_relative_to(settings.failures) or file.is_relative_to(settings.artifacts)
        if is_output or version.is_own(file):  # the project may hold a copy of splitbrain
            continue
        sha256 = file_sha256(file)
        if sha256 is not None:
            file_digests.append(sha256)
    return file_digests


def _project_files(folder: Path) -> list[Path]:
    """Return the files that git tracks; without any, the Python files near the settings."""
    tracked = tracked_files(folder)
    if tracked:
        return tracked
    visible_folder = "[!.]*/"
    patterns = [visible_folder * depth + "*.py" for depth in range(UNTRACKED_DEPTH_MAX + 1)]
    nearby = itertools.chain.from_iterable(folder.glob(pattern) for pattern in patterns)
    return list(itertools.islice(nearby, UNTRACKED_FILES_MAX))
