"""The process that serves one node's FUSE disk: `python -m splitbrain.nemesis.linux.fuse.server ARGUMENTS`.

    PID MOUNTPOINT DIRECTORY RULE_FILE SEED   serve DIRECTORY on MOUNTPOINT, in the mount namespace of PID
    --check                                   print what this machine lacks; nothing if a mount works

It prints `"ready"`. Then it reads one command a line, as a JSON list of a method of `Commands` and its arguments, and
prints each result as JSON. It exits at the end of its standard input, which makes the mount fail all calls.
"""

from __future__ import annotations

import importlib
import json
import os
import resource
import sys
import threading
import time
import traceback
from pathlib import Path
from random import Random
from typing import Any

from splitbrain.nemesis.linux.disk import MappedRule
from splitbrain.nemesis.linux.fuse import mount
from splitbrain.nemesis.linux.fuse.filesystem import FileSystem
from splitbrain.nemesis.linux.fuse.gate import POLL_S, Gate
from splitbrain.nemesis.linux.fuse.journal import Journal
from splitbrain.nemesis.target import DiskRule

CACHE_S = 0.1  # for this long the kernel may reuse names and attributes
TICK_S = 0.02  # the kernel rounds that time up
CLOSE_TIMEOUT_S = 5.0
DESCRIPTORS = 1 << 16


class Commands:
    """The requests of the harness."""

    def __init__(self, files: FileSystem, journal: Journal, gate: Gate, rng: Random) -> None:
        self._files = files
        self._journal = journal
        self._rng = rng
        self.hold, self.let_pass, self.abort, self.reset = gate.hold, gate.let_pass, gate.abort, gate.reset

    def lose_power(self, torn_write: float) -> dict[str, Any]:
        """Discard what the dead node has not synced; return the counts, and the files that are still being written."""
        still_open = self._wait_for_writers()
        with self._files.mutex:
            lost = self._journal.lose_power(DiskRule(lose_unsynced=True, torn_write=torn_write), self._rng)
        self._expire_caches()
        counts = {"lost_bytes": lost.byte_count, "lost_names": lost.name_count}
        return counts | {"write_backs": self._journal.write_backs, "bypassed": still_open}

    def sync_all(self) -> None:
        """Make everything durable, and let the kernel's caches expire: the harness changes the real files."""
        self._wait_for_writers()
        with self._files.mutex:
            self._journal.sync_all()
        self._expire_caches()

    def _expire_caches(self) -> None:
        self._files.cached.clear()
        time.sleep(CACHE_S + TICK_S)

    def _wait_for_writers(self) -> list[str]:
        """A process that was killed still writes its mapped pages, and closes its files only after that."""
        deadline_s = time.monotonic() + CLOSE_TIMEOUT_S
        while self._files.writers and time.monotonic() < deadline_s:
            time.sleep(POLL_S)
        with self._files.mutex:
            return sorted({Path(f"/proc/self/fd/{handle}").readlink().name for handle in self._files.writers})


def _obey(commands: Commands) -> None:
    try:
        _print("ready")
        for line in sys.stdin:
            name, *arguments = json.loads(line)
            _print(getattr(commands, name)(*arguments))
    except Exception:  # noqa: BLE001 - the harness reports the trace
        traceback.print_exc()
    finally:
        os._exit(0)  # libfuse's threads may be waiting in the gate


def _print(result: object) -> None:
    sys.stdout.write(json.dumps(result) + "\n")
    sys.stdout.flush()


def serve(pid: int, mountpoint: str, directory: str, rule_file: Path, seed: str) -> None:
    """Mount, and serve until standard input ends."""
    os.environ["FUSE_LIBRARY_NAME"] = mount.LIBRARY  # only libfuse 3 accepts a device that is already mounted
    binding = importlib.import_module(mount.BINDING)
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(limit, DESCRIPTORS), limit))
    journal = Journal()
    gate = Gate(MappedRule(rule_file), Random(f"{seed}/gate"), lambda: binding.fuse_get_context()[2])
    files = FileSystem(directory, journal, gate, binding.fuse_get_context)  # before the mount hides it
    os.umask(0)  # the kernel has applied the caller's
    device = mount.mount(pid, mountpoint)
    commands = Commands(files, journal, gate, Random(f"{seed}/crashes"))
    threading.Thread(target=_obey, args=(commands,), daemon=True).start()

    class Session(binding.FUSE):  # type: ignore[misc, name-defined]
        truncate_fuse_3 = binding.FUSE.ftruncate  # the binding's own drops the file handle

    Session(
        files, f"/dev/fd/{device}", raw_fi=True, foreground=True, use_ino=True, entry_timeout=CACHE_S,
        attr_timeout=CACHE_S,
    )  # fmt: skip


def main(arguments: list[str]) -> None:
    """Serve or check."""
    if arguments == ["--check"]:
        sys.stdout.write(mount.why_impossible())
        return
    pid, mountpoint, directory, rule_file, seed = arguments
    serve(int(pid), mountpoint, directory, Path(rule_file), seed)


if __name__ == "__main__":
    main(sys.argv[1:])
