"""Finds the history files in a folder or a zip archive.

Rules of this module
    1. A run of splitbrain, Jepsen or Maelstrom is a folder with one history. Jepsen stores that history several times
       (``history.edn``, ``history.txt``, ``jepsen.log``, and by key below ``independent/``). The first of these that
       exists is used, and the others do not count as further histories.
    2. A report of etcd's robustness tests has one file for each client; together they are one history.
    3. An archive is treated as a folder. A `Place` is a path on disk or in an archive.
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

#: The names of a run's history, in order of preference.
_HISTORIES = ("history.jsonl", "history.edn", "history.json", "history.csv", "history.txt", "jepsen.log")
#: Files that identify a folder as that of a run.
_RUN_FILES = frozenset(
    {"test.edn", "test.jepsen", "test.fressian", "results.edn", "plan.json", "results.json"}
)
_FINISHED_RUN_FILES = frozenset({"plan.json", "results.json", "report.txt"})
_CLIENT_FILE = "operations.json"
_COMPRESSED_SUFFIXES = (".gz", ".zst", ".bz2", ".xz")
SUFFIXES = (".jsonl", ".json", ".ndjson", ".edn", ".log", ".txt", ".csv", ".tsv")


def is_archive(path: Path) -> bool:
    """Whether the path is a zip file."""
    try:
        with path.open("rb") if path.is_file() else io.BytesIO() as file:
            if file.read(2) != b"PK":
                return False
    except OSError:  # the reader reports it
        return False
    import zipfile  # noqa: PLC0415  (takes as long to import as a small history to check)

    return zipfile.is_zipfile(path)


def place_of(file: Path) -> Place:
    """Resolve a path that may lead into an archive."""
    archive = next((parent for parent in file.parents if parent.is_file()), None)
    if archive is None or not is_archive(archive):
        return file
    from zipfile import Path as Member  # noqa: PLC0415  (see `is_archive`)

    return Member(archive, file.relative_to(archive).as_posix())


def history_of_run(folder: Place) -> tuple[Place, ...]:
    """Return the files of the history of the run in this folder; none if it is not the folder of a run."""
    names = {entry.name for entry in folder.iterdir()}
    # `PACKED` is the suffix of a compressed file of a run.
    candidates = [
        name if name in names else name + PACKED for name in _HISTORIES if names & {name, name + PACKED}
    ]
    nonempty = [folder / name for name in candidates if _size(folder / name)]
    names |= {name.removesuffix(PACKED) for name in names}
    if (
        "history.edn" in candidates
        and nonempty == [folder / "jepsen.log"]
        and b":invoke" not in nonempty[0].read_bytes()
    ):
        return (folder / "history.edn",)  # it is empty, which the reader reports
    # It is a run if it has its history in several formats, or one of the other files of a run.
    if nonempty and (len(nonempty) > 1 or names & _RUN_FILES):
        return (nonempty[0],)
    if names >= _FINISHED_RUN_FILES:  # its history is lost, which the reader reports
        return (folder / _HISTORIES[0],)
    return tuple(_clients(folder))


def is_stored_run(folder: Place) -> bool:
    """Whether the folder has the plan of a run of splitbrain."""
    return any((folder / f"plan.json{suffix}").is_file() for suffix in ("", PACKED))


def _size(file: Place) -> int:
    return file.stat().st_size if isinstance(file, Path) else file.root.getinfo(file.at).file_size


def _clients(folder: Place) -> Iterator[Place]:
    """Yield the file of operations of each client, if the folder is an etcd report."""
    for client in _sorted(folder):
        if client.name.startswith("client-") and (client / _CLIENT_FILE).is_file():
            yield client / _CLIENT_FILE


def lacks_clients(files: Sequence[Place]) -> bool:
    """Whether the files are the operations of some clients of a report, but not of all."""
    folder: Any = files[0].parent
    is_of_client = files[0].name == _CLIENT_FILE and folder.name.startswith("client-")
    return is_of_client and len(list(_clients(folder.parent))) > len(files)


def unread_files(files: Sequence[Place]) -> list[Place]:
    """Return the other non-empty files that the clients of an etcd report have recorded."""
    folders: list[Any] = [file.parent for file in files if file.name == _CLIENT_FILE]
    if not folders or not folders[0].name.startswith("client-"):
        return []
    read = set(map(str, files))
    clients = [
        entry for entry in _sorted(folders[0].parent) if entry.name.startswith("client-") and entry.is_dir()
    ]
    return [
        file
        for client in clients
        for file in _sorted(client)
        if file.is_file()
        and file.name != _CLIENT_FILE
        and str(file) not in read
        # Go writes an empty list as null.
        and _size(file) > len("null\n")
    ]


def _sorted(folder: Place) -> list[Place]:
    return sorted(folder.iterdir(), key=lambda entry: entry.name)


def find(folder: Place) -> Iterator[tuple[Place, ...]]:
    """Yield the files of each history below a folder. A run counts as one history."""
    files = history_of_run(folder)
    if files:
        yield files
        return
    for entry in _sorted(folder):
        if entry.is_dir():
            if not (isinstance(entry, Path) and entry.is_symlink()):  # `latest`
                yield from find(entry)
        elif entry.is_file() and _is_history(entry.name):
            yield (entry,)


def _is_history(name: str) -> bool:
    return without_compression(name).endswith(SUFFIXES)


def without_compression(name: str) -> str:
    """Return a file's name without a suffix such as ``.gz``."""
    for packed in _COMPRESSED_SUFFIXES:
        name = name.removesuffix(packed)
    return name


def only_history(path: Path, source: str) -> tuple[Place, ...]:
    """Return the files of the only history in a folder or archive.

    Raises:
        HistoryError: there is none, or more than one.
    """
    folder = folder_of(path)
    run_history = next(
        (file for file in (folder / _HISTORIES[0], folder / (_HISTORIES[0] + PACKED)) if file.is_file()), None
    )
    histories = [(run_history,)] if run_history is not None else list(find(folder))
    if len(histories) == 1:
        return histories[0]
    if not histories:
        raise NoHistoryError(
            f"{source}: no history file was found there; give a run's directory or a history file"
        )
    raise HistoryError(
        f"{source}: found {len(histories)} histories, such as {histories[0][0].name} and {histories[1][0].name}: "
        "give one of them"
    )


def run_of(files: Sequence[Place]) -> Place:
    """Return the path that names a history in messages: its only file, or the folder of its etcd report."""
    if len(files) == 1:
        return files[0]
    first: Any = files[0]  # mypy does not know the parent of a zipfile.Path
    folder: Place = first.parent.parent
    return folder


def folder_of(path: Path) -> Place:
    """Return a directory as it is, or open an archive as a folder.

    Raises:
        HistoryError: the archive is damaged, or exceeds a limit.
    """
    if path.is_dir():
        return path
    from splitbrain.checkers.formats.archives import open_archive  # noqa: PLC0415  (see `is_archive`)

    return open_archive(path)
