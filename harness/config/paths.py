"""The paths in a configuration, made portable between checkouts.

Run directories, saved failures and sweeps name the user's files relative to their own folder. Earlier releases stored
absolute paths. If a stored file has moved, the file with the longest matching tail in a folder above it, or in the
current one, is used: so a replay tests the current checkout, even if the old one still exists.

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
from splitbrain.harness.config.own_code import MAELSTROM, short

DEFAULT_STORE = Config().store


def from_here(path: str | Path) -> Path:
    """Return a path below the current folder as a relative one, which also holds in another checkout."""
    path, here = Path(path), Path.cwd()
    return path.relative_to(here) if path.is_relative_to(here) and here != here.parent else path


def portable(config: Config, folder: Path) -> Config:
    """Return the configuration with paths relative to the folder in which it will be saved."""
    folder = folder.resolve()

    def relative(path: Path) -> Path:
        # A file that shares only the root with the folder, such as a system program, is not part of the checkout.
        if not (path.is_absolute() and path.is_file()) or path.resolve().parts[:2] != folder.parts[:2]:
            return path
        return Path(os.path.relpath(path.parent.resolve() / path.name, folder))

    return replace(map_paths(config, relative), store=str(from_here(config.store)))


def located(config: Config, plan_file: Path, *, is_saved_failure: bool = False) -> Config:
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

    config = map_paths(config, find)
    return replace(config, store=DEFAULT_STORE) if is_saved_failure else config


def with_files_of(config: Config, source: Config) -> Config:
    """Return the configuration with the system, the user's code and the store that another one names."""
    names = ["system", "checkers", "compose_file", "store"]
    names += ["workload"] * (short(source.workload) == short(config.workload))
    config = replace(config, **{name: getattr(source, name) for name in names})
    if config.scenario is None or source.scenario is None:
        return config
    return replace(config, scenario=replace(config.scenario, test=source.scenario.test))


def map_paths(config: Config, change: Callable[[Path], Path]) -> Config:
    """Change the path of each of the user's files that a configuration names."""
    scenario = config.scenario and replace(config.scenario, test=map_name(config.scenario.test, change))
    return replace(
        config,
        system=map_name(config.system, change),
        workload=map_name(config.workload, change),
        checkers=tuple(map_name(name, change) for name in config.checkers),
        compose_file=config.compose_file and str(change(Path(config.compose_file))),
        scenario=scenario,
    )


def map_name(name: str, change: Callable[[Path], Path]) -> str:
    """Change the path in `FILE.py:NAME`, or the paths in the command line of a Maelstrom node.

    >>> [map_name(name, lambda path: Path(path.name)) for name in ("/a/db.py:Db", "maelstrom:/a/node -v", "raft")]
    ['db.py:Db', 'maelstrom:./node -v', 'raft']
    """

    def of_word(word: str) -> str:
        if "/" not in word or ":" in word or (path := change(Path(word))) == Path(word):
            return word
        return str(path) if "/" in str(path) else f"./{path}"

    if name.startswith(MAELSTROM):
        words = list(map(of_word, _words(name)))
        return MAELSTROM + shlex.join(words) if words != _words(name) else name
    file, colon, member = name.partition(".py:")
    return f"{change(Path(f'{file}.py'))}:{member}" if colon else name


def _words(name: str) -> list[str]:
    try:
        return shlex.split(name.removeprefix(MAELSTROM))
    except ValueError:  # reported when the system is loaded
        return []
