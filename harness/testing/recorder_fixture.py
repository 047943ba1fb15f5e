"""Creates the recorders of one pytest test, and checks their histories when it ends."""

from __future__ import annotations

import hashlib
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from splitbrain.checkers import Model
from splitbrain.harness.process.workflow_commands import disarmed
from splitbrain.harness.testing.recorder import Recorder


class PathClaims:
    """Keeps tests from replacing each other's histories, by marker files that xdist's workers share."""

    def __init__(self, config: Any, base_temp: Path) -> None:
        worker = getattr(config, "workerinput", None)
        self._markers = (
            base_temp.parent / f"histories-{worker['testrunuid']}" if worker else base_temp / "histories"
        )

    def claim(self, path: Path) -> Path:
        """Return `path`, or a numbered one beside it if a test has claimed and not released it."""
        self._markers.mkdir(exist_ok=True)
        if self._reserve(path):
            return path
        numbered = (path.with_suffix(f".test-{number}{path.suffix or '.jsonl'}") for number in count(1))
        spare = next(filter(self._reserve, numbered))
        try:
            self._marker(path, "released").unlink()
        except FileNotFoundError:
            return spare
        # Move the earlier history instead, since this test may give `path` to another program.
        if path.exists():
            path.replace(spare)
        return path

    def release(self, path: Path) -> None:
        """Let a later test move this history aside and take its path."""
        self._marker(path, "released").touch()

    def _reserve(self, path: Path) -> bool:
        try:
            self._marker(path, "reserved").touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def _marker(self, path: Path, state: str) -> Path:
        return self._markers / f"{hashlib.sha256(bytes(path)).hexdigest()}.{state}"


class Recorders:
    """A plugin for the duration of one test, so that a violation is a failure and not an error in its teardown."""

    def __init__(self, directory: Path, claims: PathClaims) -> None:
        self._claims = claims
        self._claimed: dict[Path, Path] = {}  # by the path that the test asked for
        self._directory = directory
        self._checked_bytes: dict[Recorder, int] = {}

    def create(
        self, model: str | Model | None = None, *, path: str | Path | None = None, **options: Any
    ) -> Recorder:
        """Return a new recorder; the options are those of `Recorder`."""
        wanted = Path(path or self._directory / f"history-{len(self._checked_bytes) + 1}.jsonl").resolve()
        if path and not options.get("append"):
            self._claimed[wanted] = self._claims.claim(wanted)
        recorder = Recorder(self._claimed.get(wanted, wanted), model, **options)
        self._checked_bytes[recorder] = 0
        return recorder

    def check(self) -> None:
        """Fail the test unless each history that has changed since its last check is valid."""
        reports = []
        for recorder, checked_bytes in self._checked_bytes.items():
            self._checked_bytes[recorder] = recorder.path.stat().st_size
            if self._checked_bytes[recorder] != checked_bytes:
                try:
                    recorder.assert_valid()
                except (AssertionError, ValueError) as error:
                    reports.append(str(error))
        if reports:
            pytest.fail(disarmed("\n\n".join(reports)), pytrace=False)

    def release_paths(self) -> None:
        """Release the paths of a test that passed. A failed test keeps its own, which its report names."""
        for path in {recorder.path for recorder in self._checked_bytes}.intersection(self._claimed.values()):
            self._claims.release(path)

    @pytest.hookimpl(trylast=True)  # type: ignore[untyped-decorator, unused-ignore]
    def pytest_runtest_call(self) -> None:
        """Check the histories after the test function has returned."""
        self.check()

    def pytest_runtest_logreport(self, report: Any) -> None:
        """Check nothing more once the test has failed or was skipped."""
        is_subtest = hasattr(report, "context")
        if not report.passed and not is_subtest:
            if report.skipped:
                self.release_paths()
            self._checked_bytes.clear()
