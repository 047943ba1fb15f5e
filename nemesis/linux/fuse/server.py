"""The process that serves one node's FUSE disk: `python -m splitbrain.nemesis.linux.fuse.server ARGUMENTS`.

    PID MOUNTPOINT DIRECTORY RULE_FILE SEED MODEL   serve DIRECTORY on MOUNTPOINT, in the mount namespace of PID
    --check                                         print what this machine lacks; nothing if a mount works

RULE_FILE holds the desired disk faults (`nemesis.linux.disk`). MODEL names a model of `nemesis.crash_model`.

The `FileSystem` serves the calls. On the way, the `Gate` delays or fails them, and the `Journal` records how to undo
unsynced changes. The `Sentinel` detects `sync` and `syncfs`, which the kernel does not pass on to a FUSE server.

The server prints `"ready"`. Then it reads one command a line, as a JSON list of a method of `Commands` and its
arguments, and prints each result as JSON. It exits at the end of its standard input; the mount then fails all calls.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
import threading
import time
import traceback
from pathlib import Path
from random import Random

import msgspec

from splitbrain._open_files import raise_limit
from splitbrain.nemesis.discards import summarize
from splitbrain.nemesis.linux.disk import MappedRule
from splitbrain.nemesis.linux.fuse import mount
from splitbrain.nemesis.linux.fuse.filesystem import FileSystem
from splitbrain.nemesis.linux.fuse.gate import POLL_S, Gate
from splitbrain.nemesis.linux.fuse.journal import Journal
from splitbrain.nemesis.linux.fuse.sentinel import Sentinel
from splitbrain.nemesis.linux.power import Loss

CACHE_S = 0.1  # for this long the kernel may reuse names and attributes
TICK_S = 0.02  # a margin, because the kernel rounds `CACHE_S` up to its clock tick
CLOSE_TIMEOUT_S = 5.0


class Commands:
    """The requests of the harness."""

    def __init__(
        self, files: FileSystem, journal: Journal, gate: Gate, sentinel: Sentinel, rng: Random
    ) -> None:
        self._sentinel = sentinel
        self._files = files
        self._journal = journal
        self._gate = gate
        self._rng = rng
        # These four commands go straight to the gate.
        self.hold, self.let_pass, self.abort, self.reset = gate.hold, gate.let_pass, gate.abort, gate.reset

    def start(self) -> None:
        """Begin to detect `sync` and `syncfs`."""
        self._sentinel.start(self._write_back)

    def _write_back(self) -> None:
        """Make everything durable, because the sentinel has seen the kernel write back the whole file system."""
        with self._files.mutex:
            self._journal.write_backs += 1
            self._journal.sync_all()

    def lose_power(self, torn_write: float) -> Loss:
        """Discard what the dead node has not synced; return the counts, and the files that are still being written."""
        still_open = self._wait_for_writers()
        self._sentinel.settle()
        with self._files.mutex:
            lost = self._journal.inject_power_loss(
                torn_write, self._rng, is_sync_blocked=self._gate.is_holding
            )
        self._expire_caches()
        return Loss(
            lost.byte_count, tuple(still_open), lost.name_count, self._journal.write_backs, lost.changes
        )

    def has_dropped_writes(self) -> bool:
        """Whether the node can still read writes that a failed sync has dropped."""
        with self._files.mutex:
            return self._journal.has_dropped_writes()

    def evict(self) -> Loss:
        """Discard the writes that failed syncs have dropped, as if they left the page cache. The node must be down."""
        if changes_files := self.has_dropped_writes():
            self._wait_for_writers()
        with self._files.mutex:
            discards = self._journal.evict()
        if changes_files:
            self._expire_caches()
        return Loss(sum(discard.end - discard.start for discard in discards), discards=summarize(discards))

    def sync_all(self) -> None:
        """Make everything durable and let the kernel's caches expire, so that the harness can change the real files."""
        self._wait_for_writers()
        with self._files.mutex:
            self._journal.sync_all()
            self._journal.evict()
        self._expire_caches()

    def _expire_caches(self) -> None:
        self._files.cached.clear()
        time.sleep(CACHE_S + TICK_S)

    def _wait_for_writers(self) -> list[str]:
        """Wait until the node's files are closed, and return the names of any that stay open for writing.

        A killed process still writes its mapped pages, and closes its files only after that.
        """
        deadline_s = time.monotonic() + CLOSE_TIMEOUT_S
        while self._files.writers and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        with self._files.mutex:
            return sorted({Path(f"/proc/self/fd/{handle}").readlink().name for handle in self._files.writers})


def _serve_commands(commands: Commands) -> None:
    """Execute the commands from standard input, then end the process."""
    try:
        commands.start()
        _print("ready")
        for line in sys.stdin:
            name, *arguments = json.loads(line)
            _print(getattr(commands, name)(*arguments))
    except Exception:  # noqa: BLE001 - the harness reports the trace
        traceback.print_exc()
    finally:
        os._exit(0)  # libfuse's threads may be waiting in the gate


def _print(result: object) -> None:
    sys.stdout.write(json.dumps(msgspec.to_builtins(result)) + "\n")
    sys.stdout.flush()


def serve(pid: int, mountpoint: str, directory: str, rule_file: Path, seed: str, model: str) -> None:
    """Mount, and serve until standard input ends."""
    os.environ["FUSE_LIBRARY_NAME"] = mount.LIBRARY  # only libfuse 3 accepts a device that is already mounted
    binding = importlib.import_module(mount.BINDING)
    raise_limit()  # the journal keeps each unsynced file open
    sentinel = Sentinel(f"/proc/{pid}/root{mountpoint}")
    journal = Journal(model=model)
    # `fuse_get_context` returns the uid, gid and pid of the process that made the current call.
    gate = Gate(MappedRule(rule_file), Random(f"{seed}/gate"), lambda: binding.fuse_get_context()[2])
    # This opens the real directory, which the mount may hide afterwards.
    files = FileSystem(directory, journal, gate, sentinel, binding.fuse_get_context)
    os.umask(0)  # the kernel has already applied the calling process's umask to each mode
    device = mount.mount(pid, mountpoint)
    commands = Commands(files, journal, gate, sentinel, Random(f"{seed}/crashes"))
    threading.Thread(target=_serve_commands, args=(commands,), daemon=True).start()

    # Two fixes for mfusepy, whose `truncate` drops the file handle, and whose `rename` drops the flags.
    class Session(binding.FUSE):  # type: ignore[misc, name-defined]
        truncate_fuse_3 = binding.FUSE.ftruncate

        def rename_fuse_3(self, old: bytes, new: bytes, flags: int) -> None:
            files.rename_with_flags(os.fsdecode(old), os.fsdecode(new), flags)

    # The constructor runs libfuse's main loop, until `_serve_commands` ends the process.
    Session(
        files, f"/dev/fd/{device}", raw_fi=True, foreground=True, use_ino=True, entry_timeout=CACHE_S,
        attr_timeout=CACHE_S,
    )  # fmt: skip


def main(arguments: list[str]) -> None:
    """Serve or check."""
    if arguments == ["--check"]:
        sys.stdout.write(mount.why_impossible())
        return
    pid, mountpoint, directory, rule_file, seed, model = arguments
    serve(int(pid), mountpoint, directory, Path(rule_file), seed, model)


if __name__ == "__main__":
    main(sys.argv[1:])
