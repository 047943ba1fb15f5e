"""Detects `sync` and `syncfs`, which the kernel does not pass on to a FUSE server.

Both calls make the kernel write back the dirty pages of the mount. So a child process maps a hidden file, the
*sentinel*, and keeps its one page dirty. When the kernel writes that page to the server, the server treats it as a sync
of the whole disk, and *commits*: it makes all pending changes durable. The kernel also writes the page on its own, when
it has been dirty for long and under memory pressure, but then it would write unsynced data to a real disk too.

A sync that comes while the page is clean goes unnoticed. So the page is dirtied again before each commit, which then
covers such syncs too. The mapping needs its own process, since a page fault in the server would wait for the server.
"""

from __future__ import annotations

import mmap
import os
import socket
import tempfile
import threading
import time
import traceback
from collections.abc import Callable

NAME = ".splitbrain-sentinel"
WRITEBACK_S = 0.05  # mapped pages that arrive this soon after the sentinel belong to the same sync


class Sentinel:
    """The dirty page of one mount.

    Attributes:
        descriptor: the file that the server presents as `NAME`.
    """

    def __init__(self, mountpoint: str) -> None:
        """Fork the child. The caller must have only one thread, and must not have opened the FUSE device yet."""
        self._socket_to_child, child_end = socket.socketpair()
        if os.fork() == 0:
            self._socket_to_child.close()
            _keep_dirty(f"{mountpoint}/{NAME}", child_end)
        child_end.close()
        with tempfile.TemporaryFile() as file:  # some builds of Python lack `os.memfd_create`
            self.descriptor = os.dup(file.fileno())
        os.ftruncate(self.descriptor, mmap.PAGESIZE)
        self._is_commit_due = threading.Event()
        self._written_s = 0.0  # when the kernel last wrote the page
        self._lock = threading.Lock()
        self._commit: Callable[[], None] = lambda: None

    def start(self, commit: Callable[[], None]) -> None:
        """Wait until the mount is served; from then on, call `commit` after each sync."""
        self._commit = commit
        self._dirty_page()
        threading.Thread(target=self._watch, daemon=True).start()

    def note_write(self) -> None:
        """Note that the kernel has written the sentinel's page."""
        self._written_s = time.monotonic()
        self._is_commit_due.set()

    def note_mapped_write(self) -> None:
        """Note that the kernel has written a mapped page of the node."""
        if time.monotonic() < self._written_s + WRITEBACK_S:
            self._is_commit_due.set()

    def settle(self) -> None:
        """Complete the commit of every sync that has returned."""
        with self._lock:
            self._dirty_page()  # waits for a write of the page that is in flight
            if self._is_commit_due.is_set():
                self._is_commit_due.clear()
                self._dirty_page()  # so that the next sync is noticed; the commit covers any sync before this
                self._commit()

    def _watch(self) -> None:
        while self._is_commit_due.wait():
            self.settle()

    def _dirty_page(self) -> None:
        """Ask the child to dirty the page, and wait until it has done so."""
        self._socket_to_child.sendall(b".")
        if not self._socket_to_child.recv(1):
            raise EOFError("the process that detects sync and syncfs has ended")


def _keep_dirty(path: str, server: socket.socket) -> None:
    """Dirty the page at each request, and exit when the server does."""
    try:
        page = None
        while server.recv(1):
            page = page or mmap.mmap(os.open(path, os.O_RDWR), mmap.PAGESIZE)
            page[0] = 1
            server.sendall(b".")
    except OSError:
        traceback.print_exc()
    finally:
        os._exit(0)
