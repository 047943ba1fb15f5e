r"""Simulates a power loss on real files, by undoing the writes below a directory that were never synced.

The process must be dead, and must have run with the `LD_PRELOAD` shim `disk.c` and `environment(file)`. In that file
the shim logs each write, the bytes that it replaced, and each sync. This log is called the *notes*, and the parameter
`synced` is its path. `lose` undoes the writes; `cut` (as in "power cut") calls it and also reports what was lost.

1. Each file is restored to its state at its last sync, even if it was overwritten or truncated since. A file that was
   created and never synced is removed, or left empty if a directory was synced. A file without notes is left alone.
2. Renames and removals are never undone: a synced file keeps its latest name, and a removed file does not come back.
3. With `torn`, the first half of each file's first lost write survives.
4. Writes can bypass the shim through mmap, stdio or a direct system call. `cut` names the files that show signs of
   this, since their unsynced data may have survived. If syncs can bypass the shim too, nothing is discarded.

Each line of the notes begins with a letter:

    c INODE                           the file was created
    w INODE OFFSET LENGTH OLD [TIME]  a write; OLD is the replaced bytes in hex, or `zN` for N zeros
    s INODE SIZE [MTIME]              the file was synced
    m INODE                           the file was mapped for writing
    o INODE                           the file was opened with O_SYNC or O_DSYNC
    d ...                             a directory was synced
    u CALL                            the program made a call whose effect the shim cannot follow

On another machine, run `python -m splitbrain.nemesis.linux.power DIRECTORY FILE [torn]`.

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
    """A write of `length` bytes at the offset `place`, which replaced `old`. A length of 0 is a truncation."""

    place: int
    length: int
    old: bytes
    at_ns: int = 0


@dataclass(slots=True)
class Notes:
    """The shim's record of one file.

    Attributes:
        size: its size at its last sync. It is None if it was never synced, and a power loss then removes the file. A
            sync of a directory turns None into 0, so that the file is left empty instead.
        is_new: it was created under the shim, so its notes differ from `NO_NOTES`.
        changes: the writes and truncations since its last sync.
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


NO_NOTES = Notes()  # stands for a file that the notes do not mention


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
    """Return the environment variable that tells the shim where to write its notes."""
    return {SYNCED_VARIABLE: str(file)}


def cut(directory: Path, synced: Path, *, torn: bool) -> Loss:
    """Discard the unsynced writes below a directory, and name the files for which that is impossible."""
    notes_by_inode = _read_notes(synced)
    bypassed: dict[str, str] = {}
    discards: list[Discard] = []
    for file in _files(directory):
        name, notes = str(file.relative_to(directory)), notes_by_inode.get(file.stat().st_ino, NO_NOTES)
        if call := _unseen_sync(file, notes):
            bypassed[name] = call
        elif _was_bypassed(file, notes):
            bypassed[name] = "write or fsync through stdio or without the C library"
        elif notes != NO_NOTES:
            discards += _discards(file, name, notes, torn=torn)
    unseen = tuple(f"{call} (file {name})" for name, call in bypassed.items())[:DISCARDS_MAX]
    lost_bytes = sum(lose(directory, synced, torn=torn).values())
    return Loss(lost_bytes, tuple(bypassed), discards=summarize(discards), unseen=unseen)


def _discards(file: Path, name: str, notes: Notes, *, torn: bool) -> Iterator[Discard]:
    """Describe what `_undo` will discard."""
    for number, (offset, length, _, at_ns) in enumerate(notes.changes):
        if length:
            surviving_bytes = length // 2 if torn and number == 0 else 0  # rule 3
            yield Discard(name, at_ns, offset + surviving_bytes, offset + length)
        else:
            yield Discard(name, at_ns, offset, kind="truncation")
    status = file.stat()
    if not notes.changes and status.st_size > (notes.size or 0):  # stdio has appended, unseen by the shim
        at_ns = status.st_mtime_ns - time.time_ns() + time.monotonic_ns()  # the mtime, on the monotonic clock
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
    if notes == NO_NOTES:
        return status.st_size > 0  # it has content, but the shim never saw the file
    # A file that was modified since its sync, and has not grown, was overwritten.
    is_modified = notes.modified_ns not in (None, status.st_mtime_ns)
    is_overwritten = is_modified and status.st_size <= (notes.size or 0)
    return is_overwritten and not notes.changes


def lose(directory: Path, synced: Path, *, torn: bool) -> dict[str, int]:
    """Undo the unsynced changes below a directory, and return the number of lost bytes by file."""
    notes_by_inode = _read_notes(synced)
    has_notes = bool(notes_by_inode)
    lost: dict[str, int] = {}
    new_notes: list[str] = []  # the lines that replace the notes afterwards
    for file in _files(directory):
        inode = file.stat().st_ino
        # The pop makes sure that a file with several names is undone only once.
        if (notes := notes_by_inode.pop(inode, NO_NOTES)) == NO_NOTES:
            continue
        if notes.is_mapped:  # msync may have made any of it durable
            new_notes.append(f"m {inode}\n")
            continue
        lost_bytes = 0
        if not _unseen_sync(file, notes):
            torn_bytes = _undo(file, notes, torn=torn)
            lost_bytes = sum(change.length for change in notes.changes) - torn_bytes
        if file.exists():
            new_notes.append(f"s {inode} {file.stat().st_size} {file.stat().st_mtime_ns}\n")
        if lost_bytes > 0:
            lost[str(file.relative_to(directory))] = lost_bytes
    if has_notes:  # the surviving state is now durable, so the next power loss must keep it
        with synced.open("r+") as opened:
            opened.truncate(0)
            opened.writelines(new_notes)
    return lost


def _undo(file: Path, notes: Notes, *, torn: bool) -> int:
    """Restore a file to its last synced state, and return how many bytes of a torn write survive."""
    torn_bytes = b""
    with file.open("r+b") as opened:
        # Undo the changes, newest first. With `torn`, save half of the oldest before undoing it, and write that back.
        for number in range(len(notes.changes) - 1, -1, -1):
            offset, length, old, _ = notes.changes[number]
            if torn and number == 0:
                opened.seek(offset)
                torn_bytes = opened.read(length // 2)
            opened.seek(offset)
            opened.write(old)
        opened.truncate(notes.size or 0)
        if torn_bytes:
            opened.seek(notes.changes[0].place)
            opened.write(torn_bytes)
    if notes.size is None and not torn_bytes:
        file.unlink()
    return len(torn_bytes)


def _read_notes(synced: Path) -> dict[int, Notes]:
    """Parse the notes, by inode. An incomplete last line, left by a killed writer, is ignored."""
    notes_by_inode: dict[int, Notes] = {}
    try:
        text = synced.read_text(encoding="ascii")
    except FileNotFoundError:
        return {}
    unseen_call = ""
    created: list[Notes] = []  # since the last sync of a directory
    for line in text[: text.rfind("\n") + 1].splitlines():
        tag, subject, *values = line.split()
        if tag == "u":
            unseen_call = subject
        elif tag == "c":
            notes_by_inode[int(subject)] = Notes(is_new=True)
            created.append(notes_by_inode[int(subject)])
        elif tag == "d":
            for notes in created:
                notes.size = notes.size or 0  # its name is durable now; see `Notes.size`
            created.clear()
        # Writes count only for files that were created or synced under the shim. Of others, no synced state is known.
        elif tag in "sm" or int(subject) in notes_by_inode:
            _update(notes_by_inode.setdefault(int(subject), Notes()), tag, values)
    # A `u` line names no file, so it casts doubt on all of them.
    for notes in notes_by_inode.values():
        notes.unseen_call = unseen_call
    return notes_by_inode


def _update(notes: Notes, tag: str, values: Sequence[str]) -> None:
    """Apply one line of the notes, with the letter `s`, `m`, `o` or `w`, to the record of its file."""
    if tag == "s":
        notes.size, *modified_ns = map(int, values)
        notes.modified_ns = modified_ns[0] if modified_ns else None
        notes.changes.clear()
    elif tag == "m":
        notes.is_mapped = True
    elif tag == "o":
        notes.is_synchronous = True
    else:
        offset, length, old, *at_ns = values
        replaced = bytes(int(old[1:])) if old.startswith("z") else bytes.fromhex(old)
        notes.changes.append(Change(int(offset), int(length), replaced, *map(int, at_ns)))


def argv(directory: Path, synced: Path, *, torn: bool) -> list[str]:
    """Return the command line that runs `cut` on another machine; `loss_in` reads its output."""
    return [
        "python3",
        "-m",
        "splitbrain.nemesis.linux.power",
        str(directory),
        str(synced),
        *(["torn"] if torn else []),
    ]


def loss_in(output: str) -> Loss:
    """Decode the output of the command from `argv`."""
    return msgspec.json.decode(output, type=Loss)


def main(arguments: list[str]) -> int:
    """Run `cut` with the arguments of the command line, and print the `Loss` as JSON."""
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
