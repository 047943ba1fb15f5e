"""Decides which saved failures a run shows, and which of its bugs an entry of `[accept]` excuses.

Rules
    1. Each bug of a run is judged alone, whatever the run was made for.
    2. An entry with a signature excuses every bug with that signature.
    3. An entry with a folder's name excuses only that saved failure. A bug with its signature is another failure if
       its circumstances evidently differ (`difference`).
    4. Such an entry ends when its failure is fixed. If the failure returns, only a new reason accepts it again.
    5. If several saved failures could explain a bug, and one of them is accepted by its folder, the most specific ones
       get it. So the others can be fixed while that one still fails.
    6. A lost write or delete first looks like a stale read. Its folder excuses the stale reads of a run that shows it.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.linear.anomalies import LOST_WRITE, RESURRECTED, STALE_READ
from splitbrain.harness.nightly.findings import Finding
from splitbrain.harness.nightly.recheck import Recheck
from splitbrain.harness.nightly.settings import Settings
from splitbrain.harness.record.circumstance import Circumstance
from splitbrain.harness.subjects.base import Result
from splitbrain.harness.verdict.signature import Signature


class Triage:
    """The decisions of one nightly run. `rechecks` is its growing list of saved failures."""

    def __init__(self, settings: Settings, rechecks: Sequence[Recheck]) -> None:
        self._settings, self._rechecks = settings, rechecks

    def with_signature(self, suite: str, bug: Result) -> list[Recheck]:
        """Return the suite's saved failures that have the signature of a bug (from `Result.by_bug`)."""
        return [
            recheck
            for recheck in self._rechecks
            if recheck.finding.suite == suite and recheck.failure.signature_in(bug) == bug.signature
        ]

    def failures_of(self, suite: str, bug: Result) -> list[Recheck]:
        """Return the saved failures that a bug shows; none if it is new."""
        candidates = self.with_signature(suite, bug)
        unlisted = [recheck for recheck in candidates if not recheck.finding.is_accepted_by_folder]
        if unlisted == candidates:
            return candidates
        alike = {recheck: _specificity(recheck) for recheck in candidates if not difference(recheck, bug)}
        return [recheck for recheck, rank in alike.items() if rank == max(alike.values())] or unlisted

    def signature_in(self, result: Result, recheck: Recheck) -> str | None:
        """Return the signature under which a run shows a saved failure, or None."""
        signature = recheck.failure.signature_in(result)
        is_shown = signature and recheck in self.failures_of(recheck.finding.suite, result.as_bug(signature))
        return signature if is_shown else None

    def entry_for(self, suite: str, bug: Result) -> str | None:
        """Return the key of `[accept]` that excuses a bug, or None."""
        failures = self.failures_of(suite, bug) or self._lost_writes_behind(suite, bug)
        entries = [recheck.finding.entry for recheck in failures]
        return self._settings.entry_for(bug.signature) or (entries[0] if entries and all(entries) else None)

    def _lost_writes_behind(self, suite: str, bug: Result) -> list[Recheck]:
        """Return the failures that excuse a bug by rule 6."""
        signature = Signature.parse(bug.signature)
        lost_writes = [str(signature._replace(anomaly=name)) for name in (LOST_WRITE, RESURRECTED)]
        if signature.anomaly != STALE_READ:
            return []
        return [
            recheck
            for lost_write in lost_writes
            if lost_write in bug.signatures
            for recheck in self.failures_of(suite, bug.as_bug(lost_write))
            if recheck.finding.is_accepted_by_folder and not difference(recheck, bug)
        ]

    def apply_entries(self, recheck: Recheck) -> None:
        """Decide whether a saved failure is accepted, after it was read or has shown."""
        finding, reason = recheck.finding, self._settings.accepted.get(recheck.finding.name)
        has_ended = finding.state == "back" or reason == recheck.failure.ended_acceptance
        recheck.update_record(ended_acceptance=reason if has_ended else None)
        is_listed = reason is not None and not has_ended and recheck.failure.state == "open"
        finding.entry = self._settings.entry_for(finding.signature) or (finding.name if is_listed else None)
        # For `confirm`, a failure that is tolerated is not fixed.
        is_tolerated = finding.entry is not None and not recheck.saved.confirmation
        finding.accepted = self._settings.accepted[str(finding.entry)] if is_tolerated else None

    def advice(self, finding: Finding) -> list[str]:
        """Return the edits of `[accept]` that a finding calls for, at the end of the nightly run."""
        settings = self._settings
        if finding.state in ("fixed", "passes"):
            needed = {recheck.finding.entry for recheck in self._rechecks if recheck.failure.state == "open"}
            keys = (finding.name, settings.entry_for(finding.signature))
            return [
                f'remove "{key}" from [accept]' for key in keys if key in settings.accepted.keys() - needed
            ]
        if finding.entry is not None:
            return []
        if finding.name in settings.accepted:
            return [
                "its entry in [accept] ended when it was fixed; to accept it again, give a new reason there"
            ]
        if old := settings.entry_for(finding.signature, of_any_system=True):
            return [f'if its system was renamed, change "{old}" in [accept] to "{finding.signature}"']
        return []


def difference(recheck: Recheck, bug: Result) -> str:
    """Say how a bug evidently differs from a saved failure with its signature; "" if it does not."""
    saved, seen = recheck.saved.circumstances, bug.circumstances_of(bug.signature)
    if Circumstance.NO_FAULT in seen and Circumstance.NO_FAULT not in saved:
        return "it shows without faults"
    if Circumstance.FOLLOWER in seen and _only_role(saved) is Circumstance.LEADER:
        return "a node that does not lead gives the wrong answer"
    # After a fault, a new or deposed leader can be as stale as a follower, so a bug of all nodes shows there too.
    is_explained = Circumstance.AFTER_FAULT in seen and recheck.finding.state != "not-reproduced"
    if (
        _only_role(seen) is Circumstance.LEADER
        and _only_role(saved) is Circumstance.FOLLOWER
        and not is_explained
    ):
        return "a leader gives the wrong answer"
    return ""


def _only_role(circumstances: frozenset[Circumstance]) -> Circumstance | None:
    roles = [role for role in (Circumstance.LEADER, Circumstance.FOLLOWER) if role in circumstances]
    return roles[0] if len(roles) == 1 else None


def _specificity(recheck: Recheck) -> int:
    """Count the conditions that a saved failure needs: faults, and a leader."""
    saved = recheck.saved.circumstances
    return (Circumstance.NO_FAULT not in saved) + (_only_role(saved) is Circumstance.LEADER)
