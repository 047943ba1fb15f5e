#!/usr/bin/env python3
"""Correct and wrong stores like those of `tests/support/durability.py`; `stores.py ADDRESS NAME` serves one."""

import contextlib
import ctypes
import json
import mmap
import os
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent / "../../support"))
from durability import PAGE, Fsync, libc, open_durably, serve

PAGES, PUNCH_HOLE, COLLAPSE_RANGE, ZERO_RANGE, INSERT_RANGE = 128, 3, 8, 16, 32


class Rejected(Exception):
    """An item was not stored, and the store goes on."""


class CutsFragment:
    """A log of short lines, which is read up to the first damaged one."""

    def __init__(self):
        self.log, self.items = open_durably("log", os.O_APPEND), []
        with contextlib.suppress(ValueError):
            for line in Path("log").read_bytes().split(b"\n")[:-1]:
                self.items.append(json.loads(line))

    def add(self, item):
        size, rest = os.fstat(self.log).st_size, json.dumps(item).encode().ljust(32) + b"\n"
        try:
            while rest:
                rest = rest[os.write(self.log, rest) :]
        except OSError:
            self.undo(size)
            raise Rejected from None
        os.fsync(self.log)

    def undo(self, size):
        os.ftruncate(self.log, size)


class KeepsFragment(CutsFragment):
    def undo(self, size):
        pass


def filled(path, byte):
    file = open_durably(path)
    if not os.fstat(file).st_size:
        for _ in range(PAGES):
            os.write(file, byte * PAGE)
        os.fsync(file)
    return file


class RewritesLater:
    """A page for each item. After a failed sync, it waits until the fault is over."""

    def __init__(self):
        self.log, self.items = filled("log", b"\0"), []
        while record := os.pread(self.log, PAGE, len(self.items) * PAGE).rstrip(b"\0"):
            self.items.append(json.loads(record))

    def add(self, item):
        self.write(item)
        try:
            os.fdatasync(self.log)
        except OSError:
            self.wait()
            self.retry(item)

    def write(self, item):
        os.pwrite(self.log, json.dumps(item).encode().ljust(PAGE), len(self.items) * PAGE)

    def wait(self):
        time.sleep(0.6)

    def retry(self, item):
        self.add(item)


class RetriesLater(RewritesLater):
    def retry(self, item):
        os.fdatasync(self.log)


class SyncsHole(Fsync):
    """An item counts once its page in a second file reads as zeros."""

    mode = PUNCH_HOLE

    def __init__(self):
        super().__init__()
        self.marks = filled("marks", b"x")
        del self.items[Path("marks").read_bytes().index(b"x") // PAGE :]

    def commit(self):
        super().commit()
        libc("fallocate", self.marks, self.mode, *map(ctypes.c_int64, (len(self.items) * PAGE, PAGE)))
        self.commit_mark()

    def commit_mark(self):
        os.fsync(self.marks)


class LeavesHoleUnsynced(SyncsHole):
    def commit_mark(self):
        pass


class SyncsZeros(SyncsHole):
    mode = ZERO_RANGE


class LeavesZerosUnsynced(LeavesHoleUnsynced):
    mode = ZERO_RANGE


class InsertsRange:
    """A page for each item, the newest first. Inserting a range writes the older pages back."""

    def __init__(self):
        self.log = filled("log", b"\0")
        self.items = [json.loads(line) for line in Path("log").read_bytes().split(b"\0")[::-1] if line]

    def add(self, item):
        self.make_room()
        os.pwrite(self.log, json.dumps(item).encode(), 0)
        self.commit()

    def make_room(self):
        self.shift(INSERT_RANGE, 1)

    def shift(self, mode, pages):
        try:
            libc("fallocate", self.log, mode, *map(ctypes.c_int64, (0, pages * PAGE)))
        except OSError as error:
            print("cannot shift the log:", os.strerror(error.errno), file=sys.stderr)
            os.abort()

    def commit(self):
        os.fsync(self.log)


class LeavesInsertionUnsynced(InsertsRange):
    def commit(self):
        pass


class CollapsesRange(InsertsRange):
    def make_room(self):
        self.shift(INSERT_RANGE, 2)
        self.shift(COLLAPSE_RANGE, 1)


class LeavesCollapseUnsynced(CollapsesRange, LeavesInsertionUnsynced):
    pass


class ShiftsAtStart(InsertsRange):
    def __init__(self):
        super().__init__()
        self.make_room()


class SyncsMapping(Fsync):
    """Syncs through a read-only mapping."""

    access = os.O_RDWR

    def __init__(self):
        super().__init__()
        map_file = ctypes.CDLL(None).mmap
        map_file.restype = ctypes.c_void_p
        self.address = map_file(
            None, PAGES * PAGE, mmap.PROT_READ, mmap.MAP_SHARED, os.open("log", self.access), None
        )

    def commit(self):
        libc("msync", ctypes.c_void_p(self.address), PAGES * PAGE, 4)  # MS_SYNC


class MapsReadOnlyDescriptor(SyncsMapping):
    """Linux does not sync such a mapping."""

    access = os.O_RDONLY


class RenamesUnsynced:
    """Syncs its file after the rename, and never the directory, which is enough on ext4."""

    def __init__(self):
        self.items = json.loads(Path("state").read_text()) if Path("state").exists() else []

    def add(self, item):
        with Path("new").open("wb", buffering=0) as file:
            file.write(json.dumps([*self.items, item]).encode())
            os.fsync(file)
            Path("new").rename("state")
            os.fsync(file)


class AlsoForgets(RenamesUnsynced):
    def __init__(self):
        self.items = []


if __name__ == "__main__":
    serve(sys.argv[1], globals()[sys.argv[2]]())
