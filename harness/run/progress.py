"""How a run reports its progress; the displays are in `harness.commands.progress`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterator
from typing import Protocol, runtime_checkable

from splitbrain.harness.record.recorder import Recorder

SILENT_WAIT_S = 2.0


class Progress(Protocol):
    """A display of a run's progress."""

    def update(self, now_s: float, recorder: Recorder, faults_in_force: list[str]) -> None:
        """Called a few times per second of the run."""


class QuietProgress:
    """Shows nothing."""

    def update(self, now_s: float, recorder: Recorder, faults_in_force: list[str]) -> None:
        """Ignore the update."""


@runtime_checkable
class Announcer(Protocol):
    """A display that also shows violations and waits as they happen."""

    def announce(self, message: str) -> None:
        """Show a line at once."""


@contextlib.contextmanager
def waiting(
    announce: Callable[[str], object] | None, purpose: str, limit_s: float | None = None
) -> Iterator[None]:
    """Announce what the block is waiting for, if it takes longer than `SILENT_WAIT_S`."""
    if announce is None:
        yield
        return
    limit = "" if limit_s is None else f" (at most {limit_s:g} s)"
    timer = asyncio.get_running_loop().call_later(SILENT_WAIT_S, announce, f"waiting for {purpose}{limit}")
    try:
        yield
    finally:
        timer.cancel()
