"""A Dask scheduler and its workers, as processes of this machine."""

import contextlib
import os
import subprocess
import sys

from tests.support.raft_processes import free_ports


def start(python, *args, cwd):
    """The scheduler, too, keeps files, which would stay in the machine's own directory for them."""
    env = {**os.environ, "DASK_DISTRIBUTED__COMM__TIMEOUTS__CONNECT": "10s"}
    env["DASK_TEMPORARY_DIRECTORY"] = str(cwd)
    return subprocess.Popen(
        [python, "-m", "distributed.cli." + args[0], *map(str, args[1:])],
        cwd=cwd, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip


@contextlib.contextmanager
def dask_cluster(tmp_path, workers, threads, python=sys.executable):
    """The address of a scheduler, and the processes of its workers."""
    address = f"tcp://127.0.0.1:{free_ports(1)[0]}"
    options = ("--host", address, "--no-dashboard", "--dashboard-address", "")
    started = [start(python, "dask_scheduler", *options, cwd=tmp_path)]
    try:
        started += [
            start(
                python, "dask_worker", address, "--nthreads", threads, "--no-nanny", "--no-dashboard",
                "--local-directory", tmp_path / f"worker-{number}", "--death-timeout", 60, cwd=tmp_path,
            )
            for number in range(workers)
        ]  # fmt: skip
        wait_for_workers(python, address, workers)
        assert list(tmp_path.glob("dask-scratch-space/scheduler-*")), "where the scheduler keeps its files"
        yield address, started[1:]
    finally:
        for process in started:
            process.kill()
            process.wait()


def wait_for_workers(python, address, count):
    code = f"from distributed import Client; Client({address!r}, timeout=60).wait_for_workers({count}, timeout=60)"
    subprocess.run([python, "-c", code], check=True, timeout=120, capture_output=True)
