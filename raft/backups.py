"""The format of a backup, and the state with which a restored cluster starts.

A backup is a snapshot of the state machine, without the members and the log:

    raft-backup 1 | a frame for each piece of the snapshot | a frame with the SHA-256 of all pieces

Frames have checksums (`raft.framing`). The last one shows that none is missing.
"""

from __future__ import annotations

import hashlib
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

from splitbrain.raft.api import BadSnapshot
from splitbrain.raft.core import EntryKind, Options
from splitbrain.raft.disk import FileDisk
from splitbrain.raft.framing import frame, unframe
from splitbrain.raft.kv import KeyValue
from splitbrain.raft.limits import TableLimits
from splitbrain.raft.snapshotter import STEP_BYTES_MAX
from splitbrain.raft.wal import REMEDY, CorruptLog, Wal

_MAGIC = b"raft-backup 1\n"
REVISION_LIMIT = 1 << 53  # JavaScript's numbers are exact below it


class BadBackup(Exception):
    """A backup or a directory from which no cluster can be restored."""


def encoded(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the parts of a backup, given the pieces of a snapshot."""
    digest = hashlib.sha256()
    yield _MAGIC
    for piece in filter(None, pieces):
        digest.update(piece)
        yield frame(piece)
    yield frame(digest.digest())


def decoded(backup: bytes) -> bytes:
    """Return the snapshot in a backup, or raise `BadBackup`.

    >>> decoded(b"".join(encoded([b"a", b"b"])))
    b'ab'
    """
    if not backup.startswith(_MAGIC):
        raise BadBackup("it is no backup of this store")
    bodies, offset = [], len(_MAGIC)
    while offset < len(backup):
        if (framed := unframe(backup, offset)) is None:
            raise BadBackup(f"it is damaged or truncated at byte {offset}")
        body, offset = framed
        bodies.append(body)
    snapshot = b"".join(bodies[:-1])
    if bodies[-1:] != [hashlib.sha256(snapshot).digest()]:
        raise BadBackup("it is truncated")
    return snapshot


def state_in(source: Path, options: Options) -> KeyValue:
    """Read a backup, or the data directory of a server that is stopped; raise `BadBackup` if it is unusable."""
    try:
        if source.is_dir():
            return _state_in_directory(source, options)
        return _state_of(decoded(source.read_bytes()), (), options)
    except (BadSnapshot, CorruptLog) as error:
        raise BadBackup(str(error).removesuffix(f". {REMEDY}")) from None
    except OSError as error:
        raise BadBackup(error.strerror or str(error)) from None


def _state_in_directory(directory: Path, options: Options) -> KeyValue:
    """Apply the whole log. An entry at its end may have been acknowledged, although this server never learned that."""
    with tempfile.TemporaryDirectory() as copy:  # recovery changes the files
        shutil.copytree(directory, copy, dirs_exist_ok=True)
        with closing(FileDisk(copy, unsafe_no_sync=True)) as disk:
            saved = Wal(disk, salvages=True).load()
    if saved is None or not (saved.snapshot or saved.entries):
        raise BadBackup("it has no data of this store")
    commands = (entry.data for entry in saved.entries if entry.kind is EntryKind.COMMAND)
    return _state_of(saved.snapshot.data if saved.snapshot else b"", commands, options)


def _state_of(snapshot: bytes, commands: Iterable[bytes], options: Options) -> KeyValue:
    machine = KeyValue(TableLimits.of(options))
    if snapshot:
        for _ in machine.load(snapshot, KeyValue()):
            pass
    for command in commands:
        machine.apply(command)
    return machine


def first_snapshot(machine: KeyValue, now_us: int) -> bytes:
    """Return the snapshot with which a cluster starts that is restored at this Unix time.

    That time becomes its revision. No store makes a million revisions in a second, so the old one has never got there.
    """
    if not machine.keys.revision < now_us < REVISION_LIMIT // 2:
        raise BadBackup(
            f"its revision is {machine.keys.revision}, and this machine's clock gives {now_us}; correct the clock"
        )
    machine.start_new_history(now_us)
    return b"".join(machine.snapshot(STEP_BYTES_MAX))
