"""Decides which suspicions (`harness.record.quorums`) the next run of a campaign may put to the proof."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from splitbrain.harness.subjects.base import Result

SHARE_MAX = 0.2  # of the time of all runs
HARMLESS_MAX = 3  # proofs of one kind that show nothing


@dataclass(slots=True)
class ProofBudget:
    """The time and the outcomes of the proofs so far."""

    _total_s: float = 0.0
    _proofs_s: float = 0.0
    _harmless: Counter[str] = field(default_factory=Counter)

    def observe(self, result: Result) -> None:
        self._total_s += result.wall_seconds
        if result.exercise:
            self._proofs_s += result.exercise.proofs_s
            self._harmless.update(result.exercise.harmless_proofs)

    @property
    def has_time(self) -> bool:
        return self._proofs_s <= SHARE_MAX * self._total_s

    def harmless_kinds(self) -> tuple[str, ...]:
        return tuple(kind for kind, count in self._harmless.items() if count >= HARMLESS_MAX)
