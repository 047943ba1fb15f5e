r"""The loss of power, for real files: what a process wrote below a directory and never synced is gone.

Rules of this module
    1. The process is dead, and was started with `disk.c` in front and `environment(file)`: the library notes what
       was written, over what, and what was synced.
    2. Each file becomes what it was when it was synced last, also where it was overwritten or cut since; one that was
       made and never synced is gone, or empty if a directory was synced.
       A file of which nothing is known is left alone.
    3. Names are as durable as in a journal: a file that was synced is found by its last name, and one that was removed
       does not come back.
    4. With `torn` the first half of the first write that is lost stays, in each file.
    5. Writes can bypass the library: through a mapping, a stream, or a direct system call. `cut` names the files that
       show signs of this, since their unsynced data may have survived. If syncs can bypass it, nothing is discarded.

`python -m splitbrain.nemesis.linux.power DIRECTORY FILE [torn]` does it where the files are.

>>> import tempfile
>>> directory = Path(tempfile.mkdtemp())
>>> _ = (directory / "wal").write_bytes(b"OVER, unsynced"), (directory / "new").write_bytes(b"never")
>>> wal, new = ((directory / name).stat().st_ino for name in ("wal", "new"))
>>> notes = directory.parent / f"{directory.name}.synced"
>>> _ = notes.write_text(f"s {wal} 6\nc {new}\nw {wal} 6 8 z0\nw {wal} 0 4 73796e63\nw {new} 0 5 z0\n")
>>> lose(directory, notes, torn=False)
{'wal': 12, 'new': 5}
>>> sorted(file.name for file in directory.iterdir()), (directory / "wal").read_bytes()
(['wal'], b'sync, ')
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import msgspec

from splitbrain.nemesis.discards import DISCARDS_MAX, Discard, summarize
from splitbrain.nemesis.linux.disk import SYNCED_VARIABLE


class Change(NamedTuple):
    """So many bytes were written at a place, over these; none where these were cut off."""

    place: int
    length: int
    old: bytes
    at_ns: int = 0


@dataclass(slots=True)
class Notes:
    """What is known of a file.

    Attributes:
        size: when it was synced last; None where it never was.
        is_new: it was made while notes were taken.
        changes: since it was synced last.
        modified_ns: its modification time at that sync.
        is_mapped: a process mapped it for writing.
        is_synchronous: a process opened it with `O_SYNC` or `O_DSYNC`.
        unseen_call: a call that may have synced it without a note.
    """

    size: int | None = None
    is_new: bool = False
    changes: list[Change] = field(default_factory=list)
    modified_ns: int | None = None
    is_mapped: bool = False
    is_synchronous: bool = False
    unseen_call: str = ""


UNKNOWN = Notes()


class Loss(msgspec.Struct, frozen=True):
    """The result of one power loss.

    Attributes:
        lost_bytes: how many unsynced bytes were discarded.
        bypassed: the files whose writes could not be followed.
        lost_names: how many creations, renames and removals were undone.
        write_backs: how often so far a limit of the FUSE disk or the kernel's writeback made unsynced changes durable.
        discards: what was discarded, as far as `discards.summarize` keeps it.
        unseen: the calls that the shim could not follow, each with its file.
        now_ns: the time of this result, on the clock of `discards`.
    """

    lost_bytes: int
    bypassed: tuple[str, ...] = ()
    lost_names: int = 0
    write_backs: int = 0
    discards: tuple[Discard, ...] = ()
    unseen: tuple[str, ...] = ()
    now_ns: int = msgspec.field(default_factory=time.monotonic_ns)


def environment(file: Path) -> dict[str, str]:
    """Tells the library where to note what was synced."""
    return {SYNCED_VARIABLE: str(file)}


def cut(directory: Path, synced: Path, *, torn: bool) -> Loss:
    """Discard the unsynced writes below a directory, and name the files for which that is impossible."""
    known = _read(synced)
    bypassed: dict[str, str] = {}
    discards: list[Discard] = []
    for file in _files(directory):
        name, notes = str(file.relative_to(directory)), known.get(file.stat().st_ino, UNKNOWN)
        if call := _unseen_sync(file, notes):
            bypassed[name] = call
        elif _was_bypassed(file, notes):
            bypassed[name] = "write or fsync through stdio or without the C library"
        elif notes != UNKNOWN:
            discards += _discards(file, name, notes, torn=torn)
    unseen = tuple(f"{call} (file {name})" for name, call in bypassed.items())[:DISCARDS_MAX]
    lost_bytes = sum(lose(directory, synced, torn=torn).values())
    return Loss(lost_bytes, tuple(bypassed), discards=summarize(discards), unseen=unseen)


def _discards(file: Path, name: str, notes: Notes, *, torn: bool) -> Iterator[Discard]:
    """Describe what `_undo` will discard."""
    for number, (place, length, _, at_ns) in enumerate(notes.changes):
        if length:
            yield Discard(name, at_ns, place + (length // 2 if torn and not number else 0), place + length)
        else:
            yield Discard(name, at_ns, place, kind="truncation")
    status = file.stat()
    if not notes.changes and status.st_size > (notes.size or 0):  # a stream has appended
        at_ns = status.st_mtime_ns - time.time_ns() + time.monotonic_ns()
        yield Discard(name, at_ns, notes.size or 0, status.st_size)


def _unseen_sync(file: Path, notes: Notes) -> str:
    """Return the call that may have made more of the file durable than the notes say, or ""."""
    if notes.is_mapped:
        return "mmap and msync"
    if notes.is_synchronous and not notes.changes and file.stat().st_size > (notes.size or 0):
        return "O_SYNC or O_DSYNC with a call other than write"
    return notes.unseen_call


def _files(directory: Path) -> list[Path]:
    return [
        file
        for file in sorted(directory.rglob("*"), reverse=True)
        if file.is_file() and not file.is_symlink()
    ]


def _was_bypassed(file: Path, notes: Notes) -> bool:
    """Whether the file has writes that `lose` cannot undo. It can undo an append that it did not see."""
    status = file.stat()
    if notes == UNKNOWN:
        return status.st_size > 0
    is_overwritten = status.st_size <= (notes.size or 0) and notes.modified_ns not in (
        None,
        status.st_mtime_ns,
    )
    return is_overwritten and not notes.changes


def lose(directory: Path, synced: Path, *, torn: bool) -> dict[str, int]:
    """Lets files below a directory forget what was not synced; how many bytes that was written of which."""
    known = _read(synced)
    has_notes = bool(known)
    lost: dict[str, int] = {}
    durable: list[str] = []
    for file in _files(directory):
        inode = file.stat().st_ino
        if (notes := known.pop(inode, UNKNOWN)) == UNKNOWN:  # a file with several names is undone once
            continue
        if notes.is_mapped:  # msync may have made any of it durable
            durable.append(f"m {inode}\n")
            continue
        gone = 0
        if not _unseen_sync(file, notes):
            gone = sum(change.length for change in notes.changes) - _undo(file, notes, torn=torn)
        if file.exists():
            durable.append(f"s {inode} {file.stat().st_size} {file.stat().st_mtime_ns}\n")
        if gone > 0:
            lost[str(file.relative_to(directory))] = gone
    if has_notes:  # what is there now is not lost again
        with synced.open("r+") as opened:
            opened.truncate(0)
            opened.writelines(durable)
    return lost


def _undo(file: Path, notes: Notes, *, torn: bool) -> int:
    """Makes a file what it was; how much of its first lost write stays."""
    torn_bytes = b""
    with file.open("r+b") as opened:
        for number in range(len(notes.changes) - 1, -1, -1):
            place, length, old, _ = notes.changes[number]
            if torn and number == 0:
                opened.seek(place)
                torn_bytes = opened.read(length // 2)
            opened.seek(place)
            opened.write(old)
        opened.truncate(notes.size or 0)
        if torn_bytes:
            opened.seek(notes.changes[0].place)
            opened.write(torn_bytes)
    if notes.size is None and not torn_bytes:
        file.unlink()
    return len(torn_bytes)


def _read(synced: Path) -> dict[int, Notes]:
    """What is known of each file, by its inode; a line that was cut off by the end of its writer is left out."""
    known: dict[int, Notes] = {}
    try:
        text = synced.read_text(encoding="ascii")
    except FileNotFoundError:
        return {}
    unseen_call = ""
    created: list[Notes] = []  # since the last sync of a directory
    for line in text[: text.rfind("\n") + 1].splitlines():
        what, subject, *values = line.split()
        if what == "u":
            unseen_call = subject
        elif what == "c":
            known[int(subject)] = Notes(is_new=True)
            created.append(known[int(subject)])
        elif what == "d":
            for notes in created:
                notes.size = notes.size or 0
            created.clear()
        elif what in "sm" or int(subject) in known:  # the earlier contents of other files are unknown
            _update(known.setdefault(int(subject), Notes()), what, values)
    for notes in known.values():
        notes.unseen_call = unseen_call
    return known


def _update(notes: Notes, what: str, values: Sequence[str]) -> None:
    if what == "s":
        notes.size, *modified_ns = map(int, values)
        notes.modified_ns = next(iter(modified_ns), None)
        notes.changes.clear()
    elif what == "m":
        notes.is_mapped = True
    elif what == "o":
        notes.is_synchronous = True
    else:
        place, length, old, *at_ns = values
        replaced = bytes(int(old[1:])) if old.startswith("z") else bytes.fromhex(old)
        notes.changes.append(Change(int(place), int(length), replaced, *map(int, at_ns)))


def argv(directory: Path, synced: Path, *, torn: bool) -> list[str]:
    """The command line that does it on another machine; `loss_in` reads its output."""
    return [
        "python3",
        "-m",
        "splitbrain.nemesis.linux.power",
        str(directory),
        str(synced),
        *(["torn"] if torn else []),
    ]


def loss_in(output: str) -> Loss:
    """Decode the output of that command."""
    return msgspec.json.decode(output, type=Loss)


def main(arguments: list[str]) -> int:
    """Lose, and say what."""
    directory, synced, *torn = arguments
    try:
        loss = cut(Path(directory), Path(synced), torn=bool(torn))
    except OSError as error:
        sys.stderr.write(f"{error}\n")
        return 1
    sys.stdout.write(msgspec.json.encode(loss).decode() + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
