#!/usr/bin/env python3
"""Correct and wrong ways to keep a list on disk; `durability.py ADDRESS NAME` serves one of them as a set.

A store recovers `items` when it is created, and `add` returns when it takes the item to be durable.
"""

import contextlib
import ctypes
import json
import mmap
import os
import socketserver
import sqlite3
import sys
import threading
from pathlib import Path

PORT, SECTOR, PAGE, ROOM = 7878, 512, 4096, 4 << 20
AT_FDCWD, RENAME_EXCHANGE, WAIT_WRITE_WAIT = -100, 2, 7


def libc(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), name)


def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def open_durably(path, flags=0):
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | flags)
    os.fsync(descriptor)
    sync(".")
    return descriptor


def encode(item):
    return json.dumps(item).encode().ljust(SECTOR - 1) + b"\n"


class Fsync:
    """A log with one sector for each item."""

    flags = 0

    def __init__(self):
        self.log, self.items = open_durably("log", self.flags), []
        with Path("log").open("rb") as file:
            while (record := file.read(SECTOR)).endswith(b"\n"):
                self.items.append(json.loads(record))

    def add(self, item):
        self.write(encode(item), len(self.items) * SECTOR)
        self.commit()

    def write(self, record, at):
        if os.pwrite(self.log, record, at) < len(record):
            raise OSError("the disk is full")

    def commit(self):
        os.fsync(self.log)


class NoSync(Fsync):
    def commit(self):
        pass


class ODsync(NoSync):
    flags = os.O_DSYNC


class OSync(NoSync):
    flags = os.O_SYNC


class RwfDsync(NoSync):
    def write(self, record, at):
        if os.pwritev(self.log, [record], at, getattr(os, "RWF_DSYNC", 2)) < len(record):
            raise OSError("the disk is full")


class DirectOnly(NoSync):
    """O_DIRECT flushes neither the size of the file nor the cache of the device."""

    flags = os.O_DIRECT

    def write(self, record, at):
        with mmap.mmap(-1, SECTOR) as aligned:
            aligned[:] = record
            super().write(aligned, at)


class DirectDsync(DirectOnly):
    flags = os.O_DIRECT | os.O_DSYNC


class Fallocate(Fsync):
    def __init__(self):
        super().__init__()
        os.posix_fallocate(self.log, 0, ROOM)
        os.fsync(self.log)

    def commit(self):
        os.fdatasync(self.log)


class Msync(Fallocate):
    def __init__(self):
        super().__init__()
        self.pages = mmap.mmap(self.log, ROOM)

    def write(self, record, at):
        self.pages[at : at + SECTOR] = record

    def commit(self):
        self.pages.flush()


class MmapOnly(Msync):
    commit = NoSync.commit


class Syncfs(Fsync):
    def commit(self):
        libc("syncfs", self.log)


class SyncFileRange(Fsync):
    """This call, too, flushes neither metadata nor the cache of the device."""

    def commit(self):
        libc("sync_file_range", self.log, ctypes.c_long(0), ctypes.c_long(0), WAIT_WRITE_WAIT)


class RetryFsync(Fsync):
    """After a failed fsync the pages are clean, so the next one succeeds without writing them."""

    def commit(self):
        while True:
            with contextlib.suppress(OSError):
                return super().commit()


class RewriteAfterFailure(Fsync):
    def add(self, item):
        while True:
            self.write(encode(item), len(self.items) * SECTOR)
            with contextlib.suppress(OSError):
                return self.commit()


class Barrier(Fsync):
    """Records without checksums, and a header that counts them."""

    def __init__(self):
        self.log, self.items = open_durably("table"), []
        count = int.from_bytes(os.pread(self.log, 8, 0), "big")
        with contextlib.suppress(ValueError):
            self.items = [json.loads(os.pread(self.log, SECTOR, PAGE + n * SECTOR)) for n in range(count)]

    def add(self, item):
        self.write(encode(item), PAGE + len(self.items) * SECTOR)
        self.barrier()
        self.write((len(self.items) + 1).to_bytes(8, "big"), 0)
        self.commit()

    barrier = Fsync.commit


class NoBarrier(Barrier):
    barrier = NoSync.commit


class Rename:
    """All items in one file of a subdirectory, which is replaced."""

    directory = "sub"  # the one that is synced

    def __init__(self):
        Path("sub").mkdir(exist_ok=True)
        os.close(open_durably("sub/state"))
        sync("sub")
        self.items = []
        with contextlib.suppress(ValueError):
            self.items = json.loads(Path("sub/state").read_text())

    def add(self, item):
        Path("sub/new").write_text(json.dumps([*self.items, item]))
        self.replace()
        if self.directory:
            sync(self.directory)

    def replace(self):
        sync("sub/new")
        Path("sub/new").replace("sub/state")


class Exchange(Rename):
    def replace(self):
        sync("sub/new")
        libc("renameat2", AT_FDCWD, b"sub/state", AT_FDCWD, b"sub/new", RENAME_EXCHANGE)


class RenameUnsyncedFile(Rename):
    def replace(self):
        Path("sub/new").replace("sub/state")


class NoDirectorySync(Rename):
    directory = None


class WrongDirectory(Rename):
    directory = "."


class TruncateInPlace(Rename):
    def add(self, item):
        Path("sub/state").write_text(json.dumps([*self.items, item]))
        sync("sub/state")


class Link:
    """One file for each item, linked into a subdirectory as in a maildir."""

    directory = "sub"

    def __init__(self):
        Path("sub").mkdir(exist_ok=True)
        sync(".")
        sync("sub")
        self.items = []
        with contextlib.suppress(FileNotFoundError, ValueError):
            while True:
                self.items.append(json.loads(self.next_path().read_text()))

    def next_path(self):
        return Path("sub", str(len(self.items)))

    def add(self, item):
        Path("new").unlink(missing_ok=True)
        Path("new").write_text(json.dumps(item))
        sync("new")
        os.link("new", self.next_path())
        sync(self.directory)


class LinkWrongDirectory(Link):
    directory = "."


class CreateWithoutDirectorySync(Link):
    def add(self, item):
        self.next_path().write_text(json.dumps(item))
        try:
            sync(self.next_path())
        except (
            OSError
        ):  # else the next incarnation would build on a file that was never synced, a second defect
            self.next_path().unlink()
            raise


class SqliteJournal:
    pragmas = "pragma journal_mode=delete; pragma synchronous=extra"

    def __init__(self):
        self.db = sqlite3.connect("db", isolation_level=None, check_same_thread=False)
        self.db.executescript(f"{self.pragmas}; create table if not exists items (item)")
        self.items = [json.loads(item) for (item,) in self.db.execute("select item from items")]

    def add(self, item):
        self.db.execute("insert into items values (?)", [json.dumps(item)])


class SqliteWal(SqliteJournal):
    pragmas = "pragma journal_mode=wal; pragma synchronous=full"


class SqliteWalNormal(SqliteJournal):
    pragmas = "pragma journal_mode=wal; pragma synchronous=normal"


def respond(store, line):
    """Serve `[key]`, which reads a set, or `[key, element]`, which adds to it."""
    request = json.loads(line)
    if len(request) == 1:
        return json.dumps([element for key, element in store.items if [key] == request]).encode() + b"\n"
    store.add(request)
    store.items.append(request)
    return b"null\n"


def serve(address, store):
    lock = threading.Lock()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                with lock:
                    try:
                        response = respond(store, line)
                    except (OSError, sqlite3.Error):
                        os._exit(1)
                self.wfile.write(response)

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address, request_queue_size = True, 64

    Server((address, PORT), Handler).serve_forever()


if __name__ == "__main__":
    serve(sys.argv[1], globals()[sys.argv[2]]())
