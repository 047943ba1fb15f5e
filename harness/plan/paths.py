"""The paths in a plan, made portable between checkouts.

A saved failure names the user's files relative to its own folder. A run directory, and a failure that an earlier
release saved, names them by absolute paths. If such a plan has moved, the file with the longest matching tail in a
folder above the plan, or in the current one, is used: so a replay tests the current checkout, even if the old one still
exists.

    saved as   /ci/build-17/tests/mydb.py:MyDb
    plan at    /home/me/project/failures/x/plan.json
    found at   /home/me/project/tests/mydb.py:MyDb
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable
from pathlib import Path

from msgspec.structs import replace

from splitbrain.harness.config import Config
from splitbrain.harness.own_code import MAELSTROM

DEFAULT_STORE = Config().store


def portable(config: Config, folder: Path) -> Config:
    """Return the configuration with paths relative to the folder in which it will be saved."""
    folder = folder.resolve()

    def relative(path: Path) -> Path:
        # A file that shares only the root with the folder, such as a system program, is not part of the checkout.
        if not path.is_absolute() or path.resolve().parts[:2] != folder.parts[:2]:
            return path
        return Path(os.path.relpath(path.parent.resolve() / path.name, folder))

    # These belong to one machine and its user; a night takes them from its suite.
    return replace(_map_paths(config, relative), store=DEFAULT_STORE, ssh_key=None, ssh_known_hosts=None)


def located(config: Config, plan_file: Path, *, is_saved_failure: bool) -> Config:
    """Return the configuration of a plan that was read from this file, with the paths of this checkout."""
    folder = plan_file.resolve().parent
    has_moved = is_saved_failure or (
        Path(config.store).is_absolute() and not folder.is_relative_to(config.store)
    )
    roots = (*folder.parents[:-1], Path.cwd())

    def find(path: Path) -> Path:
        if not path.is_absolute() and (folder / path).is_file():
            return Path(os.path.normpath(folder / path))
        if path.is_file() and not has_moved:
            return path
        parts = [part for part in path.parts if part not in ("..", path.anchor)]
        # Only a file that is gone, or that of a saved failure, may be matched by its name alone.
        shortest = 1 if is_saved_failure or not path.is_file() else 2
        tails = [Path(*parts[start:]) for start in range(len(parts) - shortest + 1)]
        return next((root / tail for tail in tails for root in roots if (root / tail).is_file()), path)

    config = _map_paths(config, find)
    return replace(config, store=DEFAULT_STORE) if is_saved_failure else config


def _map_paths(config: Config, change: Callable[[Path], Path]) -> Config:
    def of_name(name: str) -> str:
        if name.startswith(MAELSTROM):
            words = [
                str(change(Path(word))) if "/" in word and ":" not in word else word for word in _words(name)
            ]
            return MAELSTROM + shlex.join(words) if words and words != _words(name) else name
        file, colon, member = name.partition(".py:")
        return f"{change(Path(f'{file}.py'))}:{member}" if colon else name

    scenario = config.scenario and replace(config.scenario, test=of_name(config.scenario.test))
    return replace(
        config,
        system=of_name(config.system),
        workload=of_name(config.workload),
        checkers=tuple(map(of_name, config.checkers)),
        compose_file=config.compose_file and str(change(Path(config.compose_file))),
        scenario=scenario,
    )


def _words(name: str) -> list[str]:
    try:
        return shlex.split(name.removeprefix(MAELSTROM))
    except ValueError:  # reported when the system is loaded
        return []
