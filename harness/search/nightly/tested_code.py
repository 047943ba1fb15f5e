"""Identifies the code that a suite tests, since passing trials are evidence only for that code.

A saved failure that passed 30 trials last night needs them again if the server, the suite's settings or any file of
the project has changed since. An upgrade of splitbrain is no such change.
"""

from __future__ import annotations

import hashlib
import itertools
import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition.config import changed_settings
from splitbrain.harness.definition.config.credentials.settings import concealed
from splitbrain.harness.definition.config.table import SETTINGS
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.search.nightly.settings import Settings, Suite
from splitbrain.harness.search.reproduce.corpus import FailureRecord
from splitbrain.harness.search.subjects.code_version import DIGEST_DIGITS, PlanCode, file_sha256
from splitbrain.harness.store import version
from splitbrain.harness.store.own_files import Release, is_own, releases

# Outside a git checkout, the project is so many Python files, up to so many folders below the settings.
UNTRACKED_FILES_MAX = 10_000
UNTRACKED_DEPTH_MAX = 3


class Digests(NamedTuple):
    """The digests of one state of a suite's code.

    Attributes:
        current: the one that this release stores.
        earlier: those that earlier releases stored for the same code; see `store.own_files`.
    """

    current: str
    earlier: frozenset[str] = frozenset()

    def migrate(self, failure: FailureRecord) -> FailureRecord:
        """Return the record with the current digest in place of an earlier one of the same code."""
        if failure.code in self.earlier:
            failure = replace(failure, code=self.current)
        if failure.failing_code in self.earlier:
            failure = replace(failure, failing_code=self.current)
        return failure


def digests(settings: Settings, suite: Suite, plan: Plan) -> Digests:
    """Return the digests of the suite's own settings, the programs and images of its plan, and the project's files."""
    given_settings = _given_settings(suite)
    project_files = _project_file_digests(settings)
    try:
        plan_code = PlanCode.read(plan)
    except SplitbrainError:  # then no trial can run either
        plan_code = None

    def digest(release: Release | None) -> str:
        parts: list[object] = [*given_settings]
        if suite.config.system == "raft":
            parts.append(_raft_store_digest(release))
        if plan_code is not None:
            parts.append(plan_code.digest(release))
        parts += project_files
        return hashlib.sha256(repr(parts).encode(errors="replace")).hexdigest()[:DIGEST_DIGITS]

    earlier = frozenset(digest(release) for release in releases())
    return Digests(digest(None), earlier)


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


def _raft_store_digest(release: Release | None) -> str:
    """Identify the built-in Raft store. It is the only part of splitbrain that can be the tested code."""
    raft_sha256 = version.source_sha256("raft")
    if release is not None and release.raft_sha256 == raft_sha256:
        return release.source_sha256  # that release identified this store by all of splitbrain's source
    return raft_sha256


def _project_file_digests(settings: Settings) -> list[bytes]:
    """Return a digest of each file of the project."""
    file_digests = []
    for file in sorted(_project_files(settings.folder.resolve())):
        is_output = file.is_relative_to(settings.failures) or file.is_relative_to(settings.artifacts)
        if is_output or is_own(file):  # the project may hold a copy of splitbrain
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
