"""Connects saved failures with their suites after the files of a project were moved or renamed."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.definition.config import paths, read_toml
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError
from splitbrain.harness.search.nightly import settings
from splitbrain.harness.search.nightly.settings import Settings, Suite
from splitbrain.harness.search.nightly.tested_code import tracked_files
from splitbrain.harness.search.reproduce import corpus
from splitbrain.harness.search.reproduce.corpus import Saved
from splitbrain.harness.store.files import FAILURE

FILES_MAX = 1_000  # of one name pattern that are examined


def read_in_suite(directory: Path, suite: Suite) -> Saved:
    """Read a saved failure with the files that its suite names today; the saved ones may be gone."""

    def with_current_files(plan: Plan) -> Plan:
        config = replace(paths.with_files_of(plan.config, suite.config), store=plan.config.store)
        if plan.config.cluster != suite.config.cluster:  # an exact form has its own image
            config = replace(config, image=plan.config.image)
        return replace(plan, config=config)

    return corpus.read(directory, with_current_files)


def find_suite(directory: Path) -> Suite | None:
    """Return the suite of a saved failure, from the settings that keep their failures in its parent.

    Raises:
        ConfigError: there are such settings, but they lack the suite or are invalid.
    """
    folder, name = directory.resolve().parent, corpus.read_record(directory).suite
    if config := _read_suites(folder, [name]):
        return config.suite_named(name)
    if any(_settings_files(folder)):
        raise ConfigError(missing_suite(directory, name))
    return None


def may_be_accepted(directory: Path) -> bool:
    """Whether `[accept]` lists a saved failure's folder, or no settings are found that could say so."""
    folder = directory.resolve()
    files = list(_settings_files(folder.parent))
    return not files or any(folder.name in settings.load_accepted(file).accepted for file in files)


def reason_to_accept(saved: Saved) -> str | None:
    """Return the reason with which `[accept]` lists a saved failure's folder or signature; None if it does not."""
    with contextlib.suppress(ConfigError):
        for file in _settings_files(saved.directory.resolve().parent):
            entries = settings.load_accepted(file)
            for key in (saved.name, entries.entry_for(saved.failure.signature)):
                if key in entries.accepted and saved.failure.ended_acceptance != entries.accepted[key]:
                    return entries.accepted[key]
    return None


def settings_of(directories: Sequence[Path], file: Path | None, budget: str) -> Settings:
    """Read the suites of some saved failures, or else all. Without a file, prefer one that keeps its failures there."""
    names = [
        corpus.read_record(directory).suite for directory in directories if (directory / FAILURE).exists()
    ]
    if names and file is None and (config := _read_suites(directories[0].resolve().parent, names, budget)):
        return config
    path = file or settings.default_file()
    if file is None and not path.exists():
        raise ConfigError(
            "confirm reruns failures that nightly saved, and found no suites here; give --config"
        )
    return settings.read(path, budget=budget, saved_names=names)


def missing_suite(directory: Path, name: str) -> str:
    return (
        f"failure {directory.name}: there is no suite {name!r}; if it has a new name, add "
        f'renamed_from = "{name}" to it, or else remove the folder'
    )


def require_failures_in_place(config: Settings) -> None:
    """Raise `ConfigError` if the settings have moved away from their saved failures, which would then be forgotten."""
    if config.failures.exists():
        return
    for file in _project_files(config.folder, f"{config.failures.name}/*/{FAILURE}"):
        folder = file.parents[1]
        if suite_in(config, file.parent) and not any(_settings_files(folder)):
            raise ConfigError(
                f"{paths.from_here(folder)} has saved failures of these suites, but no settings use it; move it to "
                f"{paths.from_here(config.failures)}, or remove it"
            )


def suite_in(config: Settings, directory: Path) -> Suite | None:
    """Return the suite of a saved failure; None if these settings lack it, or its record cannot be read."""
    with contextlib.suppress(ConfigError):
        return config.suite_named(corpus.read_record(directory).suite)
    return None


def _read_suites(failures: Path, names: Sequence[str], budget: str | None = None) -> Settings | None:
    """Read these suites from the first settings file of this folder that has any; `splitbrain.toml` comes first."""
    default = settings.DEFAULT_FILE
    files = list(_settings_files(failures))
    files.sort(key=lambda path: (path.resolve() != default.resolve(), path.name != default.name))
    for file in files:
        if (config := settings.read(file, budget=budget, saved_names=names)).suites:
            return config
    return None


def _settings_files(failures: Path) -> Iterator[Path]:
    """Yield the project's TOML files whose saved failures are in this folder."""
    for file in _project_files(failures.parent, "*.toml"):
        with contextlib.suppress(ConfigError, OSError, ValueError):  # the file may belong to another tool
            table = read_toml(file)
            folder = file.parent / str(table.get("failures", settings.FAILURES))
            if table.keys() & {"suites", "system"} and folder.resolve() == failures:
                yield file


def _project_files(folder: Path, pattern: str) -> list[Path]:
    """Return the matching files of this folder, of the current one, and of the checkout."""
    tracked = (file for file in tracked_files(folder) if file.match(pattern))
    files = itertools.chain(sorted(folder.glob(pattern)), sorted(Path.cwd().glob(pattern)), tracked)
    return list(dict.fromkeys(itertools.islice(files, FILES_MAX)))
