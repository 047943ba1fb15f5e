"""A store in memory that asks for io_uring, and reacts to the refusal as `reaction` says."""

import ctypes
import os
import sys
from pathlib import Path

import splitbrain

LIBC = ctypes.CDLL(None, use_errno=True)
IO_URING_SETUP, PERF_EVENT_OPEN = 425, 298


def ring_error():
    LIBC.syscall(IO_URING_SETUP, 0, None)
    return os.strerror(ctypes.get_errno())


class RingStore(splitbrain.Embedded):
    reaction: str = "falls-back"

    def open(self, _directory):
        error = ring_error()
        LIBC.syscall(PERF_EVENT_OPEN, None, 0, 0, 0, 0)
        if self.reaction == "cannot-open":
            raise OSError(error)
        print(f"falling back: {error}", file=sys.stderr)
        return []

    def add(self, db, key, element):
        if self.reaction == "fails-writes":
            raise OSError(ring_error())
        db.append((key, element))
        if len(db) == 15 and self.reaction == "crashes":
            os.abort()
        if len(db) == 15 and self.reaction in ("panics", "has-bug"):
            print("panic:", ring_error() if self.reaction == "panics" else "bad index", file=sys.stderr)
            os._exit(2)

    def elements(self, db, key):
        return [element for name, element in db if name == key]


class UnmeasuredRingStore(RingStore):
    """Needs io_uring only to recover, which the measurement of its restart is the first to try."""

    restart_s = None

    def open(self, directory):
        if (marker := Path(directory, "opened")).exists():
            raise OSError(ring_error())
        marker.touch()
        return []
