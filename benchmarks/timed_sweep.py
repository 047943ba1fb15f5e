"""Runs `splitbrain sweep` as a subprocess, follows its results, and measures the CPU time of its process tree."""

from __future__ import annotations

import contextlib
import ctypes
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

import psutil

from splitbrain.harness.errors import EXIT_CODES
from splitbrain.harness.store.files import RESULTS
from splitbrain.nemesis.linux.programs import PR_SET_CHILD_SUBREAPER

POLL_S = 0.3
RUN_TIMEOUT_S = 1_800
EXIT_TIMEOUT_S = 60
READINGS_MAX = 10


def compile_tracer(python: str, environment: dict[str, str] | None = None) -> None:
    """Put the tracer of the splitbrain that a Python has installed into the cache."""
    code = "from splitbrain.harness.addons.virtual.provider import require_tracer; require_tracer()"
    subprocess.run([python, "-Pc", code], env=environment, check=True)


def adopt_orphans() -> None:
    """Keep descendants in this process's tree when their parents exit, so that their CPU time is not lost."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)


def descendants_cpu_s() -> float:
    """Return the CPU time of all descendants so far. That of a reaped process has moved to its parent."""
    for _ in range(READINGS_MAX):
        own = os.times()
        total_s = own.children_user + own.children_system
        descendants = psutil.Process().children(recursive=True)
        for process in descendants:
            with contextlib.suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                total_s += times.user + times.system + times.children_user + times.children_system
        # A process that was reaped meanwhile may have been missed, or counted twice.
        if all(psutil.pid_exists(process.pid) for process in descendants):
            break
    return total_s


class TimedSweep:
    """One sweep, by default with one worker, whose seeds learn from each other. A process can time only one at once.

    Its cache is a copy of `folder/cache`, which holds the compiled tracer but no measurement, so calibration counts.
    """

    def __init__(
        self, options: list[str], environment: dict[str, str], seeds: range, folder: Path, python: str
    ) -> None:
        self.store = Path(tempfile.mkdtemp(prefix="store-", dir=folder))
        self._cache = Path(tempfile.mkdtemp(prefix="cache-", dir=folder))
        shutil.copytree(folder / "cache", self._cache, dirs_exist_ok=True)
        self._environment = environment | {"XDG_CACHE_HOME": str(self._cache)}
        self._command = [python, "-Pm", "splitbrain", "sweep", "--cluster", "local", "--jobs", "1"]
        self._command += [*options, "--seeds", f"{seeds.start}:{seeds.stop}", "--store", str(self.store)]
        self._output = self.store / "output.txt"
        self._judged_cpu_s: dict[str, float] = {}  # by the name of the run directory

    def __enter__(self) -> Self:
        adopt_orphans()
        self._cpu_before_s = descendants_cpu_s()
        self._started_s = time.monotonic()
        with self._output.open("w") as log:
            self._process = subprocess.Popen(self._command, env=self._environment, stdout=log, stderr=log)
        return self

    def __exit__(self, *_exception: object) -> None:
        self._process.terminate()
        try:
            self._process.wait(EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:  # its processes would add to the time of the next sweep
            for process in psutil.Process().children(recursive=True):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.kill()
        shutil.rmtree(self._cache)

    def cpu_s(self) -> float:
        return descendants_cpu_s() - self._cpu_before_s

    def wall_s(self) -> float:
        return time.monotonic() - self._started_s

    def cpu_s_until(self, result: dict[str, Any]) -> float:
        """Return the CPU time until a stored run had its verdict. Its line appears only after the run was repeated."""
        return self._judged_cpu_s.get(Path(result["run_dir"] or "").name) or self.cpu_s()

    def _note_verdicts(self) -> set[str]:
        """Return the names of the stored runs that have a verdict."""
        names = {
            run.name for run in self.store.iterdir() if (run / RESULTS).exists() and not run.is_symlink()
        }
        for name in names - self._judged_cpu_s.keys():
            self._judged_cpu_s[name] = self.cpu_s()
        return names

    def passed_checks(self) -> list[dict[str, Any]]:
        """Return the basic checks that have no line in the results file."""
        headers = (file.read_text().partition("\n")[0] for file in self.store.glob("*-sweep-*.jsonl"))
        return [check for header in headers for check in json.loads(header).get("basic_checks", ())]

    def results(self, should_stop: Callable[[], bool]) -> Iterator[dict[str, Any]]:
        """Yield the lines of the results file as they appear, until the sweep ends or `should_stop`.

        A run that already has its verdict then is awaited.
        """
        count = 0
        reported: set[str] = set()
        deadline_s = time.monotonic() + RUN_TIMEOUT_S
        while self._note_verdicts() - reported or not should_stop():
            time.sleep(POLL_S)
            status = self._process.poll()  # before reading, so that no last line is missed
            for file in self.store.glob("*-sweep-*.jsonl"):
                for line in file.read_text().split("\n")[1 + count : -1]:
                    count += 1
                    deadline_s = time.monotonic() + RUN_TIMEOUT_S
                    reported |= self._note_verdicts()
                    yield json.loads(line)
            if status in EXIT_CODES.values() and count:
                return
            if status is not None or time.monotonic() > deadline_s:
                sys.exit(f"{' '.join(self._command)} failed; see {self._output}")
