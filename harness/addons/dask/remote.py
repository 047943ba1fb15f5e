"""The worker's side of a Dask sweep: run tasks in child processes, and return failing runs as archives.

A simulation patches the standard library and handles signals, so it needs a process of its own. Each worker thread has
one child (`python -m splitbrain.harness.addons.dask.remote`), and exchanges pickles with it over standard input and
output. `multiprocessing` cannot be used: Dask's workers are daemon processes, which it forbids to have children. A
child serves only one sweep (`sweep` is its unique id), so that it never runs user code that an earlier sweep imported.
"""

from __future__ import annotations

import contextlib
import io
import os
import pickle
import subprocess
import sys
import tarfile
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.harness.definition import plan as plans
from splitbrain.harness.definition.config.credentials import shell
from splitbrain.harness.report.archive.listing import files_of
from splitbrain.harness.search.subjects.base import Result, Task, error_result
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.store import files

RUN_BYTES_MAX = 256 << 20  # the size limit of a returned run; its largest files are left out to meet it


class Parcel(NamedTuple):
    """A result with its stored run, if it has one.

    Attributes:
        plan: as JSON. A pickle would make omitted defaults explicit, and so change the history of a replay.
        archive: the run directory without its plan and its HTML report, as a compressed tar file.
    """

    task: Task
    result: Result
    plan: bytes = b""
    archive: bytes = b""


class _Child:
    """A child process that runs the tasks of one sweep, one at a time."""

    def __init__(self, sweep: str) -> None:
        self.sweep = sweep
        self._process = subprocess.Popen(  # noqa: S603 - this module
            [sys.executable, "-m", __name__, str(os.getpid())], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def run(self, work: Callable[[Task], Result], task: Task) -> Parcel:
        requests, responses = self._process.stdin, self._process.stdout
        assert requests is not None, "it is a pipe"
        assert responses is not None, "it is a pipe"
        pickle.dump((work, task), requests)
        requests.flush()
        parcel: Parcel = pickle.load(responses)  # noqa: S301 - from our own child
        return parcel

    def end(self) -> None:
        """Stop the process; a run on real nodes heals them first."""
        self._process.terminate()
        try:
            self._process.wait(pool.END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
        with contextlib.suppress(OSError), self._process:  # closes the pipes
            pass


_children: dict[int, _Child] = {}  # by thread id
_ended: set[str] = set()  # the ids of the sweeps that are over


def run(sweep: str, work: Callable[[Task], Result], task: Task) -> Parcel:
    """Run a task in this thread's child. If the child dies, the task is tried once more."""
    thread = threading.get_ident()
    for _ in range(2):
        if sweep in _ended:
            break
        if thread in _children and _children[thread].sweep != sweep:
            _end_child(thread)
        child = _children[thread] = _children.get(thread) or _Child(sweep)
        try:
            return child.run(work, task)
        except (OSError, EOFError, ValueError, pickle.UnpicklingError):
            _end_child(thread)
    return Parcel(task, error_result(task, pool.DIED_TWICE))


def end(sweep: str) -> None:
    """Stop the children of a sweep that is over."""
    _ended.add(sweep)
    for thread, child in list(_children.items()):
        if child.sweep == sweep:
            _end_child(thread)


def _end_child(thread: int) -> None:
    if (child := _children.pop(thread, None)) is not None:
        child.end()


def pack(work: Callable[[Task], Result], task: Task) -> Parcel:
    """Run a task with a temporary folder for its runs (the store), and archive the run directory if it keeps one."""
    with tempfile.TemporaryDirectory(prefix="splitbrain-") as store:
        result = work(replace(task, prepared=task.prepared.with_settings(store=store)))
        if result.run_dir is None:
            return Parcel(task, result)
        run_dir, archive, size = Path(result.run_dir), io.BytesIO(), 0
        with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=6) as tar:
            for file in sorted(files_of(run_dir), key=lambda file: file.stat().st_size):
                name = file.relative_to(run_dir).as_posix()
                if name in (files.PLAN, files.PAGE):
                    continue
                size += file.stat().st_size
                if size <= RUN_BYTES_MAX:
                    tar.add(file, name)
                else:
                    result = replace(
                        result, evidence=(*result.evidence, f"{name} is too large to be returned")
                    )
        return Parcel(task, result, plans.encode(plans.read(run_dir / files.PLAN)), archive.getvalue())


def serve(parent: int) -> None:
    """Run as the child of a worker thread: execute the tasks on standard input until it closes."""
    shell.hide_secrets()
    pool.begin_worker(parent, shell.secrets())
    with os.fdopen(os.dup(0), "rb") as requests, os.fdopen(os.dup(1), "wb") as responses:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # user code must not reach the pipes
        os.dup2(2, 1)  # what it prints goes to standard error
        while requests.peek(1):
            work, task = pickle.load(requests)  # noqa: S301 - from our own parent
            try:
                parcel = pack(work, task)
            except Exception as error:  # noqa: BLE001 - a seed never ends a campaign
                parcel = Parcel(task, error_result(task, f"{type(error).__name__}: {error}"))
            pickle.dump(parcel, responses)
            responses.flush()


if __name__ == "__main__":
    # Import this module by its real name, so that pickles do not refer to classes of `__main__`.
    from splitbrain.harness.addons.dask import remote

    remote.serve(int(sys.argv[1]))
