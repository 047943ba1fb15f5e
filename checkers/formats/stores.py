"""Which file is the history, of a folder or an archive that holds a run.

Rules of this module
    1. A run of splitbrain, Jepsen or Maelstrom is a folder with a history in it. Jepsen stores the same history several
       times (``history.edn``, ``history.txt``, ``jepsen.log``, and its keys below ``independent/``): the first that is
       there counts, in this order, and the others are not histories of their own.
    2. A report of etcd's robustness tests has one file for each client; together they are one history.
    3. Archives are folders.
"""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.checkers.formats.unpack import PACKED
from splitbrain.checkers.history import HistoryError, NoHistoryError

if TYPE_CHECKING:
    from splitbrain.checkers.formats.unpack import Place

#: Where a run keeps its history, the best first.
_HISTORIES = ("history.jsonl", "history.edn", "history.json", "history.csv", "history.txt", "jepsen.log")
#: What else is in the folder of a run.
_BESIDE = frozenset({"test.edn", "test.jepsen", "test.fressian", "results.edn", "plan.json", "results.json"})
_OF_FINISHED_RUN = frozenset({"plan.json", "results.json", "report.txt"})
_OF_CLIENT = "operations.json"
_PACKED = (".gz", ".zst", ".bz2", ".xz")
SUFFIXES = (".jsonl", ".json", ".ndjson", ".edn", ".log", ".txt", ".csv", ".tsv")


def is_archive(path: Path) -> bool:
    """Whether it is a zip file."""
    try:
        with path.open("rb") if path.is_file() else io.BytesIO() as file:
            if file.read(2) != b"PK":
                return False
    except OSError:  # whoever reads it says so
        return False
    import zipfile  # noqa: PLC0415  (takes as long to import as a small history to check)

    return zipfile.is_zipfile(path)


def place_of(file: Path) -> Place:
    """Return that file, also where it is in an archive."""
    archive = next((one for one in file.parents if one.is_file()), None)
    if archive is None or not is_archive(archive):
        return file
    from zipfile import Path as Member  # noqa: PLC0415  (see `is_archive`)

    return Member(archive, file.relative_to(archive).as_posix())


def history_of_run(folder: Place) -> tuple[Place, ...]:
    """The files that are the history of the run in that folder; none where it is no folder of a run."""
    names = {one.name for one in folder.iterdir()}
    there = [name if name in names else name + PACKED for name in _HISTORIES if names & {name, name + PACKED}]
    stored = [folder / name for name in there if _size(folder / name)]
    names |= {name.removesuffix(PACKED) for name in names}
    if stored and (len(stored) > 1 or names & _BESIDE):
        return (stored[0],)
    if names >= _OF_FINISHED_RUN:  # its history is lost, which the reader reports
        return (folder / _HISTORIES[0],)
    return tuple(_clients(folder))


def is_stored_run(folder: Place) -> bool:
    """Whether the folder has the plan of a run of splitbrain."""
    return any((folder / f"plan.json{suffix}").is_file() for suffix in ("", PACKED))


def _size(file: Place) -> int:
    return file.stat().st_size if isinstance(file, Path) else file.root.getinfo(file.at).file_size


def _clients(folder: Place) -> Iterator[Place]:
    for client in _sorted(folder):
        if client.name.startswith("client-") and (client / _OF_CLIENT).is_file():
            yield client / _OF_CLIENT


def lacks_clients(files: Sequence[Place]) -> bool:
    """Whether the files are the operations of some clients of a report, but not of all."""
    folder: Any = files[0].parent
    is_of_client = files[0].name == _OF_CLIENT and folder.name.startswith("client-")
    return is_of_client and len(list(_clients(folder.parent))) > len(files)


def unread_files(files: Sequence[Place]) -> list[Place]:
    """Return the files that clients of a report recorded, that hold something, and that are not among `files`."""
    folders: list[Any] = [file.parent for file in files if file.name == _OF_CLIENT]
    if not folders or not folders[0].name.startswith("client-"):
        return []
    read = set(map(str, files))
    clients = [one for one in _sorted(folders[0].parent) if one.name.startswith("client-") and one.is_dir()]
    return [
        file
        for client in clients
        for file in _sorted(client)
        if file.is_file()
        and file.name != _OF_CLIENT
        and str(file) not in read
        and _size(file) > len("null\n")
    ]


def _sorted(folder: Place) -> list[Place]:
    return sorted(folder.iterdir(), key=lambda one: one.name)


def find(folder: Place) -> Iterator[tuple[Place, ...]]:
    """The histories below a folder, each as its files; those of a run are one."""
    files = history_of_run(folder)
    if files:
        yield files
        return
    for one in _sorted(folder):
        if one.is_dir():
            if not (isinstance(one, Path) and one.is_symlink()):  # `latest`
                yield from find(one)
        elif one.is_file() and _is_history(one.name):
            yield (one,)


def _is_history(name: str) -> bool:
    for packed in _PACKED:
        name = name.removesuffix(packed)
    return name.endswith(SUFFIXES)


def only_history(path: Path, source: str) -> tuple[Place, ...]:
    """The files of the one history that a folder or an archive holds.

    Raises:
        HistoryError: there is none, or more than one.
    """
    folder = folder_of(path)
    own = next(
        (one for one in (folder / _HISTORIES[0], folder / (_HISTORIES[0] + PACKED)) if one.is_file()), None
    )
    found = [(own,)] if own is not None else list(find(folder))
    if len(found) == 1:
        return found[0]
    if not found:
        raise NoHistoryError(
            f"{source}: no history file was found there; give a run's directory or a history file"
        )
    raise HistoryError(
        f"{source}: found {len(found)} histories, such as {found[0][0].name} and {found[1][0].name}: "
        "give one of them"
    )


def run_of(files: Sequence[Place]) -> Place:
    """What people call a history that is in these files together: its only file, or the folder of all."""
    if len(files) == 1:
        return files[0]
    first: Any = files[0]  # of a zip file, mypy does not know what is above it
    folder: Place = first.parent.parent
    return folder


def folder_of(path: Path) -> Place:
    """The folder, or the archive as one.

    Raises:
        HistoryError: the archive is damaged, or beyond a limit.
    """
    if path.is_dir():
        return path
    from splitbrain.checkers.formats.archives import open_archive  # noqa: PLC0415  (see `is_archive`)

    return open_archive(path)
