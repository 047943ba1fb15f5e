"""Limits the time that a campaign (a sweep or a nightly run) spends on following up suspicions.

A *suspicion* is a hint of a bug in a run that passed, such as a write that was acknowledged before a majority had it.
`harness.store.quorums` lists the kinds. A *proof* is a second run that tries to turn a suspicion into a failure. It is
*harmless* if it finds none. Correct systems cause suspicions too, so proofs are limited in two ways:

    all runs took 100 s, of which 25 s were proofs     no proof starts, until all runs have taken 125 s
    three proofs of one kind were harmless             that kind of suspicion gets no further proof
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field

from splitbrain.harness.run.checks.nodes.quorums import QuorumWrites
from splitbrain.harness.search.subjects.base import Result

SHARE_MAX = 0.2  # proofs may take this share of the time of all runs
HARMLESS_MAX = 3  # after so many harmless proofs, a kind of suspicion gets no more


@dataclass(slots=True)
class ProofBudget:
    """The time and the outcomes of the proofs so far."""

    _total_s: float = 0.0  # the wall time of all runs, with their proofs
    _proofs_s: float = 0.0  # the wall time of the proofs alone
    _harmless: Counter[str] = field(default_factory=Counter)  # by kind of suspicion

    def observe(self, result: Result) -> None:
        """Count a run. Its wall time includes that of its proofs."""
        self._total_s += result.wall_seconds
        self._proofs_s += result.figures[QuorumWrites].proofs_s
        self._harmless.update(result.figures[QuorumWrites].harmless_proofs)  # adds its count for each kind

    @property
    def has_time(self) -> bool:
        """Whether another proof may start."""
        return self._proofs_s <= SHARE_MAX * self._total_s

    def harmless_kinds(self) -> tuple[str, ...]:
        """Return the kinds of suspicion that are not worth another proof."""
        return tuple(kind for kind, count in self._harmless.items() if count >= HARMLESS_MAX)
