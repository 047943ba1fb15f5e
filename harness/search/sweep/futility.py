"""Decides when a campaign gives up: if its latest seeds failed to start, or a kind of operation failed in all seeds."""

from __future__ import annotations

from dataclasses import dataclass

from splitbrain.harness.run.checks.progress.request_counts import Attempts
from splitbrain.harness.search.subjects.base import Result

GIVEN_UP_AFTER = 5  # seeds
GIVEN_UP_ATTEMPTS = 20  # of one kind of operation in all seeds; fewer may fail by chance


@dataclass(slots=True)
class Futility:
    """The signs that further seeds would fail in the same way."""

    #: Why no further seeds are started, if that is so.
    why_given_up: str = ""
    _failed_starts: int = 0  # seeds in a row that ended in the same way before any operation
    _last_signature: str = ""

    def observe(self, seed: Result) -> None:
        is_failed_start = seed.valid == "unknown" and not seed.totals.ops and not seed.is_thin
        earlier = self._failed_starts if seed.signature == self._last_signature else 0
        self._failed_starts = earlier + 1 if is_failed_start else 0
        self._last_signature = seed.signature

    def decide(self, attempts: Attempts, seeds: int, unknown_seeds: int) -> None:
        kinds = [f for f, tries in (attempts.never_succeeded or {}).items() if tries >= GIVEN_UP_ATTEMPTS]
        if self._failed_starts >= GIVEN_UP_AFTER:
            self.why_given_up = f"{self._failed_starts} seeds in a row ended before any operation"
        elif kinds and unknown_seeds == seeds >= GIVEN_UP_AFTER:
            self.why_given_up = f"no {' or '.join(kinds)} succeeded in any of the first {seeds} seeds"
