"""How a run reports its progress; the displays are in `harness.commands.progress`."""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.record.recorder import Recorder


class Progress(Protocol):
    """A display of a run's progress."""

    def update(self, now_s: float, recorder: Recorder, faults_in_force: list[str]) -> None:
        """Called a few times per second of the run."""


class QuietProgress:
    """Shows nothing."""

    def update(self, now_s: float, recorder: Recorder, faults_in_force: list[str]) -> None:
        """Ignore the update."""
