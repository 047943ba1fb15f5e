"""A history file to which any number of threads and processes append events.

The file is the only shared state. Each writer locks it, and continues the index and the time of its last line. So an
instance can be pickled or inherited by a fork, and a killed process loses at most the line that it was writing.

An event's system calls keep the global interpreter lock. Otherwise threads would switch only in the recorder, which
hides the races of the code under test. A call that fails is repeated by Python's own function, which reports errors.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import os
import time
import weakref
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from splitbrain.checkers import HistoryError, Op, encode_op
from splitbrain.harness.testing.forks import reset_after_fork

LOCK_TIMEOUT_S = 60.0
_LOCK_RETRY_S = 0.0002
_TRY_LOCK = fcntl.LOCK_EX | fcntl.LOCK_NB
_TAIL_BYTES = 512
_HEADER_START = b'{"splitbrain":"history"'
_LINE = b'{"index":%d,"time_ns":%d,"process":%d,%b'
_PLACEHOLDER_BYTES = len(_LINE % (0, 0, 0, b""))

_libc = ctypes.PyDLL(None)
_flock, _lseek, _write = _libc.flock, _libc.lseek, _libc.write
_lseek.restype = ctypes.c_long


class _Position(msgspec.Struct):
    """The index and time of a line. The defaults apply to the header."""

    index: int = -1
    time_ns: int = 0


class _Descriptor:
    """An open file that one thread uses at a time, since `flock` does not exclude those that share one."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.reset = weakref.finalize(self, os.close, number)
        self.reset.atexit = False  # a daemon thread may still be recording
        reset_after_fork(self)  # or a child would keep the lock of a parent that was killed


def encode_event(event: Op) -> bytes:
    """Encode an event whose index, time and process are 0, for `SharedHistory.append`."""
    return encode_op(event)[_PLACEHOLDER_BYTES:]


class SharedHistory:
    """Replaces the history at `path` by an empty one, or with `append` continues it."""

    def __init__(self, path: Path, header: bytes, *, append: bool) -> None:
        self.path = path.resolve()
        with self._reporting_errors():
            self._refuse_other_file()
            if not append:
                self._remove()
            self.path.parent.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(self.path, os.O_RDONLY | os.O_CREAT, 0o666)
        weakref.finalize(self, os.close, descriptor)  # until then, no other file can get this inode
        self.__setstate__((self.path, os.fstat(descriptor).st_ino))
        with self._locked() as number:
            start = os.pread(number, len(header), 0)
            if not start:
                _write_all(number, header)
            elif start != header:
                raise HistoryError(
                    f"{self.path} was recorded with other settings; to append, use the same model, checkers, "
                    "initial and fields"
                )

    def __getstate__(self) -> Any:
        return self.path, self._inode

    def __setstate__(self, state: tuple[Path, int]) -> None:
        self.path, self._inode = state
        self.reset()
        reset_after_fork(self)

    def reset(self) -> None:
        """Forget the state of this process."""
        self._idle: list[_Descriptor] = []
        self._end = -2, 0, 0  # the size of the file after our last event, and that event's index and time

    def append(self, event: bytes, process: int | None) -> int:
        """Write a result of `encode_event`, and return its process.

        A new process is numbered by the index of its first event, which no other writer can have.
        """
        try:
            try:
                descriptor = self._idle.pop()
            except IndexError:
                descriptor = self._open()
            number = descriptor.number
            try:
                if _flock(number, _TRY_LOCK):
                    self._lock(number)
                size, index, last_ns = self._end
                if _lseek(number, 0, os.SEEK_END) != size:
                    size, index, last_ns = self._find_end(number)
                index += 1
                if (time_ns := time.monotonic_ns()) <= last_ns:
                    time_ns = last_ns + 1
                if process is None:
                    process = index
                line = _LINE % (index, time_ns, process, event)
                if (written := _write(number, line, len(line))) != len(line):
                    _write_all(number, line[max(0, written) :])
                self._end = size + len(line), index, time_ns
            finally:
                if _flock(number, fcntl.LOCK_UN):
                    fcntl.flock(number, fcntl.LOCK_UN)
                self._idle.append(descriptor)
        except OSError:
            with self._reporting_errors():
                raise
        return process

    def contents(self) -> bytes:
        """Return all complete lines."""
        with self._locked() as number:
            _truncate_to_last_line(number, os.fstat(number).st_size)
            with open(number, "rb", closefd=False) as file:
                return file.read()

    def _remove(self) -> None:
        """Remove an earlier history. Its recorders notice that by a change of its size."""
        with contextlib.suppress(FileNotFoundError, PermissionError), self.path.open("r+b") as file:
            # Count before removing: some file systems, such as fuse-overlayfs, do not lower the count.
            is_last_name = os.fstat(file.fileno()).st_nlink == 1
            self.path.unlink()
            if is_last_name:
                os.pwrite(file.fileno(), b" ", file.seek(0, os.SEEK_END))
        self.path.unlink(missing_ok=True)

    def _refuse_other_file(self) -> None:
        if not self.path.exists():
            return
        if self.path.is_file():
            with self.path.open("rb") as file:
                if _HEADER_START.startswith(file.read(len(_HEADER_START))):
                    return
        raise HistoryError(f"{self.path} exists and is not a recorded history; choose another path")

    def _open(self) -> _Descriptor:
        descriptor = _Descriptor(os.open(self.path, os.O_RDWR | os.O_APPEND))
        self._expect_same_file(os.fstat(descriptor.number))
        return descriptor

    def _expect_same_file(self, status: os.stat_result) -> None:
        if status.st_ino != self._inode:
            raise HistoryError(
                f"{self.path} was replaced, so its operations are lost; pass one Recorder to all processes, "
                "or create the others with append=True"
            )

    def _find_end(self, number: int) -> tuple[int, int, int]:
        """Return the size of the file and the index and time of its last line, which another process has written."""
        self._expect_same_file(status := self.path.stat())
        size, line = _truncate_to_last_line(number, status.st_size)
        last = _decode_position(line)
        return size, last.index, last.time_ns

    @contextlib.contextmanager
    def _locked(self) -> Iterator[int]:
        with self._reporting_errors():
            descriptor = self._open()
            try:
                self._lock(descriptor.number)
                yield descriptor.number
            finally:
                fcntl.flock(descriptor.number, fcntl.LOCK_UN)
                descriptor.reset()

    def _lock(self, number: int) -> None:
        deadline_s = time.monotonic() + LOCK_TIMEOUT_S
        while time.monotonic() < deadline_s:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(number, _TRY_LOCK)
                return
            time.sleep(_LOCK_RETRY_S)
        raise HistoryError(
            f"{self.path} was locked for {LOCK_TIMEOUT_S:g} s; resume or kill the process that was recording"
        )

    @contextlib.contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        """Keep a client that handles `OSError` from taking a full disk for a failed request."""
        try:
            yield
        except OSError as error:
            if error.errno is None:  # raised by a signal handler, such as a timeout
                raise
            raise HistoryError(
                f"{self.path} cannot be written ({error.strerror}); choose another path"
            ) from None


_decode_position = msgspec.json.Decoder(_Position).decode


def _write_all(descriptor: int, data: bytes) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


def _truncate_to_last_line(descriptor: int, size: int) -> tuple[int, bytes]:
    """Remove any partial line at the end of a file, and return its new size and its last line.

    That loses nothing: a partial invocation was never sent, and an operation without a completion is indeterminate.
    """
    tail = b""
    while tail.count(b"\n") <= 1 and len(tail) < size:
        length = min(size, 2 * len(tail) + _TAIL_BYTES)
        tail = os.pread(descriptor, length, size - length).ljust(length)
    complete, _, partial = tail.rpartition(b"\n")
    if partial:
        os.ftruncate(descriptor, size - len(partial))
    return size - len(partial), complete.rpartition(b"\n")[2]
