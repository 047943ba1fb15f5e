"""Run the seeds of a sweep on a Dask cluster, through the interface of `concurrent.futures`.

A *sweep* runs one configuration under many seeds, one `Task` for each. A worker answers with a `Parcel`: the result,
and the run's files if it is to be kept. The *store* is the caller's folder of run directories.
Rules
    1. Dask is an optional dependency, imported only when it is used.
    2. If a worker dies, Dask's scheduler reruns its task elsewhere. A task that has lost several workers fails with
       `KilledWorker`, which becomes the result of its seed. If the scheduler or all workers are gone, the sweep ends
       and can be resumed.
    3. Every worker needs the same source code as the caller. That is checked before the sweep, and again with each
       task, because workers may join later.
    4. Failing runs are copied into the caller's store; `harness.addons.dask.remote` is the workers' side.
"""

from __future__ import annotations

import contextlib
import functools
import io
import logging
import tarfile
import time
import uuid
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Executor
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain._origin import install_command
from splitbrain.harness.addons.dask import remote
from splitbrain.harness.addons.dask.remote import Parcel
from splitbrain.harness.definition.config import paths
from splitbrain.harness.definition.config.credentials.settings import with_secrets_of
from splitbrain.harness.definition.plan import Plan
from splitbrain.harness.errors import ConfigError, CutShort, SetupError
from splitbrain.harness.process.interrupts import postponed
from splitbrain.harness.report import page
from splitbrain.harness.search.subjects.base import Result, Task
from splitbrain.harness.search.sweep import pool
from splitbrain.harness.search.sweep.loop import Work
from splitbrain.harness.store import files, store
from splitbrain.harness.store import version as versions
from splitbrain.harness.store.results import read_results

NO_WORKER_S_MAX = 30.0  # time for a worker to be restarted
CONNECT_TIMEOUT_S = 5.0
VERSION_CHECK_TIMEOUT_S = 60.0  # for the workers to import splitbrain and report their versions


def version() -> str:
    """The release number and the source digest of this process's splitbrain. Equal code may come from any commit."""
    return str(replace(versions.current(), commit=None))


def _require_same_version(worker: str, workers_version: str, callers_version: str) -> None:
    if workers_version != callers_version:
        raise ConfigError(
            f"{worker} has splitbrain {workers_version}, but the sweep has {callers_version}; "
            "install the same code on both, and restart the worker"
        )


def _run_on_worker(callers_version: str, sweep: str, work: Work, task: Task) -> Parcel:
    _require_same_version("a Dask worker", version(), callers_version)
    return remote.run(sweep, work, task)


class DaskWorkers:
    """The workers of a Dask cluster, for one sweep; satisfies `harness.search.sweep.loop.Workers`."""

    def __init__(self, client: Any, address: str, threads: int, queued: int) -> None:
        self._client = client
        self._address = address
        self._threads = threads
        self._queued = queued
        self._sweep_id = uuid.uuid4().hex
        self._has_executor = False
        self._worker_seen_s = time.monotonic()

    @property
    def is_local(self) -> bool:
        """False: a run reaches this machine's store only with its result."""
        return False

    def results(
        self,
        tasks: Iterable[Task],
        *,
        work: Work,
        failed: Callable[[Task, str], Result],
        idle: Callable[[], None],
    ) -> Generator[Result, None, None]:
        """Yield one result for each task, in any order.

        Raises:
            CutShort: the scheduler or all workers are gone.
        """

        def on_idle() -> None:
            idle()
            self._require_worker()

        parcels = pool.results(
            tasks, self._threads, self._executor, self._queued,
            work=functools.partial(_run_on_worker, version(), self._sweep_id, work),
            failed=lambda task, why: Parcel(task, failed(task, why)), idle=on_idle,
        )  # fmt: skip
        try:
            with contextlib.closing(parcels):
                for parcel in parcels:
                    self._worker_seen_s = time.monotonic()
                    yield unpack(parcel)
        finally:
            with contextlib.suppress(Exception):  # if the cluster is gone, so are its child processes
                self._client.run(
                    remote.end, self._sweep_id, on_error="ignore", callback_timeout=CONNECT_TIMEOUT_S
                )

    def _executor(self) -> Executor:
        if self._has_executor:  # the pool asks for another one after its tasks were cancelled
            raise CutShort(f"dask {self._address}: the scheduler is gone; start it again")
        self._has_executor = True
        executor: Executor = self._client.get_executor(pure=False)
        return executor

    def _require_worker(self) -> None:
        """Raise `CutShort` if no worker has been seen for `NO_WORKER_S_MAX`."""
        with contextlib.suppress(OSError, TimeoutError):
            if self._client.scheduler is not None and self._client.nthreads(
                callback_timeout=CONNECT_TIMEOUT_S
            ):
                self._worker_seen_s = time.monotonic()
        if time.monotonic() - self._worker_seen_s > NO_WORKER_S_MAX:
            raise CutShort(
                f"dask {self._address}: no worker for {NO_WORKER_S_MAX:g} s; start some with `dask worker "
                f"{self._address}`"
            )


def unpack(parcel: Parcel) -> Result:
    """Put the run that a worker returned into the caller's store, and return its result with the local paths."""
    result, config = parcel.result, parcel.task.config
    if result.run_dir is None:
        return result
    try:
        with postponed():  # Ctrl-C waits until the run directory is complete
            plan = msgspec.json.decode(parcel.plan, type=Plan)
            # Take the paths and secrets from the caller's configuration, not from the worker's.
            plan = replace(plan, config=with_secrets_of(paths.with_files_of(plan.config, config), config))
            run_dir = store.create(Path(config.store), plan)
            _extract(parcel.archive, run_dir)
            _rewrite_run_dir(run_dir, result.run_dir)
            page.save(run_dir)  # the HTML report
    except (SetupError, ConfigError, OSError) as error:
        return replace(result, run_dir=None, evidence=(*result.evidence, f"the run is not stored: {error}"))
    evidence = tuple(line.replace(result.run_dir, str(run_dir)) for line in result.evidence)
    return replace(result, run_dir=str(run_dir), evidence=evidence)


def _extract(archive: bytes, run_dir: Path) -> None:
    """Extract the regular files of an archive, skipping any that would land outside `run_dir`."""
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            file = run_dir / member.name
            if member.isfile() and file.resolve().is_relative_to(run_dir.resolve()):
                content = tar.extractfile(member)
                assert content is not None, "it is a file"
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(content.read())


def _rewrite_run_dir(run_dir: Path, old: str) -> None:
    """Replace the worker's directory `old` in the results and the report, and write both, which completes the run."""
    results = read_results(run_dir)
    results.run_dir = str(run_dir)
    report = (run_dir / files.REPORT).read_text(encoding="utf-8").removesuffix("\n")
    store.seal(
        run_dir, results, report.replace(files.command("replay", old), files.command("replay", run_dir))
    )


@contextlib.contextmanager
def connect(address: str, *, queued: int = 1) -> Iterator[DaskWorkers]:
    """Yield the workers of the cluster with that scheduler; for `queued`, see `pool.Workers`.

    Raises:
        ConfigError: Dask is not installed, the scheduler is unreachable, or a worker lacks this version of splitbrain.
    """
    try:
        from distributed import Client  # noqa: PLC0415 - an optional extra
    except ImportError:
        raise ConfigError(f"--dask needs the package distributed; {install_command('dask')}") from None
    # The client logs tracebacks when it loses the scheduler.
    logging.getLogger("distributed.client").setLevel(logging.CRITICAL)
    try:
        client: Any = Client(address, timeout=CONNECT_TIMEOUT_S)  # type: ignore[no-untyped-call]
    except (OSError, TimeoutError, ValueError) as error:
        raise ConfigError(
            f"dask {address}: no scheduler answers ({error}); start one with `dask scheduler` and give its address"
        ) from None
    try:
        threads = sum(client.nthreads().values())
        if not threads:
            raise ConfigError(f"dask {address}: it has no workers; start some with `dask worker {address}`")
        _check_worker_versions(client, address)
        yield DaskWorkers(client, address, threads, queued)
    finally:
        with contextlib.suppress(OSError, TimeoutError):  # the scheduler may be gone
            client.close(timeout=CONNECT_TIMEOUT_S)


def _check_worker_versions(client: Any, address: str) -> None:
    try:
        by_worker = client.run(version, callback_timeout=VERSION_CHECK_TIMEOUT_S)
    except Exception as error:  # noqa: BLE001 - a worker may raise anything
        raise ConfigError(
            f"dask {address}: its workers cannot run splitbrain ({error!r}); install it where they run"
        ) from None
    for worker, workers_version in sorted(by_worker.items()):
        _require_same_version(f"dask {address}: the worker {worker}", workers_version, version())
