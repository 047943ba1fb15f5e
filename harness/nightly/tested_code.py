"""Identifies the code that a suite tests, since passing trials are evidence only for that code."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import os
import subprocess
from pathlib import Path

from splitbrain.harness.config import changed_settings
from splitbrain.harness.config.credentials.settings import concealed
from splitbrain.harness.config.table import SETTINGS
from splitbrain.harness.errors import SplitbrainError
from splitbrain.harness.nightly.settings import Settings, Suite
from splitbrain.harness.plan import Plan
from splitbrain.harness.record import version
from splitbrain.harness.subjects.code_version import code_version

UNTRACKED_FILES_MAX = 10_000


def digest(settings: Settings, suite: Suite, plan: Plan) -> str:
    """Return a digest of the suite's own settings, the programs and images of its plan, and the project's files."""
    config = concealed(suite.config)
    given = [name for name in changed_settings(config) if name in suite.explicit and name in SETTINGS]
    parts: list[object] = [(name, getattr(config, name)) for name in given if not SETTINGS[name].path]
    if config.system == "raft" and not config.is_scenario:
        parts.append(version.current().source_sha256)
    with contextlib.suppress(SplitbrainError):  # then no trial can run either
        parts.append(code_version(plan))
    for file in sorted(_project_files(settings.folder.resolve())):
        if file.is_file() and not any(map(file.is_relative_to, (settings.failures, settings.artifacts))):
            with contextlib.suppress(OSError), file.open("rb") as content:
                parts.append(hashlib.file_digest(content, "sha256").digest())
    return hashlib.sha256(repr(parts).encode(errors="replace")).hexdigest()[:16]


def tracked_files(folder: Path) -> list[Path]:
    """Return the files of the git checkout that contains a folder; none outside a checkout."""
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        command = ["git", "ls-files", "-z", ":/"]
        names = subprocess.run(  # noqa: S603
            command, cwd=folder, capture_output=True, check=True, timeout=version.GIT_TIMEOUT_S
        ).stdout.split(b"\0")[:-1]
        return [Path(os.path.normpath(folder / os.fsdecode(name))) for name in names]
    return []


def _project_files(folder: Path) -> list[Path]:
    """Return the files that git tracks; without any, the Python files near the settings."""
    near = (file for depth in range(4) for file in folder.glob(f"{'[!.]*/' * depth}*.py"))
    return tracked_files(folder) or list(itertools.islice(near, UNTRACKED_FILES_MAX))
